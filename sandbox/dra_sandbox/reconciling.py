"""The work queue of a controller."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, TypeVar

import structlog

from dra_core.errors import ApiNotFound, DraError
from dra_service.process.backoff import Backoff

_log = structlog.get_logger(__name__)

K = TypeVar("K", bound=Hashable)

#: Seconds before the first retry after an error, and the longest delay.
_RETRIES = Backoff(0.05, 5.0)
_WORKERS: Final = 8


class Reconciler(Generic[K]):
    """A controller's work queue: calls ``reconcile`` for the key of each object that needs work.

    Failed calls are retried without delaying other keys. Calls for the same key never overlap: a
    key that is queued during its own call is reconciled again afterwards.
    """

    def __init__(
        self, name: str, reconcile: Callable[[K], Awaitable[None]], workers: int = _WORKERS
    ) -> None:
        self._name = name
        self._reconcile = reconcile
        self._workers = workers
        self._queue: asyncio.Queue[K] = asyncio.Queue()
        self._queued: set[K] = set()
        self._running: set[K] = set()
        self._failures: dict[K, int] = {}

    def request(self, key: K, after: float = 0.0) -> None:
        """Schedule a call of ``reconcile`` for the key, with a delay of ``after`` seconds."""
        if after > 0:
            asyncio.get_running_loop().call_later(after, self.request, key)
        elif key not in self._queued:
            self._queued.add(key)
            if key not in self._running:
                self._queue.put_nowait(key)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(self._workers):
                group.create_task(self._work())

    async def _work(self) -> None:
        while True:
            key = await self._queue.get()
            self._queued.discard(key)
            self._running.add(key)
            try:
                await self._reconcile(key)
            except Exception as error:  # noqa: BLE001 - one object must not stop the controller
                self._retry(key, error)
            else:
                self._failures.pop(key, None)
            self._running.discard(key)
            if key in self._queued:
                self._queue.put_nowait(key)

    def _retry(self, key: K, error: Exception) -> None:
        failures = self._failures[key] = self._failures.get(key, 0) + 1
        if not isinstance(error, DraError):
            _log.error(
                "unexpected error in controller, will retry",
                name=self._name,
                key=key,
                exc_info=error,
            )
        elif not error.retryable and not isinstance(error, ApiNotFound):  # 404: outdated cache
            _log.warning(
                "failed to reconcile, will retry", name=self._name, key=key, error=str(error)
            )
        self.request(key, _RETRIES.delay(failures))
