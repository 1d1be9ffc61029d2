"""Remembers what each allocated device is of its card, for as long as its claim has it.

The kubelet deletes the slices of a driver that restarts, so the slices alone would not do. Every
replica follows the claims, so that a new leader knows them too.
"""

from __future__ import annotations

import functools
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from dra_core.cluster import card_shares
from dra_core.cluster.card_shares import UNKNOWN, Part
from dra_core.model.claims import AllocationResult
from dra_core.model.reduced import ClaimInUse, SliceTaints
from dra_operator.cache.pools import PoolId, StoredPool
from dra_operator.cache.store import Change, Store
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, SLICES

NAME: Final = "allocation metrics"
#: How many decoded pools an update keeps. A claim can have devices of several.
_POOLS_DECODED: Final = 32


class _Measured(NamedTuple):
    results: Sequence[AllocationResult]
    #: One for each result, or only one if all are the same, as for the partitions of one card.
    parts: Sequence[Part]


class _Due(NamedTuple):
    claim: ClaimInUse
    #: Those of its pools that were complete, as they were at its allocation.
    pools: Mapping[PoolId, StoredPool]


class AllocatedParts:
    """Thread-safe. Decoding slices is slow, so :meth:`update` does it, outside the lock."""

    def __init__(self, store: Store, metrics: Metrics) -> None:
        self._store = store
        self._metrics = metrics
        self._updating = threading.Lock()
        # The store's lock guards the fields below.
        #: By claim UID.
        self._measured: dict[str, _Measured] = {}
        self._due: dict[str, _Due] = {}
        #: For each pool, the claims that have a device which was not in it.
        self._waiting: defaultdict[PoolId, dict[str, ClaimInUse]] = defaultdict(dict)
        store.subscribe(NAME, self._changed, CLAIMS, SLICES)

    def of(self, claim: ClaimInUse) -> Sequence[Part] | None:
        """Returns the part of each of the claim's results, or None if it is not measured yet."""
        measured = self._measured.get(claim.uid)
        if measured is None or measured.results != claim.results:
            return None
        if len(measured.parts) == 1:
            return [measured.parts[0]] * len(claim.results)
        return measured.parts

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
        if pool in self._waiting and self._store.cluster.pool(pool).is_complete:
            for claim in self._waiting.pop(pool).values():
                self._queue(claim)

    def _queue(self, claim: ClaimInUse) -> None:
        earlier = self._due.get(claim.uid)
        complete = dict(earlier.pools) if earlier else {}
        for pool_id in _pools_of(claim):
            pool = self._store.cluster.pool(pool_id)
            if pool.is_complete:
                complete[pool_id] = pool
            if not _has_devices(pool, claim):
                self._waiting[pool_id][claim.uid] = claim
        self._due[claim.uid] = _Due(claim, complete)

    def update(self, seconds: float) -> bool:
        """Measure new allocations for about this long. Returns whether none is left."""
        deadline = time.monotonic() + seconds
        if not self._updating.acquire(timeout=seconds):
            return False
        try:
            with self._store.lock:
                due = list(self._due.values())
            # The claims of a pool come together, so that its slices are decoded once.
            due.sort(key=lambda entry: sorted(entry.pools))
            layout_of = functools.lru_cache(_POOLS_DECODED)(self._layout)
            for entry in due:
                if time.monotonic() > deadline:
                    return False
                measured = self._measure(*entry, layout_of)
                uid = entry.claim.uid
                with self._store.lock:
                    if self._due.get(uid) is entry:
                        del self._due[uid]
                        self._measured[uid] = measured
            return True
        finally:
            self._updating.release()

    def _measure(
        self,
        claim: ClaimInUse,
        pools: Mapping[PoolId, StoredPool],
        layout_of: Callable[[StoredPool], Mapping[str, Part]],
    ) -> _Measured:
        layouts = {pool_id: layout_of(pool) for pool_id, pool in pools.items()}
        parts = list(self.of(claim) or [UNKNOWN] * len(claim.results))
        for index, result in enumerate(claim.results):
            if parts[index] is UNKNOWN:
                layout = layouts.get((result.driver, result.pool), {})
                parts[index] = layout.get(result.device, UNKNOWN)
        if all(part is parts[0] for part in parts):
            del parts[1:]
        return _Measured(claim.results, tuple(parts))

    def _layout(self, pool: StoredPool) -> Mapping[str, Part]:
        with ErrorBoundary(self._metrics, NAME, pool="/".join(pool.id)):
            devices = [device for item in pool.current for device in item.devices()]
            counter_sets = [found for item in pool.current for found in item.summary.counter_sets]
            return card_shares.parts(devices, counter_sets)
        return {}


def _pools_of(claim: ClaimInUse) -> set[PoolId]:
    return {(result.driver, result.pool) for result in claim.results}


def _has_devices(pool: StoredPool, claim: ClaimInUse) -> bool:
    """Returns whether the pool is complete, and has all devices that the claim has in it."""
    wanted = (r.device for r in claim.results if (r.driver, r.pool) == pool.id)
    slices = [item.summary for item in pool.current]
    return pool.is_complete and all(any(name in s.devices for s in slices) for name in wanted)
