"""The pools that should be published: what the driver reports, made valid for this cluster.

Each pool passes three steps. :meth:`DesiredPools.update` validates the pools that the driver
reports. :meth:`DesiredPools.pools` adds pools that the driver no longer reports, if claims still
use their devices. :meth:`DesiredPools.adapt` removes fields that the API server lacks and devices
that it rejected, and adds devices that the driver no longer reports, if claims still use them.
"""

from __future__ import annotations

import time
from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import structlog

from dra_core.errors import ApiForbidden, ApiNotFound, InvalidValue
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.names import DriverName, NodeName, PoolName
from dra_core.publishing import features, node_allocatable
from dra_core.publishing.pool_validator import NEWEST, PoolValidator, ValidatedPool
from dra_core.schema.servers import GATES, Server
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.events import EventRecorder
from dra_driver.publishing.rejected_devices import RejectedDevices
from dra_driver.publishing.retention import Retention
from dra_service.process.metrics import Registry

_log = structlog.get_logger(__name__)

#: A log message lists at most this many changes of a pool.
_LOGGED: Final = 20
#: The rules of older servers would reject devices that :meth:`DesiredPools.adapt` makes valid.
_OLDEST_RULES: Final = 36
#: What can reject a device: our validation, or the API server. "retention": either of them rejected
#: a removed device that a claim still uses.
_REJECTED_BY: Final = ("validation", "server", "retention")


@dataclass(frozen=True, slots=True)
class Adaptation:
    """A pool in a form that the API server supports; ``pool`` is None if there is none."""

    name: PoolName
    pool: Pool | None
    #: What the pool lacks in this form.
    changes: tuple[str, ...]
    #: Why each device was removed that is published only because a claim uses it.
    removed: Mapping[str, str]


class DesiredPools:
    """Keeps the pools to publish, and adapts them to the API server. Not thread-safe."""

    def __init__(
        self,
        driver: DriverName,
        node: NodeName | None,
        *,
        retention: Retention,
        metrics: Registry,
        events: EventRecorder,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._retention = retention
        self._metrics = metrics
        self._events = events
        self._validator = PoolValidator(driver, node)
        self._pools: dict[PoolName, Pool] | None = None
        self._names: frozenset[PoolName] = frozenset()  # of the pools that pools() returned last
        self._invalid: frozenset[PoolName] = frozenset()
        self._problems: frozenset[str] = frozenset()  # subjects of the reported problems
        self.rejected = RejectedDevices(clock)
        # What has already been logged and recorded as Events, by pool.
        self._rejections: dict[tuple[PoolName, str], dict[str, str]] = {}
        self._removed: dict[PoolName, frozenset[str]] = {}
        self._adaptations: dict[PoolName, tuple[str, ...]] = {}
        self._version_known = False
        self.server_minor: int | None = None
        #: Pools that have been invalid in all reports of the driver. Their slices stay unchanged.
        self.never_valid: frozenset[PoolName] = frozenset()
        #: Why some pools cannot be published as the driver reports them; empty if all can.
        self.last_error = ""

    @property
    def discovered(self) -> bool:
        return self._pools is not None

    def update(self, found: DiscoveryResult) -> None:
        """Validate the pools. An invalid pool stays published in its last valid form."""
        self.last_error = found.error
        self._metrics.add("discoveries_total", result="failed" if found.error else "done")
        note = found.error and f"{found.error}; published pools stay unchanged"
        self._events.record("DiscoveryFailed", "", note)
        if found.error:
            return
        old = self._pools or {}
        valid: dict[PoolName, Pool] = {}
        errors = {PoolName(name): error for name, error in found.pool_errors.items()}
        for pool in found.pools:
            name, error = PoolName(str(pool.name)), ""
            try:
                if name in errors:
                    valid.pop(name, None)
                    raise InvalidValue(  # noqa: TRY301
                        f"the driver reports two pools named {name!r}; names must be unique"
                    )
                valid[name] = self._validate(pool)
            except InvalidValue as failure:
                error = str(failure)
            except Exception as failure:  # noqa: BLE001 - a vendor's pool must not end publishing
                error = f"pool {name!r} is not valid: {type(failure).__name__}: {failure}"
            errors[name] = errors.get(name) or error
        valid |= {name: old[name] for name, error in errors.items() if error and name in old}
        self._report_problems(valid.values())
        for name, error in (dict.fromkeys(self._invalid, "") | errors).items():
            self._events.log_once("invalid pool", f"pool {name}", error)
            note = error and f"{error}; the published pool stays unchanged"
            self._events.record("InvalidPool", name, note)
        self.last_error = "; ".join(filter(None, errors.values()))
        self.never_valid = frozenset(errors).difference(valid)
        self._invalid = frozenset(name for name, error in errors.items() if error)
        self._pools = valid

    def _report_problems(self, pools: Iterable[Pool]) -> None:
        found = {subject: text for pool in pools for subject, text in pool.problems.items()}
        for subject, text in (dict.fromkeys(self._problems, "") | found).items():
            self._events.log_once("driver reports a problem", subject, text)
            self._events.record("DriverProblem", subject, text and f"{subject}: {text}")
        self._problems = frozenset(found)

    def _validate(self, pool: Pool) -> Pool:
        found = self._validator.validate(pool)
        self._report_rejected(pool.name, found.rejected, "validation")
        return found.pool

    def _report_rejected(self, pool: PoolName, reasons: Mapping[str, str], by: str) -> None:
        accepted = self._rejections.get((pool, by), {}).keys() - reasons.keys()
        for name, reason in (dict.fromkeys(accepted, "") | dict(reasons)).items():
            self._events.log_once("device rejected", _device(pool, name), reason)
        self._rejections[pool, by] = dict(reasons)
        self._events.record(
            "DevicesRejected", f"{pool} {by}", _summary(pool, "cannot be published", reasons)
        )
        self._metrics.set("devices_rejected", len(reasons), pool=pool, by=by)

    def forget_server_version(self) -> None:
        """Read the version again before publishing.

        Must be called when the API server may have been upgraded.
        """
        self._version_known = False

    def detect_server_version(self, minor_version: Callable[[], int]) -> None:
        """Read the version of the API server, unless it is known.

        May raise ApiError. If reading the version is forbidden, the newest one is assumed.
        """
        if self._version_known:
            return
        before = self.server_minor
        try:
            self.server_minor = minor_version()
        except (ApiForbidden, ApiNotFound):
            self.server_minor = NEWEST.minor  # ServerFeatures detects fields that the server lacks
        known = min(max(self.server_minor, _OLDEST_RULES), max(GATES))
        self._validator.server = Server(known, dict.fromkeys(GATES[known], True))
        self._version_known = True
        if self.server_minor != before:
            self.rejected.clear()
            _log.info("connected to API server", version=f"1.{self.server_minor}")

    @property
    def next_check(self) -> float | None:
        return self._retention.usage.next_check

    def pools(self, published: Sequence[PublishedSlice]) -> list[Pool]:
        """Returns the pools to publish, including removed pools that claims still use."""
        self._retention.update(published)
        pools = dict(self._pools or {})
        pools |= {
            pool.name: pool for pool in self._retention.removed_pools(pools, self.never_valid)
        }
        error = self._retention.usage.last_error
        self._events.log_once("failed to list claims", "ResourceClaims", error)
        note = error and f"failed to list claims: {error}; removed devices stay published"
        self._events.record("ListClaimsFailed", "", note)
        for name in self._names - set(pools):
            self._forget(name)
        self._names = frozenset(pools)
        return list(pools.values())

    def _forget(self, pool: PoolName) -> None:
        for by in _REJECTED_BY:
            self._report_rejected(pool, {}, by)
            del self._rejections[pool, by]
        self._report_removed(pool, {})
        del self._removed[pool]
        self._validator.forget(pool)
        self._adaptations.pop(pool, None)
        self.rejected.remove_pool(pool)
        self._metrics.forget(pool=pool)

    def adapt(self, pool: Pool, missing_gates: Collection[str]) -> Adaptation:
        minor = self.server_minor if self.server_minor is not None else NEWEST.minor
        converted = node_allocatable.convert(pool, minor)
        adapted = features.adapt(converted.pool, missing_gates)
        changes = [*converted.unsupported]
        changes += [f"device {name} withheld: needs {g}" for name, g in adapted.withheld.items()]
        changes += [
            f"{n} devices without {features.fields_of(g)}" for g, n in adapted.stripped.items() if n
        ]
        if adapted.pool is None:
            changes.append(f"pool withheld: needs {features.PARTITIONS}")
        self._metrics.set("devices_withheld", len(adapted.withheld), pool=pool.name)
        if adapted.pool is None:
            return Adaptation(pool.name, None, tuple(changes), {})
        withheld = {name: f"it needs {gate}" for name, gate in adapted.withheld.items()}
        accepted = self._without_rejected(adapted.pool)
        whole, removed = self._with_removed(accepted, missing_gates, minor, withheld)
        return Adaptation(pool.name, whole, tuple(changes), removed)

    def _without_rejected(self, pool: Pool) -> Pool:
        reasons = self.rejected.reasons(pool)
        if not reasons and not self._rejections.get((pool.name, "server")):
            return pool
        self._report_rejected(pool.name, reasons, "server")
        out = {name for name in reasons if not self.rejected.is_retry_due(pool.name, name)}
        return replace(pool, devices=tuple(d for d in pool.devices if d.name not in out))

    def _with_removed(
        self, pool: Pool, missing_gates: Collection[str], minor: int, withheld: Mapping[str, str]
    ) -> tuple[Pool, dict[str, str]]:
        found = self._retention.removed_devices(pool, missing_gates, minor) or ValidatedPool(
            replace(pool, devices=()), {}
        )
        rejected = self.rejected.reasons(found.pool)
        if rejected or found.rejected or self._rejections.get((pool.name, "retention")):
            self._report_rejected(pool.name, rejected | dict(found.rejected), "retention")
        kept = tuple(d for d in found.pool.devices if d.name not in rejected)
        rejections = (self._rejections.get((pool.name, by), {}) for by in ("validation", "server"))
        reasons = ChainMap(dict(withheld), *rejections)
        if kept:
            counters = found.pool.shared_counters
            pool = replace(pool, devices=(*pool.devices, *kept), shared_counters=counters)
        return pool, {d.name: reasons.get(d.name, "the driver no longer reports it") for d in kept}

    def report_published(self, adapted: Adaptation) -> None:
        pool, changes = adapted.name, adapted.changes
        self._report_removed(pool, adapted.removed)
        if changes == self._adaptations.get(pool, ()):
            return
        self._adaptations[pool] = changes
        if changes:
            _log.warning(
                "pool published without unsupported features",
                pool=pool,
                changes=list(changes[:_LOGGED]),
            )
        else:
            _log.info("pool published with all its features", pool=pool)

    def _report_removed(self, pool: PoolName, in_use: Mapping[str, str]) -> None:
        solved = self._removed.get(pool, frozenset()) - in_use.keys()
        for name, reason in (dict.fromkeys(solved, "") | dict(in_use)).items():
            self._events.log_once("removed device in use", _device(pool, name), reason)
        self._removed[pool] = frozenset(in_use)
        what = "removed while in use by claims; they stay published with a taint"
        self._events.record("RemovedDevicesInUse", pool, _summary(pool, what, in_use))

    def accept(self, accepted: PublishedSlice) -> None:
        self.rejected.remove(accepted)
        names = {device.name for device in accepted.devices}
        reasons = self._rejections.get((accepted.pool, "server"), {})
        remaining = {name: reason for name, reason in reasons.items() if name not in names}
        self._report_rejected(accepted.pool, remaining, "server")


def _device(pool: str, name: str) -> str:
    return f"device {name} of pool {pool}"


def _summary(pool: str, what: str, reasons: Mapping[str, str]) -> str:
    if not reasons:
        return ""
    name, reason = next(iter(reasons.items()))
    return f"{len(reasons)} device(s) of pool {pool!r} {what}, e.g. {name!r}: {reason}"
