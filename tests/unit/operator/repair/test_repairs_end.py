"""Random histories, and then a fair world: each repair ends, or waits for a person and says so.

In the fair world, budgets allow evictions, nodes come back, and requested reboots happen. A person
approves what is listed, and confirms the circuit breaker. A lost card, and some that were removed,
stay unpublished until their node boots. An admin's maintenances and dry runs stay at first, and
are then ended. The repairs are judged after both stages.
"""

import itertools
import os
import random

import pytest

from dra_core.repair.repair_states import Phase
from dra_testing.plugins.soak import FACTOR, cases
from dra_testing.repair import card_simulation, wait_checks
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.fleet_simulation import CLIENTS, DAY, HOUR
from dra_testing.repair.hanging_simulation import HangingAlerts, HangingFleet
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS

pytestmark = pytest.mark.soak

#: The weight of each thing that can happen.
EVENTS = {
    "fault": 7,
    "fault that a reset escalates": 3,
    "lost": 4,
    "approve": 7,
    "answer": 1.5,
    "boot": 0.5,
    "replace": 2,
    "leader": 1,
    "restore": 0.5,
    "budget": 1.5,
    "unpublish": 2,
    "manual": 1.5,
    "admin": 1.5,
    "admin done": 0.5,
    "dry run": 1,
    "dry run during a repair": 1.5,
    "registry": 1.5,
    "node down": 0.5,
    "node cordon": 0.5,
    "uncordon": 0.4,
    "delete pods": 0.7,
    "api errors": 0.5,
}
#: A quiet day, as pairs of the seconds that pass at once and those that pass in steps.
QUIET = ((0, 200), (0, 2400), (0, 2 * HOUR), (DAY, 300))


@pytest.mark.parametrize("number", range(cases(4, 100)))
def test_each_repair_ends_or_says_which_person_it_waits_for(number, monkeypatch):
    seed = os.environ["DRAGOMAN_SEED"]
    print(f"to repeat: DRAGOMAN_SEED={seed} DRAGOMAN_SOAK={FACTOR}, case [{number}]")  # noqa: T201
    # The UUIDs of cards go into names, and so into the order of repairs.
    monkeypatch.setattr(card_simulation, "_serials", itertools.count(1))
    history = History(random.Random(f"{seed}-{number}"))
    history.inject_trouble()

    history.end_trouble()
    assert history.problems() == [], history.describe()

    if history.end_choices_of_admin():
        assert history.problems() == [], history.describe()


class History:
    def __init__(self, rng):
        self.rng = rng
        kind = rng.choice([HangingFleet, HangingFleet, HangingAlerts])
        options = self._policy() | {
            "pods_hang": rng.random() < 0.5,
            "pauseClients": rng.random() < 0.4,
            "massFaultShare": rng.choice(["100%", "100%", "100%", "50%"]),
            "max_rebooting_nodes": rng.choice([1, 1, 1, 1, 2, None]),
            "has_boards": rng.random() < 0.4,
            "has_functions": rng.random() < 0.15,
            "has_uuids": kind is HangingAlerts or rng.random() < 0.8,
        }
        if rng.random() < 0.6:
            options |= {"relapseWindow": "0s", "repeatedFaults": None}
        nodes = rng.choice([("a",), ("a",), ("a", "b")])
        self.cluster = cluster = kind(3, nodes=nodes, **options)
        cluster.reset_seconds = rng.choice([0, 0, 12])
        if cluster.has_uuids and not cluster.has_boards and rng.random() < 0.5:
            cluster.cards[0].layout = rng.choice(["dynamic", "static"])
            cluster.cards[0].partitions = rng.choice([2, 7, 7])
        second = rng.choice(["none", "none", "its own card", "the same cards"])
        if second != "none":
            cluster.add_policy(**self._policy())
        if second == "its own card":
            names = "gpu-0", "gpu-0-mig-0", "gpu-1"
            cluster.edit("p", devices=[{"driver": DRIVER, "device": name} for name in names])
            cluster.edit("q", devices=[{"driver": DRIVER, "device": "gpu-2"}])
        self.log = [f"{kind.__name__} {nodes} {options}, second policy: {second}"]

    def _policy(self):
        return {
            "requireApproval": self.rng.random() < 0.3,
            "maxUnavailable": self.rng.choice([1, 1, 2, 3, "34%"]),
            "maxFailed": self.rng.choice([0, 1, 4]),
        }

    def describe(self):
        lines = list(self.log)
        for policy in self.cluster.read_policies():
            lines.append(f"{policy.name} is {policy.status['phase']}: {policy.status['details']}")
            for repair in (item for item in policy.repairs if item.is_open):
                wait = wait_checks.stated_wait(policy, repair)
                lines.append(f"  {repair.name} {repair.phase.value} {repair.reason}: {wait}")
        return "\n".join(lines)

    # -- trouble

    def inject_trouble(self):
        cluster, rng = self.cluster, self.rng
        for _ in range(rng.choice([5, 7, 10])):
            self._schedule_pods()
            weights = EVENTS if cluster.awaiting() else EVENTS | {"approve": 0}
            (event,) = rng.choices(list(weights), list(weights.values()))
            card = rng.choice(cluster.cards[:3] * 2 + cluster.cards)  # most happens on one node
            held = [item for _, repair in cluster.out() for item in cluster.cards_of(repair)]
            if held and event in ("replace", "manual", "admin"):
                card = rng.choice(held)
            policy = rng.choice(cluster.read_policies())
            where = f"{card.node}/gpu-{card.minor} {policy.name}"
            self.log.append(f"{cluster.seconds}: {event} {where}")
            self._hardware(event, card, is_held=card in held)
            self._kubernetes(event, card.node)
            self._people(event, card, policy)
            cluster.wait(rng.choice([1, 4, 7, 10, 15, 30, 100, 700]))

    def _schedule_pods(self):
        cluster = self.cluster
        for card in cluster.cards:
            is_usable = cluster.is_monitored(card.node) and card not in cluster.lost
            if is_usable and self.rng.random() < 0.5:
                for name in card.names[1:] if card.layout == "dynamic" else card.names:
                    cluster.schedule(card, name)

    def _hardware(self, event, card, *, is_held):
        cluster = self.cluster
        match event:
            case "fault":
                self._fail(card, DOUBLE_BIT_ECC_ERROR)
            case "fault that a reset escalates":
                self._fail(card, DOUBLE_BIT_ECC_ERROR, escalates=True)
            case "lost":
                self._fail(card, FALLEN_OFF_THE_BUS)
            case "unpublish":
                card.published = not card.published
            case "boot":
                cluster.boot(card.node)
            case "replace" if is_held:
                cluster.delete_pods_on(card.node)
                cluster.boot(card.node)
                cluster.replace(card)
            case "node down":
                cluster.down ^= {card.node}

    def _fail(self, card, xid, *, escalates=False):
        cluster, rng = self.cluster, self.rng
        # No operator could learn of a fault of a card that is not published.
        if not (cluster.is_monitored(card.node) and card.published) or card in cluster.lost:
            return
        if escalates and rng.random() < 0.15:
            cluster.unkillable.add((card.node, rng.choice(CLIENTS)))
        elif escalates:
            kinds = cluster.wedged, cluster.hanging, cluster.lost_by_reset, cluster.dead
            rng.choice(kinds).add(card)
        cluster.report_xid(card, xid)
        if rng.random() < 0.3:  # the driver drops the card, and finds any other again
            self.log.append("  it leaves its slice")
            is_policy_new = not all(policy.status for policy in cluster.read_policies())
            if is_policy_new and card in cluster.lost:  # or no operator could know that it is lost
                cluster.run(1)
            for other in cluster.cards:
                other.published = other is not card

    def _kubernetes(self, event, node):
        cluster = self.cluster
        match event:
            case "leader":
                cluster.restart()
            case "restore":
                cluster.run(3)  # a cordon has each sticky fault before the status is lost
                cluster.restore()
            case "budget":
                cluster.budget_open = not cluster.budget_open
            case "registry":
                cluster.has_registry = not cluster.has_registry
            case "node cordon":
                cluster.cordoned ^= {node}
            case "delete pods":
                cluster.delete_pods_on(node)
            case "api errors":
                cluster.faults += self.rng.choices(["refused", "lost", "crash", ""], k=4)
                cluster.wait(10)
                cluster.faults.clear()

    def _people(self, event, card, policy):
        cluster, rng = self.cluster, self.rng
        match event:
            case "approve":
                cluster.run_command(rng.choice(cluster.awaiting()), "--yes")
            case "answer":
                self._answer_requests()
            case "manual":
                cluster.request(card, policy=policy.name, testOnly=rng.random() < 0.5)
            case "admin":
                cluster.hold(card, evict=rng.random() < 0.5)
            case "admin done":
                self._end_maintenances()
            case "dry run":
                cluster.edit(policy.name, dryRun=not policy.spec.dry_run)
            case "dry run during a repair":
                self._suspend_repair(card)
            case "uncordon" if cluster.out():
                _, repair = rng.choice(cluster.out())
                cluster.drains.pop(repair.name, None)

    def _suspend_repair(self, card):
        """A card fails, and a policy becomes a dry run at some second of a repair."""
        cluster = self.cluster
        self._fail(card, DOUBLE_BIT_ECC_ERROR)
        cluster.wait(self.rng.randrange(1, 25))
        running = [policy for policy, repair in cluster.out() if repair.phase is not Phase.FAILED]
        if running:
            cluster.edit(self.rng.choice(running).name, dryRun=True)

    # -- the fair world

    def end_trouble(self):
        cluster = self.cluster
        cluster.budget_open = True
        cluster.has_registry = True
        cluster.down.clear()
        cluster.cordoned.clear()
        for card in cluster.cards:
            is_removed = card in cluster.broken and self.rng.random() < 0.3
            if not (card in cluster.lost or is_removed):
                card.published = True
        self.log.append(f"{cluster.seconds}: the trouble ends")

    def end_choices_of_admin(self):
        """Returns whether there was a dry run or a maintenance to end."""
        cluster = self.cluster
        dry_runs = [policy.name for policy in cluster.read_policies() if policy.spec.dry_run]
        for name in dry_runs:
            cluster.edit(name, dryRun=False)
        self.log.append(f"{cluster.seconds}: dry runs and maintenances end")
        return self._end_maintenances() or bool(dry_runs)

    def problems(self):
        if not self._settles():
            return ["BUSY reboots or approvals do not end"]
        return [*wait_checks.problems(self.cluster), *self.cluster.violations]

    def _settles(self):
        """Runs until nothing is out of service, or nobody has had anything to do for a day."""
        cluster = self.cluster
        quiet = list(QUIET)
        for _ in range(60):
            if self._act():
                quiet = list(QUIET)
            is_all_well = not (cluster.drains or cluster.out()) and len(quiet) < len(QUIET)
            if is_all_well or not quiet:
                return True
            stride, seconds = quiet.pop(0)
            cluster.seconds += stride
            cluster.wait(seconds)
        return False

    def _act(self):
        """Does what the operator asks of node remediation and of people. Returns if it has."""
        cluster = self.cluster
        held = [policy for policy in cluster.read_policies() if policy.mass_fault.holds]
        for policy in held:
            cluster.edit(policy.name, {"dragoman/confirmed": str(policy.mass_fault.number)})
        if self._answer_requests() or held:
            return True
        before = len(cluster.records)
        for waiting in cluster.awaiting():
            cluster.run_command(waiting, "--yes")
        return len(cluster.records) > before

    def _answer_requests(self):
        nodes = self.cluster.nodes_needing_reboot()
        for node in nodes:
            self.cluster.boot(node)
        return bool(nodes)

    def _end_maintenances(self):
        names = self.cluster.admins()
        for name in names:
            del self.cluster.drains[name]
        return bool(names)
