"""The commands tell a device that is held on one node from one that has failed to attach."""

from datetime import UTC, datetime

import pytest

from dra_core import wire
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.model.devices import DeviceId
from dra_testing.objects.small_clusters import GPU, node, pod, running, template
from dra_testing.programs.command_line import dra, write

pytestmark = pytest.mark.parametrize("is_attached_elsewhere", [True, False])


def tainted_cluster(tmp_path, is_attached_elsewhere, *objects):
    taint = TemporaryTaint(DeviceId(GPU, "a", "gpu-0"), datetime.now(UTC), is_attached_elsewhere)
    return write(tmp_path / "a.yaml", *node("a", 1), wire.write(taint_rule(taint)), *objects)


def test_doctor_does_not_advise_to_move_the_holder(tmp_path, is_attached_elsewhere):
    file = tainted_cluster(tmp_path, is_attached_elsewhere, *running("holder", "a/gpu-0"))
    assert "detach-stuck" not in dra("doctor", "-f", file).out
    assert ("tainted-in-use" in dra("doctor", "-f", file).out) is not is_attached_elsewhere


def test_explain_says_why_a_device_attached_elsewhere_is_tainted(tmp_path, is_attached_elsewhere):
    file = tainted_cluster(tmp_path, is_attached_elsewhere, template(), pod("p"))
    assert (
        "attached to another node" in dra("explain", "ml/p", "-f", file).out
    ) is is_attached_elsewhere


def test_a_held_device_without_a_claim_is_detaching(tmp_path, is_attached_elsewhere):
    file = tainted_cluster(tmp_path, is_attached_elsewhere)
    state = "detaching" if is_attached_elsewhere else "tainted"
    assert dra("devices", "-f", file).out.endswith(f"1 device: 1 {state}\n")


def test_doctor_names_a_device_that_is_not_detached(tmp_path, is_attached_elsewhere):
    report = dra("doctor", "-f", tainted_cluster(tmp_path, is_attached_elsewhere)).out
    assert ("gpu-0 (DeviceTaintRule dragoman-hold-" in report) is is_attached_elsewhere
