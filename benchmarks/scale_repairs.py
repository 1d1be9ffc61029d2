"""What cordons, a repair policy and a change of leader cost the operator in a fleet of GPUs."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import gpu_fleet
import repair_history
from gpu_fleet import GpuFleet

from dra_core.control import maintenance
from dra_core.repair import device_repair, repair_policy
from dra_testing.operator.operator_process import GROUP, Operator
from dra_testing.programs import process_figures
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

FEW_NODES = 12
NODES = 500
HISTORY = 5_000
#: How many cordons are measured, one after the other.
CORDONS = 5
#: Seconds.
IDLE = 60
TIMEOUT = 900
_POLICY = "xid"
#: Without a repair pod the first card is Failed, and keeps the only place. The others get cordons.
_SPEC = {
    "devices": [{"driver": gpu_fleet.DRIVER}],
    "when": {
        "taints": [{"key": gpu_fleet.XID, "effects": ["NoSchedule"]}],
        "latch": True,
        "for": "0s",
    },
    "maxUnavailable": 1,
}
POLICY = maintenance.KIND | {
    "kind": "DeviceRepairPolicy",
    "metadata": {"name": _POLICY},
    "spec": _SPEC,
}


@dataclass(frozen=True)
class CordonCost:
    """Processor seconds of the whole operator, from the request until the card is cordoned."""

    without_policy: float
    beside_policy: float
    of_fault: float


@dataclass(frozen=True)
class Takeover:
    """Processor seconds, parts of a core, and MB."""

    standby_start: float
    takeover: float
    idle_core: float
    old_peak: float
    new_peak: float


class Scenario:
    def __init__(self, cluster: Cluster, fleet: GpuFleet, folder: Path) -> None:
        self._cluster = cluster
        self._fleet = fleet
        self._folder = folder

    def install(self) -> None:
        manifests = MANIFESTS / "components/operator"
        names = ("namespace", "devicerepairpolicy", "devicerepair", "repair-admission", "rbac")
        parts = (manifests.with_name("operator-repair") / f"{name}.yaml" for name in names)
        self._cluster.apply(manifests / "devicemaintenance.yaml", *parts)
        for path in (maintenance.PATH, repair_policy.PATH, device_repair.PATH):
            wait_for(path, partial(self._cluster.api, "GET", path), forgiving=(ApiError,))

    def operator(self, name: str) -> Operator:
        flags = "--mode=evict", "--repair-namespace=dragoman-repair", f"--identity={name}"
        return Operator(self._cluster, self._folder / f"{name}.log", *flags)

    def measure_cordons(self, leader: Operator) -> CordonCost:
        """Leaves the policy, a repair and some latches."""
        wait("the devices are counted", lambda: metric(leader, "devices{"))
        without_policy = _mean_cost(leader, partial(self._cordon, card=1))
        self._delete_cordons()
        self._cluster.api("POST", repair_policy.PATH, POLICY)
        wait("the policy has a status", self._status)
        beside_policy = _mean_cost(leader, partial(self._cordon, card=2))
        self._delete_cordons()
        self._fleet.fail_first_card(CORDONS)
        wait("the card is out", lambda: self._status()["repairs"][0]["phase"] == "Failed")
        return CordonCost(without_policy, beside_policy, _mean_cost(leader, self._fail))

    def clear(self) -> None:
        """Undo :meth:`measure_cordons`, while no operator runs."""
        self._cluster.api("DELETE", repair_policy.PATH)
        self._cluster.api("DELETE", device_repair.PATH)
        self._delete_cordons()
        for node in range(CORDONS + 1):
            self._fleet.mend_first_card(node)

    def add_history(self) -> None:
        repair_history.create(self._fleet, _POLICY, HISTORY)

    def fail_a_card_of_each_node(self, leader: Operator) -> None:
        """Goes on from :meth:`measure_cordons`."""
        nodes = self._fleet.nodes
        self._fleet.requests.each(self._fleet.fail_first_card, range(CORDONS + 1, nodes))
        wait("all are cordoned", lambda: self._count_cordoned() == nodes, interval=5)
        check_log(leader)

    def measure_takeover(self, leader: Operator) -> Takeover:
        with self.operator("standby") as standby:
            standby.wait_for("caches synced", timeout=TIMEOUT)
            started = process_figures.processor(standby.pid)
            old_peak = process_figures.peak(leader.pid)
            held = self._maintenance_uids()
            leader.kill()
            standby.wait_for("became leader", timeout=TIMEOUT)
            wait("the policy goes on", lambda: metric(standby, "repairs_waiting{"))
            wait("the devices are counted", lambda: metric(standby, "devices{"))
            # Drains take turns, so the newest is done only after all others have been taken over.
            self._cordon(0, card=1)
            leading = process_figures.processor(standby.pid)
            time.sleep(IDLE)
            idle = process_figures.processor(standby.pid) - leading
            check_log(standby)
            if lost := held - self._maintenance_uids():
                raise SystemExit(f"the new leader has deleted {len(lost)} cordons")
            return Takeover(
                standby_start=started,
                takeover=leading - started,
                idle_core=idle / IDLE,
                old_peak=old_peak,
                new_peak=process_figures.peak(standby.pid),
            )

    def _cordon(self, node: int, card: int) -> None:
        """As ``dra cordon UUID`` does."""
        name = f"cordon-{node}-{card}"
        selector = {
            "driver": gpu_fleet.DRIVER,
            "pool": gpu_fleet.node_name(node),
            "uuid": gpu_fleet.uuid(node, card),
        }
        body = {"metadata": {"name": name}, "spec": {"devices": [selector], "evict": False}}
        self._cluster.api("POST", maintenance.PATH, maintenance.KIND | body)
        path = f"{maintenance.PATH}/{name}"
        wait(name, lambda: _is_done(self._cluster.api("GET", path)), interval=0.2)

    def _fail(self, node: int) -> None:
        before = self._count_cordoned()
        self._fleet.fail_first_card(node)
        wait("the card is cordoned", lambda: self._count_cordoned() > before, interval=0.2)

    def _delete_cordons(self) -> None:
        """No garbage collector runs. A drain needs a moment to notice that it is deleted."""
        self._cluster.api("DELETE", maintenance.PATH)
        time.sleep(2)
        self._cluster.api("DELETE", f"{GROUP}/devicetaintrules")

    def _status(self) -> gpu_fleet.JSON:
        return dict(self._cluster.api("GET", f"{repair_policy.PATH}/{_POLICY}")["status"])

    def _count_cordoned(self) -> int:
        return sum(map(_is_done, self._cluster.api("GET", maintenance.PATH)["items"]))

    def _maintenance_uids(self) -> set[str]:
        items = self._cluster.api("GET", maintenance.PATH)["items"]
        return {item["metadata"]["uid"] for item in items}


def _mean_cost(operator: Operator, cordon: Callable[[int], None]) -> float:
    time.sleep(5)  # what the last step leaves to do is not the cost of a cordon
    before = process_figures.processor(operator.pid)
    for node in range(CORDONS):
        cordon(node)
    return (process_figures.processor(operator.pid) - before) / CORDONS


def _is_done(item: gpu_fleet.JSON) -> bool:
    return bool(item.get("status", {}).get("phase") == maintenance.Phase.DONE.value)


def metric(operator: Operator, prefix: str) -> float:
    lines = operator.get("/metrics")[1].splitlines()
    return sum(float(x.split()[-1]) for x in lines if x.startswith(f"dra_operator_{prefix}"))


def wait(what: str, condition: Callable[[], object], interval: float = 1.0) -> None:
    wait_for(what, condition, TIMEOUT, interval=interval)


def check_log(operator: Operator) -> None:
    if failed := [record for record in operator.records() if record.get("level") == "error"]:
        raise SystemExit(f"the operator has failed: {failed[0]}")
