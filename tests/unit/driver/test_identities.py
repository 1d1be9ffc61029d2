"""The driver tells apart claims, slices, taints and Events that differ in a single part."""

import copy
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from dra_core import wire
from dra_core.claims import checkpoints
from dra_core.errors import ApiInvalid, PreparationFailed
from dra_core.model.claims import ClaimReference
from dra_core.model.devices import Device
from dra_core.model.taints import DeviceTaint
from dra_driver.api import BindingConditionUpdate
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.conditions import BindingConditions
from dra_driver.claims.recovery_failures import RecoveryFailures
from dra_driver.claims.status_refusals import StatusRefusals
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.publishing.rules import taint_times
from dra_driver.publishing.slice_store import Scope, SliceStore
from dra_testing.driver.claims_in_memory import DRIVER, ClaimServer

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CLAIM = ClaimReference("team", "a", "a")
NAMESAKE = ClaimReference("team", "a", "other")


@pytest.fixture
def server():
    made = ClaimServer()
    made.allocate("a", "gpu-0")
    return made


def results(claim):
    return claim["status"]["allocation"]["devices"]["results"]


@pytest.mark.parametrize("part", ["request", "driver", "pool", "device", "shareID"])
def test_a_record_is_not_that_of_a_claim_with_one_change_in_its_allocation(server, part):
    claim = wire.claim_from_json(server.claims["a"])
    changed = copy.deepcopy(server.claims["a"])
    results(changed)[0][part] = "other"
    record = checkpoints.new(claim, "boot")
    assert checkpoints.has_allocation(record, claim, DRIVER)
    assert not checkpoints.has_allocation(record, wire.claim_from_json(changed), DRIVER)


@pytest.mark.parametrize("part", ["pool", "device", "condition"])
def test_each_condition_of_each_device_has_its_own_field_manager(server, part):
    found = results(server.claims["a"])
    found[0]["bindingConditions"] = ["Ready", "other"]
    found += [found[0] | {name: "other", "shareID": name} for name in ("pool", "device")]
    conditions = BindingConditions(DRIVER, ClaimClient(server), lambda: NOW, Mock())
    update = BindingConditionUpdate(
        claim=CLAIM, pool="n1", device="gpu-0", condition="Ready", met=True, reason="Up"
    )

    assert conditions.set(update)
    assert len(server.claims["a"]["status"]["devices"]) == 1
    assert conditions.set(replace(update, **{part: "other"}))
    assert len({request.query["fieldManager"] for request in server.writes}) == 2


@pytest.mark.parametrize("part", ["key", "value", "effect"])
def test_only_the_same_taint_of_the_same_device_keeps_its_time(part):
    taint = DeviceTaint("bad", "NoExecute", "hot")
    known = taint_times.times([Device("a", taints=(replace(taint, time_added=NOW),))])
    changed = replace(taint, **{part: "NoSchedule"})
    devices = [Device("a", taints=(taint, changed)), Device("b", taints=(taint,))]
    written = taint_times.with_known_times(devices, known)
    assert [item.time_added for device in written for item in device.taints] == [NOW, None, None]


@pytest.mark.parametrize("part", ["uid", "resourceVersion"])
def test_a_list_replaces_a_slice_of_the_same_name(part):
    metadata = {"name": "s", "uid": "1", "resourceVersion": "1"}
    old = {"metadata": metadata, "spec": {"nodeName": "n1", "pool": {"name": "p"}}}
    new = old | {"metadata": metadata | {part: "2"}}
    store = SliceStore()
    store.replace(Scope.NODE, (old,))
    assert store.replace(Scope.NODE, (new,))
    assert store.items() == [new]


@pytest.mark.parametrize("part", ["reason", "subject", "note"])
def test_only_an_equal_event_is_left_out(part):
    send = Mock()
    events = EventRecorder(send, lambda: None)
    event = {"reason": "A", "subject": "a", "note": "a"}
    for fields in event, event, event | {part: "other"}:
        events.record(**fields)
        events.record_all("Unrelated", {})
        events.flush()
    assert send.call_count == 2


def test_a_claim_and_its_namesake_each_get_an_event_about_their_status():
    report = Mock()
    refusals = StatusRefusals(report)
    for claim in (CLAIM, NAMESAKE) * 2:
        refusals.report(claim, ApiInvalid("too large"))
    assert report.call_count == 2


def test_a_claim_and_its_namesake_fail_and_recover_separately():
    report = Mock()
    failures = RecoveryFailures(report)
    for _ in range(2):
        failures.add(CLAIM, PreparationFailed("busy"))
        failures.add(NAMESAKE, PreparationFailed("busy"))
        failures.renew(lambda uid: uid == CLAIM.uid)
    assert ["UID other" in call.args[1] for call in report.call_args_list] == [False, True, True]
