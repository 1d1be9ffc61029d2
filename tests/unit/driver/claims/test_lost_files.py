"""The driver's recovery from checkpoints and CDI files that are missing, damaged or foreign."""

import json
import shutil
import uuid
from unittest.mock import Mock

import pytest

from dra_core.errors import StorageError
from dra_driver import api
from dra_driver.claims import checkpoint_directory, node_hardware
from dra_driver.claims.claim_states import ClaimStates
from dra_driver.claims.inspection import Inspection
from dra_driver.claims.orphans import OrphanPolicy
from dra_driver.linux.files import TEMPORARY_SUFFIX
from dra_testing.driver.claims_in_memory import DRIVER, POOL, TICK, result, until

#: Only a damaged file that is named after a UUID counts as that of a claim.
UID = str(uuid.UUID(int=1))
FABRIC = api.Pool("fabric", (api.Device("fab-0"), api.Device("fab-1")), nodes=api.Nodes.ALL)


def lose_the_checkpoint(driver, *devices, **allocation):
    """Prepares the claim ``UID``, stops the driver, and leaves only the CDI file."""
    assert driver.prepare(UID, *devices, **allocation) == ""
    driver.stop()
    driver.checkpoint(UID).unlink()


def lose_both_files(driver, *devices, **allocation):
    """Prepares the claim ``UID``, stops the driver, and leaves only a damaged checkpoint."""
    assert driver.prepare(UID, *devices, **allocation) == ""
    driver.stop()
    driver.checkpoint(UID).write_text("damaged")
    driver.cdi_file(UID).unlink()


def as_the_first_release_wrote(file):
    document = json.loads(file.read_text())
    for device in document["devices"]:
        del device["annotations"]
    file.write_text(json.dumps(document))


def prepare_when_possible(driver, name, device):
    """The kubelet repeats its call while the devices of a damaged checkpoint are unknown."""
    driver.server.allocate(name, device, node="")
    until(lambda: "is damaged" not in driver.prepare(name))
    return driver.prepare(name)


def replace_with_a_directory(file):
    file.unlink()
    file.mkdir()


DAMAGES = {
    "cut off": lambda driver: driver.checkpoint(UID).write_text("{"),
    "a directory": lambda driver: replace_with_a_directory(driver.checkpoint(UID)),
    "of another claim": lambda driver: shutil.copy(driver.checkpoint("b"), driver.checkpoint(UID)),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_checkpoint_is_set_aside_and_written_again(driver, damage):
    assert driver.prepare(UID, "gpu-0") == ""
    assert driver.prepare("b", "gpu-1") == ""
    driver.stop()
    DAMAGES[damage](driver)

    driver.start()

    until(driver.checkpoint(UID).is_file)
    assert driver.checkpoint(UID).with_suffix(".damaged").exists()
    assert driver.vendor.calls == [f"prepare {UID}"]
    assert driver.reasons == ["ClaimRecordDamaged"]


def test_a_checkpoint_that_is_damaged_twice_is_written_again_twice(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    for damage in ("cut off", "a directory"):
        driver.stop()
        DAMAGES[damage](driver)
        driver.start()
        until(driver.checkpoint(UID).is_file)


def test_a_damaged_checkpoint_of_a_failed_unprepare_is_set_aside_too(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    driver.vendor.failing = {f"unprepare {UID}"}
    assert driver.unprepare(UID)
    driver.stop()
    undo = driver.checkpoint(UID).with_suffix(".undo")
    undo.write_text("damaged")

    driver.start()

    assert not undo.exists()
    assert driver.holders() == {UID}


def test_a_checkpoint_that_vanishes_under_the_running_driver_is_written_again(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    driver.checkpoint(UID).unlink()
    until(driver.checkpoint(UID).exists)
    assert driver.vendor.calls == [f"prepare {UID}"] * 2


def test_a_directory_in_place_of_a_cdi_file_is_replaced(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    driver.stop()
    replace_with_a_directory(driver.cdi_file(UID))

    driver.start()

    until(driver.cdi_file(UID).is_file)


def test_copies_of_a_claims_files_are_no_claims(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    driver.stop()
    shutil.copy(driver.checkpoint(UID), driver.checkpoint("backup"))
    shutil.copy(
        driver.checkpoint(UID), driver.checkpoint(str(uuid.UUID(int=2))).with_suffix(".bak")
    )
    shutil.copy(driver.cdi_file(UID), driver.cdi_file("backup"))
    shutil.copy(driver.cdi_file(UID), driver.cdi_file(UID).with_suffix(".json.bak"))

    driver.start()

    assert driver.holders() == {UID}
    assert driver.reasons == []


def test_a_start_deletes_its_own_temporary_files_and_no_others(driver):
    def temporary(file):
        return file.with_name(f".{file.name}.x{TEMPORARY_SUFFIX}")

    own = [temporary(driver.checkpoint(UID)), temporary(driver.cdi_file(UID))]
    of_another_driver = temporary(driver.folder / "cdi" / "nvidia.json")
    for file in (*own, of_another_driver):
        file.touch()

    driver.start()

    assert [file for file in own if file.exists()] == []
    assert of_another_driver.exists()


def test_the_cdi_file_alone_reserves_its_devices_while_the_api_server_is_down(driver):
    lose_the_checkpoint(driver, "gpu-0", result("gpu-1", adminAccess=True))
    driver.server.failing["GET", "resourceclaims"] = 503

    driver.start()

    assert f"in use on this node by claim with UID {UID}" in driver.prepare("rival", "gpu-0")
    assert driver.prepare("beside-admin-access", "gpu-1") == ""
    assert driver.prepare("of-another-pool", "second/gpu-0") == ""


def test_a_cdi_file_of_the_first_release_reserves_its_device_in_every_pool(driver):
    lose_the_checkpoint(driver, "gpu-0")
    as_the_first_release_wrote(driver.cdi_file(UID))
    driver.server.failing["GET", "resourceclaims"] = 503

    driver.start()

    assert "is in use" in driver.prepare("rival", "gpu-0")
    assert "is in use" in driver.prepare("of-another-pool", "second/gpu-0")


def test_a_partition_in_a_cdi_file_without_pools_blocks_only_its_part_of_the_card(driver):
    def part(name, slots):
        consumed = api.CounterConsumption("card", {"slots": api.Counter.of(slots)})
        return api.Device(name, consumes_counters=(consumed,))

    parts = part("whole", 2), part("half-0", 1), part("half-1", 1)
    card = api.Pool("n1", parts, (api.CounterSet("card", {"slots": api.Counter.of(2)}),))
    lose_the_checkpoint(driver, "half-0")
    as_the_first_release_wrote(driver.cdi_file(UID))

    driver.start(pools=[card], recovers=False)

    assert "counter 'slots'" in driver.prepare("rival", "whole")
    assert driver.prepare("neighbour", "half-1") == ""


def test_a_claim_of_the_first_release_gets_a_checkpoint_and_keeps_its_device(driver):
    lose_the_checkpoint(driver, "gpu-0", "gpu-1")
    as_the_first_release_wrote(driver.cdi_file(UID))

    driver.start()

    until(driver.checkpoint(UID).exists)
    assert driver.vendor.calls == [f"prepare {UID}"]


def test_a_cdi_file_without_pools_does_not_show_that_a_claim_is_on_this_node(driver):
    lose_the_checkpoint(driver, "fabric/fab-0", node="")
    as_the_first_release_wrote(driver.cdi_file(UID))

    driver.start(pools=[POOL, FABRIC])

    until(driver.controller.prepared.without_checkpoint)
    assert driver.vendor.calls == []
    assert "is in use" in driver.prepare("rival", "fabric/fab-0", node="")


def test_a_deleted_claim_of_the_first_release_keeps_its_device_after_the_upgrade(driver):
    lose_the_checkpoint(driver, "gpu-0")
    as_the_first_release_wrote(driver.cdi_file(UID))
    shutil.rmtree(driver.checkpoint(UID).parent)
    del driver.server.claims[UID]

    driver.start()

    until(lambda: set(driver.reasons) == {"ClaimOrphaned"})
    assert "is in use" in driver.prepare("rival", "gpu-0")


def test_a_checkpoint_beside_a_cdi_file_without_annotations_holds_no_device(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    outdated = driver.checkpoint(UID).read_bytes()
    assert driver.prepare(UID, "gpu-1") == ""
    driver.stop()
    driver.checkpoint(UID).write_bytes(outdated)
    as_the_first_release_wrote(driver.cdi_file(UID))

    driver.start(recovers=False)

    assert "is in use" in driver.prepare("rival", "gpu-1")
    assert driver.prepare("successor", "gpu-0") == ""


def test_unprepare_gets_the_devices_of_the_checkpoint(driver):
    assert driver.prepare(UID, "gpu-0", "gpu-1") == ""
    assert driver.unprepare(UID) == ""
    assert driver.vendor.unprepared[UID] == ["gpu-0", "gpu-1"]


def test_unprepare_gets_the_devices_of_the_cdi_file_if_the_checkpoint_is_lost(driver):
    lose_the_checkpoint(driver, "gpu-0")
    del driver.server.claims[UID]
    driver.start()

    assert driver.unprepare(UID) == ""

    assert driver.vendor.unprepared[UID] == ["gpu-0"]


def test_an_unknown_claim_is_unprepared_once_and_its_failure_blocks_no_pod(driver):
    driver.vendor.failing = {"unprepare unknown"}

    assert driver.unprepare("unknown") == ""
    assert driver.unprepare("unknown") == ""

    assert driver.vendor.calls == ["unprepare unknown"]
    assert driver.vendor.unprepared == {"unknown": []}
    assert driver.reasons == []


ALLOCATED_DIFFERENTLY = {
    "another device": {"device": "gpu-1"},
    "a namesake in another pool": {"device": "second/gpu-0"},
    "another node": {"device": "gpu-0", "node": "n2"},
    "another driver": {"device": result("gpu-0") | {"driver": "other.example.com"}},
}


@pytest.mark.parametrize("case", ALLOCATED_DIFFERENTLY)
def test_a_claim_that_was_allocated_anew_keeps_the_device_of_its_cdi_file(driver, case):
    lose_the_checkpoint(driver, "gpu-0")
    driver.server.allocate(UID, **ALLOCATED_DIFFERENTLY[case])

    driver.start()

    until(lambda: set(driver.reasons) == {"ClaimOrphaned"})
    assert "is in use" in driver.prepare("rival", "gpu-0")
    assert driver.vendor.calls == []


def test_the_kubelet_moves_a_claim_without_a_checkpoint_to_its_new_device(driver):
    lose_the_checkpoint(driver, "gpu-0", "gpu-1")
    driver.server.allocate(UID, "gpu-1", "gpu-2")
    driver.start()

    assert driver.prepare(UID) == ""

    assert driver.vendor.calls == [f"unprepare {UID}", f"prepare {UID}"]
    assert driver.prepare("successor", "gpu-0") == ""


def test_an_orphan_without_a_checkpoint_is_released_on_request(driver):
    lose_the_checkpoint(driver, "gpu-0")
    del driver.server.claims[UID]

    driver.start(orphans=OrphanPolicy(TICK, unprepare=True))

    until(lambda: not driver.holders())
    assert driver.vendor.calls == [f"unprepare {UID}"]


def test_the_event_of_an_orphan_has_the_command_that_releases_it(driver):
    lose_the_checkpoint(driver, "gpu-0")
    del driver.server.claims[UID]

    driver.start()

    note = until(lambda: driver.notes)[0]
    paths = f"{driver.folder}/plugin --cdi-dir={driver.folder}/cdi"
    assert note.endswith(
        f"dra state repair --unprepare {UID} --yes {paths} --driver-name=d.example.com"
    )


def test_a_deleted_claim_whose_devices_are_unknown_blocks_nothing(driver):
    lose_both_files(driver, "gpu-0")
    del driver.server.claims[UID]

    driver.start()

    assert prepare_when_possible(driver, "new", "gpu-0") == ""
    assert driver.prepare("of-another-pool", "second/gpu-0") == ""
    assert driver.vendor.calls == ["prepare new", "prepare of-another-pool"]
    assert driver.reasons == ["ClaimRecordDamaged"]


LEAVES_THE_NODE = {
    "deallocated": lambda server: server.claims[UID]["status"].clear(),
    "on another node": lambda server: server.allocate(UID, "gpu-0", node="n2"),
}


@pytest.mark.parametrize("case", LEAVES_THE_NODE)
def test_a_claim_whose_devices_are_unknown_is_unprepared_once_it_has_left_the_node(driver, case):
    lose_both_files(driver, "gpu-0")
    LEAVES_THE_NODE[case](driver.server)

    driver.start()

    driver.wait_for_call(f"unprepare {UID}")
    until(lambda: not driver.holders())
    assert driver.vendor.calls == [f"unprepare {UID}"]


def test_a_claim_whose_devices_are_unknown_blocks_nothing_although_its_unprepare_fails(driver):
    lose_both_files(driver, "gpu-0")
    driver.server.claims[UID]["status"].clear()
    driver.vendor.failing = {f"unprepare {UID}"}

    driver.start()

    driver.wait_for_call(f"unprepare {UID}")
    assert driver.prepare("new", "gpu-1") == ""


def test_a_claim_whose_devices_are_unknown_is_unprepared_once_it_has_only_foreign_ones(driver):
    lose_both_files(driver, "gpu-0")
    driver.server.allocate(UID, result("nic-0") | {"driver": "other.example.com"})
    driver.server.failing["GET", "resourceclaims"] = 503
    driver.start()

    assert driver.prepare(UID) == ""

    assert driver.vendor.calls == [f"unprepare {UID}"]
    assert driver.prepare("next", "gpu-0") == ""


def test_a_damaged_cdi_file_without_a_checkpoint_may_stand_for_any_device(driver):
    lose_the_checkpoint(driver, "gpu-0")
    driver.cdi_file(UID).write_text("damaged")
    driver.server.failing["GET", "resourceclaims"] = 503

    driver.start()

    assert f"with UID {UID} is damaged" in driver.prepare("new", "gpu-2")


def test_a_claim_whose_devices_are_unknown_does_not_hold_up_one_from_before_a_reboot(driver):
    assert driver.prepare("healthy", "gpu-1") == ""
    lose_both_files(driver, "gpu-0")

    driver.start(boot="second", recovers=False)

    assert "is damaged" in driver.prepare("new", "gpu-2")
    assert driver.prepare("healthy") == ""


def test_files_that_are_damaged_under_the_running_driver_block_only_their_device(driver):
    assert driver.prepare(UID, "gpu-0") == ""
    driver.server.failing["GET", "resourceclaims"] = 503

    driver.checkpoint(UID).write_text("damaged")
    until(lambda: set(driver.reasons) == {"ClaimRecordDamaged"})
    driver.cdi_file(UID).write_text("damaged")
    driver.controller.prepared.load()

    assert "is in use" in driver.prepare("rival", "gpu-0")
    assert driver.prepare("neighbour", "gpu-1") == ""


def test_a_share_whose_checkpoint_vanishes_does_not_take_the_whole_device(driver):
    nic = api.Device("nic", allow_multiple_allocations=True)
    driver.start(pools=[api.Pool("n1", (nic,))], recovers=False)
    assert driver.prepare(UID, result("nic", shareID="a")) == ""

    driver.checkpoint(UID).unlink()
    driver.controller.prepared.load()

    assert driver.prepare("neighbour", result("nic", shareID="b")) == ""


def test_a_device_that_another_instance_has_added_is_reserved_by_the_cdi_file_alone(driver):
    assert driver.prepare(UID, "gpu-0", "gpu-1") == ""
    with_both_devices = driver.cdi_file(UID).read_bytes()
    driver.start(recovers=False)
    assert driver.prepare(UID, "gpu-0") == ""

    driver.cdi_file(UID).write_bytes(with_both_devices)
    driver.checkpoint(UID).unlink()
    driver.others_run = True

    assert "is in use" in driver.prepare("rival", "gpu-1")


def test_a_claim_whose_devices_are_unknown_does_not_take_those_of_another(driver):
    assert driver.prepare("running", "gpu-1") == ""
    lose_both_files(driver, "gpu-0")
    driver.server.allocate(UID, "gpu-1")

    driver.start()

    assert prepare_when_possible(driver, "new", "gpu-2") == ""
    assert driver.vendor.calls == ["prepare new"]


SHOWS_THAT_IT_WAS_PREPARED_HERE = {
    "its CDI file": (lose_the_checkpoint, "fabric/fab-0", ""),
    "the node in its allocation": (lose_both_files, "fabric/fab-0", "n1"),
    "a pool of this node": (lose_both_files, "gpu-0", ""),
}


@pytest.mark.parametrize("evidence", SHOWS_THAT_IT_WAS_PREPARED_HERE)
def test_a_claim_is_prepared_again_if_something_shows_that_it_is_on_this_node(driver, evidence):
    lose, device, node = SHOWS_THAT_IT_WAS_PREPARED_HERE[evidence]
    lose(driver, device, node=node)

    driver.start(pools=[POOL, FABRIC])

    driver.wait_for_call(f"prepare {UID}")


@pytest.fixture
def presumed(driver):
    """The files of a claim are lost, and not all its devices show that it is on this node."""
    lose_both_files(driver, "gpu-0", "fabric/fab-0", node="")
    driver.start(pools=[POOL, FABRIC], orphans=OrphanPolicy(TICK, unprepare=True))
    assert prepare_when_possible(driver, "neighbour", "fabric/fab-1") == ""
    driver.vendor.calls.clear()
    return driver


def test_a_device_that_any_node_can_use_is_only_reserved_until_the_kubelet_calls(presumed):
    assert "is in use" in presumed.prepare("rival", "fabric/fab-0", node="")
    assert presumed.vendor.calls == []

    assert presumed.prepare(UID) == ""

    assert presumed.vendor.calls == [f"prepare {UID}"]


def test_unprepare_gets_no_device_that_may_be_prepared_on_another_node(presumed):
    assert presumed.unprepare(UID) == ""
    assert presumed.vendor.unprepared[UID] == []


def test_a_claim_that_may_be_on_another_node_is_an_orphan_only_once_it_is_deallocated(presumed):
    reads = presumed.server.reads_of(UID)
    until(lambda: presumed.server.reads_of(UID) > reads + 3)
    assert UID in presumed.holders()

    presumed.server.claims[UID]["status"].clear()

    until(lambda: UID not in presumed.holders())


def test_changed_edits_prepare_no_claim_that_may_be_on_another_node(presumed):
    for times in (1, 2):
        presumed.edits_changed.set()
        presumed.wait_for_call("prepare neighbour", times)
    assert f"prepare {UID}" not in presumed.vendor.calls


def test_a_claim_that_may_be_on_another_node_is_only_reserved_while_discovery_fails(
    driver, monkeypatch
):
    monkeypatch.setattr(node_hardware, "_DISCOVERY_WAIT", 0)
    lose_both_files(driver, "fabric/fab-0", node="")
    driver.start(pools=None)
    driver.controller.hardware.scanned.set()  # pools() has raised

    until(lambda: driver.finished("recover", "done") >= 2)

    assert driver.vendor.calls == []
    assert "is in use" in driver.prepare("rival", "fabric/fab-0", node="")


def test_a_checkpoint_that_cannot_be_written_reserves_no_device(driver, monkeypatch):
    with monkeypatch.context() as patch:
        full_disk = Mock(side_effect=StorageError("no space left"))
        patch.setattr(checkpoint_directory, "write_atomically", full_disk)
        assert "no space left" in driver.prepare("refused", "gpu-0")
        assert driver.holders() == set()

    assert driver.prepare("next", "gpu-0") == ""
    assert driver.vendor.calls == ["prepare next"]


def test_a_cdi_folder_that_is_a_file_stops_the_start(driver):
    driver.stop()
    (driver.folder / "cdi").rmdir()
    (driver.folder / "cdi").touch()

    with pytest.raises(StorageError, match=r"CDI folder .* cannot be used"):
        driver.start()


def test_a_deleted_cdi_folder_is_created_again_for_running_pods(driver):
    assert driver.prepare(UID, "gpu-0") == ""

    (driver.folder / "cdi").rename(driver.folder / "removed")

    assert driver.controller.last_error() == ""
    until(driver.cdi_file(UID).exists)


def test_a_deleted_claim_keeps_its_device_if_only_the_published_devices_are_left(driver):
    lose_the_checkpoint(driver, "gpu-0")
    shutil.rmtree(driver.checkpoint(UID).parent)
    (driver.folder / "plugin" / "published.json").touch()
    del driver.server.claims[UID]

    driver.start()

    until(lambda: set(driver.reasons) == {"ClaimOrphaned"})
    assert driver.holders() == {UID}


def test_a_claim_that_was_just_forgotten_has_a_checkpoint_during_its_next_prepare(driver):
    folders = driver.folder / "plugin", driver.folder / "cdi"
    driver.start(recovers=False)  # it has not yet noticed that the files are gone
    assert driver.prepare(UID, "gpu-0") == ""
    Inspection(DRIVER, *folders).forget(UID)

    driver.vendor.hold(f"prepare {UID}")
    call = driver.begin("prepare", UID)
    driver.wait_for_call(f"prepare {UID}", times=2)
    claims = ClaimStates(DRIVER, *folders, "first").all()
    driver.vendor.release()

    assert call.error() == ""
    assert {uid: state.is_in_use for uid, state in claims.items()} == {UID: False}
