"""Remembers what each allocated device is of its card, for as long as its claim has it.

The kubelet deletes the slices of a driver that restarts, so the slices alone would not do. Every
replica follows the claims, so that a new leader knows them too.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from dra_core.cluster import card_shares
from dra_core.cluster.card_shares import UNKNOWN, Part
from dra_core.model.claims import AllocationResult
from dra_core.model.reduced import ClaimInUse, SliceTaints
from dra_operator.cache.pools import PoolId, StoredPool, StoredSlice
from dra_operator.cache.store import Change, Store
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, SLICES

NAME: Final = "allocation metrics"


class _Measured(NamedTuple):
    results: Sequence[AllocationResult]
    #: One for each result.
    parts: Sequence[Part]


class _Layout(NamedTuple):
    slices: Sequence[StoredSlice]
    parts: Mapping[str, Part]


class AllocatedParts:
    """Thread-safe. Decoding slices is slow, so :meth:`update` does it, outside the lock."""

    def __init__(self, store: Store, metrics: Metrics) -> None:
        self._store = store
        self._metrics = metrics
        self._updating = threading.Lock()
        # The store's lock guards the fields below.
        #: By claim UID.
        self._measured: dict[str, _Measured] = {}
        #: The claims to measure, each with the complete pools as they were at its allocation.
        self._due: dict[str, tuple[ClaimInUse, Mapping[PoolId, StoredPool]]] = {}
        #: For each pool, the claims that have a device which was not in it.
        self._waiting: defaultdict[PoolId, dict[str, ClaimInUse]] = defaultdict(dict)
        self._layouts: dict[PoolId, _Layout] = {}
        store.subscribe(NAME, self._changed, CLAIMS, SLICES)

    def of(self, claim: ClaimInUse) -> Sequence[Part] | None:
        """Returns the part of each of the claim's results, or None if it is not measured yet."""
        measured = self._measured.get(claim.uid)
        return measured.parts if measured and measured.results == claim.results else None

    def _changed(self, change: Change) -> None:
        changed = change.item or change.before
        if isinstance(changed, SliceTaints):
            self._pool_changed((changed.driver, changed.pool))
            return
        before = change.before if isinstance(change.before, ClaimInUse) else None
        claim = change.item if isinstance(change.item, ClaimInUse) else None
        if before and claim and before.results == claim.results:
            return
        self._measured.pop(change.uid, None)
        self._due.pop(change.uid, None)
        for pool in _pools_of(before) & self._waiting.keys() if before else ():
            self._waiting[pool].pop(change.uid, None)
            if not self._waiting[pool]:
                del self._waiting[pool]
        if claim and claim.results:
            self._queue(claim)

    def _pool_changed(self, pool: PoolId) -> None:
        if not self._store.cluster.is_published(pool):
            self._layouts.pop(pool, None)
        elif pool in self._waiting and self._store.cluster.pool(pool).is_complete:
            for claim in self._waiting.pop(pool).values():
                self._queue(claim)

    def _queue(self, claim: ClaimInUse) -> None:
        _, earlier = self._due.get(claim.uid, (claim, {}))
        complete = dict(earlier)
        for pool_id in _pools_of(claim):
            pool = self._store.cluster.pool(pool_id)
            if pool.is_complete:
                complete[pool_id] = pool
            if not _has_devices(pool, claim):
                self._waiting[pool_id][claim.uid] = claim
        self._due[claim.uid] = claim, complete

    def update(self, seconds: float) -> bool:
        """Measure new allocations for about this long. Returns whether none is left."""
        deadline = time.monotonic() + seconds
        if not self._updating.acquire(timeout=seconds):
            return False
        try:
            with self._store.lock:
                due = list(self._due.items())
            for uid, entry in due:
                if time.monotonic() > deadline:
                    return False
                measured = self._measure(*entry)
                with self._store.lock:
                    if self._due.get(uid) is entry:
                        del self._due[uid]
                        self._measured[uid] = measured
            return True
        finally:
            self._updating.release()

    def _measure(self, claim: ClaimInUse, pools: Mapping[PoolId, StoredPool]) -> _Measured:
        layouts = {pool_id: self._layout(pool) for pool_id, pool in pools.items()}
        parts = list(self.of(claim) or [UNKNOWN] * len(claim.results))
        for index, result in enumerate(claim.results):
            if parts[index] is UNKNOWN:
                layout = layouts.get((result.driver, result.pool), {})
                parts[index] = layout.get(result.device, UNKNOWN)
        return _Measured(claim.results, tuple(parts))

    def _layout(self, pool: StoredPool) -> Mapping[str, Part]:
        layout = self._layouts.get(pool.id)
        if layout and layout.slices == pool.current:
            return layout.parts
        parts: Mapping[str, Part] = {}
        with ErrorBoundary(self._metrics, NAME, pool="/".join(pool.id)):
            devices = [device for item in pool.current for device in item.devices()]
            counter_sets = [found for item in pool.current for found in item.summary.counter_sets]
            parts = card_shares.parts(devices, counter_sets)
        with self._store.locked() as cluster:
            if cluster.is_published(pool.id):
                self._layouts[pool.id] = _Layout(pool.current, parts)
        return parts


def _pools_of(claim: ClaimInUse) -> set[PoolId]:
    return {(result.driver, result.pool) for result in claim.results}


def _has_devices(pool: StoredPool, claim: ClaimInUse) -> bool:
    """Returns whether the pool is complete, and has all devices that the claim has in it."""
    wanted = (r.device for r in claim.results if (r.driver, r.pool) == pool.id)
    slices = [item.summary for item in pool.current]
    return pool.is_complete and all(any(name in s.devices for s in slices) for name in wanted)
