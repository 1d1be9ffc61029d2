"""``make bench NAME=year``: how the faults of a year end, under the recipe nvidia-alerts-paused.

The real drain and repair controllers run on a fake clock, in the tests' cluster in memory. Only
nodes with a fault are published, so the size of the fleet, of which the shares are taken, is given.
GPUS sets the size of the fleet, and DRAGOMAN_SEED the faults.
"""

from __future__ import annotations

import heapq
import itertools
import logging
import os
import random
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import structlog

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]

from dra_core.repair.repair_progress import Repair  # noqa: E402
from dra_core.repair.repair_waits import waits_for  # noqa: E402
from dra_operator.repair.fleet import Fleet  # noqa: E402
from dra_operator.repair.status import Plan  # noqa: E402
from dra_testing.repair.alert_simulation import AlertSimulation  # noqa: E402
from dra_testing.repair.card_simulation import Card  # noqa: E402
from dra_testing.repair.fleet_simulation import DAY, HOUR  # noqa: E402

GPUS = int(os.environ.get("GPUS") or 3200)
CARDS = 8
YEAR = 365 * DAY
#: Seconds. A node boots; a new part comes, on average; a person answers an alert.
BOOT = 660
NEW_PART = 10 * DAY
PERSON = 8 * HOUR
RESET = 60
TEST = 30
#: The trace of github.com/stepfun-ai/InfiniteHBD-Trace, in GPUs times seconds.
TRACE = 3200 * 348 * DAY
#: In the trace, this share of the faults follows another one on its node within 30 days.
REPEATS = 29 / 126
HANGS = 119
LOST = 79


class Kind(NamedTuple):
    in_trace: int
    #: 0 if no source reports it.
    xid: int
    needs_part: bool = False


#: The trace names neither Xids nor cures, so these classes are model-labelled.
KINDS = (
    Kind(32, 0),
    Kind(28, LOST),
    Kind(18, LOST, needs_part=True),
    Kind(4, HANGS),
    Kind(5, HANGS, needs_part=True),
    Kind(46, 48),
    Kind(25, 48, needs_part=True),
)


@dataclass(eq=False)
class Fault:
    kind: Kind
    card: Card
    began: int
    #: Seconds until its new part is there.
    part_takes: int
    waits_for: str = ""
    waits_since: int = 0
    #: "person", "vendor" or "returned".
    end: str = ""


class Year:
    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.cluster = AlertSimulation(CARDS, nodes=("idle",))
        self.cluster.reset_seconds = RESET
        self.cluster.test_seconds = TEST
        self.cluster.stop_seconds = 10
        self.cluster.start_seconds = 30
        self.cluster.cuda_seconds = 60
        self.events: list[tuple[int, int, Callable[[], object]]] = []
        self.order = itertools.count()
        self.hardware: dict[str, list[Card]] = {}
        self.faults: list[Fault] = []
        self.open: dict[tuple[str, str], Fault] = {}
        self.sound_for_vendor: set[str] = set()
        self.booting: set[str] = set()
        self.answered: set[tuple[str, str]] = set()
        self.counts: Counter[str] = Counter()
        self.lost_seconds: Counter[str] = Counter()
        for kind in KINDS:
            for _ in range(round(kind.in_trace * GPUS * YEAR / TRACE)):
                self.later(rng.randrange(YEAR), partial(self.fail, kind))

    def later(self, seconds: int, event: Callable[[], object]) -> None:
        heapq.heappush(self.events, (self.cluster.seconds + seconds, next(self.order), event))

    # -- what happens

    def fail(self, kind: Kind) -> None:
        cluster = self.cluster
        if not kind.xid:
            self.counts["unreported"] += 1
            return
        node = f"node-{self.rng.randrange(GPUS // CARDS)}"
        recent = [item for item in self.faults if item.began > cluster.seconds - 30 * DAY]
        if recent and self.rng.random() < REPEATS:
            node = self.rng.choice(recent).card.node
        cards = self.hardware.setdefault(node, [Card(node, n, n) for n in range(CARDS)])
        if node not in cluster.nodes:
            cluster.add_node(node, cards)
        card = self.rng.choice(cards)
        place = node, f"gpu-{card.minor}"
        if place in self.open or node in cluster.down:
            self.fail(kind)  # another card, since this one is out already
            return
        fault = Fault(
            kind, card, cluster.seconds, DAY + int(self.rng.expovariate(1 / (NEW_PART - DAY)))
        )
        self.faults.append(fault)
        self.open[place] = fault
        cluster.schedule(card)
        if kind.xid == HANGS:
            cluster.hanging.add(card)
        if kind.needs_part:
            cluster.dead.add(card)
            self.later(fault.part_takes, partial(self.swap, fault))
        cluster.report_xid(card, kind.xid)
        if self.counts["troubles"] <= cluster.seconds // (7 * DAY):
            self.counts["troubles"] += 1
            self.later(self.rng.randrange(3 * RESET), partial(self.trouble, node))

    def trouble(self, node: str) -> None:
        """Each week's trouble meets a repair that is under way."""
        cluster = self.cluster
        seconds = self.rng.randrange(HOUR // 4, 2 * HOUR)
        kind = self.rng.choice(["has_registry", "is_operator_up", "down", "cordoned", "crashing"])
        if kind in ("has_registry", "is_operator_up"):
            setattr(cluster, kind, False)
            self.later(seconds, partial(setattr, cluster, kind, True))
            self.later(seconds, cluster.restart)
            return
        item = (node, "exporter") if kind == "crashing" else node
        getattr(cluster, kind).add(item)
        self.later(seconds, partial(getattr(cluster, kind).discard, item))
        if kind == "cordoned":
            cluster.delete_pods_on(node)

    def reboot(self, node: str, meanwhile: Callable[[], object] = bool) -> None:
        def power_on() -> None:
            meanwhile()
            for card in self.cluster.lost & self.cluster.dead:
                card.published &= card.node != node
            self.booting.discard(node)
            self.cluster.boot(node)

        self.booting.add(node)
        self.cluster.down.add(node)
        self.later(BOOT, power_on)

    def swap(self, fault: Fault) -> None:
        card = fault.card

        def replace() -> None:
            if card in self.cluster.cards:
                self.hardware[card.node][card.slot] = self.cluster.replace(card)

        if fault in self.open.values():
            # Nobody would have ordered the part for a card that was not set aside.
            fault.end = fault.end or "person"
            self.reboot(card.node, replace)

    # -- what the operator makes of it

    @property
    def plan(self) -> Plan:
        runner = self.cluster.controller._runners.get("p")
        return runner.plan if runner else Plan()

    def judge(self) -> None:
        """A person is needed when an alert other than that for the vendor would fire."""
        cluster = self.cluster
        awaited = {_place(repair): waits_for(repair) or "" for repair in self.plan.out}
        held = {_place(repair) for repair in self.plan.repairs if repair.is_open}
        for card, what in cluster.awaited().items():
            if what == "vendor" and card not in cluster.dead:
                self.sound_for_vendor.add(card.uuid)
        for place, fault in list(self.open.items()):
            # The neighbours that are out without a fault of their own are part of this one.
            neighbours = [item for item in held - self.open.keys() if item[0] == place[0]]
            what = awaited.get(place, "")
            if any(awaited.get(item) == "person" for item in neighbours) or self.plan.waiting:
                what = "person"
            elif neighbours:
                what = ""
            if fault.waits_for != what:
                fault.waits_for = what
                fault.waits_since = cluster.seconds
            self._judge_fault(place, fault, is_held=place in held or bool(neighbours))

    def _judge_fault(self, place: tuple[str, str], fault: Fault, *, is_held: bool) -> None:
        cluster = self.cluster
        is_called = fault.waits_for in ("person", "vendor")
        is_called &= cluster.seconds > fault.waits_since + 600
        is_cured = (
            fault.card not in cluster.cards or fault.card not in cluster.broken | cluster.dead
        )
        if is_cured and not is_held:
            fault.end = fault.end or "returned"
            del self.open[place]
        elif fault.waits_for == "vendor" and fault.kind.needs_part:
            fault.end = fault.end or "vendor"
        elif not fault.end and (is_called or cluster.seconds > fault.began + DAY):
            fault.end = "person"
            if not fault.kind.needs_part:
                self.later(PERSON, partial(self.swap, fault))

    def account(self, seconds: int) -> None:
        """A node without its driver starts no pod, so all its cards count."""
        out = self.open.keys() | set(map(_place, self.plan.out))
        for node, cards in Counter(node for node, _ in out).items():
            self.lost_seconds["card"] += seconds * (
                cards if self.cluster.is_monitored(node) else CARDS
            )
            self.lost_seconds["node"] += seconds * CARDS

    def run(self) -> None:
        cluster = self.cluster
        gap = 1
        while self.events or self.open:
            seconds = max(1, min(gap, self.events[0][0] - cluster.seconds)) if self.events else gap
            self.account(seconds)
            cluster.seconds += seconds - 1
            writes = next(cluster._numbers)
            while self.events and self.events[0][0] <= cluster.seconds + 1:
                heapq.heappop(self.events)[2]()
                writes = -1
            cluster.run(1)
            is_quiet = next(cluster._numbers) == writes + 1
            self.tidy()
            is_busy = any(
                not (fault.end and fault.waits_for in ("vendor", "person"))
                for fault in self.open.values()
            )
            gap = min(gap * 3, 300) if is_quiet else 3
            if gap > 100 and not is_busy:
                gap = YEAR
            if sys.stderr.isatty():
                print(f"day {cluster.seconds // DAY}", end="\r", file=sys.stderr)
            assert cluster.seconds < 2 * YEAR, f"these never end: {self.open}"

    def tidy(self) -> None:
        cluster = self.cluster
        assert not cluster.violations, cluster.violations
        for node in set(cluster.nodes_needing_reboot()) - self.booting:
            request = node, cluster.conditions[node]["lastTransitionTime"]
            if request not in self.answered:  # without the operator it outlasts its reboot
                self.answered.add(request)
                self.reboot(node)
        self.judge()
        for node in cluster.nodes - {node for node, _ in self.open} - self.booting - {"idle"}:
            cluster.forget_node(node)
        cluster.created.clear()
        cluster.events.reset_mock()


def _place(repair: Repair) -> tuple[str, str]:
    return repair.node, repair.device.device


def main() -> None:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    with patch.object(Fleet, "group_count", lambda _: GPUS):
        year = Year(random.Random(os.environ.get("DRAGOMAN_SEED", "1")))
        year.run()
    reboots = Counter(repair for repair, _ in set(year.cluster.reboot_requests))
    assert set(reboots.values()) <= {1}, "a fault has asked for two reboots"
    counts = year.counts
    total = len(year.faults)
    ends = Counter(fault.end for fault in year.faults)
    print(
        f"{GPUS} GPUs: {total} faults that a source reports, {counts['unreported']} that none does"
    )
    print(f"{counts['troubles']} troubles of the cluster, {len(year.answered)} reboots asked for")
    print(f"ended without a person: {1 - ends['person'] / total:.1%}")
    print(f"  returned: {ends['returned'] / total:.1%}")
    print(f"  set aside for the vendor: {ends['vendor'] / total:.1%}")
    called = Counter(fault.kind for fault in year.faults if fault.end == "person")
    for kind, count in sorted(called.items()):
        card = "a dead card" if kind.needs_part else "a curable card"
        print(f"a person was called for {card} with Xid {kind.xid}: {count}")
    print(f"sound cards that were set aside for the vendor: {len(year.sound_for_vendor)}")
    waits = sum(fault.part_takes for fault in year.faults if fault.kind.needs_part)
    reference = CARDS * (waits + total * (BOOT + TEST))
    print("GPU-hours lost:")
    for name, seconds in (
        ("draining and rebooting whole nodes", reference),
        ("dragoman, jobs of one GPU", year.lost_seconds["card"]),
        ("dragoman, jobs that fill a node", year.lost_seconds["node"]),
    ):
        print(f"  {name}: {seconds / HOUR:,.0f} ({seconds / reference:.2f})")


if __name__ == "__main__":
    main()
