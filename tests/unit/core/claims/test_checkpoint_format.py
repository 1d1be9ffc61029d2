"""A checkpoint keeps all that it has stored, and damage is never taken for a checkpoint."""

import hashlib
import json
from dataclasses import replace

import pytest

from dra_core import wire
from dra_core.claims import checkpoints
from dra_core.claims.device_details import Details
from dra_core.claims.exclusivity import Hardware
from dra_core.errors import InvalidObject
from dra_core.model.devices import Device, DeviceId
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.slices import Nodes
from dra_testing.objects import builders

CLAIM = wire.claim_from_json(builders.claim_of("d.example.com/p/gpu-0"))
RACK = NodeSelector((NodeSelectorTerm((NodeSelectorRequirement("rack", "In", ("1",)),)),))
FULL = checkpoints.Checkpoint(
    CLAIM,
    boot_id="boot",
    cdi={"devices": [{"name": "a"}]},
    unknown={"ofALaterRelease": [1]},
    hardware={
        DeviceId("d.example.com", "p", "gpu-0"): Hardware(Device("gpu-0"), nodes=Nodes.ALL),
        DeviceId("d.example.com", "q", "gpu-1"): Hardware(Device("gpu-1"), nodes=RACK),
    },
    unconfirmed=True,
    details=Details(({"data": {"port": 1}},), generation=3),
    allocated_at="2026-01-01T10:00:00Z",
)


def stored_fields(checkpoint):
    return json.loads(checkpoints.encode(checkpoint).splitlines()[1])


def file_of(fields, version=1):
    body = json.dumps(fields)
    header = {"version": version, "sha256": hashlib.sha256(body.encode()).hexdigest()}
    return f"{json.dumps(header)}\n{body}\n".encode()


@pytest.mark.parametrize("written", [FULL, checkpoints.Checkpoint(CLAIM)], ids=["full", "empty"])
def test_a_checkpoint_is_read_as_it_was_written(written):
    assert checkpoints.decode(checkpoints.encode(written)) == written


def test_a_changed_copy_is_written_with_its_own_hardware():
    checkpoints.encode(FULL)
    changed = replace(FULL, hardware=dict([next(iter(FULL.hardware.items()))]))
    assert checkpoints.decode(checkpoints.encode(changed)) == changed


def test_a_file_with_only_the_claim_is_an_unfinished_checkpoint():
    content = file_of({"claim": stored_fields(FULL)["claim"]})
    assert checkpoints.decode(content) == checkpoints.Checkpoint(CLAIM)


def test_the_fields_of_a_later_release_survive_a_second_prepare():
    assert stored_fields(checkpoints.new(CLAIM, "next boot", FULL))["ofALaterRelease"] == [1]


def test_a_new_checkpoint_drops_only_the_managed_fields_of_the_claim():
    claim = builders.claim_of("d.example.com/p/gpu-0")
    claim["metadata"] |= {"managedFields": [{"manager": "kubectl"}], "futureField": "kept"}

    stored = stored_fields(checkpoints.new(wire.claim_from_json(claim), "boot"))

    assert "managedFields" not in stored["claim"]["metadata"]
    assert stored["claim"]["metadata"]["futureField"] == "kept"


@pytest.mark.parametrize("change", [{"bootID": "next boot"}, {"cdi": {"devices": []}}])
def test_details_are_dropped_after_an_older_release_has_prepared_the_claim_again(change):
    read = checkpoints.decode(file_of(stored_fields(FULL) | change))
    assert read.details == Details((), generation=3)


DAMAGED = {
    "empty": (b"", "the first line"),
    "a changed byte": (checkpoints.encode(FULL).replace(b"gpu-0", b"gpu-7"), "the checksum"),
    "cut off": (checkpoints.encode(FULL)[:-9], "the checksum"),
    "a later version": (file_of(stored_fields(FULL), version=2), "has version 2"),
    "no claim": (file_of({}), "is not valid"),
}


@pytest.mark.parametrize("case", DAMAGED)
def test_a_damaged_file_is_refused(case):
    content, complaint = DAMAGED[case]
    with pytest.raises(InvalidObject, match=complaint):
        checkpoints.decode(content)
