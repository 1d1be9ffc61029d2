"""Keeps an unexpected error in one object or task from affecting the others."""

from __future__ import annotations

import structlog

from dra_operator.process.metrics import Metrics

_log = structlog.get_logger(__name__)


class ErrorBoundary:
    """A context manager that logs and counts unexpected errors instead of raising them.

    ``task`` names a part of the controller's work; by default it is the name of the controller.
    """

    def __init__(self, metrics: Metrics, controller: str, task: str = "", **fields: str) -> None:
        self._metrics = metrics
        self._controller = controller
        self._task = task or controller
        self._fields = fields

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        if not isinstance(error, Exception):
            return False  # no error, or a request to exit
        _log.error("unexpected error", task=self._task, **self._fields, exc_info=error)
        self._metrics.unexpected_errors_total.labels(task=self._task).inc()
        self._metrics.controller_errors_total.labels(controller=self._controller).inc()
        return True
