"""Compares the store with the API server, to find watches that are open and miss changes."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

import structlog

from dra_core.errors import ApiError
from dra_core.wire import JSON
from dra_operator.cache.pages import read_page
from dra_operator.cache.reflector import Reflector
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_service.kube.client import ApiClient
from dra_service.process import retries

_log = structlog.get_logger(__name__)

#: Seconds between checks whether a comparison is due.
_PAUSE: Final = 5.0
#: Attempts to read a page before the comparison fails and the next resource gets its turn.
_TRIES: Final = 5


class Resync:
    """Compares each watched resource with the API server, regularly and on request.

    ``reflectors`` returns the reflectors of the watched resources, by URL path.
    """

    def __init__(
        self,
        api: ApiClient,
        store: Store,
        metrics: Metrics,
        reflectors: Callable[[], Mapping[str, Reflector]],
        sleep: Callable[[float], bool],
    ) -> None:
        self._api = api
        self._store = store
        self._metrics = metrics
        self._reflectors = reflectors
        self._sleep = sleep
        self._begun_at = time.monotonic()
        self._retries: defaultdict[str, retries.Retry] = defaultdict(retries.Retry)
        for result in ("complete", "incomplete"):
            metrics.resyncs_total.labels(result=result)

    def request(self, plural: str = "") -> None:
        """Compare one resource soon, or all."""
        for reflector in self._reflectors().values():
            if plural in ("", reflector.plural):
                reflector.needs_comparison = True

    def run_due(self, interval: float) -> float:
        """Compare on request, and every ``interval`` seconds. Returns the seconds of a pause."""
        if time.monotonic() >= self._begun_at + interval:
            self._begun_at = time.monotonic()
            self.request()
        successes = []
        for path, reflector in self._reflectors().items():
            if not reflector.conclude_comparison():
                continue
            is_due = reflector.needs_comparison and time.monotonic() >= self._retries[path].due_at
            if is_due and reflector.is_following:
                successes.append(self._compare(path, reflector))
        if successes:
            result = "complete" if all(successes) else "incomplete"
            self._metrics.resyncs_total.labels(result=result).inc()
        return _PAUSE

    def _compare(self, path: str, reflector: Reflector) -> bool:
        plural = reflector.plural
        try:
            reflector.compare(self._pages(path))
        except ApiError as error:
            _log.info("failed to list objects for resync", resource=plural, error=str(error))
            self._retries[path].fail(time.monotonic(), error)
            return False
        self._retries[path].reset()
        self._metrics.cached_objects.labels(resource=plural).set(len(self._store.uids(plural)))
        return True

    def _pages(self, path: str) -> Iterator[JSON]:
        token = ""
        while True:
            read = partial(read_page, self._api, path, token, metadata_only=True)
            page = retries.repeat(read, self._sleep, _TRIES)
            yield page
            token = page["metadata"].get("continue")
            if not token:
                return
