"""Checks on the API server whether a rule or slice still taints a device.

Responses are cached for a second, since one rule can evict many pods.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, Generic, TypeVar
from urllib.parse import quote

from dra_core.control.eviction import Cause
from dra_core.errors import ApiNotFound
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import SliceTaints
from dra_core.model.taints import DeviceTaintRule
from dra_core.pools import generations, taints
from dra_core.wire import reduced
from dra_operator.process.resources import RULES, SLICES, PathResolver, collection
from dra_service.kube.client import JSON, ApiClient
from dra_service.kube.snapshots import list_objects

V = TypeVar("V")

_CACHE_SECONDS: Final = 1.0


class ResponseCache(Generic[V]):
    """Keeps each response for ``seconds`` after the start of its request."""

    def __init__(self, seconds: float, monotonic: Callable[[], float]) -> None:
        self._seconds = seconds
        self._monotonic = monotonic
        self._lock = threading.Lock()
        self._entries: dict[Hashable, tuple[float, Future[V]]] = {}

    def get(self, key: Hashable, request: Callable[[], V]) -> V:
        """Return the cached response for ``key``, or the result of ``request``.

        If several threads ask for the same key, only one of them sends the request. Errors are not
        cached.
        """
        with self._lock:
            now = self._monotonic()
            self._entries = {k: v for k, v in self._entries.items() if now < v[0] + self._seconds}
            is_first = key not in self._entries
            _, response = self._entries.setdefault(key, (now, Future()))
        if is_first:
            self._request(key, response, request)
        return response.result()

    def _request(self, key: Hashable, response: Future[V], request: Callable[[], V]) -> None:
        try:
            response.set_result(request())
        except BaseException as error:  # noqa: BLE001 - raised in all waiting threads
            with self._lock:
                if key in self._entries and self._entries[key][1] is response:
                    del self._entries[key]
            response.set_exception(error)


class TaintClient:
    """Confirms with the API server, just before an eviction, that its taint still exists."""

    def __init__(self, api: ApiClient, path: PathResolver) -> None:
        self._api = api
        self._path = path
        self._cache: ResponseCache[Any] = ResponseCache(_CACHE_SECONDS, time.monotonic)

    def has_taint(self, cause: Cause) -> bool:
        by_rule = cause.taint.source.kind == "DeviceTaintRule"
        return self._in_rule(cause) if by_rule else self._in_slice(cause)

    def _read(self, plural: str, name: str, parse: Callable[[JSON], V]) -> V | None:
        try:
            path = collection(self._path, plural)
            return parse(self._api.request("GET", f"{path}/{quote(name, safe='')}"))
        except ApiNotFound:
            return None

    def _in_rule(self, cause: Cause) -> bool:
        source = cause.taint.source
        read = partial(self._read, RULES, source.name, reduced.rule)
        rule: DeviceTaintRule | None = self._cache.get((RULES, source.name), read)
        return (
            rule is not None
            and rule.metadata.uid == source.uid
            and taints.rule_taint(rule, cause.taint.since).taint == cause.taint.taint
            and taints.selects(rule.spec, cause.device)
        )

    def _in_slice(self, cause: Cause) -> bool:
        source = cause.taint.source
        read = partial(self._read, SLICES, source.name, reduced.resource_slice)
        resource_slice: SliceTaints | None = self._cache.get((SLICES, source.name), read)
        if resource_slice is None or resource_slice.uid != source.uid:
            return self._is_missing_in_incomplete_pool(cause.device)
        return cause.taint.taint in resource_slice.taints.get(cause.device.device, ())

    def _is_missing_in_incomplete_pool(self, device: DeviceId) -> bool:
        """Returns whether the device is missing from a pool that the driver is still updating."""
        key = SLICES, device.driver, device.pool
        pool: list[SliceTaints] = self._cache.get(key, lambda: self._list_pool(device))
        current = generations.current(pool)
        published = any(device.device in item.devices for item in current)
        return generations.lacks_slices(current) and not published

    def _list_pool(self, device: DeviceId) -> list[SliceTaints]:
        path = self._path(SLICES)
        if path is None:
            return []
        query = {"fieldSelector": f"spec.driver={device.driver}"}
        slices = map(reduced.resource_slice, list_objects(self._api, path, "ResourceSlice", query))
        return [item for item in slices if item.pool == device.pool]
