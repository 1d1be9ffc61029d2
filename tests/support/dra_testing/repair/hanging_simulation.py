"""A fleet in which evicted pods can hang, and an admin can hold cards.

An evicted pod stays Terminating while its node is down. With ``pods_hang``, it also does on a lost
card, until the node boots. A boot publishes the cards that have left their slice.
"""

from dra_core.repair.repair_states import Phase
from dra_operator.process.resources import PODS
from dra_testing.repair.alert_simulation import AlertSimulation
from dra_testing.repair.approval_simulation import Approving
from dra_testing.repair.fleet_simulation import FleetSimulation

GRACE_SECONDS = 30


class Hanging(Approving):
    """A part of a FleetSimulation."""

    def __init__(self, *arguments, pods_hang=False, **options):
        self.pods_hang = pods_hang
        #: By name of an evicted pod that hangs: what the eviction has added to its metadata.
        self.terminating = {}
        self.grace_seconds = GRACE_SECONDS
        super().__init__(*arguments, **options)

    # -- pods

    def _hangs_on(self, card):
        return card.node in self.down or (self.pods_hang and card in self.lost)

    def evict(self, pod, *, dry_run=False):
        use = self.pods_on.get(pod.name)
        known = len(self.violations)
        super().evict(pod, dry_run=dry_run)
        if use and not dry_run and self._hangs_on(use[2]):
            self.pods_on[pod.name] = use
            deletion = {
                "deletionTimestamp": self.now().isoformat(),
                "deletionGracePeriodSeconds": self.grace_seconds,
            }
            self.terminating.setdefault(pod.name, deletion)
        if any(self.drains[name]["spec"]["evict"] for name in self.admins()):
            del self.violations[known:]  # an admin needs no approval

    def collect(self):
        for name in list(self.terminating):
            if name not in self.pods_on or not self._hangs_on(self.pods_on[name][2]):
                del self.terminating[name]
                self.pods_on.pop(name, None)
        super().collect()

    def _objects(self):
        found = super()._objects()
        for name in self.terminating.keys() & self.pods_on.keys():
            pod = found[PODS, name]
            pod["metadata"] = pod["metadata"] | self.terminating[name]
        return found

    def pods_of_node(self, node):
        return [pod for pod in super().pods_of_node(node) if pod not in self.terminating]

    def pods_to_evict(self, repair):
        """The pods on the repair's devices that are not terminating."""
        return [
            pod
            for pod, (node, device, _) in self.pods_on.items()
            if node == repair.node and device in repair.devices and pod not in self.terminating
        ]

    # -- cards

    def boot(self, node):
        super().boot(node)
        for card in self.cards:
            if card.node == node:
                card.published = True

    def cards_of(self, repair):
        addresses = {item.address for item in repair.selectors}
        on_node = (card for card in self.cards if card.node == repair.node)
        return [c for c in on_node if c.address in addresses or f"gpu-{c.minor}" in repair.devices]

    def hold(self, card, *, evict):
        """An admin drains or cordons the card. Returns the name of the maintenance."""
        name = f"admin-{next(self._numbers)}"
        self.admin_drain(name, card)
        self.drains[name]["spec"]["evict"] = evict
        return name

    def admins(self):
        return [name for name in self.drains if name.startswith("admin-")]

    # -- further promises

    def set_node_condition(self, name, version, condition):
        for _, repair in self.out() if condition["status"] == "True" else ():
            is_postponed = repair.phase is Phase.FAILED and not repair.has_verdict
            if repair.node == name and not is_postponed and (pods := self.pods_to_evict(repair)):
                self.violations.append(f"a reboot is requested before {repair.name} evicts {pods}")
        super().set_node_condition(name, version, condition)

    def _check_start(self, name, card):
        super()._check_start(name, card)
        if card is None or not ("-fix-" in name or "-test-" in name):
            return
        for other in self.jobs:
            has_card = card is (self.reset_by.get(other) or self.tested.get(other))
            if other != name and has_card and self._runs(other):
                self.violations.append(f"{name} started beside {other}")

    def evict_pod(self, pod):
        is_driver = pod["metadata"]["name"].startswith("plugin-")
        if is_driver and (resets := self._resets_on(pod["spec"]["nodeName"])):
            self.violations.append(f"the driver was stopped beside {resets}")
        super().evict_pod(pod)


class HangingFleet(Hanging, FleetSimulation):
    pass


class HangingAlerts(Hanging, AlertSimulation):
    pass
