"""Sends the driver's Events, about the Node or with ``--no-node`` about the pod of the driver."""

from __future__ import annotations

import queue
import time
from collections.abc import Mapping
from typing import Any, Final

import structlog

from dra_core.errors import ApiError
from dra_core.names import DriverName
from dra_service.kube.client import JSON, ApiClient
from dra_service.kube.events import EventSource, post_event
from dra_service.process import threads
from dra_service.process.backoff import JitteredBackoff
from dra_service.process.retries import Retry

_log = structlog.get_logger(__name__)

#: How many Events can wait to be sent.
_QUEUE = 32
#: Attempts to send an Event. Together they take about a minute.
_ATTEMPTS = 8
_BACKOFF: Final = JitteredBackoff(0.5, 30.0)
_REFERENCE: Final = ("apiVersion", "kind", "namespace", "name", "uid")

Object = Mapping[str, Any]


class EventSender:
    """Sends Events in its own thread, so that a slow API server delays no other work.

    With ``--no-node`` the Events are about ``pod``. If ``pod`` is None, these Events are dropped.
    """

    def __init__(
        self,
        api: ApiClient,
        driver: DriverName,
        instance: str,
        pod: Mapping[str, str] | None = None,
    ) -> None:
        self._api = api
        self._source = EventSource(driver, instance, "Publish")
        self._pod = pod
        self._queue: queue.Queue[JSON] = queue.Queue(_QUEUE)

    def start(self) -> None:
        threads.start("events", self._run)

    def send(self, owner: Object | None, reason: str, note: str) -> None:
        """Queue a Warning Event about ``owner``. If the queue is full, the Event is dropped."""
        regarding = self._pod if owner is None else owner
        if regarding is None:
            return
        try:
            reference = {k: v for k, v in regarding.items() if k in _REFERENCE}
            name = self._source.controller
            self._queue.put_nowait(
                self._source.new_event(reference, "Warning", reason, note, name=name)
            )
        except queue.Full:
            _log.debug("event dropped, too many events wait to be sent", reason=reason)

    def _run(self) -> None:
        while True:
            self._post(self._queue.get())

    def _post(self, event: JSON) -> None:
        retry = Retry()
        while retry.failures < _ATTEMPTS:
            try:
                post_event(self._api, event)
            except ApiError as error:
                _log.debug("failed to send event", reason=event["reason"], error=str(error))
                if not error.retryable:
                    return
                time.sleep(retry.fail(0.0, error, _BACKOFF).seconds)
            else:
                return
