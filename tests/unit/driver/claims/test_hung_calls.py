"""A serialized call that hangs, the claims that wait for it, and the restarts that end it."""

import time
import uuid

import pytest

from dra_core.model.devices import DeviceId
from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_driver.claims.inspection import Inspection
from dra_driver.linux import files
from dra_testing.driver.claims_in_memory import DRIVER, POOL, TICK, result, until

#: The driver's --claim-timeout while a call is meant to hang, and a kubelet's call that gives up.
BRIEF = 2 * TICK


@pytest.fixture
def serial(driver, monkeypatch):
    """A driver with the default of SERIALIZE_CALLS. The pod of "dead" has ended."""
    monkeypatch.delattr(type(driver.vendor), "SERIALIZE_CALLS")
    driver.start()
    assert driver.prepare("dead", "gpu-0", pods=["terminating"]) == ""
    return driver


def hang(driver, **options):
    """Restarts the driver, and returns once the unprepare of "dead" is reported as hung."""
    driver.start(timeout=BRIEF, **options)
    driver.reasons.clear()
    driver.vendor.hold("unprepare dead")
    driver.begin("unprepare", "dead")
    until(lambda: "ClaimCallHung" in driver.reasons)


def give_up(driver):
    for _ in range(2):
        hang(driver)
        driver.crash()
    driver.start()


def tainted(driver):
    devices = driver.controller.taints.with_taints(POOL).devices
    return [device.name for device in devices if UNPREPARE_FAILED_KEY in str(device.taints)]


def state(driver):
    return Inspection(DRIVER, driver.folder / "plugin", driver.folder / "cdi")


def wait_behind(driver, name):
    """Returns the kubelet's error for a new claim that waits for its turn."""
    driver.server.allocate(name, "gpu-1", pods=["waiting"])
    return until(
        lambda: "its turn" in (e := driver.begin("prepare", name, timeout=BRIEF).error()) and e
    )


def test_a_waiting_pod_learns_only_the_uid_of_the_claim_that_hangs(serial):
    hang(serial)

    error = wait_behind(serial, "next")

    assert "still waiting for its turn, behind the driver's unprepare" in error
    assert "the claim with UID dead;" in error
    assert "team/dead" not in error


def test_a_call_behind_a_waiting_call_of_its_claim_learns_the_same(serial):
    hang(serial)
    wait_behind(serial, "next")

    assert "the claim with UID dead" in serial.begin("unprepare", "next", timeout=BRIEF).error()


def test_a_conflict_is_reported_without_waiting_for_a_turn(serial):
    hang(serial)
    serial.server.allocate("unlucky", "gpu-0")

    until(lambda: "is in use" in serial.begin("prepare", "unlucky").error())


def test_only_the_call_that_hangs_gets_an_event(serial):
    hang(serial)
    wait_behind(serial, "next")

    [note] = serial.notes

    assert note.startswith("the unprepare of claim team/dead (UID dead) has not returned")


def test_a_prepare_that_hangs_gets_an_event_also_if_calls_are_concurrent(driver):
    driver.start(timeout=BRIEF)
    driver.vendor.hold("prepare a")

    assert driver.prepare("a", "gpu-0")

    until(lambda: driver.reasons == ["ClaimCallHung"])
    assert "other claims wait" not in driver.notes[0]


def test_a_claim_that_only_waited_is_not_unprepared_after_a_restart(serial):
    hang(serial)
    wait_behind(serial, "next")

    serial.crash()
    serial.start()

    assert serial.holders() == {"dead"}
    assert serial.prepare("next") == ""
    assert serial.vendor.calls == ["prepare next"]


def test_one_hang_is_tried_again(serial):
    hang(serial)
    serial.crash()
    serial.start()

    assert tainted(serial) == []
    assert serial.unprepare("dead") == ""


def test_after_two_hangs_the_device_is_tainted_and_the_others_are_served(serial):
    give_up(serial)

    assert tainted(serial) == ["gpu-0"]
    assert "dra state repair --unprepare dead --yes" in serial.unprepare("dead")
    assert serial.prepare("next", "gpu-1") == ""
    assert "is in use" in serial.prepare("unlucky", "gpu-0")
    assert serial.vendor.calls == ["prepare next"]
    assert "has hung twice" in serial.notes[-1]
    assert "has hung twice" in state(serial).claims()[0].problem


def test_the_recovery_does_not_repeat_it_after_a_forced_deletion(serial):
    give_up(serial)

    del serial.server.claims["dead"]
    serial.start()

    until(lambda: serial.finished("recover", "failed"))
    assert serial.vendor.calls == []


def test_waiting_for_a_turn_does_not_count(serial):
    assert serial.prepare("sound", "gpu-1") == ""
    for _ in range(2):
        hang(serial)
        until(lambda: "its turn" in serial.begin("unprepare", "sound", timeout=BRIEF).error())
        time.sleep(2 * BRIEF)
        serial.crash()
    serial.start()

    assert serial.unprepare("sound") == ""


def test_slow_calls_that_return_do_not_count(serial):
    serial.vendor.failing = {"unprepare dead"}
    for _ in range(2):
        hang(serial)
        serial.stop()
    serial.vendor.failing = set()
    serial.start()

    assert serial.unprepare("dead") == ""


def test_concurrent_calls_are_never_given_up(driver):
    assert driver.prepare("dead", "gpu-0", pods=["terminating"]) == ""
    give_up(driver)

    assert driver.unprepare("dead") == ""


def test_a_reboot_tries_it_again(serial):
    give_up(serial)

    serial.start(boot="second")

    until(lambda: serial.holders() == set())
    assert list(serial.checkpoint("dead").parent.glob("dead.*")) == []


def test_a_request_tries_it_again_while_the_pod_is_still_terminating(serial):
    give_up(serial)

    state(serial).request_unprepare("dead")

    assert state(serial).wait_for_unprepare("dead", time.monotonic() + 60) == ""
    assert serial.unprepare("dead") == ""
    assert serial.vendor.calls == ["unprepare dead"]
    assert tainted(serial) == []


def test_a_request_that_hangs_too_costs_only_one_restart(serial):
    give_up(serial)
    serial.start(timeout=BRIEF)
    serial.reasons.clear()
    serial.vendor.hold("unprepare dead")
    state(serial).request_unprepare("dead")
    until(lambda: "ClaimCallHung" in serial.reasons)

    serial.crash()
    serial.start()

    until(lambda: serial.finished("recover", "done"))
    assert serial.vendor.calls == []
    assert tainted(serial) == ["gpu-0"]


def test_a_forgotten_claim_does_not_hang_in_the_next_call_of_the_kubelet(serial):
    give_up(serial)
    serial.stop()
    state(serial).forget("dead")
    serial.start()

    assert serial.unprepare("dead") == ""

    assert serial.vendor.calls == []
    assert list(serial.checkpoint("dead").parent.glob("dead.*")) == []


# -- a prepare that the driver repeats by itself ---------------------------------------------------

REBOOTED = {"boot": "second"}
EDITS_CHANGED = {"edits_changed": True}


def hang_in_prepare(driver, times, name="dead", **options):
    """Starts the driver, and kills it once its own prepare of a claim is reported as hung."""
    for _ in range(times):
        driver.start(timeout=BRIEF, pools=None, **options)
        driver.reasons.clear()
        driver.vendor.hold(f"prepare {name}")
        driver.controller.hardware.set_pools((POOL,))
        until(lambda: "ClaimCallHung" in driver.reasons)
        driver.crash()
        if "boot" in options:  # the crash restores files, but deletes none
            driver.cdi_file(name).unlink(missing_ok=True)


def wait_until_given_up(driver):
    until(lambda: driver.vendor.calls or "ClaimRecoveryFailed" in driver.reasons)
    assert driver.vendor.calls == []


@pytest.mark.parametrize("cause", [REBOOTED, EDITS_CHANGED], ids=["reboot", "edits_changed"])
def test_after_two_hangs_of_a_prepare_the_node_is_free(serial, cause):
    hang_in_prepare(serial, 2, **cause)

    serial.start(**cause)

    wait_until_given_up(serial)
    assert "prepare has hung twice" in serial.notes[-1]
    assert "no longer repeats it by itself" in serial.notes[-1]
    assert serial.prepare("next", "gpu-1") == ""
    assert "is in use" in serial.prepare("unlucky", "gpu-0")
    assert serial.unprepare("dead") == ""
    assert serial.vendor.calls == ["prepare next", "unprepare dead"]
    assert list(serial.checkpoint("dead").parent.glob("dead.*")) == []


def test_a_claim_of_unknown_devices_blocks_no_other_once_its_prepare_is_given_up(serial):
    uid = str(uuid.UUID(int=1))  # a damaged file of another name is ignored
    assert serial.unprepare("dead") == ""
    assert serial.prepare(uid, "gpu-0", pods=["running"]) == ""
    serial.stop()
    serial.checkpoint(uid).write_text("damaged")
    serial.cdi_file(uid).unlink()
    hang_in_prepare(serial, 2, uid, **REBOOTED)

    serial.start(**REBOOTED)

    wait_until_given_up(serial)
    assert serial.prepare("next", "gpu-1") == ""
    assert "is in use" in serial.prepare("unlucky", "gpu-0")


@pytest.mark.parametrize(
    ("hangs", "boot"),
    [pytest.param(1, "second", id="one hang"), pytest.param(2, "third", id="another boot")],
)
def test_a_prepare_is_repeated_unless_it_has_hung_twice_in_this_boot(serial, hangs, boot):
    hang_in_prepare(serial, hangs, **REBOOTED)

    serial.start(boot=boot)

    serial.wait_for_call("prepare dead")


def test_a_concurrent_prepare_is_never_given_up(driver):
    assert driver.prepare("dead", "gpu-0", pods=["running"]) == ""
    hang_in_prepare(driver, 2, **EDITS_CHANGED)

    driver.start(**EDITS_CHANGED)

    driver.wait_for_call("prepare dead")


def test_the_kubelet_still_reaches_the_prepare_and_its_return_ends_the_count(serial):
    hang_in_prepare(serial, 2, **EDITS_CHANGED)
    serial.start(**EDITS_CHANGED)
    wait_until_given_up(serial)

    assert serial.prepare("dead") == ""

    assert serial.vendor.calls == ["prepare dead"]
    serial.edits_changed.set()
    serial.wait_for_call("prepare dead", times=2)


def test_hangs_of_a_prepare_allow_no_wipe_under_a_running_pod(serial):
    hang_in_prepare(serial, 2, **EDITS_CHANGED)
    serial.start()

    state(serial).request_unprepare("dead")

    assert "still reserved" in state(serial).wait_for_unprepare("dead", time.monotonic() + 60)
    assert serial.vendor.calls == []
    assert tainted(serial) == []
    # A release that counts only unprepares takes each line with the bare boot ID for one.
    assert "first" not in serial.checkpoint("dead").with_suffix(".hung").read_text().splitlines()


def test_an_unprepare_has_its_own_two_attempts_after_a_prepare_is_given_up(serial):
    hang_in_prepare(serial, 2, **EDITS_CHANGED)
    hang(serial)
    serial.crash()
    serial.start()

    assert serial.unprepare("dead") == ""


@pytest.mark.parametrize(("hangs", "text"), [(1, "will prepare it again"), (2, "has hung twice")])
def test_dra_state_promises_no_prepare_that_is_given_up(serial, monkeypatch, hangs, text):
    monkeypatch.setattr(files, "boot_id", lambda: REBOOTED["boot"])
    hang_in_prepare(serial, hangs, **REBOOTED)

    assert text in state(serial).claims()[0].problem


def test_a_prepare_that_is_given_up_hides_no_fault(serial):
    hang_in_prepare(serial, 2, **REBOOTED)

    serial.start(**REBOOTED, recovers=False)

    assert awaiting(serial) == set()


# -- after a reboot --------------------------------------------------------------------------------


def awaiting(driver):
    return {device.device for device in driver.controller.devices_awaiting_prepare()}


def test_only_exclusive_devices_await_their_prepare(driver):
    share = result("gpu-1", shareID="7c9e6679-7425-40de-944b-e07fc1f90ae7")
    assert driver.prepare("a", "gpu-0", share, result("gpu-2", adminAccess=True)) == ""
    driver.start(recovers=False)
    assert awaiting(driver) == set()

    driver.start(boot="second", recovers=False)

    assert driver.controller.devices_awaiting_prepare() == {DeviceId(DRIVER, "n1", "gpu-0")}


@pytest.mark.parametrize("call", ["prepare", "unprepare"])
@pytest.mark.parametrize("fails", [False, True], ids=["returns", "fails"])
def test_a_device_no_longer_awaits_its_prepare_after_a_call(driver, call, fails):
    assert driver.prepare("a", "gpu-0") == ""
    driver.start(boot="second", recovers=False)
    driver.vendor.failing = {f"{call} a"} if fails else set()

    driver.begin(call, "a").results()

    assert awaiting(driver) == set()


def test_the_timeout_of_a_prepare_ends_the_wait_only_for_its_own_devices(serial):
    assert serial.prepare("other", "gpu-1") == ""
    serial.start(boot="second", timeout=BRIEF, recovers=False)
    serial.vendor.hold("prepare dead")
    serial.begin("prepare", "dead")
    serial.wait_for_call("prepare dead")
    until(lambda: "its turn" in serial.begin("prepare", "other", timeout=BRIEF).error())

    until(lambda: awaiting(serial) == {"gpu-1"})
