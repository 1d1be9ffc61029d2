"""What shows that an unprepare has failed: an Event, and taints on what the claim keeps."""

import shutil
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from dra_core.errors import StorageError
from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_driver import api
from dra_driver.claims import cdi_directory, checkpoint_directory
from dra_testing.driver.claims_in_memory import POOL, result, until


def part(name, slots):
    consumed = api.CounterConsumption("card", {"slots": api.Counter.of(slots)})
    return api.Device(name, consumes_counters=(consumed,))


def copies(device):
    return [api.Device(f"{device.name}-copy-{number}") for number in range(2)]


NIC = api.Device("nic", allow_multiple_allocations=True)
PARTS = part("whole", 4), part("half-0", 2), part("half-1", 2), part("quarter", 1)
MIXED = api.Pool(
    "n1",
    (*POOL.devices, NIC, *PARTS),
    (api.CounterSet("card", {"slots": api.Counter.of(4)}),),
    fallbacks={"DRAConsumableCapacity": copies},
    current_name={"old-name": "gpu-2"}.get,
)


def tainted(driver, pool=MIXED):
    taint = api.DeviceTaint(UNPREPARE_FAILED_KEY, "NoSchedule")
    devices = driver.controller.taints.with_taints(pool).devices
    return {device.name for device in devices if taint in device.taints}


def fail_to_unprepare(driver, device="gpu-0"):
    driver.start(pools=(MIXED,))
    assert driver.prepare("a", device) == ""
    driver.vendor.failing = {"unprepare a"}
    assert driver.unprepare("a")


@pytest.mark.parametrize(
    ("device", "expected"),
    [
        pytest.param("gpu-0", {"gpu-0"}, id="exclusive"),
        pytest.param("old-name", {"gpu-2"}, id="renamed"),
        pytest.param("half-0", {"half-0", "whole"}, id="a partition"),
        pytest.param("whole", {"whole", "half-0", "half-1", "quarter"}, id="a whole card"),
        pytest.param(result("whole", adminAccess=True), set(), id="admin access"),
        pytest.param(result("nic", shareID="s"), set(), id="a share"),
        pytest.param("nic-copy-0", set(), id="a copy of a shared device"),
    ],
)
def test_the_devices_that_the_claim_keeps_from_others_are_tainted(driver, device, expected):
    fail_to_unprepare(driver, device)
    assert tainted(driver) == expected
    assert driver.reasons == ["ClaimUnprepareFailed"]

    driver.vendor.failing = set()
    assert driver.unprepare("a") == ""

    assert tainted(driver) == set()
    assert not list(driver.checkpoint("a").parent.glob("a.*"))


def test_a_device_is_tainted_while_the_claim_and_a_running_one_leave_too_little(driver):
    fail_to_unprepare(driver, "half-0")
    assert driver.prepare("b", "half-1") == ""
    assert tainted(driver) == {"half-0", "whole", "quarter"}
    assert driver.unprepare("b") == ""
    assert tainted(driver) == {"half-0", "whole"}


def test_a_removed_device_still_blocks_its_neighbours(driver):
    fail_to_unprepare(driver, "half-0")
    assert tainted(driver, replace(MIXED, devices=(PARTS[0], PARTS[2]))) == {"whole"}


def test_a_device_that_spans_two_cards_is_tainted_if_one_is_kept(driver):
    fail_to_unprepare(driver, "whole")
    [of_card] = PARTS[1].consumes_counters
    both = api.Device("both", consumes_counters=(of_card, replace(of_card, counter_set="second")))
    [card] = MIXED.shared_counters
    pool = replace(MIXED, devices=(both,), shared_counters=(card, replace(card, name="second")))
    assert tainted(driver, pool) == {"both"}


def test_a_device_of_several_nodes_is_not_tainted(driver):
    fail_to_unprepare(driver)
    assert tainted(driver, replace(MIXED, nodes=api.Nodes.ALL)) == set()


@pytest.mark.parametrize(("node", "expected"), [("n1", {"gpu-0"}), ("n2", set())])
def test_a_device_that_names_its_node_is_tainted_only_by_that_node(driver, node, expected):
    fail_to_unprepare(driver)
    pool = api.Pool("n1", (api.Device("gpu-0", node_name=node),), nodes=api.Nodes.EACH_DEVICE)
    assert tainted(driver, pool) == expected


def test_a_namesake_in_another_pool_is_not_tainted(driver):
    fail_to_unprepare(driver)
    assert tainted(driver, replace(MIXED, name="second")) == set()


def test_a_malformed_device_does_not_hide_the_taint_of_another(driver):
    fail_to_unprepare(driver)
    pool = replace(MIXED, devices=(POOL.devices[0], "no device"))
    device, _ = driver.controller.taints.with_taints(pool).devices
    assert [taint.key for taint in device.taints] == [UNPREPARE_FAILED_KEY]


def test_the_publisher_learns_at_once_that_the_taint_comes_and_goes(driver):
    published = []
    driver.start(recovers=False, pools_changed=lambda: published.append(tainted(driver)))
    assert driver.prepare("a", "gpu-0") == ""

    driver.vendor.failing = {"unprepare a"}
    assert driver.unprepare("a")
    driver.vendor.failing = set()
    assert driver.unprepare("a") == ""

    assert published == [{"gpu-0"}, set()]


def test_a_device_stays_tainted_when_another_failed_unprepare_succeeds(driver):
    driver.start(recovers=False)
    assert driver.prepare("a", "gpu-0") == ""
    assert driver.prepare("b", "gpu-1") == ""
    driver.vendor.failing = {"unprepare a", "unprepare b"}
    assert driver.unprepare("a")
    assert driver.unprepare("b")

    driver.vendor.failing = {"unprepare b"}
    assert driver.unprepare("a") == ""

    assert tainted(driver) == {"gpu-1"}


def test_a_slow_call_is_no_failure(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.vendor.hold("unprepare a")
    call = driver.begin("unprepare", "a", timeout=0.05)
    driver.wait_for_call("unprepare a")
    assert "the kubelet will retry" in call.error()
    assert tainted(driver) == set()
    assert driver.reasons == []


@pytest.mark.parametrize("boot", ["first", "second"], ids=["restart", "reboot"])
def test_the_next_instance_has_the_taint_before_it_calls_the_vendor(driver, boot):
    fail_to_unprepare(driver)
    driver.start(boot=boot, recovers=False)
    assert tainted(driver) == {"gpu-0"}


def test_an_unprepare_that_fails_in_another_instance_taints_the_device(driver):
    fail_to_unprepare(driver)
    driver.stop()
    note = driver.checkpoint("a").with_suffix(".failed")
    not_yet_written = note.rename(driver.folder / "note")
    driver.start()
    assert tainted(driver) == set()

    not_yet_written.rename(note)

    until(lambda: tainted(driver) == {"gpu-0"})


def test_a_failure_from_before_a_rollback_does_not_taint_a_prepared_claim(driver):
    assert driver.prepare("a", "gpu-0") == ""
    driver.stop()
    driver.checkpoint("a").with_suffix(".failed").write_text("cannot unprepare")
    driver.start()
    assert tainted(driver) == set()


ENDS = {
    "deleted": lambda server: server.claims.pop("a"),
    "deallocated": lambda server: server.claims["a"]["status"].clear(),
}


@pytest.mark.parametrize("end", ENDS)
def test_a_claim_without_a_checkpoint_is_retried_once_it_has_ended(driver, end):
    fail_to_unprepare(driver)
    driver.stop()
    driver.checkpoint("a").with_suffix(".undo").unlink()
    ENDS[end](driver.server)
    driver.vendor.failing = set()

    driver.start()

    until(lambda: not driver.holders())
    assert driver.vendor.calls == ["unprepare a"]


def test_a_reinstalled_kubelet_frees_no_device_whose_unprepare_fails(driver):
    fail_to_unprepare(driver)
    driver.stop()
    shutil.rmtree(driver.checkpoint("a").parent)
    del driver.server.claims["a"]

    driver.start()

    until(lambda: tainted(driver) == {"gpu-0"})
    driver.vendor.failing = set()
    until(lambda: not driver.holders())


def test_on_a_full_disk_the_device_is_tainted_and_no_container_starts(driver, monkeypatch):
    def full(*_, **__):
        raise StorageError("no space left")

    assert driver.prepare("a", "gpu-0") == ""
    for module in (cdi_directory, checkpoint_directory):
        monkeypatch.setattr(module, "write_atomically", full)
    driver.vendor.failing = {"unprepare a"}

    assert "the device is busy" in driver.unprepare("a")

    assert tainted(driver) == {"gpu-0"}
    assert not driver.cdi_file("a").exists()


@pytest.mark.parametrize(
    ("error", "is_quoted"),
    [
        pytest.param(api.PreparationFailed, True, id="a DraError"),
        pytest.param(RuntimeError, False, id="another exception"),
    ],
)
def test_the_event_quotes_only_a_dra_error(driver, error, is_quoted):
    driver.vendor.error = error
    fail_to_unprepare(driver)
    assert driver.unprepare("a")
    [note] = driver.notes
    assert "team/a (UID a)" in note
    assert ("the device is busy" in note) is is_quoted


@pytest.mark.parametrize(
    "function", ["renamed_devices.origins", "removed_devices.with_taint", "exclusivity.conflict"]
)
def test_a_bug_that_drops_the_taint_is_logged_once(driver, monkeypatch, function):
    fail_to_unprepare(driver, "half-0")
    monkeypatch.setattr(f"dra_driver.claims.unprepare_taints.{function}", None)

    with capture_logs() as logs:
        tainted(driver)
        tainted(driver)

    errors = [line for line in logs if line["event"].startswith("failed to taint")]
    assert [line["pool"] for line in errors] == ["n1"]
