"""``dra state repair`` releases an orphaned claim through the vendor's ``unprepare``."""

import uuid
from unittest.mock import Mock

import pytest

from dra_cli.inputs import node_folders
from dra_core.errors import StorageError
from dra_driver import api
from dra_driver.claims import checkpoint_directory, inspection, recovery_loop
from dra_testing.driver.claims_in_memory import DRIVER, POOL, TICK, ClaimsHarness, until
from dra_testing.programs.command_line import dra

UID = str(uuid.UUID(int=1))
FABRIC = api.Pool("fabric", (api.Device("fab-0"),), nodes=api.Nodes.ALL)


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A running driver with the claims ``UID`` and "healthy", each reserved for a pod."""
    harness = ClaimsHarness(tmp_path)
    monkeypatch.setattr(recovery_loop, "INTERVAL", TICK)
    monkeypatch.setattr(inspection, "_POLL_INTERVAL", TICK)
    monkeypatch.setattr(node_folders, "driver_runs", lambda _: True)  # the harness has no socket
    harness.start()
    assert harness.prepare(UID, "gpu-0", pods=["tenant"]) == ""
    assert harness.prepare("healthy", "gpu-1", pods=["neighbour"]) == ""
    harness.vendor.calls.clear()
    yield harness
    harness.stop()


def repair(node, *flags):
    folders = node.folder / "plugin", f"--cdi-dir={node.folder / 'cdi'}"
    return dra("state", "repair", *folders, f"--driver-name={DRIVER}", *flags)


@pytest.mark.parametrize("has_checkpoint", [True, False], ids=["checkpoint", "only a CDI file"])
def test_the_claim_is_released_only_when_its_unprepare_succeeds(node, has_checkpoint):
    del node.server.claims[UID]
    if not has_checkpoint:
        node.checkpoint(UID).unlink()
    node.vendor.failing = {f"unprepare {UID}"}

    failed = repair(node, "--unprepare", UID, "--yes")

    assert failed.status == 1
    assert "keeps its devices: the device is busy" in failed.err
    assert "is in use" in node.prepare("next", "gpu-0")
    node.vendor.failing = set()
    until(lambda: UID not in node.holders())
    assert node.vendor.unprepared[UID] == ["gpu-0"]
    assert node.prepare("next") == ""


def test_the_command_waits_for_the_driver(node):
    del node.server.claims[UID]
    assert repair(node, "--unprepare", UID, "--yes").status == 0
    assert node.vendor.calls == [f"unprepare {UID}"]
    assert node.checkpoint("healthy").exists()


@pytest.mark.parametrize(
    ("device", "node_name"),
    [
        pytest.param("gpu-0", "n1", id="a device of this node"),
        pytest.param("gpu-0", "", id="only the pool names the node"),
        pytest.param("fabric/fab-0", "n1", id="only the allocation names the node"),
    ],
)
def test_the_devices_of_a_running_pod_are_not_wiped(node, device, node_name):
    node.controller.hardware.set_pools([POOL, FABRIC])
    assert node.prepare(UID, device, node=node_name, pods=["tenant"]) == ""
    node.vendor.calls.clear()

    refused = repair(node, "--unprepare", UID, "--yes")

    assert refused.status == 1
    assert "still reserved for tenant" in refused.err
    assert node.vendor.calls == []
    assert node.prepare(UID) == ""


UNUSED_HERE = {
    "its pod is gone": {"device": "gpu-0"},
    "its next pod has another device": {"device": "gpu-2", "pods": ["next"]},
    "its next pod is on another node": {"device": "gpu-0", "node": "n2", "pods": ["next"]},
}


@pytest.mark.parametrize("case", UNUSED_HERE)
def test_an_allocated_claim_is_released_if_no_pod_uses_the_prepared_device(node, case):
    node.server.allocate(UID, **UNUSED_HERE[case])
    assert repair(node, "--unprepare", UID, "--yes").status == 0
    assert node.vendor.unprepared[UID] == ["gpu-0"]


def test_a_device_that_any_node_can_use_is_released_although_a_pod_reserves_it(node):
    node.controller.hardware.set_pools([POOL, FABRIC])
    assert node.prepare(UID, "fabric/fab-0", node="", pods=["moved-away"]) == ""
    assert repair(node, "--unprepare", UID, "--yes").status == 0
    assert node.vendor.unprepared[UID] == ["fab-0"]


def test_nothing_is_wiped_while_the_api_server_is_down(node):
    node.server.failing["GET"] = 503
    assert repair(node, "--unprepare", UID, "--yes").status == 1
    assert node.vendor.calls == []


def test_a_request_that_cannot_be_answered_on_a_full_disk_is_dropped(node, monkeypatch):
    full_disk = Mock(side_effect=StorageError("no space left"))
    monkeypatch.setattr(checkpoint_directory, "write_atomically", full_disk)
    request = node.checkpoint(UID).with_suffix(".request")

    request.touch()

    until(lambda: not request.exists())
    assert node.vendor.calls == []


@pytest.mark.parametrize("has_cdi_file", [True, False], ids=["CDI file", "only a checkpoint"])
def test_a_stopped_driver_unprepares_the_claim_when_it_starts(node, monkeypatch, has_cdi_file):
    node.stop()
    if not has_cdi_file:
        node.cdi_file(UID).unlink()
    monkeypatch.setattr(node_folders, "driver_runs", lambda _: False)
    del node.server.claims[UID]

    waiting = repair(node, "--unprepare", UID, "--yes")

    assert waiting.status == 1
    assert "the driver is not running" in waiting.err
    node.start()
    until(lambda: node.holders() == {"healthy"})
    assert node.vendor.calls == [f"unprepare {UID}"]


def test_forget_says_that_nothing_is_wiped(node):
    assert "nothing is wiped" in repair(node, "--forget", UID).out


def test_a_claim_cannot_be_both_unprepared_and_forgotten(node):
    assert repair(node, "--forget", UID, "--unprepare", UID, "--yes").status == 2
    assert node.checkpoint(UID).exists()
