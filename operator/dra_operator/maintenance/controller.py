"""Queues the DeviceMaintenances that a change concerns, and runs the drain of each."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from dra_core.control.maintenance import POLICY_LABEL, TAINT_KEY, Selector
from dra_core.control.temporary_taints import held_device
from dra_core.model.reduced import ClaimInUse, Pod, SliceTaints
from dra_core.model.taints import DeviceTaintRule
from dra_core.wire.metadata import label_of
from dra_core.wire.pods import is_deleting
from dra_operator.cache.cluster import ClusterCache, discard
from dra_operator.cache.custom_objects import CustomObject
from dra_operator.cache.store import Change, Stored
from dra_operator.maintenance.dependencies import Dependencies
from dra_operator.maintenance.drain import Drain
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_operator.process.running_requests import RunningRequests
from dra_operator.process.work_queue import WorkQueue
from dra_service.process.retries import Again

NAME: Final = "maintenance"
#: The number of groups of pods that can have requests in flight, for all drains together.
_REQUESTS: Final = 32
#: Seconds after which an instance that may not write asks again.
_STANDBY_PAUSE: Final = 1.0
#: Seconds between the steps that tell the pods of a deleted maintenance.
_WITHDRAWAL_PAUSE: Final = 1.0

#: Something that a maintenance depends on, such as ("node", "node-1") or ("pool", "fabric").
_Topic = tuple[str, str]
_ANY_POOL: Final = ("pool", "")
#: A slice without a node can have devices of any node.
_UNKNOWN_NODE: Final = ("node", "")


class MaintenanceController:
    """Runs a :class:`Drain` for each DeviceMaintenance.

    The work queue's keys are the UIDs of maintenances. Several threads may call :meth:`run_due`.
    """

    def __init__(self, dependencies: Dependencies, queue: WorkQueue) -> None:
        self._dependencies = dependencies
        self._store = dependencies.store
        self._queue = queue
        self._running = RunningRequests(dependencies.clock.monotonic, _REQUESTS)
        #: The UIDs of the maintenances for each topic. The store's lock guards it, and _drains.
        self._by_topic: dict[_Topic, set[str]] = {}
        self._drains: dict[str, Drain] = {}
        self._store.subscribe(NAME, self._maintenance_changed, MAINTENANCES)
        self._store.subscribe(NAME, self._changed, PODS, CLAIMS, SLICES, RULES, POLICIES)

    def run_due(self) -> Again:
        """Reconcile the maintenances that are due. On a standby, they stay in the queue."""
        if not self._dependencies.may_write():
            return Again.after(_STANDBY_PAUSE)
        return self._queue.run_due(NAME, self._reconcile)

    def queue_all(self) -> None:
        self._queue.add(NAME, self._store.uids(MAINTENANCES))

    def _reconcile(self, uid: str) -> Again:
        with self._store.lock:
            stored = self._store.maintenances.by_uid.get(uid)
            if stored and uid not in self._drains:
                wake = partial(self._queue.add, NAME, [uid])
                self._drains[uid] = Drain(self._dependencies, self._running, wake)
            drain = self._drains.get(uid)
        if drain is None:
            return Again.on_change()
        if not self._dependencies.may_write():
            return Again.now()
        if stored and not is_deleting(stored.data):
            return Again.after(drain.step(stored.data))
        if drain.notices.withdraw():
            return Again.after(_WITHDRAWAL_PAUSE)
        with self._store.lock:
            del self._drains[uid]
        return Again.on_change()

    def _maintenance_changed(self, change: Change) -> None:
        """Update the index of topics, and queue the maintenance."""
        if isinstance(change.before, CustomObject):
            for topic in _interests(change.before):
                discard(self._by_topic, topic, change.uid)
        if isinstance(change.item, CustomObject):
            for topic in _interests(change.item):
                self._by_topic.setdefault(topic, set()).add(change.uid)
            self._queue.add(NAME, [change.uid])
        elif change.uid in self._drains:
            # Kubernetes deletes the rules of a deleted maintenance, but its pods need to be told.
            self._queue.add(NAME, [change.uid])
        else:
            self._queue.discard(NAME, change.uid)

    def _changed(self, change: Change) -> None:
        """Queue the maintenances that share a topic with a changed object."""
        if not self._by_topic or change.is_only_status:
            return
        cache = self._store.cluster
        for topic in {*_topics(change.before, cache), *_topics(change.item, cache)}:
            self._queue.add(NAME, self._by_topic.get(topic, ()))


def _interests(maintenance: CustomObject) -> Iterator[_Topic]:
    """Yields the topics whose changes can affect a maintenance."""
    yield "taint", maintenance.name
    yield "policy", label_of(maintenance.data, POLICY_LABEL)
    for selector in map(Selector.read, maintenance.data["spec"]["devices"]):
        if selector.node and not selector.pool:
            yield "node", selector.node
            yield _UNKNOWN_NODE
        else:
            yield "pool", selector.pool
        if selector.is_card and selector.pool:  # its twins can be in any pool of its node
            yield "node", selector.node or selector.pool
            yield "beside", selector.pool


def _pools_beside(node: str, cache: ClusterCache) -> Iterator[_Topic]:
    """Yields the topics of the cards of a node, for selectors that name only their pool."""
    return (("beside", name) for _, name in cache.pool_ids_on(node))


def _topics_of_rule(rule: DeviceTaintRule, cache: ClusterCache) -> Iterator[_Topic]:
    """Yields the maintenance of a rule, or those that wait for an attacher's hold."""
    taints = [rule.spec.taint]
    if device := held_device(rule):
        taints = [effective.taint for effective in cache.taints_of(device)]
    for taint in taints:
        if taint.key == TAINT_KEY:
            yield "taint", taint.value


def _topics(item: Stored | None, cache: ClusterCache) -> Iterator[_Topic]:
    """Yields the topics that a change of this object affects."""
    match item:
        case CustomObject():
            yield "policy", item.name
        case DeviceTaintRule():
            yield from _topics_of_rule(item, cache)
        case SliceTaints():
            yield from (_ANY_POOL, ("pool", item.pool), ("node", item.node))
            yield from _pools_beside(item.node, cache)
        case ClaimInUse():
            for result in item.results:
                node = cache.node_of(result.device_id.pool_id)
                yield from (_ANY_POOL, ("pool", result.pool), ("node", node))
                yield from _pools_beside(node, cache)
        case Pod():
            if item.node:
                yield "node", item.node
            for claim in item.claims:
                yield from _topics(cache.find_claim(item.namespace, claim.name), cache)
