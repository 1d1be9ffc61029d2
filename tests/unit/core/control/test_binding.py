"""Binding conditions: targets, next actions, entries of the status, and temporary taints."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from dra_core import wire
from dra_core.control import binding
from dra_core.control.binding import (
    Action,
    AttachTarget,
    ConditionState,
    ReportedState,
    StatusReport,
)
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule, temporary_taint
from dra_core.errors import InvalidValue
from dra_core.model.claims import (
    Allocation,
    AllocationResult,
    Claim,
    ClaimReference,
    ClaimStatus,
    DeviceAllocation,
    DeviceStatus,
)
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition, Metadata
from dra_core.model.reduced import ClaimInUse
from dra_core.model.requests import ClaimSpec
from dra_core.names import ClaimUID, DeviceName, DriverName, PoolName

NOW = datetime(2026, 1, 1, tzinfo=UTC)
DRIVER, POOL = DriverName("d.example.com"), PoolName("p")
DEVICE = DeviceId(DRIVER, POOL, DeviceName("x"))
RESULT = AllocationResult(
    "r",
    *DEVICE,
    binding_conditions=("Ready", "External"),
    binding_failure_conditions=("Bad", "Ugly"),
)
EXTERNAL = {DRIVER: frozenset({"External", "Ugly"})}


def claim(*results: AllocationResult) -> ClaimInUse:
    return ClaimInUse("ns", "c", ClaimUID("u"), results, node="n", allocated_at=NOW)


def target(*results: AllocationResult) -> AttachTarget:
    (found,) = binding.attach_targets(claim(*(results or (RESULT,))), EXTERNAL).values()
    return found


def entry(share: str | None = None, **conditions: str) -> DeviceStatus:
    made = tuple(Condition(kind, status) for kind, status in conditions.items())
    return DeviceStatus(*DEVICE, share_id=share, conditions=made)


def test_conditions_come_from_the_allocation_without_external_ones() -> None:
    found = target()
    assert (found.binding_conditions, found.failure_conditions, found.external_conditions) == (
        ("Ready",),
        ("Bad",),
        ("Ugly",),
    )
    assert (found.node, found.allocated_at) == ("n", NOW)


def test_a_device_with_external_conditions_only_is_not_attached() -> None:
    assert binding.attach_targets(claim(replace(RESULT, binding_conditions=())), EXTERNAL) == {}
    assert (
        binding.attach_targets(claim(replace(RESULT, binding_conditions=("External",))), EXTERNAL)
        == {}
    )
    assert binding.attach_targets(claim(RESULT), {}) == {}


def test_a_device_after_the_shares_of_another_is_a_target() -> None:
    shares = (replace(RESULT, share_id="a"), replace(RESULT, share_id="b"))
    last = replace(RESULT, device=DeviceName("y"))
    assert list(binding.attach_targets(claim(*shares, last), EXTERNAL)) == [DEVICE, last.device_id]


def test_all_shares_of_a_device_are_one_target() -> None:
    both = target(replace(RESULT, share_id="a"), replace(RESULT, share_id="b"))
    assert both.shares == ("a", "b")
    half = [entry("a", Ready="True"), entry("b", Ready="False")]
    assert binding.condition_state(both, half) is ConditionState.PENDING
    full = [entry("a", Ready="True"), entry("b", Ready="True")]
    assert binding.condition_state(both, full) is ConditionState.READY
    made = binding.status_entries(both, StatusReport(ReportedState.READY, "Done"), half, NOW)
    assert [(e.share_id, e.conditions[0].status) for e in made] == [("a", "True"), ("b", "True")]


@pytest.mark.parametrize(
    ("conditions", "state"),
    [
        ({}, ConditionState.PENDING),
        ({"Ready": "Unknown"}, ConditionState.PENDING),
        ({"External": "True"}, ConditionState.PENDING),
        ({"Ready": "True", "External": "False"}, ConditionState.READY),
        ({"Ready": "True", "Bad": "True"}, ConditionState.FAILED),
        ({"Ready": "True", "Ugly": "True"}, ConditionState.FAILED_EXTERNALLY),
    ],
)
def test_the_state_follows_from_the_conditions(
    conditions: dict[str, str], state: ConditionState
) -> None:
    other = DeviceStatus(DRIVER, POOL, "y", conditions=(Condition("Bad", "True"),))
    assert binding.condition_state(target(), [other, entry(**conditions)]) is state


@pytest.mark.parametrize(
    ("state", "failed", "late", "action"),
    [
        (ConditionState.PENDING, False, False, Action.ATTACH),
        (ConditionState.PENDING, False, True, Action.FAIL),
        (ConditionState.PENDING, True, False, Action.FAIL),
        (ConditionState.READY, False, True, Action.KEEP),
        (ConditionState.READY, True, True, Action.KEEP),
        (ConditionState.FAILED, False, False, Action.ROLL_BACK),
        (ConditionState.FAILED_EXTERNALLY, False, True, Action.WAIT),
    ],
)
def test_the_next_action_follows_from_the_state(
    state: ConditionState, failed: bool, late: bool, action: Action
) -> None:
    assert binding.next_action(target(), state, failed, late) is action
    assert binding.next_action(None, state, failed, late) is Action.DETACH


@pytest.mark.parametrize(
    ("state", "failed", "action"),
    [
        (ConditionState.PENDING, False, Action.REJECT),
        (ConditionState.READY, False, Action.REJECT),
        (ConditionState.PENDING, True, Action.FAIL),
        (ConditionState.FAILED, False, Action.ROLL_BACK),
        (ConditionState.REJECTED, False, Action.KEEP),
    ],
)
def test_an_evicting_taint_rejects_only_a_device_that_has_not_failed(
    state: ConditionState, failed: bool, action: Action
) -> None:
    assert binding.next_action(target(), state, failed, False, would_be_evicted=True) is action


def test_the_deadline_counts_from_the_allocation() -> None:
    seen = NOW + timedelta(seconds=100)
    assert binding.deadline(target(), seen, 580) == NOW + timedelta(seconds=580)
    unknown = replace(target(), allocated_at=None)
    assert binding.deadline(unknown, seen, 580) == seen + timedelta(seconds=580)


def test_a_report_sets_either_the_binding_or_the_failure_condition() -> None:
    (waiting,) = binding.status_entries(
        target(), StatusReport(ReportedState.WAITING, "Soon", "m"), [], NOW
    )
    assert waiting.conditions == (Condition("Ready", "False", "Soon", "m", NOW),)
    (failed,) = binding.status_entries(
        target(), StatusReport(ReportedState.FAILED, "no good"), [], NOW
    )
    assert failed.conditions == (Condition("Bad", "True", "Unspecified", "", NOW),)


def test_the_transition_time_changes_with_the_status_only() -> None:
    before = replace(entry(), conditions=(Condition("Ready", "False", last_transition_time=NOW),))
    later = NOW + timedelta(seconds=9.5)
    (same,) = binding.status_entries(
        target(), StatusReport(ReportedState.WAITING, "Soon"), [before], later
    )
    assert same.conditions[0].last_transition_time == NOW
    (changed,) = binding.status_entries(
        target(), StatusReport(ReportedState.READY, "Ok"), [before], later
    )
    assert changed.conditions[0].last_transition_time == NOW + timedelta(seconds=9)


def test_the_patch_contains_only_the_conditions() -> None:
    entries = binding.status_entries(target(), StatusReport(ReportedState.READY, "Ok"), [], NOW)
    reference = ClaimReference("ns", "c", ClaimUID("u"))
    body = wire.device_conditions_patch(reference, "7", entries, "v1beta1")
    assert body["apiVersion"] == "resource.k8s.io/v1beta1"
    assert body["metadata"] == {"name": "c", "namespace": "ns", "uid": "u", "resourceVersion": "7"}
    condition = {
        "type": "Ready",
        "status": "True",
        "reason": "Ok",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
    (device,) = body["status"]["devices"]
    assert device == {"driver": DRIVER, "pool": POOL, "device": "x", "conditions": [condition]}


def test_a_temporary_taint_is_a_rule_for_one_device_with_its_expiry() -> None:
    taint = TemporaryTaint(DEVICE, NOW + timedelta(seconds=61))
    rule = taint_rule(taint)
    data = wire.write(rule)
    assert data["spec"] == {
        "deviceSelector": {"driver": DRIVER, "pool": POOL, "device": "x"},
        "taint": {
            "key": "dragoman-attach-failed",
            "value": "2026-01-01T00.01.01Z",
            "effect": "NoSchedule",
        },
    }
    assert temporary_taint(rule) == taint
    assert (
        temporary_taint(replace(rule, metadata=Metadata(name="dragoman-attach-failed-x"))) is None
    )
    spec = replace(rule.spec, taint=replace(rule.spec.taint, value="soon"))
    assert temporary_taint(replace(rule, spec=spec)) is None
    spec = replace(rule.spec, taint=replace(rule.spec.taint, key="k"))
    assert temporary_taint(replace(rule, spec=spec)) is None


def test_taint_rules_of_different_devices_have_different_names() -> None:
    split = DeviceId(DRIVER, PoolName("p/x"), DeviceName("y"))
    other = DeviceId(DRIVER, PoolName("p"), DeviceName("x/y"))
    assert TemporaryTaint(split, NOW).name != TemporaryTaint(other, NOW).name


def a_claim(*devices: DeviceStatus, results: tuple[AllocationResult, ...] = (RESULT,)) -> Claim:
    allocation = Allocation(DeviceAllocation(results))
    metadata = Metadata(name="c", namespace="ns", uid="u")
    return Claim(metadata, ClaimSpec(), ClaimStatus(allocation, devices=devices))


def test_an_update_sets_the_condition_for_each_share() -> None:
    condition = Condition("External", "True", "Found")
    (made,) = binding.condition_update(a_claim(), DEVICE, condition, NOW)
    assert made.conditions == (replace(condition, last_transition_time=NOW),)
    shares = (replace(RESULT, share_id="a"), replace(RESULT, share_id="b"))
    found = binding.condition_update(a_claim(results=shares), DEVICE, condition, NOW)
    assert [e.share_id for e in found] == ["a", "b"]


def test_an_unchanged_condition_is_not_written() -> None:
    condition = Condition("External", "True", "Found")
    assert binding.condition_update(a_claim(entry(External="True")), DEVICE, condition, NOW) == ()
    assert binding.condition_update(a_claim(entry(External="False")), DEVICE, condition, NOW) != ()


def test_a_condition_is_written_while_any_share_lacks_it() -> None:
    shares = (replace(RESULT, share_id="a"), replace(RESULT, share_id="b"))
    half = a_claim(entry("b", External="True"), results=shares)
    found = binding.condition_update(half, DEVICE, Condition("External", "True", "Found"), NOW)
    assert [e.share_id for e in found] == ["a", "b"]


def test_a_condition_that_the_allocation_does_not_have_is_rejected() -> None:
    with pytest.raises(InvalidValue, match="its conditions: Bad, External, Ready"):
        binding.condition_update(a_claim(), DEVICE, Condition("Unknown", "True"), NOW)
    elsewhere = DEVICE._replace(device=DeviceName("z"))
    with pytest.raises(InvalidValue, match="its conditions: none"):
        binding.condition_update(a_claim(), elsewhere, Condition("External", "True"), NOW)


def test_a_condition_of_a_claim_that_has_lost_its_allocation_is_rejected() -> None:
    deallocated = replace(a_claim(), status=ClaimStatus())
    with pytest.raises(InvalidValue, match="its conditions: none"):
        binding.condition_update(deallocated, DEVICE, Condition("External", "True"), NOW)


@pytest.mark.parametrize(
    ("conditions", "missing", "has_failed"),
    [
        pytest.param({}, ("Ready", "External"), False, id="no conditions yet"),
        pytest.param({"Ready": "True", "External": "False"}, ("External",), False, id="one of two"),
        pytest.param({"Ready": "True", "External": "True"}, (), False, id="ready"),
        pytest.param({"Ready": "True", "Bad": "False"}, ("External",), False, id="no failure"),
        pytest.param({"Ready": "True", "Ugly": "True"}, ("External",), True, id="failure"),
    ],
)
def test_a_claim_waits_until_all_conditions_are_true_or_one_failure_is(
    conditions: dict[str, str], missing: tuple[str, ...], has_failed: bool
) -> None:
    pending, failure = binding.binding_state(a_claim(entry(**conditions)), RESULT)
    assert pending == missing
    assert (failure is not None) is has_failed
    cached = replace(claim(RESULT), devices=(entry(**conditions),))
    assert binding.has_failure(cached) is has_failed
    assert binding.awaited_drivers(cached) == ({DRIVER} if missing and not has_failed else set())
