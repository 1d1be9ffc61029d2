"""Asks the driver for its pools, and keeps the last valid version of each.

:class:`Discovery` has a thread of its own, because a driver may be slow. The publishing thread
passes its results to :class:`DesiredPools`.
"""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import structlog

from dra_core.errors import DraError, InvalidValue
from dra_core.model.field_types import wrong_type
from dra_core.model.slices import Pool
from dra_core.names import DriverName, NodeName, PoolName
from dra_core.schema.servers import GATES, Server
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.process.running_calls import RunningCalls
from dra_driver.publishing.rate_limits import BACKOFF
from dra_driver.publishing.rules import deep_copy
from dra_driver.publishing.rules.optional_pool import OptionalPool
from dra_driver.publishing.rules.pool_validator import PoolValidator, ValidatedPool

_log = structlog.get_logger(__name__)

#: If a call of ``pools()`` takes more seconds than this, the readiness probe reports it.
SLOW: Final = 30.0
#: Seconds for which a change of health waits for a running call of ``pools()``.
_TAINTS_WAIT: Final = 1.0
#: Seconds from ``pools_changed()`` to ``pools()``, so that several changes need only one call.
DELAY: Final = 0.02
#: The shortest pause between two calls of ``pools()``, in seconds.
MIN_INTERVAL: Final = 0.2
#: Pools are validated with the rules of Kubernetes 1.36 or newer. Older rules would reject devices
#: that become valid when the pool is adapted to the API server.
_OLDEST_RULES: Final = 36


@dataclass(frozen=True, slots=True)
class DiscoveryResult:
    """The pools that the driver reported, with errors of the call and of individual pools.

    With an ``error``, the pools are those of the last call that succeeded.
    """

    pools: tuple[Pool, ...] = ()
    error: str = ""
    pool_errors: Mapping[str, str] = field(default_factory=dict)


class Discovery:
    """Asks the driver for its pools every ``rescan`` seconds, and earlier after a failure.

    ``with_taints`` adds the current health taints to a pool. If ``pools()`` fails, it is applied to
    the previous pools, because a device fault may be the cause of the failure.
    """

    def __init__(
        self,
        pools: Callable[[], Sequence[Pool]],
        handle: Callable[[DiscoveryResult], None],
        *,
        rescan: float,
        on_pools: Callable[[Sequence[Pool]], None] = lambda _: None,
        with_taints: Callable[[Pool], Pool] = lambda pool: pool,
        clock: Callable[[], float] = time.monotonic,
        calls: RunningCalls | None = None,
    ) -> None:
        self._calls = calls or RunningCalls()
        self._pools = pools
        self._handle = handle
        self._rescan = rescan
        self._on_pools = on_pools
        self._clock = clock
        self._changed = threading.Event()
        self._stopping = threading.Event()
        self._call_started_at: float | None = None
        self._with_taints = with_taints
        #: Keeps :meth:`update_taints` from handing over older pools after newer ones.
        self._lock = threading.Lock()
        self._reported = DiscoveryResult()
        self._previous_pools: dict[str, Pool] = {}
        self._changed_at: dict[str, float] = {}

    def refresh(self) -> None:
        """Ask the driver for its pools soon. Thread-safe."""
        self._changed.set()

    def changed_at(self, pool: str) -> float:
        """Returns when the driver first reported the pool as it is now. Thread-safe."""
        return self._changed_at.get(pool, -math.inf)

    def stop(self) -> None:
        self._stopping.set()
        self._changed.set()

    @property
    def last_error(self) -> str:
        """An error message if a call of ``pools()`` takes over 30 seconds, otherwise empty."""
        started_at = self._call_started_at
        if started_at is not None and self._clock() - started_at > SLOW:
            return f"discovery has been running for {self._clock() - started_at:.0f} s"
        return ""

    def run(self) -> None:
        failures = 0
        while not self._stopping.is_set():
            self._changed.clear()
            discovery = self.discover()
            ended_at = self._clock()
            failures = failures + 1 if discovery.error else 0
            self._handle(discovery)
            wait = BACKOFF.delay(failures) if failures else self._rescan
            if self._changed.wait(min(wait, self._rescan)):
                self._stopping.wait(max(DELAY, ended_at + MIN_INTERVAL - self._clock()))

    def discover(self) -> DiscoveryResult:
        """Call ``pools()`` once, and return its pools with the current health taints."""
        self._call_started_at = self._clock()
        with self._calls.track("pools"):
            reported = self._ask_driver()
        with self._lock:
            self._call_started_at = None
        if reported.error:
            self._reported = replace(self._reported, error=reported.error)
        else:
            self._reported = reported
        tainted = self._with_present_taints()
        if not reported.error:
            self._on_pools(tainted.pools)
        return tainted

    def update_taints(self) -> None:
        """Pass on the last pools if their taints change while ``pools()`` hangs. Thread-safe."""
        with self._lock:
            started_at = self._call_started_at
            if started_at is None or self._clock() < started_at + _TAINTS_WAIT:
                return
            previous_changes = self._changed_at
            tainted = self._with_present_taints()
            if self._changed_at != previous_changes:
                self._handle(tainted)

    def _with_present_taints(self) -> DiscoveryResult:
        pools = tuple(map(self._with_taints, self._reported.pools))
        self._note_changes({str(pool.name): pool for pool in pools})
        return replace(self._reported, pools=pools)

    def _note_changes(self, pools: dict[str, Pool]) -> None:
        changed_at = {}
        for name, pool in pools.items():
            is_same = False
            with contextlib.suppress(Exception):  # comparing a vendor's value may raise
                is_same = pool == self._previous_pools.get(name)
            changed_at[name] = self.changed_at(name) if is_same else self._clock()
        self._previous_pools = pools
        self._changed_at = changed_at

    def _ask_driver(self) -> DiscoveryResult:
        """Call ``pools()`` and copy the result, because the driver may change its objects later."""
        pools: list[Pool] = []
        errors: dict[str, str] = {}
        try:
            for pool in self._pools():
                if not isinstance(pool, Pool):
                    raise InvalidValue(  # noqa: TRY301
                        f"pools() must return Pool objects, not {str(pool)[:40]!r}"
                    )
                name = str(pool.name)
                try:
                    pools.append(deep_copy.copy_pool(pool, self._previous_pools.get(name)))
                except Exception as error:  # noqa: BLE001 - other pools must be published
                    errors[name] = _invalid_pool_message(pool, error)
        except DraError as error:
            _log.error("discovery failed", error=str(error))
            return DiscoveryResult(error=f"discovery failed: {error}")
        # A vendor's code must not end publishing, neither by SystemExit nor by CancelledError.
        except BaseException as error:  # noqa: BLE001
            _log.exception("discovery failed")
            return DiscoveryResult(error=f"discovery failed: {type(error).__name__}, see the log")
        return DiscoveryResult(tuple(pools), pool_errors=errors)


class DesiredPools:
    """Validates the pools that the driver reports, and keeps the last valid version of each."""

    def __init__(self, driver: DriverName, node: NodeName | None, events: EventRecorder) -> None:
        self._events = events
        self._validator = PoolValidator(driver, node)
        #: None until the driver has reported its pools.
        self.pools: dict[PoolName, ValidatedPool] | None = None
        #: Pools that have been invalid in all reports of the driver. Their slices stay unchanged.
        self.never_valid_pools: frozenset[PoolName] = frozenset()
        #: How many pools of the last report are invalid as a whole.
        self.invalid_count = 0
        #: Why some pools cannot be published as the driver reports them; empty if all can.
        self.last_error = ""
        #: Why all devices are invalid. Empty if a device is valid or the driver has no devices, and
        #: None until the driver's first report.
        self.all_invalid_reason: str | None = None
        self._last_report: DiscoveryResult | None = None

    @property
    def reported_pools(self) -> Sequence[Pool]:
        """The pools of the last successful call of ``pools()``, including what is invalid."""
        return self._last_report.pools if self._last_report else ()

    @property
    def valid_device_count(self) -> int:
        return sum(len(valid.pool.devices) for valid in (self.pools or {}).values())

    def follow_version(self, server_minor: int) -> None:
        """Validate the last report again if the server has other rules than were applied to it.

        The first report comes before the server's version is known.
        """
        if self._last_report and self._validator.server.minor != _rules_for(server_minor):
            self.update(self._last_report, server_minor)

    def update(self, discovery: DiscoveryResult, server_minor: int) -> None:
        """Validate the result of a discovery, and report its errors in the log and as Events."""
        self.last_error = discovery.error
        note = discovery.error and f"{discovery.error}; published pools stay unchanged"
        self._events.record("DiscoveryFailed", "", note)
        if discovery.error and not discovery.pools:
            self.all_invalid_reason = ""
            self._last_report = None
            return
        self._last_report = discovery
        minor = _rules_for(server_minor)
        self._validator.server = Server(minor, dict.fromkeys(GATES[minor], True))
        results: dict[str, ValidatedPool | str] = dict(discovery.pool_errors)
        for pool in discovery.pools:
            raw_name: object = pool.name  # str() would change a member of an enum
            name = raw_name if isinstance(raw_name, str) else str(raw_name)
            duplicate_error = f"the driver reports two pools named {name!r}; names must be unique"
            results[name] = duplicate_error if name in results else self._validate(pool)
        errors = {name: error for name, error in results.items() if isinstance(error, str)}
        valid = {
            PoolName(name): validated
            for name, validated in results.items()
            if not isinstance(validated, str)
        }
        previous_pools = self.pools or {}
        last_valid = {name: pool for name, pool in previous_pools.items() if name in errors}
        self.pools = valid | last_valid
        self.never_valid_pools = frozenset(map(PoolName, errors)).difference(self.pools)
        self.invalid_count = len(errors)
        self.last_error = discovery.error or "; ".join(errors.values())
        reasons = (
            f"{name!r}: {why}"
            for validated in valid.values()
            for name, why in validated.rejected.items()
        )
        has_devices = any(validated.pool.devices for validated in valid.values())
        self.all_invalid_reason = ""
        if not (has_devices or discovery.error):
            self.all_invalid_reason = self.last_error or all_rejected(reasons)
        self._validator.keep_only(self.pools)
        self._report_problems(self.pools.values(), errors)
        self.pools = {name: pool for name, pool in self.pools.items() if _needs_slices(pool)}

    def _report_problems(self, pools: Iterable[ValidatedPool], errors: Mapping[str, str]) -> None:
        """Log and send Events for the problems that the driver reports, and for invalid pools."""
        problems: dict[str, str] = {}
        for validated in pools:
            problems.update(validated.pool.problems)
        self._events.log_new("driver reports a problem", problems)
        self._events.record_all(
            "DriverProblem",
            {subject: text and f"{subject}: {text}" for subject, text in problems.items()},
        )
        self._events.log_new(
            "invalid pool", {f"pool {name}": error for name, error in errors.items()}
        )
        notes = {
            name: f"{error}; the published pool stays unchanged" for name, error in errors.items()
        }
        self._events.record_all("InvalidPool", notes)

    def _validate(self, pool: Pool) -> ValidatedPool | str:
        try:
            return self._validator.validate(pool)
        except InvalidValue as error:
            return str(error)
        except Exception as error:  # noqa: BLE001 - a vendor's pool must not end publishing
            return _invalid_pool_message(pool, error)


def _needs_slices(validated: ValidatedPool) -> bool:
    if validated.pool.devices or validated.rejected:
        return True
    return not isinstance(validated.pool, OptionalPool)


def _rules_for(server_minor: int) -> int:
    return min(max(server_minor, _OLDEST_RULES), max(GATES))


def all_rejected(reasons: Iterable[str]) -> str:
    """Returns the message for a driver whose devices are all rejected, or "" without a reason."""
    return next((f"all devices are rejected (DevicesRejected), e.g. {why}" for why in reasons), "")


def _invalid_pool_message(pool: Pool, error: Exception) -> str:
    problem = wrong_type(pool) or f"{type(error).__name__}: {error}"
    return f"pool {str(pool.name)!r} is not valid: {problem}"
