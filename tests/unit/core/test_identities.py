"""Two devices, shares, claims or taints are different ones if a single part differs."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from dra_core.claims import device_details, exclusivity
from dra_core.control import binding, eviction
from dra_core.control.binding import ConditionState
from dra_core.control.maintenance import Selector
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule, temporary_taint
from dra_core.model.claims import AllocationResult, Consumer, DeviceStatus
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim, SliceTaints
from dra_core.model.taints import DeviceTaint, DeviceToleration
from dra_core.pools import taints
from dra_core.repair.repair_progress import maintenance_name

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATER = NOW + timedelta(hours=1)
DEVICE = DeviceId("gpu.example.com", "n1", "gpu-0")
RESULT = AllocationResult("r", *DEVICE, share_id="s", binding_conditions=("Ready",))
CLAIM = ClaimInUse("ns", "c", "u", (RESULT,), node="n1", allocated_at=NOW)
TAINT = DeviceTaint("bad", "NoExecute", "hot")
SHARE_PARTS = (*DeviceId._fields, "share_id")


def other(value, part):
    return replace(value, **{part: "other"})


def targets(claim):
    return list(binding.attach_targets(claim, {DEVICE.driver: (), "other": ()}).values())


@pytest.mark.parametrize("part", SHARE_PARTS)
def test_a_condition_counts_only_for_its_own_share(part):
    ready = DeviceStatus(*DEVICE, share_id="s", conditions=(Condition("Ready", "True", "R", ""),))
    (target,) = targets(CLAIM)
    assert binding.condition_state(target, [other(ready, part)]) is ConditionState.PENDING
    assert binding.condition_state(target, [other(ready, part), ready]) is ConditionState.READY


@pytest.mark.parametrize(
    "change",
    [
        {"uid": "other"},
        {"node": "other"},
        {"allocated_at": LATER},
        *({"results": (other(RESULT, part),)} for part in SHARE_PARTS),
    ],
    ids=["uid", "node", "time", *SHARE_PARTS],
)
def test_an_allocation_with_one_change_is_a_new_one(change):
    (target,) = targets(CLAIM)
    assert target.same_allocation(*targets(CLAIM))
    assert not target.same_allocation(*targets(replace(CLAIM, **change)))


@pytest.mark.parametrize("part", ["pool", "device", "share_id"])
def test_each_share_has_its_own_holder_and_status(part):
    held = exclusivity.Use("first", RESULT, None)
    wanted = exclusivity.Use("second", other(RESULT, part), None)
    assert exclusivity.conflict([wanted._replace(result=RESULT)], [held])
    assert not exclusivity.conflict([wanted], [held])
    assert exclusivity.same_device(DEVICE, wanted.result.device_id) is (part == "share_id")

    details = device_details.Details(devices=({"data": {"port": 1}}, {"data": {"port": 2}}))
    entries = device_details.status_entries([RESULT, wanted.result], details)
    assert [entry["data"]["port"] for entry in entries] == [1, 2]


@pytest.mark.parametrize("part", DeviceId._fields)
def test_each_device_has_its_own_rules_and_maintenances(part):
    neighbour = DEVICE._replace(**{part: "other"})
    rule = taint_rule(TemporaryTaint(DEVICE, NOW))
    theirs = taint_rule(TemporaryTaint(neighbour, NOW))
    assert rule.metadata.name != theirs.metadata.name
    assert temporary_taint(replace(rule, spec=theirs.spec)) is None
    assert not taints.selects(rule.spec, neighbour)
    assert not Selector(*DEVICE).has_names_of(neighbour)
    assert Selector(*DEVICE).digest != Selector(*neighbour).digest
    assert maintenance_name(DEVICE, ["x"]) != maintenance_name(neighbour, ["x"])


@pytest.mark.parametrize("part", ["key", "value", "effect"])
def test_a_changed_taint_has_its_own_time_and_needs_its_own_toleration(part):
    def pool(*found):
        return [SliceTaints("s", "s", *DEVICE.pool_id, 1, 1, {"gpu-0"}, {"gpu-0": found})]

    before = taints.pool_taints(pool(TAINT), None, NOW)
    after = taints.pool_taints(pool(TAINT, other(TAINT, part)), before, LATER)
    assert [taint.since for taint in after["gpu-0"]] == [NOW, LATER]

    toleration = DeviceToleration("bad", "Equal", value="hot", effect="NoExecute")
    assert taints.tolerates(toleration, TAINT)
    assert not taints.tolerates(toleration, other(TAINT, part))


@pytest.mark.parametrize("part", ["api_group", "resource", "name"])
def test_a_claim_is_reserved_only_for_the_pod_group_that_it_names(part):
    pod = Pod("ns", "p", "pod", (PodClaim("c"),), node="n1", group="g")
    group = Consumer("podgroups", "g", "group", api_group="scheduling.k8s.io")
    assert eviction.uses(replace(CLAIM, reserved_for=(group,)), pod)
    assert not eviction.uses(replace(CLAIM, reserved_for=(other(group, part),)), pod)


@pytest.mark.parametrize("part", ["namespace", "uid"])
def test_a_pod_of_the_same_name_does_not_use_the_claim(part):
    pod = Pod("ns", "p", "pod", (PodClaim("c"),), node="n1")
    claim = replace(CLAIM, reserved_for=(Consumer("pods", "p", "pod"),))
    assert eviction.uses(claim, pod)
    assert not eviction.uses(claim, other(pod, part))
