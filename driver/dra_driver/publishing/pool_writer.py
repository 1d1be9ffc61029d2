"""Publishes a pool: adapts the pool to the API server, plans the writes, and makes them."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import structlog

from dra_core.errors import ApiError, ApiForbidden, ApiInvalid, ApiUnavailable
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.names import PoolName
from dra_core.publishing import planner, taint_times
from dra_driver.publishing.desired_pools import DesiredPools
from dra_driver.publishing.events import EventRecorder
from dra_driver.publishing.rate_limits import ConflictBackoff, PoolPacing
from dra_driver.publishing.server_features import ServerFeatures
from dra_driver.publishing.slice_store import SliceStore
from dra_driver.publishing.slice_writer import SliceWriter
from dra_service.process.metrics import Registry

_log = structlog.get_logger(__name__)

#: Attempts to publish a pool, in addition to one for each of its devices. An attempt that finds an
#: unavailable feature or a rejected device ends, and the next one starts with a new plan.
_ATTEMPTS: Final = 10


class PoolWriter:
    """Changes the slices of a pool in the cluster, step by step.

    Not thread-safe. Writes raise ApiError, or NotPublishing if another instance publishes.
    """

    def __init__(
        self,
        store: SliceStore,
        writer: SliceWriter,
        desired: DesiredPools,
        features: ServerFeatures,
        *,
        pacing: PoolPacing,
        conflict_backoff: ConflictBackoff,
        metrics: Registry,
        events: EventRecorder,
        strict: bool,
    ) -> None:
        self._store = store
        self._writer = writer
        self._desired = desired
        self._features = features
        self._pacing = pacing
        self._conflict_backoff = conflict_backoff
        self._metrics = metrics
        self._events = events
        self._strict = strict
        self._generations: dict[PoolName, int] = {}
        self._times: dict[PoolName, taint_times.Times] = {}

    def published(self) -> list[PublishedSlice]:
        return [self._writer.parse(item) for item in self._store.items()]

    def publish(self, pool: Pool) -> None:
        """Raises WriteDelayed if the rate limit does not allow a change of the pool yet."""
        for _ in range(_ATTEMPTS + len(pool.devices)):
            adapted = self._desired.adapt(pool, self._features.unavailable)
            if adapted.pool is None:
                self._delete(lambda name: name == pool.name)
                self._metrics.set("pool_devices", 0, pool=pool.name)
            if adapted.pool is None or self._write_pool(adapted.pool):
                self._desired.report_published(adapted)
                return
        raise ApiInvalid(f"pool {pool.name!r}: the API server keeps rejecting or changing it")

    def delete_others(self, wanted: Collection[PoolName] = ()) -> None:
        self._delete(lambda name: name not in wanted)

    def _delete(self, unwanted: Callable[[PoolName], bool]) -> None:
        failed: ApiError | None = None
        for item in self._store.items():
            pool = PoolName(item["spec"]["pool"]["name"])
            if not unwanted(pool):
                continue
            self._times.pop(pool, None)
            try:
                self._writer.delete(item["metadata"]["name"])
            except ApiUnavailable:
                raise
            except ApiError as error:
                failed = failed or error
        if failed:
            raise failed

    def _write_pool(self, pool: Pool) -> bool:
        """Returns False if the API server lacks a feature of the pool or rejects devices."""
        published = [self._writer.as_sent(item) for item in self._store.items()]
        plan = planner.plan(
            pool,
            published,
            lambda index: self._writer.name(pool.name, index),
            last_generation=self._generations.get(pool.name, 0),
            strict=self._strict,
            taint_memory=self._times.get(pool.name),
        )
        writes = (*plan.writes, *self._metadata_updates(pool, published, plan))
        self._pacing.begin(pool.name, len(writes))
        for write in writes:
            if not isinstance(write, planner.Delete) and self._needs_adapting(write.slice):
                return False
        for write in writes:
            if not self._write(write):
                return False
        self._generations[pool.name] = plan.generation
        mine = (s for s in self.published() if s.pool == pool.name)
        self._times[pool.name] = taint_times.times(d for s in mine for d in s.devices)
        self._metrics.set("pool_devices", len(pool.devices), pool=pool.name)
        self._metrics.set("pool_generation", plan.generation, pool=pool.name)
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
        if self._desired.rejected.has_any(wanted):
            try:
                self._writer.dry_run(wanted)
            except (ApiInvalid, ApiForbidden) as error:
                causes = error.causes if isinstance(error, ApiInvalid) else ()
                if not self._desired.rejected.add(wanted, causes):
                    self._desired.rejected.postpone_retry(wanted)
                return True
            self._desired.accept(wanted)
        return self._features.probe(wanted, self._writer.dry_run)

    def _write(self, write: planner.Write) -> bool:
        """Returns False if the API server has rejected devices or dropped fields."""
        if isinstance(write, planner.Delete):
            self._writer.delete(write.name)
            return True
        try:
            stored = self._writer.write(write)
        except ApiInvalid as error:
            if not self._desired.rejected.add(write.slice, error.causes):
                raise
            return False
        if self._features.compare(write.slice, stored):
            return False
        if dropped := self._writer.new_dropped_fields(stored.name, write.slice):
            fields = ", ".join(dropped)  # these fields belong to no known feature
            _log.warning("fields dropped by API server", fields=dropped)
            self._events.record("FieldsDropped", fields, f"the API server dropped {fields}")
        return True
