"""Calls of the kubelet that time out, repeat, overlap, or meet a driver that stops."""

import contextlib
import subprocess
import sys
from importlib.metadata import distribution
from pathlib import Path

import pytest

from dra_driver import api
from dra_testing.driver.claims_in_memory import POOL, TICK, until

#: A timeout after which the kubelet gives up a call that hangs.
BRIEF = 2 * TICK


def hang_in_prepare(driver, name="a", device="gpu-0", **allocation):
    """Returns the kubelet's call, once the vendor's ``prepare`` hangs in it."""
    driver.server.allocate(name, device, **allocation)
    driver.vendor.hold(f"prepare {name}")
    call = driver.begin("prepare", name)
    driver.wait_for_call(f"prepare {name}")
    return call


def test_each_claim_of_a_call_succeeds_or_fails_alone(driver):
    for number, name in enumerate(["good", "failing", "deleted"]):
        driver.server.allocate(name, f"gpu-{number}")
    del driver.server.claims["deleted"]
    driver.vendor.failing = {"prepare failing"}

    answers = driver.begin("prepare", "failing", "deleted", "good").results()

    assert "the device is busy" in answers["failing"].error
    assert "does not exist" in answers["deleted"].error
    assert [device.result.device for device in answers["good"].value] == ["gpu-0"]


@pytest.mark.parametrize("error", [KeyError, SystemExit])
def test_a_bug_of_the_vendor_fails_the_claim_without_showing_its_text(driver, error):
    driver.vendor.failing = {"prepare a"}
    driver.vendor.error = error

    answer = driver.prepare("a", "gpu-0")

    assert f"failed unexpectedly ({error.__name__})" in answer
    assert "the device is busy" not in answer
    assert driver.prepare("b", "gpu-0") == ""


def test_only_the_second_failure_of_a_claim_counts_as_repeated(driver):
    driver.vendor.failing = {"prepare a"}
    assert driver.prepare("a", "gpu-0")
    assert driver.prepare("a")
    assert 'claim_repeated_failures_total{operation="prepare"} 1.0' in driver.metrics.text()


def test_hanging_claims_hold_up_no_other(driver):
    driver.controller.hardware.set_pools([api.Pool("n1", ())])
    for number in range(5):
        hang_in_prepare(driver, f"hanging-{number}", f"slow-{number}")

    assert driver.prepare("healthy", "gpu-0") == ""


def test_a_repeated_call_joins_the_running_prepare(driver):
    first = hang_in_prepare(driver)
    assert "still running" in driver.begin("prepare", "a", timeout=BRIEF).error()
    repeated = driver.begin("prepare", "a")

    driver.vendor.release()

    assert repeated.error() == ""
    assert first.error() == ""
    assert driver.vendor.calls == ["prepare a"]


def test_a_repeated_call_shares_the_failure_of_the_running_prepare(driver):
    driver.vendor.failing = {"prepare a"}
    hang_in_prepare(driver)
    driver.vendor.failing = set()
    repeated = driver.begin("prepare", "a")

    driver.vendor.release()

    assert "the device is busy" in repeated.error()
    assert driver.vendor.calls == ["prepare a", "unprepare a"]


def test_the_claim_timeout_ends_a_call_before_the_kubelet_gives_up(driver):
    driver.start(timeout=BRIEF)
    call = hang_in_prepare(driver)

    assert "timed out after" in call.error()
    assert driver.holders() == {"a"}


def fail_after_the_timeout(driver):
    """Lets a prepare of "a" fail after the kubelet's calls for it have timed out."""
    driver.start(recovers=False)  # a recovery would discard the error
    driver.server.allocate("a", "gpu-0")
    driver.vendor.failing = {"prepare a"}
    driver.vendor.hold("prepare a")
    call = driver.begin("prepare", "a", timeout=BRIEF)
    driver.wait_for_call("prepare a")
    assert call.error()  # it may have timed out before the prepare began
    assert "still running" in driver.begin("prepare", "a", timeout=BRIEF).error()
    driver.vendor.failing = set()
    driver.vendor.release()
    until(lambda: driver.finished("prepare", "failed") == 1)


def test_an_error_after_the_timeout_is_shown_once_at_the_next_call(driver):
    fail_after_the_timeout(driver)

    assert "the device is busy" in driver.prepare("a")
    assert driver.prepare("a") == ""


def test_an_error_after_the_timeout_is_not_shown_to_the_pod_after_an_unprepare(driver):
    fail_after_the_timeout(driver)

    assert driver.unprepare("a") == ""

    assert driver.prepare("a") == ""


def test_an_error_of_the_api_server_after_the_timeout_is_tried_again_at_once(driver):
    driver.vendor.error = api.ApiError
    fail_after_the_timeout(driver)

    assert driver.prepare("a") == ""


def test_an_error_that_another_call_has_got_is_not_shown_again(driver):
    driver.vendor.failing = {"prepare a"}
    patient = hang_in_prepare(driver)
    assert "still running" in driver.begin("prepare", "a", timeout=BRIEF).error()
    driver.vendor.failing = set()
    driver.vendor.release()
    assert "the device is busy" in patient.error()

    assert driver.prepare("a") == ""


def test_an_unprepare_waits_for_the_running_prepare(driver):
    prepare = hang_in_prepare(driver)
    unprepare = driver.begin("unprepare", "a")
    assert "an earlier call for this claim" in driver.begin("unprepare", "a", timeout=BRIEF).error()
    assert driver.vendor.calls == ["prepare a"]

    driver.vendor.release()

    assert prepare.error() == ""
    assert unprepare.error() == ""
    assert driver.vendor.calls == ["prepare a", "unprepare a"]
    assert driver.holders() == set()


def test_an_unprepare_that_the_kubelet_has_given_up_takes_no_device_later(driver):
    hang_in_prepare(driver)
    assert "not started yet" in driver.begin("unprepare", "a", timeout=BRIEF).error()

    driver.vendor.release()

    assert driver.prepare("a") == ""
    assert driver.vendor.calls == ["prepare a"]


def wait_for_the_first_scan(driver):
    """Returns the kubelet's call for "a", once that waits for the first call of ``pools()``."""
    driver.start(pools=None)
    driver.server.allocate("a", "gpu-0")
    call = driver.begin("prepare", "a")
    until(lambda: "first call of pools()" in driver.begin("prepare", "a", timeout=BRIEF).error())
    return call


def test_a_prepare_waits_for_the_first_scan_of_the_devices(driver):
    prepare = wait_for_the_first_scan(driver)
    assert driver.vendor.calls == []

    driver.controller.hardware.set_pools([POOL])

    assert prepare.error() == ""


def test_a_repeated_call_keeps_a_prepare_waiting_that_the_first_call_has_given_up(driver):
    driver.start(pools=None)
    driver.server.allocate("a", "gpu-0")
    first = driver.begin("prepare", "a", timeout=BRIEF)
    repeated = driver.begin("prepare", "a")
    assert first.error()
    until(lambda: "first call of pools()" in driver.begin("prepare", "a", timeout=BRIEF).error())

    driver.controller.hardware.set_pools([POOL])

    assert repeated.error() == ""


def test_an_unprepare_does_not_wait_for_the_first_scan(driver):
    prepare = wait_for_the_first_scan(driver)

    assert driver.unprepare("a") == ""

    assert "stopped waiting" in prepare.error()
    assert "prepare a" not in driver.vendor.calls


def test_a_driver_that_stops_does_not_wait_for_the_first_scan(driver):
    prepare = wait_for_the_first_scan(driver)

    assert driver.controller.stop(60)

    assert "stopped waiting" in prepare.error()


def test_a_prepare_that_the_kubelet_has_given_up_ends_before_the_first_scan(driver):
    driver.start(pools=None)
    driver.server.allocate("a", "gpu-0")

    assert driver.begin("prepare", "a", timeout=BRIEF).error()

    until(lambda: driver.finished("prepare", "failed") == 1)
    assert driver.holders() == set()


def test_a_prepare_waits_for_as_long_as_a_busy_api_server_asks(driver):
    driver.server.allocate("a", "gpu-0")
    driver.server.refuse(429, headers={"Retry-After": "60"})
    driver.begin("prepare", "a")

    until(lambda: "which is busy" in driver.begin("prepare", "a", timeout=BRIEF).error())

    assert driver.server.reads_of("a") == 1


def test_a_prepare_goes_on_after_the_pause_that_a_busy_api_server_asks_for(driver):
    driver.server.allocate("a", "gpu-0")
    driver.server.refuse(429, headers={"Retry-After": "1"})
    assert driver.prepare("a") == ""


def test_a_driver_that_stops_finishes_the_running_call_and_rejects_the_queued_one(driver):
    running = hang_in_prepare(driver)
    queued = driver.begin("unprepare", "a")

    assert not driver.controller.stop(0), "a call is still running"

    assert "the driver is stopping" in queued.error()
    driver.vendor.release()
    assert running.error() == ""
    assert driver.vendor.calls == ["prepare a"]


def test_a_driver_that_stops_still_rolls_back_a_failed_prepare(driver):
    driver.vendor.SERIALIZE_CALLS = True
    driver.start()
    driver.vendor.failing = {"prepare a"}
    call = hang_in_prepare(driver)
    driver.controller.stop(0)

    driver.vendor.release()

    assert "the device is busy" in call.error()
    assert driver.vendor.calls == ["prepare a", "unprepare a"]
    assert not driver.checkpoint("a").exists()


# -- calls that are serialized ---------------------------------------------------------------------


@pytest.fixture
def serial(driver, monkeypatch):
    """A driver that does not set SERIALIZE_CALLS."""
    monkeypatch.delattr(type(driver.vendor), "SERIALIZE_CALLS")
    driver.start()
    return driver


def give_up_behind_another_claim(driver, **allocation):
    """The kubelet's call for "b" times out, while it waits for the vendor's prepare of "a"."""
    hang_in_prepare(driver)
    driver.server.allocate("b", "gpu-1", **allocation)
    until(lambda: "its turn" in driver.begin("prepare", "b", timeout=BRIEF).error())
    assert driver.vendor.calls == ["prepare a"]


def test_serialized_calls_leave_no_file_open(serial):
    open_files = len(list(Path("/dev/fd").iterdir()))
    for _ in range(3):
        assert serial.prepare("a", "gpu-0") == serial.unprepare("a") == ""
    assert len(list(Path("/dev/fd").iterdir())) <= open_files


def test_a_prepare_goes_on_after_its_timeout_while_a_pod_waits_for_it(serial):
    give_up_behind_another_claim(serial, pods=["waiting"])

    serial.vendor.release()

    until(serial.cdi_file("b").exists)


NOBODY_WAITS = {
    "the pod is gone": lambda driver: driver.server.allocate("b", "gpu-1"),
    "another allocation": lambda driver: driver.server.allocate("b", "gpu-2", pods=["next"]),
    "the claim is deleted": lambda driver: driver.server.claims.pop("b"),
    "the kubelet asks to unprepare": lambda driver: driver.begin("unprepare", "b"),
    "the driver stops": lambda driver: driver.controller.stop(0),
}


@pytest.mark.parametrize("case", NOBODY_WAITS)
def test_a_prepare_that_nobody_waits_for_leaves_the_hardware_alone(serial, case):
    give_up_behind_another_claim(serial, pods=["waiting"])
    NOBODY_WAITS[case](serial)

    serial.vendor.release()

    until(lambda: serial.finished("prepare", "failed") == 1)
    assert "prepare b" not in serial.vendor.calls
    assert serial.vendor.unprepared.get("b", []) == []
    assert not serial.checkpoint("b").exists()


def test_a_driver_that_stops_leaves_a_waiting_unprepare_to_its_successor(serial):
    assert serial.prepare("old", "gpu-1") == ""
    hang_in_prepare(serial)
    unprepare = serial.begin("unprepare", "old")
    until(lambda: not serial.checkpoint("old").exists())
    serial.controller.stop(0)

    serial.vendor.release()

    assert "the driver is stopping" in unprepare.error()
    assert "unprepare old" not in serial.vendor.calls
    assert "old" in serial.holders()
    assert serial.reasons == []


def hang_in_the_first_recovery(driver, *names):
    """Has these claims prepared again. Returns the one in the vendor's call; the others wait."""
    for name in names:
        assert driver.prepare(name, name) == ""
        driver.vendor.hold(f"prepare {name}")
    driver.vendor.calls.clear()
    driver.edits_changed.set()
    [call] = until(lambda: list(driver.vendor.calls))
    until(lambda: driver.controller.preparer.outdated() == set(names) - {call.split()[1]})
    return call.removeprefix("prepare ")


def test_a_new_pod_waits_for_only_one_of_the_claims_that_are_prepared_again(serial):
    first = hang_in_the_first_recovery(serial, "a", "b", "c")
    serial.server.allocate("new", "gpu-0")
    call = serial.begin("prepare", "new")
    until(lambda: "its turn" in serial.begin("prepare", "new", timeout=BRIEF).error())

    serial.vendor.release(f"prepare {first}")

    assert call.error() == ""
    assert serial.vendor.calls[:2] == [f"prepare {first}", "prepare new"]
    serial.vendor.release()
    until(lambda: len(serial.vendor.calls) == 4)


def test_an_unprepare_replaces_the_waiting_recovery_of_its_claim(serial):
    first = hang_in_the_first_recovery(serial, "a", "b")
    [waiting] = {"a", "b"} - {first}
    call = serial.begin("unprepare", waiting)
    until(lambda: not serial.checkpoint(waiting).exists())

    serial.vendor.release()

    assert call.error() == ""
    assert serial.vendor.calls == [f"prepare {first}", f"unprepare {waiting}"]
    assert serial.reasons == []


def test_a_hanging_recovery_holds_up_no_other_unless_calls_are_serialized(driver):
    for name in ("a", "b"):
        assert driver.prepare(name, name) == ""
        driver.vendor.hold(f"prepare {name}")

    driver.edits_changed.set()

    driver.wait_for_call("prepare a", 2)
    driver.wait_for_call("prepare b", 2)


# -- another instance of the driver ----------------------------------------------------------------

#: Tries to lock all claims, as the instances of a rolling update lock one, and holds the lock.
OTHER_INSTANCE = """
import fcntl, sys
file = open(sys.argv[1], "a")
try:
    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print("locked", flush=True)
except OSError:
    print("busy", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def other_instance(driver):
    """Yields whether another process has got the lock of the claims."""
    locks = driver.folder / "plugin" / "claims" / "locks"
    command = [sys.executable, "-S", "-c", OTHER_INSTANCE, locks]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process.stdout.readline() == b"locked\n"


def test_a_claim_is_locked_against_another_instance_until_its_call_ends(driver):
    driver.start(recovers=False)  # a recovery takes the lock, too
    call = hang_in_prepare(driver)
    with other_instance(driver) as has_lock:
        assert not has_lock

    driver.vendor.release()

    assert call.error() == ""
    with other_instance(driver) as has_lock:
        assert has_lock


def test_a_call_that_was_given_up_does_not_undo_the_work_of_another_instance(driver):
    driver.start(recovers=False)  # a recovery takes the lock, too
    assert driver.prepare("a", "gpu-0") == ""

    with other_instance(driver) as has_lock:
        assert has_lock
        assert driver.begin("unprepare", "a", timeout=BRIEF).error()
        until(lambda: driver.finished("unprepare", "failed") == 1)

    assert driver.prepare("a") == ""
    assert driver.vendor.calls == ["prepare a"]


def test_the_built_in_profiles_keep_their_concurrency():
    entries = distribution("dragoman").entry_points.select(group="dragoman.profiles")
    serialized = {entry.name: getattr(entry.load(), "SERIALIZE_CALLS", True) for entry in entries}
    assert serialized == dict.fromkeys(("cpu", "fabric", "gpu", "host", "net", "ports"), False)
