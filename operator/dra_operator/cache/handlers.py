"""Passes watch events from kopf to the caches of the controllers.

These handlers are of the type ``kopf.on.event``: kopf's indexes take quadratic time, and its other
handlers write annotations and finalizers to the watched objects. Handlers return None, since kopf
writes any other result to the object's status.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final, Protocol

import kopf
import structlog

from dra_core.wire import reduced
from dra_operator.cache.cluster import CachedObject
from dra_operator.cache.device_counts import DeviceCounts
from dra_operator.cache.discovery import resource_version
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES

_log = structlog.get_logger(__name__)

#: Objects per page of a list. Small pages keep few complete objects in memory at a time (ADR 11).
PAGE_SIZE: Final = 200
#: A finalizer that no object has: see :func:`settings`.
FINALIZER: Final = "dragoman.invalid/unused"

_READERS: Final[Mapping[str, Callable[[Mapping[str, Any]], CachedObject]]] = {
    PODS: reduced.pod,
    CLAIMS: reduced.claim,
    SLICES: reduced.resource_slice,
    RULES: reduced.rule,
}


class ObjectCache(Protocol):
    def update(self, item: CachedObject, *, listed: bool) -> None: ...

    def remove(self, plural: str, uids: Collection[str]) -> None: ...

    def uids(self, plural: str) -> frozenset[str]: ...


class EventRouter:
    """Passes watch events to all caches. Pods without claims are not cached."""

    def __init__(self, *caches: ObjectCache, devices: DeviceCounts | None = None) -> None:
        self._caches = caches
        self._devices = devices
        self._lock = threading.Lock()
        #: By resource, until it is synced: the UIDs of its objects. kopf repeats a failed list.
        self._received: defaultdict[str, set[str]] = defaultdict(set)
        self._newest: dict[str, int] = {}
        self._synced: set[str] = set()
        #: Resources that kopf had to list again, so that deletions may have been missed.
        self.relisted: set[str] = set()

    def handle(self, plural: str, kind: str | None, data: Mapping[str, Any]) -> None:
        """Update the caches. ``kind`` is the type of a watch event, or None for a listed object."""
        uid, version = str(data["metadata"]["uid"]), resource_version(data["metadata"])
        with self._lock:
            self._newest[plural] = max(version, self._newest.get(plural, 0))
            if plural in self._synced:
                if kind is None:
                    self.relisted.add(plural)
            elif kind == "DELETED":
                self._received[plural].discard(uid)
            else:
                self._received[plural].add(uid)
        if plural not in _READERS:
            return  # it has handlers of its own
        try:
            used = kind != "DELETED" and (plural != PODS or reduced.has_claims(data))
            item = _READERS[plural](data) if used else None
        except Exception as error:  # noqa: BLE001 - objects can contain anything
            _log.warning("invalid object ignored", resource=plural, uid=uid, error=str(error))
            return
        if item is None:
            self.remove(plural, [uid])
            return
        for cache in self._caches:
            cache.update(item, listed=kind is None)
        if self._devices:
            self._devices.change(uid, data)

    def remove(self, plural: str, uids: Collection[str]) -> None:
        for cache in self._caches:
            cache.remove(plural, uids)
        if self._devices:
            self._devices.remove(uids)

    def uids(self, plural: str) -> frozenset[str]:
        caches = self._caches if plural in _READERS else ()
        return frozenset().union(*(cache.uids(plural) for cache in caches))

    def newest_version(self, plural: str) -> int:
        with self._lock:
            return self._newest.get(plural, 0)

    def is_synced(self, plural: str, count: int) -> bool:
        """Returns whether the initial list of a resource, with ``count`` objects, has arrived."""
        with self._lock:
            if len(self._received[plural]) >= count:
                self._synced.add(plural)
                del self._received[plural]
            return plural in self._synced


#: Creates an authenticated session. After a 401 kopf closes the session and asks for a new one.
Login = Callable[[], Awaitable[kopf.AiohttpSession]]


def registry(
    router: EventRouter, resources: Collection[tuple[str, str, str]], login: Login
) -> kopf.OperatorRegistry:
    handlers = kopf.OperatorRegistry()
    for group, version, plural in resources:
        kopf.on.event(group, version, plural, id=plural, registry=handlers)(
            _handler(router, plural)
        )

    @kopf.on.login(registry=handlers)
    async def log_in(**_: Any) -> kopf.AiohttpSession:
        return await login()

    return handlers


def _handler(router: EventRouter, plural: str) -> Callable[..., Awaitable[None]]:
    async def handle(event: Mapping[str, Any], **_: Any) -> None:
        router.handle(plural, event["type"], event["object"])

    return handle


def settings() -> kopf.OperatorSettings:
    """Returns settings with which kopf writes nothing, and reads only the watched resources."""
    kopf_settings = kopf.OperatorSettings()
    kopf_settings.posting.enabled = False
    kopf_settings.scanning.disabled = True
    kopf_settings.peering.standalone = True
    kopf_settings.persistence.diffbase_storage = _ObservedGeneration()
    kopf_settings.persistence.progress_storage = _NoStorage()
    # kopf removes its finalizer from objects whose handlers do not need one. With the default name
    # it would remove the finalizers of all other operators that use kopf.
    kopf_settings.persistence.finalizer = FINALIZER
    kopf_settings.watching.chunk_size = PAGE_SIZE
    kopf_settings.queueing.idle_timeout = 1.0
    kopf_settings.networking.connect_timeout = 5.0
    kopf_settings.networking.request_timeout = 120.0
    kopf_settings.networking.error_backoffs = (1, 1, 2, 3, 5)
    return kopf_settings


class _ObservedGeneration(kopf.DiffBaseStorage):
    """Makes kopf use ``status.observedGeneration`` to detect new and updated objects."""

    def build(self, *, body: kopf.Body, **_: Any) -> kopf.BodyEssence:
        return {"spec": {"generation": body["metadata"].get("generation")}}

    def fetch(self, *, body: kopf.Body) -> kopf.BodyEssence | None:
        status = body.get("status")
        observed = status.get("observedGeneration") if isinstance(status, Mapping) else None
        return None if observed is None else {"spec": {"generation": observed}}

    def store(self, **_: Any) -> None: ...


class _NoStorage(kopf.ProgressStorage):
    """Keeps kopf from writing annotations to the watched objects."""

    def fetch(self, **_: Any) -> None: ...

    def store(self, **_: Any) -> None: ...

    def purge(self, **_: Any) -> None: ...

    def touch(self, **_: Any) -> None: ...

    def clear(self, *, essence: kopf.BodyEssence) -> kopf.BodyEssence:
        return essence
