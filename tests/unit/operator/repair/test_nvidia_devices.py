"""NVIDIA's device for monitors is no card, and its device for passthrough does not rename one."""

import pytest

from dra_core.repair import device_repair
from dra_operator.process.resources import CLAIMS
from dra_testing.objects.vendor_nodes import NODE, VendorNode
from dra_testing.programs.command_line import dra, write
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.vendor_simulation import VendorSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR

UUID, ADDRESS = "GPU-a0000000-1111-2222-3333-444444444444", "0000:18:00.0"
PASSTHROUGH_UUID = "b0000000-1111-5222-8333-555555555555"


def devices(tmp_path, node, *flags):
    return dra("devices", "-f", write(tmp_path / "node.yaml", *node.objects()), *flags)


def test_the_device_for_monitors_is_listed_but_never_free(tmp_path):
    node = VendorNode("nvidia").use()
    assert "not a card" in devices(tmp_path, node, "gpu-admin").out
    free = devices(tmp_path, node, "--free").out
    assert "gpu-1" in free
    assert "gpu-admin" not in free


def test_the_device_for_monitors_is_in_no_total_of_the_list(tmp_path):
    node = VendorNode("nvidia").use()
    assert devices(tmp_path, node).rows[-1] == "8 devices: 1 free, 3 used, 4 blocked"
    assert devices(tmp_path, node, "-ojson").json()["totals"]["free"] == 1


def test_another_drivers_device_of_that_name_is_a_card(tmp_path):
    node = VendorNode("nvidia")
    node.driver = "gpu.example.com"
    (total,) = devices(tmp_path, node, "--by=node", "-ojson").json()["groups"]
    assert total["devices"] == 4


def test_the_circuit_breaker_counts_only_cards():
    cluster = VendorSimulation(VendorNode("nvidia"))
    for name in ("gpu-0", "gpu-1", "gpu-2"):
        cluster.taint(name)
    cluster.run(4)
    assert "3 of 3 cards" in cluster.status["message"]


def test_an_expression_for_cards_does_not_fail_on_the_device_for_monitors():
    expression = f"device.attributes['{DRIVER}'].productName != ''"
    selectors = [{"driver": DRIVER, "expression": expression}]
    cluster = VendorSimulation(VendorNode("nvidia"), devices=selectors)
    cluster.run(1)
    assert cluster.status["details"] == []


class WithMonitor(FleetSimulation):
    monitored = "gpu-0"

    def _objects(self):
        found = super()._objects()
        if claim := found.get((CLAIMS, "all")):
            claim["status"]["allocation"]["devices"]["results"][0]["device"] = self.monitored
        return found


@pytest.mark.parametrize(("monitored", "is_paused"), [("gpu-admin", True), ("gpu-0", False)])
def test_only_a_monitors_claim_for_cards_holds_up_a_pause(monitored, is_paused):
    cluster = WithMonitor(1)
    cluster.monitored = monitored
    cluster.exporter_tolerations = []
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(15)
    assert bool(cluster.stopped) == is_paused


def test_without_counters_a_gpu_and_its_passthrough_device_are_each_the_whole_card(tmp_path):
    node = VendorNode("nvidia").use()
    node.counter_sets = []
    node.change({name: {"consumesCounters": []} for name in node.devices})
    node.devices = dict(reversed(node.devices.items()))
    groups = devices(tmp_path, node, "--by=namespace", "-ojson").json()["groups"]
    assert {item["namespace"]: item["cards"] for item in groups} == {
        "whole": 1,
        "half": 0.5,
        "machine": 1,
    }
    (model,) = devices(tmp_path, node, "--by=model", "-ojson").json()["groups"]
    assert model["model"] == "Big 80GB"


def test_a_drain_by_the_uuid_of_the_passthrough_device_takes_the_card():
    cluster = VendorSimulation(VendorNode("nvidia").use())
    cluster.admin_drain("m", pool=NODE, uuid=PASSTHROUGH_UUID)
    cluster.run(5)
    assert cluster.evicted_pods == {"whole"}


def without_uuids(node):
    """Earlier releases saw no UUID in a card with two. Returns what restores them."""
    before = {name: node.devices[name] for name in ("gpu-0", "gpu-vfio-0")}
    for name, item in before.items():
        attributes = {key: value for key, value in item["attributes"].items() if key != "uuid"}
        node.change({name: {"attributes": attributes}})
    return before


def test_a_repair_that_began_without_the_uuid_goes_on_with_it():
    node = VendorNode("nvidia").use()
    before = without_uuids(node)
    cluster = VendorSimulation(node)
    cluster.evict = lambda *_, **__: None
    cluster.taint("gpu-0")
    cluster.run(5)
    name = cluster.repair()["maintenance"]
    assert "uuid" not in cluster.records[name]["spec"]["card"]

    node.change(before)
    node.pods.clear()
    cluster.restart()
    cluster.run(8)

    assert cluster.repair()["maintenance"] == name
    assert cluster.reset_variable("REPAIR_UUID") == UUID


def test_a_card_that_is_only_published_for_passthrough_is_no_replacement():
    node = VendorNode("nvidia")
    cluster = VendorSimulation(node)
    cluster.taint("gpu-0")
    cluster.run(8)
    node.change({"gpu-0": None})
    cluster.run(3)
    assert cluster.repair()["uuid"] == UUID
    assert len(cluster.records) == 1


def add_past_repair(cluster, name, day, trigger="Fault", **card):
    card = {"driver": DRIVER, "pool": NODE, "device": "gpu-0", "node": NODE, **card}
    fault = {"message": "xid", "time": f"2025-12-{day}T00:00:00Z"}
    spec = {"policy": "p", "card": card, "trigger": trigger, "fault": fault}
    record = device_repair.new(name, spec)
    labels = {device_repair.STATE_LABEL: "Closed", device_repair.OUTCOME_LABEL: "Returned"}
    record["metadata"]["labels"] |= labels
    cluster._insert(cluster.records, record)


@pytest.mark.parametrize(
    ("address", "was_replaced", "reason"),
    [(ADDRESS, False, "RepeatedFaults"), ("0000:2a:00.0", False, None), (ADDRESS, True, None)],
    ids=["of the card", "of another slot", "of the card that it replaced"],
)
def test_a_fault_on_record_without_a_uuid_counts_for_its_card(address, was_replaced, reason):
    cluster = VendorSimulation(VendorNode("nvidia"), repeatedFaults={"count": 2, "days": 30})
    add_past_repair(cluster, "old", 20, pciAddress=address)
    if was_replaced:
        add_past_repair(cluster, "new", 21, "Replacement", pciAddress=ADDRESS, uuid=UUID)
    cluster.taint("gpu-0")
    cluster.run(8)
    assert cluster.repair().get("reason") == reason
