"""Runs kopf, whose watches fill the caches, and restarts kopf when needed.

kopf runs in a separate event loop: when it stops, it cancels all tasks started after it. kopf
is restarted when the served resources or the operator's RBAC permissions change, and if it has
given up a watch. A restart keeps caches and scheduled evictions.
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
from typing import Any, Final, TypeVar

import kopf
import structlog

from dra_core.errors import ApiBusy, ApiError, ApiUnauthorized, ApiUnavailable
from dra_operator.cache import kopf_settings
from dra_operator.cache.discovery import ResourceDiscovery, ServedResources
from dra_operator.cache.reflector import Reflector
from dra_operator.cache.session import create_session
from dra_operator.cache.store import Store
from dra_operator.cache.watch_requests import WatchRequests
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_service.kube.client import ApiClient
from dra_service.process import retries

_log = structlog.get_logger(__name__)

T = TypeVar("T")

#: Seconds between checks of kopf's requests.
_CHECK_INTERVAL: Final = 1.0
#: Seconds between discoveries of the served resources.
_DISCOVERY_INTERVAL: Final = 20.0
#: Seconds between two starts or logins of kopf.
_RESTART_DELAY: Final = 2.0
#: Seconds until kopf is cancelled if it does not stop.
_STOP_TIMEOUT: Final = 15.0
#: Seconds between full discoveries while all resources are watched. In between, only the server's
#: version is checked.
_REDISCOVERY: Final = 300.0
#: Seconds without a watch or progress after which ``/healthz`` fails, if the API server answers.
UNHEALTHY_AFTER = 60.0
#: Seconds without a working watch after which the caches count as outdated.
OUTDATED_AFTER = 10.0
#: What users are told about the effect of each resource that is not watched.
_EFFECTS: Final = {
    RULES: "only taints in ResourceSlices evict pods",
    MAINTENANCES: "devices are not drained",
    POLICIES: "devices are not repaired",
}
#: Only drains and repairs need these, so evictions and attachments do not wait for their lists.
_CUSTOM_PLURALS: Final = (MAINTENANCES, POLICIES)
#: What this run of kopf is to watch. Its tasks inherit the value.
_SERVED: Final[ContextVar[ServedResources]] = ContextVar("served")

Handlers = kopf.OperatorRegistry


def watched(plural: str) -> Callable[[kopf.Resource], bool]:
    """Returns a selector for kopf: this resource, if discovery has chosen it, in that version."""

    def is_chosen(resource: kopf.Resource) -> bool:
        chosen = _SERVED.get().watched.get(plural)
        if chosen is None or resource.plural != plural:
            return False
        return chosen.version == resource.version

    return is_chosen


def _report_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Pass on the errors of the event loop, except those of closing kopf's streams.

    If kopf stops in a burst of events, it leaves the nested generators of that watch open.
    asyncio then closes them in any order, and an outer one fails if an inner one came first.
    """
    if "asyncgen" in context:
        _log.debug("failed to close a watch", error=repr(context["exception"]))
        return
    loop.default_exception_handler(context)


@dataclass(slots=True)
class WatchStatus:
    """The health and sync progress of each watch.

    Keys are plural names of resources, such as ``pods``. Times are in monotonic seconds.
    """

    served: ServedResources | None = None
    #: When the watch last worked.
    last_seen: dict[str, float] = field(default_factory=dict)
    #: When the watch was last open, or its list or backlog last advanced.
    alive_at: dict[str, float] = field(default_factory=dict)
    #: The reflectors of the watched resources, by URL path.
    reflectors: Mapping[str, Reflector] = field(default_factory=dict)
    #: The resources whose watch did not work at the last check.
    down: frozenset[str] = frozenset()
    last_error: str = "the watches have not started yet"

    @property
    def unsynced(self) -> set[str]:
        """The watched resources whose list has not ended yet."""
        return {item.plural for item in self.reflectors.values() if not item.is_synced}

    @property
    def synced(self) -> bool:
        """Whether the store has the watched resources of Kubernetes itself."""
        return bool(self.reflectors) and self.unsynced.issubset(_CUSTOM_PLURALS)

    @property
    def unwatched(self) -> Mapping[str, str]:
        """The reason for each resource that cannot be watched."""
        return self.served.unwatched if self.served else {}

    def path(self, plural: str) -> str | None:
        """Returns the URL path of a resource, or None if it is not watched."""
        resource = None if self.served is None else self.served.watched.get(plural)
        return None if resource is None else resource.path()


class Watches:
    """Runs the watches. ``on_synced`` is called each time that all caches have become synced.

    The ``handlers`` find ``reflector_of`` and ``create_session`` in kopf's ``memo``.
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
        custom_plurals: Sequence[str] = (MAINTENANCES,),
    ) -> None:
        self._api = api
        self._discovery = ResourceDiscovery(api, namespaces, custom_plurals, self._repeat)
        self._store = store
        self._metrics = metrics
        self._namespaces = namespaces
        self._on_synced = on_synced
        self._handlers = handlers
        #: By resource and namespace. It includes resources that are no longer watched.
        self._reflectors: dict[tuple[str, str], Reflector] = {}
        self._was_synced = False
        self._discovered_at = float("-inf")
        self._stop = threading.Event()
        self._logged_in_at = float("-inf")
        self._reported: dict[str, str] = {}
        #: Since when no resource could be discovered.
        self._failing_since: float | None = None
        self._unauthorized_since: float | None = None
        #: The error if discovery finds the API server unavailable, and when that last happened.
        self._outage = ""
        self._outage_at = float("-inf")
        #: Since when the API server has been down, and not just too busy for a request.
        self._down_since: float | None = None
        self._transports: weakref.WeakSet[asyncio.Transport] = weakref.WeakSet()
        self.status = WatchStatus()
        #: These are called whenever kopf starts, perhaps with other resources.
        self.on_start: list[Callable[[], None]] = []
        for plural in (PODS, CLAIMS, SLICES, RULES):
            for metric in (metrics.watch_up, metrics.unwatched, metrics.cached_objects):
                metric.labels(resource=plural)
            metrics.missed_deletions_total.labels(resource=plural)

    def stop(self) -> None:
        self._stop.set()

    def run(self) -> None:
        while not self._stop.is_set():
            try:
                served = self._discovery.discover()
                self._discovered_at = time.monotonic()
                self._report_resources(served)
                asyncio.run(self._watch(served))
            except ApiError as error:
                self._note_failure(error)
            self._stop.wait(_RESTART_DELAY)

    def _repeat(self, read: Callable[[], T]) -> T:
        """Send a request of the discovery until the server answers. Raises ApiError."""

        def attempt() -> T:
            try:
                return read()
            except ApiUnavailable as error:
                self._note_failure(error)
                raise

        response = retries.repeat(attempt, lambda seconds: not self._stop.wait(seconds))
        if self._outage:
            self._failing_since = None
        self._outage = ""
        self._down_since = None
        return response

    def find_fault(self) -> str:
        """Returns an error message if watches have been failing for over a minute, otherwise "".

        The time during which the API server is unavailable does not count: a restart of the
        operator would not help, and would lose the caches. Nor would it help a list or a backlog
        that advances, however slowly.
        """
        now = time.monotonic()
        served = self.status.served
        if served is None:
            if self._failing_since is not None and now - self._failing_since > UNHEALTHY_AFTER:
                return f"no resource can be watched: {self.status.last_error}"
            return ""
        since = self._unauthorized_since
        if since is not None and now - since > UNHEALTHY_AFTER:
            return (
                f"the API server has rejected the credentials for more than {UNHEALTHY_AFTER:g} s"
            )
        if self._outage or now - self._outage_at <= UNHEALTHY_AFTER:
            return ""
        advancing = {
            plural for plural, at in self.status.alive_at.items() if now - at <= UNHEALTHY_AFTER
        }
        stuck = [
            plural for plural in self._not_watched_for(UNHEALTHY_AFTER) if plural not in advancing
        ]
        if not stuck:
            return ""
        return f"resources not watched for more than {UNHEALTHY_AFTER:g} s: {', '.join(stuck)}"

    def is_current(self) -> bool:
        """Returns whether the caches are synced, and nothing says that they are outdated."""
        down_since = self._down_since
        if down_since is not None and time.monotonic() > down_since + OUTDATED_AFTER:
            return False
        if not self.status.synced or self.status.unsynced:
            return False
        return not self._not_watched_for(OUTDATED_AFTER)

    def knows_all_pods(self) -> bool:
        """Returns whether the store follows the pods and their claims at this moment."""
        status = self.status
        needed = {PODS, CLAIMS}
        if not self.is_current() or needed & {*status.unwatched, *status.down}:
            return False
        reflectors = status.reflectors.values()
        return all(item.is_following for item in reflectors if item.plural in needed)

    def describe(self) -> str:
        status = self.status
        parts = [f"the API server is unavailable: {self._outage}"] if self._outage else []
        if status.served is None:
            parts.append("the watches have not started yet")
        elif down := sorted(status.down):
            seconds = time.monotonic() - min(status.last_seen[plural] for plural in down)
            reason = f" ({status.last_error})" if status.last_error and not parts else ""
            parts.append(f"not watched for {seconds:.0f} s: {', '.join(down)}{reason}")
        elif unsynced := sorted(status.unsynced):
            parts.append(f"not listed yet: {', '.join(unsynced)}")
        return "; ".join(parts) or "all watches are healthy"

    def _not_watched_for(self, seconds: float) -> list[str]:
        status = self.status
        now = time.monotonic()
        watched = status.served.watched if status.served else ()
        return [plural for plural in watched if now - status.last_seen[plural] > seconds]

    def _note_failure(self, error: ApiError) -> None:
        """Record a failed discovery request for the health checks, and log it.

        Only the discovery shows expired credentials: open watches keep working with them.
        """
        now = time.monotonic()
        self._failing_since = self._failing_since or now
        self._outage = str(error) if isinstance(error, ApiUnavailable) else ""
        if self._outage:
            self._outage_at = now
        if self._outage and not isinstance(error, ApiBusy):
            self._down_since = self._down_since or now
        else:
            self._down_since = None
        if self.status.served is None:
            self.status.last_error = str(error)
            _log.warning("failed to discover API resources", error=str(error))
        elif not isinstance(error, ApiUnauthorized):
            _log.debug("failed to discover API resources", error=str(error))
        elif self._unauthorized_since is None:
            self._unauthorized_since = now
            _log.warning("credentials rejected by the API server", error=str(error))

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

    def _choose_reflectors(self, served: ServedResources) -> None:
        """Give each watched resource its reflectors, reusing those of earlier runs of kopf."""
        watched = {}
        for plural, resource in served.watched.items():
            for namespace in self._discovery.scopes(resource):
                new = Reflector(plural, namespace, self._store, self._metrics)
                watched[resource.path(namespace)] = self._reflectors.setdefault(
                    (plural, namespace), new
                )
        self.status.reflectors = watched
        for reflector in set(self._reflectors.values()).difference(watched.values()):
            reflector.is_synced = False
            if reflector.plural in _CUSTOM_PLURALS:
                reflector.clear()  # nothing would update them

    def _reflector_of(self, plural: str, namespace: str) -> Reflector:
        return self._reflectors.get((plural, namespace)) or self._reflectors[plural, ""]

    async def _watch(self, served: ServedResources) -> None:
        """Run kopf once, until it has to be restarted or the operator stops."""
        asyncio.get_running_loop().set_exception_handler(_report_loop_error)
        stop = asyncio.Event()
        watched_before = self.status.served.watched if self.status.served else {}
        newly_watched = served.watched.keys() - watched_before
        self.status.last_seen |= dict.fromkeys(newly_watched, time.monotonic())
        self._set_down(served, set(served.watched))
        self._choose_reflectors(served)
        self.status.served = served
        self._note_sync(served)
        for listener in self.on_start:
            listener()
        requests = WatchRequests(self.status.reflectors)
        self._metrics.watch_starts_total.inc()
        _SERVED.set(served)
        scope: dict[str, Any] = (
            {"namespaces": list(self._namespaces)} if self._namespaces else {"clusterwide": True}
        )
        # kopf does not need the identity here. But without one it would look up the user's name,
        # which fails in many containers.
        scope["identity"] = self._api.user_agent
        memo = kopf.Memo(
            reflector_of=self._reflector_of,
            create_session=partial(self._create_session, requests),
        )
        kopf_task = asyncio.create_task(
            kopf.operator(
                registry=self._handlers,
                memo=memo,
                settings=kopf_settings.settings(),
                stop_flag=stop,
                **scope,
            )
        )
        try:
            await self._supervise(kopf_task, served, requests)
        finally:
            self._set_down(served, set(served.watched))
            stop.set()
            await asyncio.wait({kopf_task}, timeout=_STOP_TIMEOUT)
            kopf_task.cancel()
            result = (await asyncio.gather(kopf_task, return_exceptions=True))[0]
            if isinstance(result, Exception):
                self.status.last_error = f"the watches have stopped: {result}"
                _log.warning("watches stopped", error=f"{type(result).__name__}: {result}")
            # kopf stops without waiting until its connections are closed.
            for transport in list(self._transports):
                transport.abort()
            await asyncio.sleep(0)  # abort() takes effect in the next iteration of the event loop

    async def _supervise(
        self, kopf_task: asyncio.Task[None], served: ServedResources, requests: WatchRequests
    ) -> None:
        """Update the status of the watches every second. Returns when kopf has to stop."""
        changes = asyncio.create_task(self._wait_for_changes(served))
        try:
            while not self._stop.is_set():
                due_at = time.monotonic() + _CHECK_INTERVAL
                await asyncio.wait(
                    {kopf_task, changes},
                    timeout=_CHECK_INTERVAL,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                requests.postpone(max(0.0, time.monotonic() - due_at))
                self._note_progress(served, requests)
                self._set_down(served, requests.not_working())
                self.status.last_error = requests.error
                self._note_sync(served)
                requests.end_outdated_watches()
                if kopf_task.done():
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
        alive_at = self.status.alive_at
        self.status.alive_at = {
            plural: max(requests.alive_at(plural), alive_at.get(plural, float("-inf")))
            for plural in served.watched
        }

    def _note_sync(self, served: ServedResources) -> None:
        is_synced = self.status.synced and not self.status.unsynced
        if is_synced and not self._was_synced:
            _log.info("caches synced", resources=sorted(served.watched))
            self._on_synced()
        self._was_synced = is_synced

    async def _wait_for_changes(self, served: ServedResources) -> None:
        """Return when the served resources or the operator's permissions have changed.

        With a slow API server, one check can take minutes.
        """
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(_DISCOVERY_INTERVAL)
            try:
                if await loop.run_in_executor(None, self._has_changed, served):
                    _log.info("API resources or permissions changed, restarting watches")
                    return
                self._unauthorized_since = None
            except ApiError as error:
                self._note_failure(error)

    def _has_changed(self, served: ServedResources) -> bool:
        """Returns whether the server's version, resources or permissions have changed.

        While all watches work, most calls check only the version. Raises ApiError.
        """
        all_watches_work = self._discovery.has_all(served) and not self.status.down
        if all_watches_work and time.monotonic() < self._discovered_at + _REDISCOVERY:
            minor = self._repeat(self._api.minor_version)
            if self._outage_at <= self._discovered_at:
                # This shortcut is skipped after an outage: the server may have restarted with other
                # flags.
                return minor != served.minor
        has_changed = self._discovery.discover() != served
        self._discovered_at = time.monotonic()
        return has_changed

    def _set_down(self, served: ServedResources, down: set[str]) -> None:
        for plural in served.watched:
            self._metrics.watch_up.labels(resource=plural).set(float(plural not in down))
            if plural not in down:
                self.status.last_seen[plural] = time.monotonic()
        self.status.down = frozenset(down)

    async def _create_session(self, requests: WatchRequests) -> kopf.AiohttpSession:
        """Returns a new session for kopf's login, at most once every few seconds."""
        since_last_login = time.monotonic() - self._logged_in_at
        await asyncio.sleep(max(0.0, _RESTART_DELAY - since_last_login))
        self._logged_in_at = time.monotonic()
        session = create_session(self._api, self._transports, requests)
        return kopf.AiohttpSession(server=self._api.url, aiohttp_session=session)
