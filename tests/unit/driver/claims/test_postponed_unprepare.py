"""An old kubelet asks to unprepare a claim that another pod may still use."""

import threading
from dataclasses import replace

import pytest

from dra_core.claims import checkpoints
from dra_core.errors import StorageError
from dra_driver.claims import checkpoint_directory, kubelet_version, postponed_checks, unpreparer
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.claims.unpreparer import Step, UnprepareFacts, Users
from dra_testing.driver.claims_in_memory import DRIVER, TICK, until
from dra_testing.programs.command_line import dra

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


def test_an_orphan_check_that_hangs_delays_neither_the_wipe_nor_a_recovery(driver):
    def serve(request, serve=driver.server.serve):
        if request.path.endswith("/other") and threading.current_thread().name != "claim":
            hangs.set()
            assert answers.wait(60)
        return serve(request)

    hangs, answers = threading.Event(), threading.Event()
    driver.start(orphans=OrphanPolicy(TICK, unprepare=False))
    postpone(driver)
    driver.server.serve = serve
    assert driver.prepare("other", "gpu-1") == ""
    assert hangs.wait(60)

    end(driver)
    driver.cdi_file("other").unlink()

    until(lambda: driver.holders() == {"other"})
    until(driver.cdi_file("other").exists)
    answers.set()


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


FIRST, SECOND = "2026-01-01T00:00:01Z", "2026-01-01T00:00:02Z"


def postpone_in_an_outage(driver):
    driver.server.failing["GET"] = 503
    kubelet_unprepares(driver)
    driver.server.failing.clear()


@pytest.mark.parametrize("at", [FIRST, SECOND], ids=["same allocation", "allocated again"])
@pytest.mark.parametrize("pods", [["new"], ["new", "newer"]], ids=" and ".join)
@pytest.mark.parametrize("postpones", [kubelet_unprepares, postpone_in_an_outage])
def test_the_next_pods_of_a_postponed_claim_cause_no_wipe(driver, postpones, pods, at):
    """The pod "running" may have been deleted by force, and still run."""
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=BOTH, at=FIRST) == ""
    postpones(driver)

    assert driver.prepare("shared", "gpu-0", pods=pods, at=at) == ""

    assert driver.vendor.calls == ["prepare shared"]


NEXT_CLAIMS = {
    "another claim": ("next", "gpu-0"),
    "the same claim with another device": ("shared", "gpu-1"),
}


@pytest.mark.parametrize("case", NEXT_CLAIMS)
@pytest.mark.parametrize("note", ["", "first", "first\nrunning\nunstarted"])
def test_a_note_of_any_format_leads_to_a_wipe_between_claims(driver, note, case):
    assert driver.prepare("shared", "gpu-0", pods=BOTH) == ""
    driver.start(recovers=False)
    driver.checkpoint("shared").with_suffix(".postponed").write_text(note)
    end(driver)
    name, device = NEXT_CLAIMS[case]

    assert driver.prepare(name, device, pods=["new"]) == ""

    assert driver.vendor.calls == ["unprepare shared", f"prepare {name}"]


@pytest.mark.parametrize("stored", ["", FIRST], ids=["no timestamp", "timestamp"])
def test_a_repeated_prepare_needs_no_room_on_the_disk(driver, monkeypatch, stored):
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["running"]) == ""
    path = driver.checkpoint("shared")
    checkpoint = replace(checkpoints.decode(path.read_bytes()), allocated_at=stored)
    path.write_bytes(checkpoints.encode(checkpoint))
    monkeypatch.setattr(checkpoint_directory, "write_atomically", refuse_to_write)

    assert driver.prepare("shared", "gpu-0", pods=["running"], at=SECOND) == ""


def test_dra_state_lists_the_claim_until_its_wipe_has_ended(driver):
    """The manual has this check for a card that is to be pulled after a drain."""
    folders = str(driver.folder / "plugin"), f"--cdi-dir={driver.folder / 'cdi'}"
    command = "state", "inspect", *folders, f"--driver-name={DRIVER}"
    postpone(driver)
    driver.vendor.hold("unprepare shared")
    end(driver)
    driver.wait_for_call("unprepare shared")
    assert "n1/gpu-0" in dra(*command).out

    driver.vendor.release()

    until(lambda: driver.holders() == set())
    assert "n1/gpu-0" not in dra(*command).out


def test_a_pod_that_has_started_without_a_call_keeps_its_data_when_another_joins(driver):
    """After a forced deletion, the kubelet starts the claim's next pod without a call."""
    driver.start(recovers=False)
    assert driver.prepare("shared", "gpu-0", pods=["deleted"], at=FIRST) == ""
    driver.server.allocate("shared", "gpu-0", pods=BOTH, at=SECOND)
    kubelet_unprepares(driver)

    assert driver.prepare("shared", "gpu-0", pods=["running", "third"], at=SECOND) == ""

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
