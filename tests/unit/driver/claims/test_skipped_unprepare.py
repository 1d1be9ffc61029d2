"""Claims that the kubelet never unprepares, because their devices have ``skipNodeOperations``."""

import pytest

from dra_driver.claims.orphans import OrphanPolicy
from dra_testing.driver.claims_in_memory import TICK, result, until

FIRST, LATER = "2026-01-01T10:00:00Z", "2026-01-01T11:00:00Z"


def skipped(device):
    return result(device, skipNodeOperations=["NodeUnprepareResources"])


ENDS = {
    "deleted": lambda server: server.claims.pop("old"),
    "deallocated": lambda server: server.claims["old"]["status"].clear(),
    "given another device": lambda server: server.allocate("old", skipped("gpu-1")),
}


@pytest.mark.parametrize("end", ENDS)
def test_an_ended_claim_makes_way_for_a_new_one(driver, end):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    ENDS[end](driver.server)

    assert driver.prepare("new", skipped("gpu-0")) == ""

    assert driver.vendor.calls == ["prepare old", "unprepare old", "prepare new"]


def test_two_ended_claims_make_way_for_one_new_claim(driver):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    assert driver.prepare("older", skipped("gpu-1")) == ""
    driver.server.claims.clear()

    assert driver.prepare("new", "gpu-0", "gpu-1") == ""

    assert driver.holders() == {"new"}


def test_a_claim_that_is_still_allocated_keeps_its_device(driver):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    assert "is in use" in driver.prepare("new", skipped("gpu-0"))
    assert driver.vendor.calls == ["prepare old"]


def test_a_claim_that_is_allocated_again_at_the_last_moment_keeps_its_device(driver):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    driver.server.allocate("new", skipped("gpu-0"))
    driver.server.answer(driver.server.claims["new"])
    driver.server.answer(driver.server.claims["old"] | {"status": {}})  # only at the first look

    assert "is in use" in driver.prepare("new")

    assert driver.vendor.calls == ["prepare old"]


def test_a_claim_that_cannot_be_read_keeps_its_device(driver):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    driver.server.failing["GET", "old"] = 503
    assert "is in use" in driver.prepare("new", skipped("gpu-0"))
    assert driver.vendor.calls == ["prepare old"]


def test_an_ended_claim_is_left_to_the_kubelet_if_one_device_needs_its_call(driver):
    assert driver.prepare("old", skipped("gpu-0"), "gpu-1") == ""
    del driver.server.claims["old"]
    assert "is in use" in driver.prepare("new", skipped("gpu-0"))
    assert driver.vendor.calls == ["prepare old"]


def test_a_claim_whose_unprepare_fails_keeps_its_device(driver):
    assert driver.prepare("old", skipped("gpu-0")) == ""
    del driver.server.claims["old"]
    driver.vendor.failing = {"unprepare old"}
    assert "is in use" in driver.prepare("new", skipped("gpu-0"))


def test_the_check_for_orphans_unprepares_only_the_ended_claim_and_reports_none(driver):
    assert driver.prepare("ended", skipped("gpu-0")) == ""
    assert driver.prepare("running", skipped("gpu-1")) == ""
    del driver.server.claims["ended"]

    driver.start(orphans=OrphanPolicy(TICK, unprepare=False))

    until(lambda: driver.holders() == {"running"})
    until(lambda: driver.server.reads_of("running") > 4)
    assert driver.vendor.calls == ["unprepare ended"]
    assert driver.reasons == []


def test_the_check_for_orphans_spares_a_claim_that_is_allocated_again_at_the_last_moment(driver):
    assert driver.prepare("a", skipped("gpu-0")) == ""
    driver.stop()
    driver.server.answer(driver.server.claims["a"] | {"status": {}})  # only at the first look

    driver.start(orphans=OrphanPolicy(TICK, unprepare=False))

    until(lambda: driver.server.reads_of("a") > 4)
    assert driver.vendor.calls == []
    assert driver.holders() == {"a"}


def test_the_same_devices_are_prepared_anew_for_the_next_allocation(driver):
    assert driver.prepare("a", skipped("gpu-0"), at=FIRST) == ""
    assert driver.prepare("a") == ""
    assert driver.vendor.calls == ["prepare a"]

    assert driver.prepare("a", skipped("gpu-0"), at=LATER, pods=["one", "two"]) == ""

    assert driver.vendor.calls == ["prepare a", "unprepare a", "prepare a"]


def test_the_next_allocation_is_recognized_after_a_restart_and_a_recovery(driver):
    assert driver.prepare("a", skipped("gpu-0"), at=FIRST) == ""
    driver.start(edits_changed=True)
    driver.wait_for_call("prepare a")

    assert driver.prepare("a", skipped("gpu-0"), at=LATER, pods=["next"]) == ""

    assert driver.vendor.calls == ["prepare a", "unprepare a", "prepare a"]


def test_a_pod_that_joins_after_a_restart_of_the_kubelet_takes_no_device_from_the_first(driver):
    assert driver.prepare("a", skipped("gpu-0"), at=FIRST) == ""
    driver.controller.preparer.registered()

    assert driver.prepare("a", skipped("gpu-0"), at=LATER, pods=["running", "joining"]) == ""

    assert driver.vendor.calls == ["prepare a"]
    assert LATER in driver.checkpoint("a").read_text()


def test_a_new_time_of_allocation_means_nothing_if_the_kubelet_unprepares(driver):
    assert driver.prepare("a", "gpu-0", at=FIRST) == ""
    assert driver.prepare("a", "gpu-0", at=LATER) == ""
    assert driver.vendor.calls == ["prepare a"]


def test_a_call_that_joins_the_prepare_of_an_earlier_allocation_gets_the_new_devices(driver):
    driver.server.allocate("a", skipped("gpu-0"))
    driver.vendor.hold("prepare a")
    driver.begin("prepare", "a")
    driver.wait_for_call("prepare a")
    driver.server.allocate("a", skipped("gpu-1"))
    call = driver.begin("prepare", "a")

    driver.vendor.release()

    assert [device.result.device for device in call.results()["a"].value] == ["gpu-1"]
