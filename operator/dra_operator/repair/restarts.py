"""Restarts the driver on the node of a repair, by evicting the pod of its DaemonSet.

Some drivers lift a taint only when they start, and then they lift those of all their cards. So the
other tainted cards of the node are cordoned first. From the moment that a repair has stored the
driver's pod until a new one is ready, no other restart and no pod of a repair begins on that node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import cached_property

from dra_core import times
from dra_core.control import latches, pauses, repair_pods
from dra_core.control.eviction import SCHEDULER_DELAY
from dra_core.control.maintenance import TAINT_KEY, Selector
from dra_core.control.repair_pods import Role
from dra_core.control.repair_progress import Repair, maintenance_name
from dra_core.control.repair_steps import Wait
from dra_core.errors import InvalidValue, counted
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.pools.cards import Card, cards
from dra_core.wire import JSON
from dra_core.wire.pods import has_condition, has_ended, is_deleting
from dra_operator.repair import jobs
from dra_operator.repair.card_state import NO_FAULT, CardState
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.observed import Observed


class Restarts:
    """Serves one step of one policy. Its methods raise ApiError and InvalidValue."""

    def __init__(self, dependencies: Dependencies, observed: Observed) -> None:
        self.client = dependencies.client
        self.cache = dependencies.cache
        self.daemon_sets = dependencies.daemon_sets
        self.policy = observed.policy.name
        self.now = observed.now
        #: These include what this step has begun, which it has not observed.
        self._begun: list[Repair] = []
        self._pods = dict(observed.pods)

    def missing_setting(self, drivers: Iterable[str]) -> str:
        for driver in sorted(set(drivers) - {"", *self.daemon_sets}):
            return (
                f"restartDriver or pauseClients needs the operator's setting --driver-daemonset="
                f"{driver}=NAMESPACE/NAME (in the chart: operator.repair.driverDaemonSets)"
            )
        return ""

    def driver_pod(self, driver: str, node: str) -> JSON:
        """Returns the driver's pod on the node, if there is exactly one."""
        if not node:
            raise InvalidValue("a restart of the driver needs a node, and the device has none")
        if problem := self.missing_setting([driver]):
            raise InvalidValue(problem)
        namespace, name = self.daemon_sets[driver]
        pods = pauses.pods_of(f"{namespace}/{name}", self.client.pods_on_node(node, namespace))
        if len(pods) != 1:
            has = counted(len(pods), "pod")
            raise InvalidValue(f"DaemonSet {namespace}/{name} has {has} on node {node}, not one")
        return pods[0]

    # -- one at a time on a node, across policies

    def lock_node(self, repair: Repair, driver_pod: JSON) -> Repair:
        locked = replace(repair, driver_pod_uid=driver_pod["metadata"]["uid"])
        self._begun.append(locked)
        return locked

    def create_pod(self, body: JSON) -> JSON:
        pod = self.client.create_pod(body)
        self._pods[pod["metadata"]["name"]] = pod
        return pod

    def in_progress(self, repair: Repair) -> Wait | None:
        """Returns a Wait if another repair restarts or pauses a driver on this node."""
        for other in (*self._begun, *self._stored) if self.daemon_sets else ():
            if other.driver_pod_uid and other.node == repair.node and other.name != repair.name:
                text = f"waits while the driver restarts for {other.device}"
                return Wait(text, pauses_timeout=True)
        return None

    @cached_property
    def _stored(self) -> list[Repair]:
        return [repair for policy in self.client.policies() for repair in policy.repairs]

    def other_pause(self, repair: Repair) -> Wait | None:
        """The pods of a pause count even if their policy is gone."""
        for pod in self._pods_on(repair.node):
            owner = repair_pods.repair_of(pod)
            is_pause = repair_pods.role_of(pod) == Role.GATE or pauses.keeps_clients_off(pod)
            if is_pause and owner != repair.name:
                return Wait(f"waits while {owner} pauses the node's clients", pauses_timeout=True)
        return None

    def running_pod(self, repair: Repair, roles: Collection[Role]) -> Wait | None:
        for pod in self._pods_on(repair.node):
            if repair_pods.role_of(pod) in roles:
                text = f"waits until pod {pod['metadata']['name']} has ended"
                return Wait(text, pauses_timeout=not is_deleting(pod))
        return None

    def _pods_on(self, node: str) -> Iterator[JSON]:
        for pod in self._pods.values():
            if not has_ended(pod) and repair_pods.target_node(pod) == node:
                yield pod

    # -- the restart

    def step(self, card: CardState) -> Repair | Wait | None:
        """Returns None once a new pod of the driver is ready."""
        repair = card.repair
        pod = self.driver_pod(repair.device.driver, repair.node)
        name = pod["metadata"]["name"]
        if repair.driver_pod_uid not in ("", pod["metadata"]["uid"]):
            return None if is_ready(pod) else Wait(f"the driver's new pod {name} is not ready")
        if wait := self.in_progress(repair) or self.running_pod(repair, [Role.REPAIR]):
            return wait
        # The old pod can add a taint until it has stopped.
        uncordoned = self.cordon_neighbours(card)
        if not repair.driver_pod_uid:
            return self.lock_node(repair, pod)
        if not (uncordoned or is_deleting(pod)):
            self.client.evict_pod(pod)
        return uncordoned or Wait(f"the driver's pod {name} is terminating")

    def cordon_neighbours(self, own: CardState) -> Wait | None:
        """Returns None if the scheduler knows of a cordon for each other card with a taint."""
        wait, seen = None, times.add_seconds(self.now, -SCHEDULER_DELAY)
        known = own.maintenances
        latched = {n for n, data in known.items() if latches.cordon_kind(data) == latches.LATCHED}
        for card, taints in self._tainted(own.repair):
            first, whole = min(card.devices), Selector.of_card(card)
            unique = [card.uuid, *(f"{taint} {taint.time_added}" for taint in taints)]
            name = maintenance_name(first, unique, latches.WIPED)
            cordons = latched | ({name} & known.keys())
            with self.cache() as cache:
                is_cordoned = all(
                    any(
                        t.taint.key == TAINT_KEY and t.taint.value in cordons and t.since <= seen
                        for t in cache.taints_of(device)
                    )
                    for device in card.devices
                )
            if is_cordoned or card.devices <= own.published:
                continue
            if name not in known:
                holds = [whole] if whole else [Selector(*d) for d in sorted(card.devices)]
                body = latches.cordon_for_restart(name, self.policy, holds, taints)
                self.client.create_maintenance(body)
            wait = Wait(f"{first.device} is being cordoned, since the restart wipes its taint")
        return wait

    def _tainted(self, repair: Repair) -> Iterator[tuple[Card, list[DeviceTaint]]]:
        """Yields the cards of the node with their taints in slices; those of rules stay."""
        usable = jobs.read_neighbours(self.client, repair)
        devices = [device for device in usable if device.traits.node == repair.node]
        for pool in sorted({device.id.pool for device in devices}):
            members = {device.id: device for device in devices if device.id.pool == pool}
            for card in dict.fromkeys(cards({d: m.traits for d, m in members.items()}).values()):
                taints = {
                    str(taint): taint
                    for device in sorted(card.devices)
                    for taint in members[device].device.taints
                    if taint.known_effect is not Effect.NONE and taint.key != NO_FAULT
                }
                if taints:
                    yield card, list(taints.values())


def is_ready(pod: JSON) -> bool:
    return has_condition(pod, "Ready") and not is_deleting(pod)
