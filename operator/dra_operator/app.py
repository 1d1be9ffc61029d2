"""Runs ``dra-operator``: creates its controllers and watches, and starts their threads.

The main thread starts the evictions and attachments that are due. They run in thread pools: one for
evictions, and one for each driver with an attacher. Everything else has a thread of its own.

The operator evicts and attaches nothing before the caches are synced and this instance is the
leader. Evictions also wait until the mode (``evict`` or ``observe``) is known. After SIGTERM or
SIGINT the operator finishes running attempts and releases the Lease, so that another instance can
take over immediately.
"""

from __future__ import annotations

import datetime as dt
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import Final, cast

import structlog

from dra_core.names import DriverName
from dra_core.pools.taints import TolerationSemantics
from dra_operator.attaching import attacher_loader, claim_client
from dra_operator.attaching import interfaces as attaching
from dra_operator.attaching.controller import AttachmentController
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.device_counts import DeviceCounts
from dra_operator.cache.handlers import EventRouter
from dra_operator.cache.watches import Watches
from dra_operator.eviction.controller import EvictionController, Limits
from dra_operator.eviction.mode import InTreeEvictorProbe, ModeSelector, find_obstacle
from dra_operator.eviction.pod_client import PodClient
from dra_operator.eviction.rule_client import ProbeRuleClient, RuleStatusClient
from dra_operator.eviction.rule_status import RuleStatusWriter
from dra_operator.eviction.taint_client import TaintClient
from dra_operator.explaining.pending_pods import PendingPods
from dra_operator.maintenance import drain, handlers
from dra_operator.maintenance.client import MaintenanceClient
from dra_operator.maintenance.controller import MaintenanceController
from dra_operator.process import config
from dra_operator.process.config import Settings
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.process.events import KubeEventRecorder
from dra_operator.process.installation import DeletionRights
from dra_operator.process.interfaces import Dependencies, Mode
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES
from dra_service.kube.client import ApiClient
from dra_service.kube.leader_election import LeaderElection, LeaseClient
from dra_service.process import logs, program, threads
from dra_service.process.probes import Check, CheckResult, ProbeServer

_log = structlog.get_logger(__name__)

_THREADS: Final = 16
#: Seconds: the longest pause of the main loop, how long ago its last iteration may be before
#: ``/healthz`` fails, and the shortest time between two resyncs.
_PAUSE, _STALLED, _RESYNC = 2.0, 30.0, 5.0
#: Seconds between iterations of the loops in other threads.
_SECOND: Final = 1.0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the operator until SIGTERM or SIGINT; returns the exit status.

    0: stopped by a signal. 1: unrecoverable error. 2: invalid settings.
    """

    def start(control: program.Control) -> int:
        with control.interruptible():
            settings = config.parse(list(sys.argv[1:] if arguments is None else arguments))
        if not isinstance(settings, Settings):
            return settings
        logs.configure(settings.log_level, cast("logs.LogFormat", settings.log_format))
        logs.forward_library_logs("kopf", "asyncio", "aiohttp", "urllib3", "kubernetes")
        return run(settings, control)

    return program.main(config.PROGRAM, start)


def run(settings: Settings, control: program.Control) -> int:
    """Run the operator until it stops. Handles no signals, so any thread can call this function."""
    with control.interruptible():
        operator = _Operator(settings, control)
    return operator.run()


class _Clock:
    def now(self) -> dt.datetime:
        return dt.datetime.now(dt.UTC)

    def monotonic(self) -> float:
        return time.monotonic()


class _Operator:
    def __init__(self, settings: Settings, control: program.Control) -> None:
        s = self._settings = settings
        self._stop = threading.Event()
        self._wake = threading.Event()
        self._resync_requested = threading.Event()
        self._control = control
        self._last_iteration = time.monotonic()
        self._metrics = Metrics()
        self._pool = threads.pool(_THREADS, "attempt")
        self._attacher_pools: dict[DriverName, ThreadPoolExecutor] = {}
        api = self._api = ApiClient.connect(s.kubeconfig, "dragoman-operator")
        self._rights = DeletionRights(api, s.namespaces)
        self._leader_election = LeaderElection(
            LeaseClient(api, s.lease_namespace, s.lease_name),
            s.identity,
            self._metrics.leading,
            time.monotonic,
            self._wake.set,
        )
        self._mode = ModeSelector(
            s.mode,
            InTreeEvictorProbe(ProbeRuleClient(api, self._path), time.monotonic, self._metrics),
            self._term,
            self._wake.set,
        )
        events = KubeEventRecorder(api, self._path, s.identity, "Evict")
        self._evictions = EvictionController(
            ClusterCache(_Clock().now, TolerationSemantics(s.empty_effect == "matches-all")),
            Dependencies(
                pods=PodClient(api),
                taints=TaintClient(api, self._path),
                events=events,
                metrics=self._metrics,
                clock=_Clock(),
                submit=self._submit,
                mode=lambda: self._mode.mode,
                may_write=self._may_write,
                wake=self._wake.set,
                request_resync=self._resync_requested.set,
            ),
            Limits(
                pods_per_second=s.pods_per_second,
                pool_share=s.pool_share,
                hold_share=s.hold_share,
                delete_after=s.delete_after,
                report_pending_after=s.report_pending_after,
            ),
        )
        self._rule_status = RuleStatusWriter(
            self._evictions,
            RuleStatusClient(api, self._path),
            _Clock(),
            self._metrics,
            self._mode,
            events=events,
        )
        self._attachments = self._create_attachment_controller()
        #: In some namespaces alone, devices that others use would look free.
        self._devices = None if s.namespaces else DeviceCounts(self._metrics)
        self._router = EventRouter(self._evictions, self._attachments, devices=self._devices)
        self._maintenances = self._create_maintenance_controller(events)
        self._watches = Watches(
            api,
            self._router,
            self._metrics,
            namespaces=s.namespaces,
            on_synced=self._wake.set,
            register=partial(handlers.register, self._maintenances),
        )

    def _create_maintenance_controller(self, events: KubeEventRecorder) -> MaintenanceController:
        return MaintenanceController(
            drain.Dependencies(
                client=MaintenanceClient(self._api, self._path),
                pods=PodClient(self._api),
                cache=self._evictions.locked_cache,
                unwatched=self._unwatched,
                events=events,
                metrics=self._metrics,
                clock=_Clock(),
                may_write=lambda: self._watches.is_current() and self._may_write(),
                missing_rights=DeletionRights(self._api, ()).check,
            )
        )

    def _create_attachment_controller(self) -> AttachmentController:
        """Create the controller. Each driver has a thread pool: a slow attacher delays no other."""
        s, api = self._settings, self._api
        attachers = attacher_loader.load(s.attachers, s.attacher_options)
        self._attacher_pools = {d: threads.pool(_THREADS, f"attach {d}") for d in attachers}
        return AttachmentController(
            attachers,
            attaching.Dependencies(
                claims=claim_client.ClaimStatusClient(api, self._path),
                rules=claim_client.TaintRuleClient(api, self._path),
                events=KubeEventRecorder(api, self._path, s.identity, "Attach"),
                metrics=self._metrics,
                clock=_Clock(),
                submit_for=self._submit_for,
                submit=self._submit,
                may_write=self._may_write,
                wake=self._wake.set,
            ),
            attaching.Limits(deadline=s.attach_deadline),
            claim_client.cluster_id(api) if attachers else "",
            s.namespaces,
        )

    def run(self) -> int:
        s = self._settings
        with ExitStack() as stack:
            if s.http_address is not None:
                checks: dict[str, Check] = {"/healthz": self._health, "/readyz": self._readiness}
                server = ProbeServer(s.http_address, checks, {"/metrics": self._metrics.text})
                server.start()
                stack.callback(server.stop)
            _log.info(
                "operator starting", mode=s.mode.value, identity=s.identity, namespaces=s.namespaces
            )
            watching = self._start_loop("watches", self._watches.run)
            leading = self._start_loop("leader election", self._lead) if s.leader_election else None
            self._start_loop("mode", self._update_mode)
            self._start_loop("rule conditions", self._write_rule_conditions)
            self._start_loop("resync", self._resync)
            self._start_loop("maintenance", self._maintenances.run_due)
            if devices := self._devices:
                self._start_loop("device metrics", lambda: self._count_devices(devices))
            if s.delete_after is not None:
                self._start_loop("permissions", self._rights.report)
            if s.explain_pending_after:
                self._start_loop("pending pods", self._explain_pending_pods)
            self._run_main_loop()
            self._watches.stop()
            for pool in (self._pool, *self._attacher_pools.values()):
                pool.shutdown(wait=True, cancel_futures=True)
            if leading:
                leading.join(3.0)  # a running renewal would acquire the Lease again
                self._leader_election.release()
            watching.join(20.0)
        _log.info("operator stopped")
        return 0

    def _run_main_loop(self) -> None:
        while not (self._control.stopping or self._stop.is_set()):
            self._wake.clear()
            self._last_iteration = time.monotonic()
            pause = _PAUSE
            if self._watches.status.synced:
                pause = min(
                    self._run_due("evictions", self._evictions),
                    self._run_due("attachments", self._attachments),
                )
            self._wake.wait(min(pause, _PAUSE))
        self._stop.set()

    def _run_due(self, name: str, controller: EvictionController | AttachmentController) -> float:
        with ErrorBoundary(self._metrics, name):
            return controller.run_due()
        self._stop.wait(_SECOND)
        return _PAUSE

    def _path(self, plural: str) -> str | None:
        return self._watches.status.path(plural)

    def _unwatched(self) -> dict[str, str]:
        served = self._watches.status.served
        return dict(served.unwatched) if served else {}

    def _term(self) -> int | None:
        return self._leader_election.term if self._settings.leader_election else 0

    def _may_write(self) -> bool:
        if self._control.stopping or self._stop.is_set():
            return False
        return not self._settings.leader_election or self._leader_election.is_leader

    def _submit(self, work: Callable[[], None]) -> None:
        if not self._stop.is_set():
            self._pool.submit(self._run_safely, "attempt", work)

    def _submit_for(self, driver: DriverName, work: Callable[[], None]) -> None:
        if not self._stop.is_set():
            self._attacher_pools[driver].submit(self._run_safely, "attach", work)

    def _run_safely(self, name: str, work: Callable[[], None]) -> None:
        with ErrorBoundary(self._metrics, name):
            work()

    # -- loops of other threads

    def _start_loop(self, name: str, loop: Callable[[], None]) -> threading.Thread:
        """Start a thread that calls ``loop`` again a second after it has returned or failed."""

        def run() -> None:
            while not self._stop.is_set():
                self._run_safely(name, loop)
                self._stop.wait(_SECOND)

        return threads.start(name, run)

    def _lead(self) -> None:
        while not self._stop.is_set():
            self._stop.wait(self._leader_election.renew())

    def _update_mode(self) -> None:
        served = self._watches.status.served
        if served is not None:
            obstacle = find_obstacle(served.minor, served.unwatched.get(RULES, ""))
            self._mode.update(obstacle, lambda seconds: not self._stop.wait(seconds))

    def _write_rule_conditions(self) -> None:
        evicting = self._watches.status.synced and self._mode.mode is Mode.EVICT
        self._rule_status.write_due(evicting and self._may_write())

    def _explain_pending_pods(self) -> None:
        s = self._settings
        events = KubeEventRecorder(self._api, self._path, s.identity, "Explain")
        seconds = s.explain_pending_after
        pods = PendingPods(self._api, events, _Clock(), s.namespaces, seconds)
        while not self._stop.wait(seconds):
            if self._may_write():
                pods.report()

    def _count_devices(self, devices: DeviceCounts) -> None:
        """Update the device metrics, then sleep long enough to use at most 5% of a CPU core."""
        begun = time.thread_time()
        devices.report(export=self._watches.status.synced and self._may_write())
        self._stop.wait(19 * (time.thread_time() - begun))

    def _resync(self) -> None:
        next_at = time.monotonic() + self._settings.resync_interval
        while not self._stop.is_set():
            self._stop.wait(_RESYNC)
            relisted = self._router.relisted
            if self._resync_requested.is_set() or relisted or time.monotonic() >= next_at:
                self._resync_requested.clear()
                relisted.clear()
                self._watches.resync()
                next_at = time.monotonic() + self._settings.resync_interval

    # -- probes

    def _health(self) -> list[CheckResult]:
        seconds = time.monotonic() - self._last_iteration
        fault = self._watches.find_fault()
        text = fault or self._watches.describe()
        return [
            CheckResult(
                "MainLoopRunning", seconds < _STALLED, f"last iteration {seconds:.1f} s ago"
            ),
            CheckResult("WatchesHealthy", not fault, text),
        ]

    def _readiness(self) -> list[CheckResult]:
        status = self._watches.status
        unwatched = self._unwatched()
        required = "; ".join(unwatched[plural] for plural in (PODS, CLAIMS) if plural in unwatched)
        return [
            CheckResult(
                "CanListAndWatch", not required, required or "pods and claims can be watched"
            ),
            CheckResult(
                "CacheSynced",
                status.synced,
                "caches synced" if status.synced else status.last_error,
            ),
            CheckResult("WatchesCurrent", self._watches.is_current(), self._watches.describe()),
            # The following checks are for information: they never fail.
            CheckResult("UnwatchedResources", True, "; ".join(unwatched.values()) or "none"),
            CheckResult("MissingPermissions", True, self._rights.missing or "none"),
            CheckResult("Mode", True, str(self._mode)),
            CheckResult("Leader", True, self._describe_leader()),
        ]

    def _describe_leader(self) -> str:
        if not self._settings.leader_election or self._leader_election.is_leader:
            return "this instance"
        return f"another instance: {self._leader_election.holder or 'none'}"
