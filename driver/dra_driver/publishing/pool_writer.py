"""Writes the slices of one pool, leaving out features and devices that the API server refuses."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import structlog

from dra_core.errors import ApiError, ApiForbidden, ApiInvalid, ApiUnavailable, counted
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.names import DeviceName, PoolName
from dra_driver.process.metrics import Metrics
from dra_driver.publishing.discovery import all_rejected
from dra_driver.publishing.events import EventRecorder
from dra_driver.publishing.rate_limits import ConflictBackoff, PoolPacing
from dra_driver.publishing.retention import Retention
from dra_driver.publishing.rules import layout, planner, steps, taint_times
from dra_driver.publishing.rules.pool_validator import PoolValidator, ValidatedPool
from dra_driver.publishing.server_features import ServerFeatures
from dra_driver.publishing.slice_store import SliceStore
from dra_driver.publishing.slice_writer import SliceWriter

_log = structlog.get_logger(__name__)

#: Attempts to publish a pool, in addition to one for each of its devices. An attempt that finds an
#: unavailable feature or a rejected device ends, and the next one starts with a new plan.
_ATTEMPTS: Final = 10
#: Seconds until a rejected device is tried again.
RETRY_INTERVAL: Final = 600.0
#: Rejected versions that are remembered for each device: the one that the driver reports now, and
#: an older one, which is published for a removed device while a claim uses it.
_VERSIONS: Final = 2
_DEVICE: Final = re.compile(r"spec\.devices\[(\d+)\]")
#: A log message lists at most this many changes of a pool.
_LOGGED: Final = 20
#: For devices with a problem: the log message, and reason and text of the Event.
_REJECTED: Final = "device rejected", "DevicesRejected", "cannot be published"
_RETAINED: Final = (
    "removed device in use",
    "RemovedDevicesInUse",
    "removed while in use by claims; they stay published with a taint",
)


class RejectedDevices:
    """Remembers devices that the API server rejects, e.g. because of an admission policy."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.by_name: dict[DeviceName, steps.Rejection] = {}

    def add(self, rejected: PublishedSlice, causes: Sequence[tuple[str, str]]) -> bool:
        """Remember which devices of a slice the API server has rejected. Returns False if none.

        ``causes`` are the field paths and messages from the server's error response.
        """
        reasons: dict[int, list[str]] = {}
        for path, message in causes:
            found = _DEVICE.match(path)
            if found and int(found[1]) < len(rejected.devices):
                reasons.setdefault(int(found[1]), []).append(f"{path[found.end() :]}: {message}")
        now = self._clock()
        retry_at = now + RETRY_INTERVAL
        # Forget devices that should have been tried again long ago: they are no longer published.
        self.by_name = {n: r for n, r in self.by_name.items() if now < r.retry_at + RETRY_INTERVAL}
        for index, texts in reasons.items():
            device = rejected.devices[index]
            reason = f"rejected by the API server: {'; '.join(texts).lstrip('.')}"
            before = self.by_name.get(device.name)
            versions = (*(before.versions if before else ()), taint_times.without_times(device))
            self.by_name[device.name] = steps.Rejection(versions[-_VERSIONS:], reason, retry_at)
        return bool(reasons)

    def names_in(self, item: PublishedSlice) -> list[DeviceName]:
        return [d.name for d in item.devices if (r := self.by_name.get(d.name)) and r.matches(d)]

    def postpone_retry(self, rejected: PublishedSlice) -> None:
        for name in self.names_in(rejected):
            retry_at = self._clock() + RETRY_INTERVAL
            self.by_name[name] = replace(self.by_name[name], retry_at=retry_at)

    def remove(self, accepted: PublishedSlice) -> None:
        for device in accepted.devices:
            self.by_name.pop(device.name, None)


@dataclass(slots=True)
class _PoolMemory:
    validator: PoolValidator
    rejected: RejectedDevices
    minor: int
    times: taint_times.Times | None = None
    changes: tuple[str, ...] = ()
    #: ``ServerFeatures.round`` when the pool's features were last tried.
    probed: int = -1
    #: Whether the last publication had a device that is not rejected, and why the others are.
    has_devices: bool = False
    reasons: tuple[str, ...] = ()


@dataclass(slots=True)
class PoolWriter:
    """Creates, updates and deletes the ResourceSlices of pools, one request at a time.

    Not thread-safe. Writes raise ApiError, or NotPublishing if another instance publishes.
    """

    _store: SliceStore
    _writer: SliceWriter
    _retention: Retention
    _features: ServerFeatures
    _pacing: PoolPacing
    _conflict_backoff: ConflictBackoff
    _metrics: Metrics
    _events: EventRecorder
    _clock: Callable[[], float]
    strict: bool
    _generations: dict[PoolName, int] = field(default_factory=dict)
    _memory: dict[PoolName, _PoolMemory] = field(default_factory=dict)

    def published(self) -> list[PublishedSlice]:
        return [self._writer.parse(item) for item in self._store.items()]

    def none_accepted(self) -> str:
        """Returns why no device of any pool is accepted; "" if one is, or if there are none."""
        if any(memory.has_devices for memory in self._memory.values()):
            return ""
        return all_rejected(why for memory in self._memory.values() for why in memory.reasons)

    def publish(self, valid: ValidatedPool, minor: int, *, is_withholding: bool) -> None:
        """Publish a pool. Raises WriteDelayed if the rate limit does not allow a change yet."""
        pool = valid.pool
        validator = PoolValidator(self._writer.driver, self._writer.node)
        new = _PoolMemory(validator, RejectedDevices(self._clock), minor)
        memory = self._memory.setdefault(pool.name, new)
        if memory.minor != minor:  # another version may accept the devices
            memory.minor, memory.rejected = minor, RejectedDevices(self._clock)
        self._report_rejected(pool.name, "validation", valid.rejected)
        for _ in range(_ATTEMPTS + len(pool.devices)):
            draft = self._draft(valid, memory, is_withholding=is_withholding)
            if draft is None:
                continue
            self._report_rejected(pool.name, "server", draft.rejected)
            self._report_rejected(pool.name, "retention", draft.lost)
            self._metrics.devices_withheld.labels(pool.name).set(len(draft.withheld))
            if not draft.publishable:
                memory.times = None
                self._delete(lambda name: name == pool.name)
                self._metrics.pool_devices.labels(pool.name).set(0)
            if not draft.publishable or self._write_pool(draft.pool):
                self._report_published(draft, valid.rejected)
                return
        raise ApiInvalid(f"pool {pool.name!r}: the API server keeps rejecting or altering slices")

    def _draft(
        self, valid: ValidatedPool, memory: _PoolMemory, *, is_withholding: bool
    ) -> steps.Draft | None:
        """Returns what to publish, or None after learning that the server lacks a feature."""
        facts = steps.Facts(
            memory.validator,
            memory.minor,
            self._clock(),
            self._features.unavailable,
            memory.rejected.by_name,
            self._retention.last(valid.pool.name),
            valid,
            is_withholding=is_withholding,
        )
        draft = steps.run(facts)
        if not draft.publishable:
            return draft
        # Listing claims is expensive, so it is done only if the draft lacks published devices, and
        # only once it is certain that the server would store the draft.
        missing = self._retention.missing(draft.pool)
        if missing or memory.probed != self._features.round:
            if self._lacks_features(draft.pool):
                return None
            memory.probed = self._features.round
        asked: set[DeviceName] = set()
        while not missing <= asked:  # counting one device may leave out another
            asked |= missing
            facts = self._retention.with_usage(facts, asked)
            asked = {name for name in asked if name in facts.allocations}
            draft = steps.run(facts)
            missing = self._retention.missing(draft.pool) & {d.name for d in facts.last.devices}
        if is_withholding and not draft.pool.devices:  # an empty pool would say that all is gone
            return replace(draft, publishable=False)
        return draft

    def _lacks_features(self, pool: Pool) -> bool:
        """Try the pool's features also if no write is due: a stored slice keeps disabled fields."""
        return any(
            self._features.probe(part.as_slice("", pool, 1, 1), self._writer.dry_run)
            for part in layout.split_pool(pool.devices, pool.shared_counters)
        )

    def delete_others(self, wanted: Collection[PoolName] = ()) -> None:
        for name in self._memory.keys() - wanted:
            del self._memory[name]
            for by in ("validation", "server", "retention"):
                self._report_rejected(name, by, {})
            self._report_devices(_RETAINED, name, name, {})
            self._metrics.forget_pool(name)
        self._delete(lambda name: name not in wanted)

    def _delete(self, unwanted: Callable[[PoolName], bool]) -> None:
        failed: ApiError | None = None
        for item in self._store.items():
            try:
                if unwanted(item["spec"]["pool"]["name"]):
                    self._writer.delete(item["metadata"]["name"])
            except ApiUnavailable:
                raise
            except ApiError as error:
                failed = failed or error
        if failed:
            raise failed

    def _write_pool(self, pool: Pool) -> bool:
        """Write the pool's slices. Returns False if the server refuses features or devices."""
        published = [self._writer.as_sent(item) for item in self._store.items()]
        plan = planner.plan(
            pool,
            published,
            lambda index: self._writer.name(pool.name, index),
            last_generation=self._generations.get(pool.name, 0),
            strict=self.strict,
            taint_memory=self._memory[pool.name].times,
        )
        writes = (*plan.writes, *self._metadata_updates(pool, published, plan))
        self._pacing.begin(pool.name, len(writes))
        for write in writes:
            if not isinstance(write, planner.Delete) and self._needs_adapting(write.slice):
                return False
        for write in writes:
            self._pacing.abandon_if_outdated(pool.name, len(writes))
            if not self._write(write):
                return False
        self._generations[pool.name] = plan.generation
        mine = (s for s in self.published() if s.pool == pool.name)
        self._memory[pool.name].times = taint_times.times(d for s in mine for d in s.devices)
        self._metrics.pool_devices.labels(pool.name).set(len(pool.devices))
        self._metrics.pool_generation.labels(pool.name).set(plan.generation)
        if writes:
            self._conflict_backoff.record_write()
            self._pacing.end(pool.name)
            _log.info(
                "pool published",
                pool=pool.name,
                devices=len(pool.devices),
                generation=plan.generation,
                writes=len(writes),
            )
        return True

    def _metadata_updates(
        self, pool: Pool, published: Collection[PublishedSlice], plan: planner.Plan
    ) -> list[planner.Update]:
        planned = {w.name if isinstance(w, planner.Delete) else w.slice.name for w in plan.writes}
        return [
            planner.Update(item)
            for item in published
            if item.pool == pool.name
            and item.name not in planned
            and not self._writer.has_valid_metadata(item.name)
        ]

    def _needs_adapting(self, wanted: PublishedSlice) -> bool:
        rejected = self._memory[wanted.pool].rejected
        if rejected.names_in(wanted):
            try:
                self._writer.dry_run(wanted)
                rejected.remove(wanted)
            except (ApiInvalid, ApiForbidden) as error:
                if not rejected.add(wanted, error.causes if isinstance(error, ApiInvalid) else ()):
                    rejected.postpone_retry(wanted)
            return True
        return self._features.probe(wanted, self._writer.dry_run)

    def _write(self, write: planner.Write) -> bool:
        """Write or delete a slice. Returns False if the server rejects devices or drops fields."""
        if isinstance(write, planner.Delete):
            self._writer.delete(write.name)
            return True
        try:
            stored = self._writer.write(write)
        except ApiInvalid as error:
            if not self._memory[write.slice.pool].rejected.add(write.slice, error.causes):
                raise
            return False
        if self._features.compare(write.slice, stored):
            return False
        if dropped := self._writer.new_dropped_fields(stored.name):
            fields = ", ".join(dropped)  # these fields belong to no known feature
            _log.warning("fields dropped by API server", fields=dropped)
            self._events.record("FieldsDropped", fields, f"the API server dropped {fields}")
        return True

    def _report_published(self, draft: steps.Draft, invalid: Mapping[str, str]) -> None:
        pool, memory = draft.pool.name, self._memory[draft.pool.name]
        reasons = {**draft.rejected, **invalid, **draft.withheld}
        retained = {d: reasons.get(d, "the driver no longer reports it") for d in draft.retained}
        self._report_devices(_RETAINED, pool, pool, retained)
        is_holding_back = bool(draft.withheld or draft.unused)
        memory.has_devices = is_holding_back or len(draft.pool.devices) > len(retained)
        memory.reasons = tuple(f"{n!r}: {why}" for n, why in {**draft.rejected, **invalid}.items())
        if draft.changes and draft.changes != memory.changes:
            changes = list(draft.changes[:_LOGGED])
            _log.warning("pool published without unsupported features", pool=pool, changes=changes)
        elif memory.changes and not draft.changes:
            _log.info("pool published, unsupported features no longer left out", pool=pool)
        memory.changes = draft.changes

    def _report_rejected(self, pool: str, by: str, reasons: Mapping[str, str]) -> None:
        self._report_devices(_REJECTED, pool, f"{pool} {by}", reasons)
        self._metrics.devices_rejected.labels(pool, by).set(len(reasons))

    def _report_devices(
        self, problem: tuple[str, str, str], pool: str, group: str, reasons: Mapping[str, str]
    ) -> None:
        message, reason, text = problem
        errors = {f"device {name} of pool {pool}": why for name, why in reasons.items()}
        self._events.log_new(message, errors, group)
        example = next((f"{name!r}: {why}" for name, why in reasons.items()), "")
        devices = counted(len(reasons), "device")
        note = example and f"{devices} of pool {pool!r} {text}, e.g. {example}"
        self._events.record(reason, group, note)
