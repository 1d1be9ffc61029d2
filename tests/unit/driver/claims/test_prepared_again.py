"""What containers get when a claim is prepared a second time, and when that fails."""

import uuid
from dataclasses import dataclass

import pytest

from dra_driver import api
from dra_driver.linux import files
from dra_testing.driver.claims_in_memory import POOL, result, until


@dataclass
class Parameters:
    speed: int = 1


def variables(driver, name):
    [edits] = driver.container_edits(name).values()
    return edits.get("env", [])


def can_start(driver, name):
    """Whether the claim's CDI file lets a container start."""
    return "is-absent" not in driver.cdi_file(name).read_text()


def unplug(driver, name):
    driver.vendor.error = api.DeviceAbsent
    driver.vendor.failing = {f"prepare {name}"}


def test_a_repeated_call_is_answered_from_the_checkpoint_also_after_a_restart(driver):
    driver.server.allocate("a", "gpu-0", "gpu-1")
    first = driver.begin("prepare", "a").results()

    driver.start()

    assert driver.begin("prepare", "a").results() == first
    assert driver.vendor.calls == []


def test_a_driver_that_asks_for_it_gets_every_repeated_call(driver):
    driver.start(repeat_calls=True)

    assert driver.prepare("a", "gpu-0") == ""
    assert driver.prepare("a") == ""
    assert driver.unprepare("a") == ""
    assert driver.unprepare("a") == ""

    assert driver.vendor.calls == ["prepare a", "prepare a", "unprepare a", "unprepare a"]


def test_the_kubelet_gets_only_the_devices_of_this_driver(driver):
    foreign = result("nic-0") | {"driver": "other.example.com"}
    driver.server.allocate("mixed", foreign, "gpu-0")
    driver.server.allocate("foreign", foreign)

    answers = driver.begin("prepare", "mixed", "foreign").results()

    assert [device.result.device for device in answers["mixed"].value] == ["gpu-0"]
    assert answers["foreign"].value == ()
    assert driver.vendor.calls == ["prepare mixed"]


@pytest.mark.parametrize("operation", ["prepare", "unprepare"])
def test_a_uid_that_leads_out_of_the_drivers_folder_is_refused(driver, operation):
    assert "claim UID '../a'" in driver.begin(operation, "../a").error()
    assert driver.vendor.calls == []


def test_changed_edits_reach_the_cdi_file_with_one_call(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.vendor.variables = {"FIRMWARE": "2"}

    driver.edits_changed.set()

    until(lambda: "FIRMWARE=2" in variables(driver, "a"))
    assert driver.prepare("a") == ""
    assert driver.vendor.calls == ["prepare a", "prepare a"]


def test_new_parameters_of_the_same_devices_are_prepared_anew(driver):
    assert driver.prepare("a", "gpu-0") == ""
    opaque = {"driver": "d.example.com", "parameters": {"mode": "fast"}}
    devices = driver.server.claims["a"]["status"]["allocation"]["devices"]
    devices["config"] = [{"source": "FromClaim", "opaque": opaque}]

    assert driver.prepare("a") == ""

    assert driver.vendor.calls == ["prepare a", "unprepare a", "prepare a"]


def test_no_container_starts_with_an_absent_device_until_it_is_back(driver):
    assert driver.prepare("a", "gpu-0") == ""
    assert driver.prepare("healthy", "gpu-1") == ""
    unplug(driver, "a")

    driver.edits_changed.set()

    until(lambda: not can_start(driver, "a"))
    assert can_start(driver, "healthy")
    assert "is in use" in driver.prepare("rival", "gpu-0")
    driver.vendor.failing = set()
    until(lambda: can_start(driver, "a"))
    assert driver.reasons == []


def test_a_restart_does_not_let_containers_start_with_an_absent_device(driver):
    assert driver.prepare("a", "gpu-0") == ""
    unplug(driver, "a")
    driver.edits_changed.set()
    until(lambda: not can_start(driver, "a"))

    driver.start()

    assert "the device is busy" in driver.prepare("a")
    assert not can_start(driver, "a")


def test_no_container_starts_with_the_absent_device_of_a_lost_checkpoint(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.stop()
    driver.checkpoint("a").unlink()
    unplug(driver, "a")

    driver.start()

    until(lambda: not can_start(driver, "a"))


def test_a_device_that_is_absent_after_a_reboot_gets_no_cdi_file(driver):
    assert driver.prepare("a", "gpu-0") == ""
    unplug(driver, "a")

    driver.start(boot="second")

    assert "the device is busy" in driver.prepare("a")
    assert not driver.cdi_file("a").exists()


def test_another_failure_leaves_the_cdi_file_as_it_is(driver):
    assert driver.prepare("a", "gpu-0") == ""
    before = driver.cdi_file("a").read_text()
    driver.vendor.error = KeyError
    driver.vendor.failing = {"prepare a"}

    driver.edits_changed.set()

    [note] = until(lambda: driver.notes)
    assert note.endswith("the driver failed unexpectedly (KeyError), see its log")
    assert driver.cdi_file("a").read_text() == before


def test_the_event_of_a_failed_recovery_quotes_the_vendors_own_error(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.vendor.failing = {"prepare a"}

    driver.edits_changed.set()

    [note] = until(lambda: driver.notes)
    assert note.endswith("so its devices may not work: the device is busy")


def test_a_failure_after_a_reboot_does_not_restore_the_old_device_numbers(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.stop()
    driver.cdi_file("a").unlink()  # the folder is in memory

    driver.start(boot="second", pools=None)

    until(lambda: driver.server.reads_of("a") > 1)
    assert not driver.cdi_file("a").exists()
    driver.controller.hardware.set_pools([POOL])
    until(driver.cdi_file("a").exists)


def test_a_claim_that_has_ended_during_a_reboot_is_released(driver):
    assert driver.prepare("ended", "gpu-0") == ""
    assert driver.prepare("healthy", "gpu-1") == ""
    driver.stop()
    del driver.server.claims["ended"]
    driver.cdi_file("ended").unlink()  # the folder is in memory

    driver.start(boot="second")

    until(lambda: driver.holders() == {"healthy"})
    driver.wait_for_call("prepare healthy")
    assert sorted(driver.vendor.calls) == ["prepare healthy", "unprepare ended"]
    assert driver.reasons == []


def test_a_claim_that_the_kubelet_has_prepared_since_the_reboot_is_never_released(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.server.failing["GET"] = 503
    driver.start(boot="second")
    driver.wait_for_call("prepare a")
    driver.server.failing.clear()
    assert driver.prepare("a") == ""
    driver.stop()
    del driver.server.claims["a"]  # its pod was deleted by force, and still runs
    driver.cdi_file("a").unlink()

    driver.start(boot="second")

    until(lambda: driver.reasons == ["ClaimOrphaned"])
    assert driver.holders() == {"a"}


def test_a_lost_cdi_file_of_a_running_claim_is_no_reason_for_an_event(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.stop()
    driver.cdi_file("a").unlink()

    driver.start()

    until(driver.cdi_file("a").exists)
    assert driver.prepare("a") == ""
    assert driver.reasons == []


def test_an_ended_claim_gets_its_cdi_file_back_but_is_not_prepared_again_at_a_start(driver):
    uid = str(uuid.UUID(int=1))  # a damaged file of another name counts as missing
    assert driver.prepare(uid, "gpu-0") == ""
    driver.stop()
    content = driver.cdi_file(uid).read_text()
    driver.cdi_file(uid).write_text("damaged")
    del driver.server.claims[uid]  # its pod was deleted by force, and may still run

    driver.start(edits_changed=True)

    until(lambda: driver.cdi_file(uid).read_text() == content)
    assert driver.vendor.calls == []


INVALID_RETURNS = {
    "nothing": (None, "NoneType instead of a list"),
    "too few items": ([], "0 items for 1 allocated device"),
    "another type": ([{"env": {}}], "dict instead of ContainerEdits"),
    "a number as a variable": ([api.ContainerEdits({"COUNT": 1})], "an invalid item"),
    "data that is too long": ([api.PreparedDevice(data={"a": "x" * 20_000})], "an invalid item"),
    "a text as the addresses": (
        [api.PreparedDevice(network=api.NetworkData("net0", "10.0.0.1/24"))],
        "an invalid item: network.ips",
    ),
}


@pytest.mark.parametrize("case", INVALID_RETURNS)
def test_an_invalid_return_of_prepare_is_blamed_on_the_driver_and_undone(driver, case):
    returned, complaint = INVALID_RETURNS[case]
    driver.vendor.prepare = lambda _claim, _results: returned

    error = driver.prepare("a", "gpu-0")

    assert complaint in error
    assert error.endswith("this is an error in the driver")
    assert driver.vendor.calls == ["unprepare a"]
    assert driver.holders() == set()


def test_plain_container_edits_can_name_the_cdi_devices_of_others(driver):
    edits = api.ContainerEdits(cdi_devices=("nvidia.com/gpu=0",))
    driver.vendor.prepare = lambda _claim, _results: [edits]
    driver.server.allocate("a", "gpu-0")

    [device] = driver.begin("prepare", "a").results()["a"].value

    assert device.cdi_devices == ("k8s.d.example.com/claim=a_0_r_gpu-0", "nvidia.com/gpu=0")


def test_invalid_parameters_are_refused_before_the_vendor_is_called(driver):
    driver.start(config=Parameters)
    driver.server.allocate("a", "gpu-0")
    opaque = {"driver": "d.example.com", "parameters": {"sped": 1}}
    devices = driver.server.claims["a"]["status"]["allocation"]["devices"]
    devices["config"] = [{"source": "FromClaim", "opaque": opaque}]

    assert "field 'sped' is not known" in driver.prepare("a")
    assert "prepare a" not in driver.vendor.calls


def test_only_a_new_claim_is_refused_for_its_size(driver):
    assert driver.prepare("running", "gpu-0") == ""
    driver.server.allocate("new", "gpu-1")
    for claim in driver.server.claims.values():
        claim["metadata"]["annotations"] = {"note": "x" * 1_600_000}

    assert "is too large" in driver.prepare("new")
    assert driver.prepare("running") == ""


def test_only_a_new_boot_id_of_the_machine_has_its_claims_prepared_again(driver, monkeypatch):
    monkeypatch.setattr(files, "boot_id", lambda: "first")
    driver.start(boot=None)
    assert driver.prepare("a", "gpu-0") == ""

    driver.start(boot=None)
    assert driver.prepare("a") == ""
    assert driver.vendor.calls == []

    monkeypatch.setattr(files, "boot_id", lambda: "second")
    driver.start(boot=None)

    driver.wait_for_call("prepare a")
