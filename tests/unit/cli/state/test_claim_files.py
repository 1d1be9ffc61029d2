"""``dra state`` on the files that a driver has left on a node."""

import json
import uuid

import pytest

from dra_driver import api
from dra_driver.linux import files
from dra_testing.driver.claims_in_memory import DRIVER, ClaimsHarness, result
from dra_testing.programs.command_line import dra

UID = str(uuid.UUID(int=1))


def nic(gbit):
    capacity = {"gbit": api.Capacity(api.Quantity(str(gbit)))}
    return api.Pool("n1", (api.Device("nic", capacity=capacity, allow_multiple_allocations=True),))


def share(share_id, gbit):
    return result("nic", shareID=share_id, consumedCapacity={"gbit": str(gbit)})


@pytest.fixture
def node(tmp_path):
    """A running driver with the claims ``UID`` and "healthy"."""
    harness = ClaimsHarness(tmp_path)
    harness.vendor.details = {"metadata": {"model": "A100"}}
    harness.start(boot=files.boot_id())
    assert harness.prepare(UID, "gpu-0") == ""
    assert harness.prepare("healthy", "gpu-1") == ""
    yield harness
    harness.stop()


def state(node, command, *flags, driver=DRIVER):
    """Stops the driver, which would repair the files itself, and runs ``dra state``."""
    node.stop()
    folders = node.folder / "plugin", f"--cdi-dir={node.folder / 'cdi'}"
    return dra("state", command, *folders, f"--driver-name={driver}", *flags)


def contents(node):
    return {path: path.read_bytes() for path in node.folder.rglob("*") if path.is_file()}


def fail_to_unprepare(node):
    node.vendor.failing = {f"unprepare {UID}"}
    assert node.unprepare(UID)


def reboot(node):
    """Leaves the checkpoint of another boot, and no CDI file."""
    node.start(boot="another boot")
    assert node.prepare(UID) == ""
    assert node.prepare("healthy") == ""
    node.stop()
    node.cdi_file(UID).unlink()


def remove_the_annotations(node):
    node.stop()
    document = json.loads(node.cdi_file(UID).read_text())
    del document["devices"][0]["annotations"]
    node.cdi_file(UID).write_text(json.dumps(document))


def when_stopped(change):
    def stop_and_change(node):
        node.stop()
        change(node)

    return stop_and_change


NAME = f"team/{UID}"
FAULTS = {
    "lost CDI file": (
        when_stopped(lambda node: node.cdi_file(UID).unlink()),
        f"{NAME} {UID} no CDI file n1/gpu-0",
    ),
    "lost checkpoint": (
        when_stopped(lambda node: node.checkpoint(UID).unlink()),
        f"(unknown) {UID} no checkpoint n1/gpu-0",
    ),
    "damaged checkpoint": (
        when_stopped(lambda node: node.checkpoint(UID).write_text("{")),
        f"(unknown) {UID} damaged",
    ),
    "failed unprepare": (fail_to_unprepare, f"{NAME} {UID} unfinished n1/gpu-0"),
    "reboot": (reboot, f"{NAME} {UID} before reboot n1/gpu-0"),
    "no annotations": (remove_the_annotations, f"(unknown) {UID} no checkpoint gpu-0"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_inspect_shows_the_state_of_each_claim(node, fault):
    cause, row = FAULTS[fault]
    cause(node)
    rows = state(node, "inspect", "--no-headers").rows
    assert rows == [row, "team/healthy healthy prepared n1/gpu-1"]


def test_repair_restores_a_cdi_file_from_its_checkpoint(node):
    node.stop()
    before = contents(node)
    node.cdi_file(UID).unlink()

    assert state(node, "repair", "--yes").status == 0

    assert contents(node) == before


def test_repair_sets_a_damaged_checkpoint_aside(node):
    node.stop()
    node.checkpoint(UID).write_text("{")
    node.cdi_file(UID).unlink()

    assert state(node, "repair", "--yes").status == 0

    assert node.checkpoint(UID).with_suffix(".damaged").read_text() == "{"
    assert state(node, "inspect", "--no-headers").rows[0] == f"(unknown) {UID} no checkpoint"


def test_repair_restores_no_device_numbers_of_an_earlier_boot(node):
    reboot(node)
    assert state(node, "repair", "--yes").out == "nothing to repair\n"
    assert not node.cdi_file(UID).exists()


def test_forget_deletes_all_files_of_one_claim_and_frees_its_device(node):
    assert state(node, "repair", "--forget", UID, "--yes").status == 0

    assert list(node.folder.rglob(f"*{UID}*")) == []
    node.start(boot=files.boot_id())
    assert node.holders() == {"healthy"}


def test_the_name_of_another_driver_is_refused(node):
    done = state(node, "verify", driver="other.example.com")
    assert f"use --driver-name={DRIVER}" in done.err


def prepare_unseen(node, name, device, pool):
    """Prepares a claim as a driver would that has no file of the other claims."""
    node.stop()
    hidden = contents(node)
    for path in hidden:
        path.unlink()
    node.start(boot=files.boot_id(), pools=[pool])
    assert node.prepare(name, device) == ""
    node.stop()
    for path, content in hidden.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def test_verify_reports_a_device_that_two_claims_have(node):
    prepare_unseen(node, "rival", "gpu-0", nic(10))

    done = state(node, "verify")

    assert f"claim {NAME} also uses device n1/gpu-0" in done.out
    assert done.rows[-1] == "3 claims, 2 with a problem"
    assert done.status == 1


def test_verify_reports_shares_that_exceed_a_capacity(node):
    prepare_unseen(node, "a", share("a", 6), nic(10))
    prepare_unseen(node, "b", share("b", 6), nic(10))

    done = state(node, "verify")

    assert "has too little 'gbit' capacity left: it is in use by claim team/b" in done.out
    assert done.rows[-1] == "4 claims, 2 with a problem"


def test_verify_accepts_shares_of_a_capacity_that_has_grown(node):
    prepare_unseen(node, "a", share("a", 6), nic(10))
    prepare_unseen(node, "b", share("b", 6), nic(20))

    done = state(node, "verify")

    assert done.rows == ["4 claims, 0 with a problem"]
    assert done.status == 0
