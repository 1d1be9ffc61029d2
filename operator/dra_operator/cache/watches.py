"""Runs kopf, whose watches fill the caches, and restarts kopf when needed.

kopf runs in a separate event loop: when it stops, it cancels all tasks started after it. kopf
is restarted when a watch ends for any reason, such as expired credentials, and when the served
resources or the operator's RBAC permissions change. A restart keeps caches and scheduled evictions.

A resync compares the caches with the API server. It finds objects that were deleted while a watch
was interrupted. It also finds watches that have lost their connection without an error.
"""

from __future__ import annotations

import asyncio
import threading
import time
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import kopf
import structlog

from dra_core.errors import ApiError, ApiUnauthorized, ApiUnavailable
from dra_core.wire import JSON
from dra_operator.cache import kopf_settings
from dra_operator.cache.discovery import ResourceDiscovery, ServedResources
from dra_operator.cache.session import create_session
from dra_operator.cache.store import Store
from dra_operator.cache.watch_requests import WatchRequests
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_service.kube.client import ApiClient

_log = structlog.get_logger(__name__)

#: Seconds between checks of kopf's requests, between discoveries of served resources, between
#: starts or logins of kopf, and until kopf is cancelled if it does not stop.
_CHECK, _DISCOVERY, _RESTART, _STOP = 1.0, 20.0, 2.0, 15.0
#: Seconds between discoveries while all is watched. In between, only the version is asked for.
_REDISCOVERY: Final = 300.0
#: Seconds without a watch or progress after which ``/healthz`` fails, if the API server answers.
LIMIT = 60.0
#: Seconds without a working watch after which the caches count as outdated.
OUTDATED = 10.0
#: What users are told about the effect of each resource that is not watched.
_EFFECTS: Final = {
    RULES: "only taints in ResourceSlices evict pods",
    MAINTENANCES: "devices are not drained",
    POLICIES: "devices are not repaired",
}
#: Seconds between checks whether a resync is due.
_RESYNC: Final = 5.0
#: What this run of kopf is to watch. Its tasks inherit the value.
_SERVED: Final[ContextVar[ServedResources]] = ContextVar("served")

Handlers = kopf.OperatorRegistry


def is_watched(resource: kopf.Resource) -> bool:
    """A resource selector for kopf: the resources and versions that discovery has chosen."""
    chosen = _SERVED.get().watched.get(resource.plural)
    return chosen is not None and chosen.version == resource.version


@dataclass(slots=True)
class WatchStatus:
    """The health and sync progress of each watch.

    Keys are plural names of resources, such as ``pods``. Times are in monotonic seconds.
    """

    served: ServedResources | None = None
    #: When the watch last worked.
    last_seen: dict[str, float] = field(default_factory=dict)
    #: When it was last open, or its list or backlog advanced.
    alive_at: dict[str, float] = field(default_factory=dict)
    #: When a page or an object last arrived.
    progressed_at: dict[str, float] = field(default_factory=dict)
    listing: frozenset[str] = frozenset()
    #: A resourceVersion that the watch has not reached yet, and since when it is known to exist.
    expected: dict[str, tuple[int, float]] = field(default_factory=dict)
    #: The resources whose watch did not work at the last check.
    down: frozenset[str] = frozenset()
    synced: bool = False
    last_error: str = "the watches have not started yet"

    @property
    def unwatched(self) -> Mapping[str, str]:
        """The reason for each resource that cannot be watched."""
        return self.served.unwatched if self.served else {}

    def path(self, plural: str) -> str | None:
        found = None if self.served is None else self.served.watched.get(plural)
        return None if found is None else found.path()


class Watches:
    """Runs the watches. ``on_synced`` is called when all caches are synced for the first time.

    The ``handlers`` find ``store`` and ``requests`` in kopf's ``memo``.
    """

    def __init__(
        self,
        api: ApiClient,
        store: Store,
        metrics: Metrics,
        *,
        namespaces: tuple[str, ...],
        on_synced: Callable[[], None],
        handlers: Handlers,
        own: Sequence[str] = (MAINTENANCES,),
    ) -> None:
        self._api = api
        self._discovery = ResourceDiscovery(api, namespaces, own)
        self._store = store
        self._metrics = metrics
        self._namespaces = namespaces
        self._on_synced = on_synced
        self._handlers = handlers
        self._resync_requested = threading.Event()
        self._resynced_at = time.monotonic()
        self._discovered_at = float("-inf")
        self._stop = threading.Event()
        self._logged_in_at = float("-inf")
        self._reported: dict[str, str] = {}
        #: Since when no resource could be discovered.
        self._failing_since: float | None = None
        self._unauthorized_since: float | None = None
        #: Why the last discovery found the API server unavailable, and when it was last so.
        self._outage, self._outage_at = "", float("-inf")
        self._transports: weakref.WeakSet[asyncio.Transport] = weakref.WeakSet()
        self.status = WatchStatus()
        #: These are called whenever kopf starts, perhaps with other resources.
        self.on_start: list[Callable[[], None]] = []
        for result in ("complete", "incomplete"):
            metrics.resyncs_total.labels(result=result)
        for plural in (PODS, CLAIMS, SLICES, RULES):
            for metric in (metrics.watch_up, metrics.unwatched, metrics.cached_objects):
                metric.labels(resource=plural)
            metrics.missed_deletions_total.labels(resource=plural)

    def request_resync(self) -> None:
        self._resync_requested.set()

    def resync_if_due(self, interval: float) -> float:
        """Resync on request, after a new list, and every ``interval`` s. Returns a pause in s."""
        relisted, asked = self._store.progress.relisted, self._resync_requested
        # Not during the list, which a resync every few seconds would slow down.
        has_relisted = relisted - self.status.listing
        if asked.is_set() or has_relisted or time.monotonic() >= self._resynced_at + interval:
            asked.clear()
            relisted.clear()
            self._resync()
            self._resynced_at = time.monotonic()
        return _RESYNC

    def _resync(self) -> None:
        """Compare the caches with the API server, because a watch may have missed deletions."""
        if self.status.served is None:
            return
        complete = True
        for plural, resource in self.status.served.watched.items():
            # Read the cache before the list: objects created in between must not count as deleted.
            cached = self._store.uids(plural)
            wanted = self._store.wanted_pods() if plural == PODS else frozenset()
            try:
                existing, newest = self._discovery.list_uids(resource)
            except ApiError as error:
                _log.info("failed to list objects for resync", resource=plural, error=str(error))
                complete = False
                continue
            # Do not wait for a version that no object has any more.
            version, since = self.status.expected.get(plural, (newest, time.monotonic()))
            self.status.expected[plural] = min(version, newest), since
            self._store.progress.forget_all_but(plural, existing)
            deleted = cached - existing
            self._metrics.cached_objects.labels(resource=plural).set(float(len(cached)))
            if deleted:
                _log.info("deleted objects removed from cache", resource=plural, count=len(deleted))
                self._metrics.missed_deletions_total.labels(resource=plural).inc(
                    float(len(deleted))
                )
            self._store.remove(plural, (cached | wanted) - existing)
        self._metrics.resyncs_total.labels(result="complete" if complete else "incomplete").inc()

    def stop(self) -> None:
        self._stop.set()

    def run(self) -> None:
        while not self._stop.is_set():
            try:
                served = self._discovery.discover()
                self._discovered_at = time.monotonic()
                self._failing_since, self._outage = None, ""
                self._report_resources(served)
                asyncio.run(self._watch(served))
            except ApiError as error:
                self._failing_since = self._failing_since or time.monotonic()
                self.status.last_error = str(error)
                self._note_outage(error)
                _log.warning("failed to discover API resources", error=str(error))
            self._stop.wait(_RESTART)

    def find_fault(self) -> str:
        """Returns an error message if watches have been failing for over a minute, otherwise "".

        The time during which the API server is unavailable does not count: a restart of the
        operator would not help, and would lose the caches. Nor would it help a list or a backlog
        that advances, however slowly.
        """
        now = time.monotonic()
        served = self.status.served
        if served is None:
            late = self._failing_since is not None and now - self._failing_since > LIMIT
            return f"no resource can be watched: {self.status.last_error}" if late else ""
        since = self._unauthorized_since
        if since is not None and now - since > LIMIT:
            return f"the API server has rejected the credentials for more than {LIMIT:g} s"
        if self._outage or now - self._outage_at <= LIMIT:
            return ""
        advancing = {plural for plural, at in self.status.alive_at.items() if now - at <= LIMIT}
        stuck = [plural for plural in self._not_watched_for(LIMIT) if plural not in advancing]
        faults = {
            "resources not watched": stuck,
            "no events": [plural for plural in served.watched if self._is_stalled(plural, now)],
        }
        return "; ".join(
            f"{what} for more than {LIMIT:g} s: {', '.join(plurals)}"
            for what, plurals in faults.items()
            if plurals
        )

    def is_current(self) -> bool:
        """Returns whether the caches are synced and follow the API server."""
        return self.status.synced and not self._outage and not self._not_watched_for(OUTDATED)

    def describe(self) -> str:
        status = self.status
        parts = [f"the API server is unavailable: {self._outage}"] if self._outage else []
        if status.served is None:
            parts.append("the watches have not started yet")
        elif down := sorted(status.down):
            seconds = time.monotonic() - min(status.last_seen[plural] for plural in down)
            reason = f" ({status.last_error})" if status.last_error and not parts else ""
            parts.append(f"not watched for {seconds:.0f} s: {', '.join(down)}{reason}")
        return "; ".join(parts) or "all watches are healthy"

    def _not_watched_for(self, seconds: float) -> list[str]:
        status, now = self.status, time.monotonic()
        watched = status.served.watched if status.served else ()
        return [plural for plural in watched if now - status.last_seen[plural] > seconds]

    def _note_outage(self, error: ApiError) -> None:
        self._outage = str(error) if isinstance(error, ApiUnavailable) else ""
        if self._outage:
            self._outage_at = time.monotonic()

    def _is_stalled(self, plural: str, now: float) -> bool:
        version, since = self.status.expected.get(plural, (0, now))
        if self._store.progress.newest_version(plural) >= version:
            self.status.expected.pop(plural, None)
            return False
        return now - max(since, self.status.progressed_at.get(plural, since)) > LIMIT

    def _report_resources(self, served: ServedResources) -> None:
        for plural, reason in served.unwatched.items():
            if self._reported.get(plural) != reason:
                effect = _EFFECTS.get(plural, "the operator may miss pods that it should evict")
                _log.warning("resource not watched", resource=plural, reason=reason, effect=effect)
            self._metrics.unwatched.labels(resource=plural).set(1.0)
        for plural in served.watched:
            if plural in self._reported:
                _log.info("resource available", resource=plural)
            self._metrics.unwatched.labels(resource=plural).set(0.0)
        self._reported = dict(served.unwatched)

    async def _watch(self, served: ServedResources) -> None:
        stop = asyncio.Event()
        known = self.status.served.watched if self.status.served else {}
        self.status.last_seen |= dict.fromkeys(served.watched.keys() - known, time.monotonic())
        self._set_down(served, set(served.watched))
        self.status.served = served
        for plural in {MAINTENANCES, POLICIES} - served.watched.keys():
            self._store.remove(plural, self._store.uids(plural))  # nothing would update them
        for listener in self.on_start:
            listener()
        requests = WatchRequests(self._discovery.paths(served))
        self._metrics.watch_starts_total.inc()
        _SERVED.set(served)
        scope: dict[str, Any] = (
            {"namespaces": list(self._namespaces)} if self._namespaces else {"clusterwide": True}
        )
        # kopf does not need the identity here. But without one it would look up the user's name,
        # which fails in many containers.
        scope["identity"] = self._api.user_agent
        memo = kopf.Memo(
            store=self._store,
            requests=requests,
            create_session=partial(self._create_session, requests),
        )
        operator = asyncio.create_task(
            kopf.operator(
                registry=self._handlers,
                memo=memo,
                settings=kopf_settings.settings(),
                stop_flag=stop,
                **scope,
            )
        )
        try:
            await self._supervise(operator, served, requests)
        finally:
            self._set_down(served, set(served.watched))
            stop.set()
            await asyncio.wait({operator}, timeout=_STOP)
            operator.cancel()
            result = (await asyncio.gather(operator, return_exceptions=True))[0]
            if isinstance(result, Exception):
                self.status.last_error = f"the watches have stopped: {result}"
                _log.warning("watches stopped", error=f"{type(result).__name__}: {result}")
            # kopf stops without waiting until its connections are closed.
            for transport in list(self._transports):
                transport.abort()
            await asyncio.sleep(0)  # abort() takes effect in the next iteration of the event loop

    async def _supervise(
        self, operator: asyncio.Task[None], served: ServedResources, requests: WatchRequests
    ) -> None:
        changes = asyncio.create_task(self._wait_for_changes(served, requests))
        try:
            while not self._stop.is_set():
                due_at = time.monotonic() + _CHECK
                await asyncio.wait(
                    {operator, changes}, timeout=_CHECK, return_when=asyncio.FIRST_COMPLETED
                )
                requests.postpone(max(0.0, time.monotonic() - due_at))
                self._note_progress(served, requests)
                self._set_down(served, requests.not_working())
                if self.status.synced:
                    self.status.last_error = requests.error
                if operator.done():
                    return
                if changes.done():
                    changes.result()
                    return
                if ended := sorted(requests.given_up()):
                    _log.warning("watches not running, restarting them", resources=ended)
                    return
        finally:
            changes.cancel()

    def _note_progress(self, served: ServedResources, requests: WatchRequests) -> None:
        status = self.status
        status.listing = requests.listing()
        status.alive_at = _latest(status.alive_at, requests.alive_at, served)
        status.progressed_at = _latest(status.progressed_at, requests.progressed_at, served)

    async def _wait_for_changes(self, served: ServedResources, requests: WatchRequests) -> None:
        """Return when the served resources or the operator's permissions have changed.

        With a slow API server, one check can take minutes.
        """
        loop = asyncio.get_running_loop()
        discovered_at = time.monotonic()
        while True:
            await asyncio.sleep(_CHECK)
            try:
                if not self.status.synced:
                    await loop.run_in_executor(None, self._check_synced, served, requests.listing())
                if time.monotonic() - discovered_at > (_RESTART if self._outage else _DISCOVERY):
                    discovered_at = time.monotonic()
                    if await loop.run_in_executor(None, self._has_changed, served):
                        _log.info("API resources or permissions changed, restarting watches")
                        return
                    self._unauthorized_since, self._outage = None, ""
            except ApiError as error:
                self._note_outage(error)
                self._handle_error(error)

    def _has_changed(self, served: ServedResources) -> bool:
        """Raises ApiError."""
        is_well = self._discovery.has_all(served) and not (self.status.down or self._outage)
        if is_well and time.monotonic() < self._discovered_at + _REDISCOVERY:
            return self._api.minor_version() != served.minor
        has_changed = self._discovery.discover() != served
        self._discovered_at = time.monotonic()
        return has_changed

    def _handle_error(self, error: ApiError) -> None:
        """Log a failed discovery, and remember since when the API server rejects the credentials.

        Open watches keep working with expired credentials, so they do not show this problem.
        """
        if not isinstance(error, ApiUnauthorized):
            _log.debug("failed to discover API resources", error=str(error))
        elif self._unauthorized_since is None:
            self._unauthorized_since = time.monotonic()
            _log.warning("credentials rejected by the API server", error=str(error))

    def _set_down(self, served: ServedResources, down: set[str]) -> None:
        for plural in served.watched:
            self._metrics.watch_up.labels(resource=plural).set(float(plural not in down))
            if plural not in down:
                self.status.last_seen[plural] = time.monotonic()
        self.status.down = frozenset(down)

    def _check_synced(self, served: ServedResources, listing: frozenset[str]) -> None:
        for plural, resource in served.watched.items():
            count = self._discovery.count(resource)
            # The count alone can mislead: objects are deleted during a long list.
            if plural in listing or not self._store.progress.is_synced(plural, count):
                self.status.last_error = f"not all of the {count} {plural} have been read yet"
                return
        self.status.synced, self.status.last_error = True, ""
        _log.info("caches synced", resources=sorted(served.watched))
        self._on_synced()

    async def _create_session(self, requests: WatchRequests) -> kopf.AiohttpSession:
        """kopf calls this at its start, and after the API server has rejected the credentials."""
        since = time.monotonic() - self._logged_in_at
        await asyncio.sleep(max(0.0, _RESTART - since))
        self._logged_in_at = time.monotonic()

        def wants_pod(kind: str | None, pod: JSON) -> bool:
            """kopf makes a task for each object, which costs far more than parsing it."""
            requests.note_object(PODS, str(pod["metadata"].get("namespace", "")))
            return self._store.wants_pod(kind, pod)

        def filter_page(plural: str, page: list[JSON]) -> list[JSON]:
            unknown = self._store.progress.unknown(plural, page)
            return [item for item in unknown if plural != PODS or wants_pod(None, item)]

        session = create_session(self._api, self._transports, requests, filter_page, wants_pod)
        return kopf.AiohttpSession(server=self._api.url, aiohttp_session=session)


def _latest(
    before: Mapping[str, float], time_of: Callable[[str], float], served: ServedResources
) -> dict[str, float]:
    """The times of an earlier run of kopf still count."""
    never = float("-inf")
    return {plural: max(before.get(plural, never), time_of(plural)) for plural in served.watched}
