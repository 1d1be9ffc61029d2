"""Judges the repairs of a HangingFleet that has been quiet for more than a day.

It follows what each repair *says* that it waits for, and compares that with the simulated world.
Each problem begins with its kind:

    CYCLE   the waits lead to no person
    FALSE   the stated wait is over, or never began
    SILENT  a card stays out, and no alert fires, or ``dra doctor`` does not name it
"""

import re

from dra_cli.doctor.cluster import examine
from dra_cli.doctor.view import View
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control import maintenance
from dra_core.repair import device_repair, repair_policy
from dra_core.repair.repair_states import Phase
from dra_core.repair.repair_waits import is_broken
from dra_core.wire.pods import has_ended
from dra_testing.repair.fleet_simulation import DAY
from dra_testing.repair.record_store import copied

PERSON = "a person"


def problems(cluster):
    waits = _Waits(cluster)
    awaited = {repair.name: waits.awaited(policy, repair) for policy, repair in waits.repairs}
    reaching = {PERSON}
    for _ in awaited:
        reaching |= {name for name, others in awaited.items() if reaching.intersection(others)}
    cycles = [
        f"CYCLE {repair.name} in {repair.phase.value}: {stated_wait(policy, repair)}"
        for policy, repair in waits.repairs
        if repair.name not in reaching
    ]
    return [*cycles, *waits.falsehoods, *_silences(cluster)]


def stated_wait(policy, repair):
    """Returns what the policy's status says that the repair waits for."""
    if repair.needs_person:
        return repair.needs_person
    prefix = f"{repair.device}: its retry waits: "
    delays = [text for text in policy.status["details"] if text.startswith(prefix)]
    if repair.is_postponed and delays:
        return "; ".join(text.removeprefix(prefix) for text in delays)
    return repair.message


def alerts(cluster, policy):
    """Returns the shipped alerts that fire for a policy if its gauges stay as they are."""

    def value(name, **labels):
        return cluster.metric(name, policy=policy, **labels)

    values = {
        "DeviceRepairsBraking": value("repairs_waiting"),
        "DeviceRepairsAwaitApproval": value("repairs_awaiting_approval"),
        "DeviceRepairsHeld": value("repair_policy_held"),
        "DeviceRepairsFailed": value("repairs_failed", waits_for="person")
        + value("repair_policy_refused"),
        "DevicesWaitForVendor": value("repairs_failed", waits_for="vendor"),
        "DeviceRepairsDelayed": value("repair_trouble_seconds") > DAY,
        "DeviceRepairsStuck": value("repairs") - value("repairs", phase="Failed"),
        "DeviceResetHangs": value("repair_resets_hanging"),
    }
    return [name for name, is_firing in values.items() if is_firing]


def doctor(cluster):
    """Returns the findings of ``dra doctor`` about repairs and their policies."""
    snapshot = ClusterSnapshot(whole=True, now=cluster.now())
    snapshot.add(copied(list(cluster._slices())))
    for kind, items in (
        (repair_policy.KIND, cluster._policies()),
        (device_repair.KIND, cluster.records.values()),
        (maintenance.KIND, cluster.drains.values()),
    ):
        snapshot.add(copied(item | kind) for item in items)
    findings = examine(View(snapshot, cluster.now()))
    return [item for item in findings if item.subject.startswith("DeviceRepair")]


def _silences(cluster):
    if not any(policy.latched or policy.repairs for policy in cluster.read_policies()):
        return
    said = "\n".join(f"{item.subject}: {item.text}" for item in doctor(cluster))
    for policy, repair in cluster.out():
        if not alerts(cluster, policy.name):
            yield f"SILENT no alert fires for {repair.name}"
        is_listed = any(card.repair == repair.name for card in policy.awaiting_approval)
        if f"DeviceRepair {repair.name}:" not in said and not is_listed:
            yield f"SILENT doctor does not name {repair.name}"
    held = {card for _, repair in cluster.out() for card in cluster.cards_of(repair)}
    for policy in cluster.read_policies():
        for latch in () if policy.spec.dry_run else policy.latched:
            card = _card_of(cluster, latch)
            if card is None or card.published or card in held:
                continue
            if not alerts(cluster, policy.name):
                yield f"SILENT no alert fires for {latch.name}"
            if str(latch.device) not in said:
                yield f"SILENT doctor does not name {latch.name}"


def _card_of(cluster, latch):
    on_node = (card for card in cluster.cards if card.node == latch.node)
    return next((card for card in on_node if card.address == latch.card.address), None)


class _Waits:
    def __init__(self, cluster):
        self._cluster = cluster
        self.repairs = [(p, r) for p in cluster.read_policies() for r in p.repairs if r.is_open]
        self.falsehoods = []

    def awaited(self, policy, repair):  # noqa: PLR0911 - one return for each kind of wait
        """Returns the names of the repairs, or PERSON, of which one can end the repair's wait."""
        if policy.spec.dry_run:
            return [PERSON]
        if repair.successor:
            return [repair.successor]
        words = stated_wait(policy, repair)
        others = [other for _, other in self.repairs if other is not repair]
        on_node = [other for other in others if other.node == repair.node]
        if found := re.search(r"the drain of (\S+) holds up the reboot(.*)", words):
            return self._drains(on_node, device=found[1], cause=found[2])
        if found := re.search(r"DeviceMaintenance (\S+) has the card", words):
            return self._holder(others, found[1])
        if "held back by maxUnavailable" in words:
            return [other.name for other in policy.repairs if other.is_out and other is not repair]
        if "the driver restarts for" in words:
            if self._cluster.is_monitored(repair.node):
                self.falsehoods.append(f"FALSE the driver is ready, but {repair.name} {words}")
            return [other.name for other in on_node if other.restart.driver_pod_uid]
        if found := re.search(r"pod (\S+) (has ended|may have lost its card)", words):
            return self._owner_of_pod(on_node, found[1], must_run=found[2] == "has ended")
        if repair.phase is Phase.FAILED:
            return self._of_failed(repair, words, on_node)
        return []

    def _holder(self, others, name):
        if name not in self._cluster.drains:
            self.falsehoods.append(f"FALSE {name} is awaited, but gone")
        return [other.name for other in others if other.owns(name)] or [PERSON]

    def _drains(self, on_node, device, cause):
        draining = [r for r in on_node if r.phase is Phase.DRAINING and r.device.device == device]
        if not cause and not any(map(self._cluster.pods_to_evict, draining)):
            self.falsehoods.append(f"FALSE the empty drain of {device} holds up the reboot")
        return [other.name for other in draining]

    def _owner_of_pod(self, on_node, name, *, must_run):
        pod = self._cluster.jobs.get(name)
        if must_run and (pod is None or has_ended(pod)):
            self.falsehoods.append(f"FALSE pod {name} is awaited, but has ended")
        return [other.name for other in on_node if name.startswith(other.name)]

    def _of_failed(self, repair, words, on_node):  # noqa: PLR0911 - as in `awaited`
        if "has not come within a day" in words:  # in a fair world, it was never requested
            return []
        is_final = repair.has_verdict and (not repair.needs_reboot or is_broken(repair))
        if repair.needs_person or is_final:
            return [PERSON]
        if "not published" in words and self._has_pod_on_unpublished_card(repair.node):
            return [PERSON]  # nothing tells that the device is no part of the repair's card
        # The repair waits for the reboot of its node, or for what only that would end.
        if "not published" in words and not self._cluster.is_monitored(repair.node):
            return self._of_reboot(repair, on_node)
        has_unkillable_client = any(node == repair.node for node, _ in self._cluster.unkillable)
        if "is not ready" in words and has_unkillable_client:
            return self._of_reboot(repair, on_node)
        if repair.needs_reboot or re.search("reboots for|terminating", words):
            return self._of_reboot(repair, on_node)
        return []

    def _has_pod_on_unpublished_card(self, node):
        cards = (card for _, _, card in self._cluster.pods_on.values())
        return any(card.node == node and not card.published for card in cards)

    def _of_reboot(self, repair, on_node):
        """Returns the repairs that need the reboot, or PERSON if none can start without one."""
        if any(card.node == repair.node for card in self._cluster.awaiting()):
            return [PERSON]
        awaited = [other.name for other in on_node if other.needs_reboot]
        for policy in self._cluster.read_policies():
            if not any(latch.node == repair.node for latch in policy.latched):
                continue
            if policy.spec.dry_run or self._cluster.admins():
                awaited.append(PERSON)
            if policy.status["waiting"]:  # the lost card may wait for room
                awaited += [other.name for other in policy.repairs if other.is_out]
        return awaited
