"""``context.claims()`` and ``is_prepared`` answer from the files that any instance has written."""

from dataclasses import replace
from unittest import mock

import pytest

from dra_core.claims import cdi, checkpoints
from dra_driver import api
from dra_driver.claims.cdi_directory import CdiDirectory
from dra_driver.claims.checkpoint_directory import CheckpointDirectory
from dra_driver.claims.claim_states import ClaimStates
from dra_driver.testing import allocations

DRIVER = "acme.example.com"


class Files:
    """Writes as another instance of the driver does."""

    def __init__(self, folder):
        self.checkpoints = CheckpointDirectory(folder / "claims")
        self.cdi = CdiDirectory(folder / "cdi", DRIVER)
        self.states = ClaimStates(DRIVER, folder, folder / "cdi", "this boot")

    def prepare(self, device, boot_id="this boot", *, finishes=True):
        published = allocations.Published(api.Pool("node-1", ()), api.Device(device))
        request = allocations.request(DRIVER, {}, admin_access=False)
        claim = allocations.allocated_claim(device, DRIVER, [published], request, None)
        checkpoint = checkpoints.new(claim, boot_id)
        if finishes:
            name = cdi.device_name(claim.uid, 0, claim.results[0])
            annotations = {name: cdi.device_annotation(claim.results[0])}
            devices = [(name, api.ContainerEdits({"A": "1"}))]
            document = cdi.document(cdi.cdi_kind(DRIVER), devices, annotations)
            checkpoint = replace(checkpoint, cdi=document)
            self.cdi.write(claim.uid, document)
        self.checkpoints.write(checkpoint)
        return claim

    def checkpoint_file(self, claim):
        return self.checkpoints.directory / f"{claim.uid}.json"


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


def test_a_new_node_has_no_claims_and_gets_no_file(files, tmp_path):
    assert files.states.all() == {}
    assert not files.states.has("00000000-0000-4000-8000-000000000000")
    assert not files.states.has("../no uid")
    assert list(tmp_path.iterdir()) == []


IN_USE = {
    "prepared": ({}, True),
    "half prepared": ({"finishes": False}, False),
    "prepared before a reboot": ({"boot_id": "another boot"}, False),
    "prepared in an unknown boot": ({"boot_id": ""}, True),
}


@pytest.mark.parametrize(("how", "is_in_use"), IN_USE.values(), ids=IN_USE)
def test_a_claim_is_in_use_once_it_is_prepared_in_this_boot(files, how, is_in_use):
    claim = files.prepare("card-0", **how)
    assert files.states.all() == {claim.uid: api.ClaimState(claim.results, is_in_use)}
    assert files.states.has(claim.uid)


def test_it_follows_an_unprepare_by_another_instance(files):
    claim = files.prepare("card-0")
    assert files.states.all()[claim.uid].is_in_use
    files.checkpoints.mark_unprepared(claim.uid)
    assert files.states.all() == {claim.uid: api.ClaimState(claim.results, False, is_ending=True)}
    files.cdi.remove(claim.uid)
    files.checkpoints.remove(claim.uid)
    assert files.states.all() == {}


def set_aside(files, claim):
    files.checkpoints.set_aside(claim.uid)


LOSSES = {
    "damaged": lambda files, claim: files.checkpoint_file(claim).write_text("{"),
    "set aside": set_aside,
    "deleted": lambda files, claim: files.checkpoint_file(claim).unlink(),
}


@pytest.mark.parametrize("lose", LOSSES.values(), ids=LOSSES)
def test_without_a_checkpoint_the_cdi_file_names_the_devices(files, lose):
    claim = files.prepare("card-0")
    files.states.all()
    lose(files, claim)
    state = files.states.all()[claim.uid]
    assert [result.device for result in state.results] == ["card-0"]
    assert state.is_in_use


def test_without_both_files_the_devices_are_unknown(files):
    claim = files.prepare("card-0")
    files.checkpoint_file(claim).write_text("{")
    files.cdi.remove(claim.uid)
    assert files.states.all() == {claim.uid: api.ClaimState(None, is_in_use=True)}
    assert files.checkpoint_file(claim).read_text() == "{"


def test_a_failed_read_is_not_remembered(files):
    claim = files.prepare("card-0", "another boot")
    with mock.patch("dra_driver.linux.files.read_regular", side_effect=PermissionError(13, "no")):
        assert files.states.all() == {claim.uid: api.ClaimState(None, is_in_use=True)}
    assert files.states.all() == {claim.uid: api.ClaimState(claim.results, is_in_use=False)}


def test_only_a_changed_checkpoint_is_read_again(files):
    files.prepare("card-0")
    files.prepare("card-1")
    files.states.all()
    files.prepare("card-2")
    with mock.patch.object(checkpoints, "decode", wraps=checkpoints.decode) as decode:
        assert len(files.states.all()) == 3
    assert decode.call_count == 1
