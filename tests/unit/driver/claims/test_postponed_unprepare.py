"""An old kubelet asks to unprepare a claim that another pod may still use."""

from dataclasses import replace

import pytest

from dra_core.errors import StorageError
from dra_driver.claims import checkpoint_directory, kubelet_version, postponed_checks, unpreparer
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.claims.unpreparer import Step, UnprepareFacts, Users
from dra_testing.driver.claims_in_memory import TICK, until

BOTH = ["running", "unstarted"]


def kubelet_unprepares(driver):
    assert driver.begin("unprepare", "shared").error() == ""


def postpone(driver):
    """The pod "unstarted" is deleted, and "running" goes on with gpu-0."""
    assert driver.prepare("shared", "gpu-0", pods=BOTH) == ""
    kubelet_unprepares(driver)
    driver.server.allocate("shared", "gpu-0", pods=["running"])


def wait_for_checks(driver):
    reads = driver.server.reads_of("shared")
    until(lambda: driver.server.reads_of("shared") > reads + 2)


def end(driver):
    driver.server.claims["shared"]["status"].clear()


def refuse_to_write(*_arguments, **_options):
    raise StorageError("the disk is full")


def reserve_for_a_pod_group(driver):
    group = {"apiGroup": "scheduling.k8s.io", "resource": "podgroups", "name": "g", "uid": "g"}
    driver.server.claims["shared"]["status"]["reservedFor"] = [group]


MAY_BE_IN_USE = {
    "several pods": lambda _: None,
    "a PodGroup": reserve_for_a_pod_group,
    "the API server is down": lambda driver: driver.server.failing.update(GET=503),
    "the API server refuses": lambda driver: driver.server.failing.update(GET=403),
    "the checkpoint is lost": lambda driver: driver.checkpoint("shared").unlink(),
    "the kubelet is 1.36": lambda driver: driver.register("v1.36.3-gke.1"),
}


@pytest.mark.parametrize("case", MAY_BE_IN_USE)
def test_a_claim_that_may_be_in_use_stays_prepared(driver, case):
    driver.start(recovers=case == "the kubelet is 1.36")
    assert driver.prepare("shared", "gpu-0", pods=BOTH) == ""
    edits = driver.container_edits("shared")
    MAY_BE_IN_USE[case](driver)

    kubelet_unprepares(driver)

    assert driver.vendor.calls == ["prepare shared"]
    assert driver.container_edits("shared") == edits


UNUSED = {
    "one pod": lambda server: server.allocate("shared", "gpu-0", pods=["running"]),
    "deleted": lambda server: server.claims.pop("shared"),
    "deallocated": lambda server: server.claims["shared"]["status"].clear(),
    "the pods have another device": lambda server: server.allocate("shared", "gpu-1", pods=BOTH),
}


@pytest.mark.parametrize("case", UNUSED)
def test_a_claim_without_another_pod_is_unprepared_at_once(driver, case):
    assert driver.prepare("shared", "gpu-0", pods=BOTH) == ""
    UNUSED[case](driver.server)

    assert driver.unprepare("shared") == ""

    assert driver.vendor.calls == ["prepare shared", "unprepare shared"]


@pytest.mark.parametrize(
    ("version", "node"),
    [pytest.param("v1.37.0", "n1", id="new kubelet"), pytest.param("v1.36.3", "", id="any node")],
)
def test_other_unprepares_cost_no_request(driver, version, node):
    driver.register(version)
    assert driver.prepare("shared", "gpu-0", pods=BOTH, node=node) == ""
    reads = driver.server.reads_of("shared")

    assert driver.unprepare("shared") == ""

    assert driver.server.reads_of("shared") == reads


def test_a_kubelet_that_registers_again_is_old_until_its_version_is_read(driver):
    driver.register("v1.37.2")
    driver.server.failing["GET", "n1"] = 503
    driver.controller.registered()

    postpone(driver)

    assert driver.holders() == {"shared"}


def test_a_version_that_the_kubelet_reports_after_the_registration_is_noticed(driver, monkeypatch):
    monkeypatch.setattr(kubelet_version, "_PAUSE", 3600)
    driver.register("v1.37.2")
    driver.server.kubelet_version = "v1.36.3"

    driver.controller.kubelet._next_read = 0

    until(lambda: driver.controller.kubelet.minor == 36)


BETWEEN = {
    "nothing": lambda _: None,
    "a restart": lambda driver: driver.start(),
    "a reboot": lambda driver: driver.start(boot="second"),
    "a lost CDI file": lambda driver: (driver.cdi_file("shared").unlink(), driver.start()),
    "a lost checkpoint": lambda driver: driver.checkpoint("shared").unlink(),
}


@pytest.mark.parametrize("case", BETWEEN)
def test_it_is_unprepared_unasked_once_it_has_ended(driver, case):
    postpone(driver)
    BETWEEN[case](driver)
    wait_for_checks(driver)
    assert "unprepare shared" not in driver.vendor.calls

    end(driver)

    until(lambda: driver.holders() == set())
    assert driver.vendor.unprepared["shared"] == ["gpu-0"]
    assert list(driver.checkpoint("shared").parent.glob("shared.*")) == []
    assert driver.reasons == []


@pytest.mark.parametrize("lost", ["checkpoint", "cdi_file"])
def test_a_claim_that_has_ended_and_lost_a_file_while_the_driver_was_down_is_no_orphan(
    driver, lost
):
    postpone(driver)
    driver.stop()
    getattr(driver, lost)("shared").unlink()
    end(driver)

    driver.start()

    until(lambda: driver.holders() == set())
    assert driver.reasons == []


def test_it_is_no_orphan(driver, monkeypatch):
    monkeypatch.setattr(postponed_checks.PostponedChecks, "_check", lambda _: None)
    driver.start(orphans=OrphanPolicy(TICK, unprepare=False))
    postpone(driver)

    end(driver)

    until(lambda: driver.holders() == set())
    assert driver.reasons == []


def test_it_is_unprepared_before_the_next_claim_gets_its_device(driver):
    driver.start(recovers=False)
    postpone(driver)
    assert "is in use" in driver.prepare("next", "gpu-0")
    end(driver)

    assert driver.prepare("next") == ""

    assert driver.vendor.calls == ["prepare shared", "unprepare shared", "prepare next"]


def test_a_wipe_that_fails_is_repeated_without_the_kubelet(driver):
    postpone(driver)
    driver.vendor.failing = {"unprepare shared"}
    end(driver)
    until(lambda: "ClaimUnprepareFailed" in driver.reasons)
    assert "is in use" in driver.prepare("next", "gpu-0")

    driver.vendor.failing = set()

    until(lambda: driver.holders() == set())


def test_a_pod_that_joins_leaves_the_unprepare_to_the_kubelet_again(driver):
    postpone(driver)

    assert driver.prepare("shared", "gpu-0", pods=["running", "third"]) == ""

    end(driver)  # as after a forced deletion, while the containers still run
    assert "is in use" in driver.prepare("next", "gpu-0")
    assert driver.vendor.calls == ["prepare shared"]
    assert driver.unprepare("shared") == ""


@pytest.mark.parametrize("pods", [["new"], ["new", "newer"]], ids=" and ".join)
def test_new_pods_get_a_wiped_device_although_the_end_went_unnoticed(driver, pods):
    driver.start(recovers=False)
    postpone(driver)

    assert driver.prepare("shared", "gpu-0", pods=pods) == ""

    assert driver.vendor.calls == ["prepare shared", "unprepare shared", "prepare shared"]


@pytest.mark.parametrize(
    ("pods", "calls"),
    [
        pytest.param(["new"], ["unprepare shared", "prepare shared"], id="alone"),
        pytest.param(["running", "new"], [], id="beside a pod that may be running"),
    ],
)
def test_after_an_outage_a_new_pod_gets_a_wiped_device_only_if_it_is_alone(driver, pods, calls):
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["running"]) == ""
    postpone_in_an_outage(driver)

    assert driver.prepare("shared", "gpu-0", pods=pods) == ""

    assert driver.vendor.calls[1:] == calls


FIRST, SECOND = "2026-01-01T00:00:01Z", "2026-01-01T00:00:02Z"


def postpone_in_an_outage(driver):
    driver.server.failing["GET"] = 503
    kubelet_unprepares(driver)
    driver.server.failing.clear()


@pytest.mark.parametrize(
    ("at", "is_wiped"),
    [pytest.param(SECOND, True, id="allocated again"), pytest.param(FIRST, False, id="not ended")],
)
@pytest.mark.parametrize("case", ["several pods", "a reboot", "a restart on a full disk"])
def test_after_an_outage_the_timestamp_tells_whether_the_claim_has_ended(
    driver, monkeypatch, case, at, is_wiped
):
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["running"], at=FIRST) == ""
    with monkeypatch.context() as disk:
        if case == "a restart on a full disk":
            disk.setattr(checkpoint_directory, "write_atomically", refuse_to_write)
        postpone_in_an_outage(driver)
    if case == "a reboot":
        driver.start(boot="second", recovers=False)
    if case == "a restart on a full disk":
        driver.start(recovers=False)
    pods = ["one", "other"] if case == "several pods" else ["one"]

    assert driver.prepare("shared", "gpu-0", pods=pods, at=at) == ""

    assert ("unprepare shared" in driver.vendor.calls) is is_wiped


def test_a_pod_that_has_started_without_a_call_keeps_its_data_when_another_joins(driver):
    """After a forced deletion, the kubelet starts the claim's next pod without a call."""
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["deleted"], at=FIRST) == ""
    driver.server.allocate("shared", "gpu-0", pods=BOTH, at=SECOND)
    kubelet_unprepares(driver)

    assert driver.prepare("shared", "gpu-0", pods=["running", "third"], at=SECOND) == ""

    assert driver.vendor.calls == ["prepare shared"]


def test_two_allocations_that_were_taken_for_one_stay_one(driver):
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["ended"], at=FIRST) == ""
    postpone_in_an_outage(driver)
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=BOTH, at=SECOND) == ""
    postpone_in_an_outage(driver)

    assert driver.prepare("shared", "gpu-0", pods=["running", "third"], at=SECOND) == ""

    assert "unprepare shared" not in driver.vendor.calls


def test_the_pods_of_a_note_from_another_boot_prove_nothing(driver):
    """A release without postponements may have prepared the claim for other pods since."""
    postpone(driver)
    driver.start(boot="second", recovers=False)

    assert driver.prepare("shared", "gpu-0", pods=["new"]) == ""

    assert driver.vendor.calls == ["prepare shared"]


@pytest.mark.parametrize("restarts", [False, True], ids=["the driver runs on", "it restarts"])
def test_a_full_disk_neither_wipes_the_device_nor_keeps_it_for_good(driver, monkeypatch, restarts):
    assert driver.prepare("shared", "gpu-0", pods=BOTH) == ""
    monkeypatch.setattr(checkpoint_directory, "write_atomically", refuse_to_write)

    kubelet_unprepares(driver)
    if restarts:
        driver.start()

    assert driver.holders() == {"shared"}
    end(driver)
    until(lambda: driver.holders() == set())


def test_the_note_of_a_claim_that_another_release_has_unprepared_is_removed(driver):
    note = driver.checkpoint("gone").with_suffix(".postponed")
    note.write_text("first\nrunning")

    until(lambda: not note.exists())


PREPARED = UnprepareFacts(
    is_known=True, was_unprepared=False, repeat_calls=False, may_be_in_use=False
)
STEPS = {
    "prepared": ({}, Step.UNPREPARE),
    "old kubelet": ({"may_be_in_use": True}, Step.ASK_FOR_USERS),
    "its last pod": ({"may_be_in_use": True, "users": Users.ONE_POD}, Step.UNPREPARE),
    "several pods": ({"may_be_in_use": True, "users": Users.SEVERAL_PODS}, Step.POSTPONE),
    "no answer": ({"may_be_in_use": True, "users": Users.NO_ANSWER}, Step.POSTPONE),
    "unknown": ({"is_known": False}, Step.UNPREPARE_UNKNOWN),
    "repeated": ({"is_known": False, "was_unprepared": True}, Step.ANSWER_WITHOUT_CALL),
    "repeated on purpose": (
        {"is_known": False, "was_unprepared": True, "repeat_calls": True},
        Step.UNPREPARE,
    ),
}


@pytest.mark.parametrize("case", STEPS)
def test_the_next_step(case):
    changes, step = STEPS[case]
    assert unpreparer.next_step(replace(PREPARED, **changes)) is step
