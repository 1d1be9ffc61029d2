"""Attaching, failing and detaching, in virtual time."""

from __future__ import annotations

import threading
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Any
from unittest import mock
from unittest.mock import Mock

import pytest
import structlog.testing

from dra_core import times
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.errors import ApiForbidden, ApiInvalid, ApiUnavailable
from dra_core.names import DriverName
from dra_operator.api import AttachmentOwner, AttachProgress, AttachRequest, RetryLater
from dra_operator.attaching.interfaces import Limits
from dra_operator.attaching.time_limit import TimeLimitedAttacher
from dra_service.kube.claim_status import UpdateForbidden
from dra_service.process.backoff import Backoff
from dra_testing.operator.attaching_simulation import (
    CLUSTER,
    DRIVER,
    EXTERNAL,
    FAILED,
    OTHER_DRIVER,
    READY,
    T0,
    Item,
    SimulationHarness,
    device,
    result,
)
from testcluster.polling import wait_for

GPU = device("gpu-0")


def with_claim(limits: Limits | None = None) -> tuple[SimulationHarness, str]:
    """The harness, and the UID of a claim with GPU."""
    harness = SimulationHarness(limits)
    return harness, harness.server.allocate("c", result("gpu-0"))


def reasons(harness: SimulationHarness) -> list[str]:
    return [reason for _, reason in harness.events]


def test_a_device_is_ready_after_it_was_attached_and_verified() -> None:
    harness, uid = with_claim()
    harness.run(1)
    assert harness.server.status(uid, GPU, READY) == "False"
    assert harness.server.reason(uid, GPU, READY) == "Attaching"
    harness.run(4)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.server.status(uid, GPU, FAILED) == ""
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    verbs = [verb for _, verb, _ in harness.fabric.calls]
    assert verbs[-1] == "verify"
    assert reasons(harness) == ["DeviceAttaching", "DeviceAttached"]
    calls = len(harness.fabric.calls)
    harness.run(600)
    assert len(harness.fabric.calls) == calls
    assert harness.metrics["attachments_finished_total/fabric.example.com/attached"] == 1
    assert 3.0 <= harness.metrics["attach_seconds_total/fabric.example.com"] < 5.0


def test_an_allocation_without_a_node_fails_without_an_attempt() -> None:
    harness = SimulationHarness()
    uid = harness.server.allocate("c", result("gpu-0"), node="")
    harness.run(5)
    assert harness.server.reason(uid, GPU, FAILED) == "NoNode"
    assert "attach" not in [verb for _, verb, _ in harness.fabric.calls]


def test_a_call_that_hangs_fails_and_blocks_only_its_own_device() -> None:
    end, owner = threading.Event(), AttachmentOwner(CLUSTER, "ns", "c", "uid")
    attacher = TimeLimitedAttacher(mock.Mock(attach=lambda *_: end.wait(60)))
    with pytest.raises(RetryLater, match=r"not returned within its timeout of 0\.01 s"):
        attacher.attach(AttachRequest(GPU, "node-1", owner), 0.01)
    with pytest.raises(RetryLater, match="an earlier call"):
        attacher.detach(GPU, owner, 30)
    assert attacher.detach(device("gpu-1"), owner, 30).done
    end.set()
    wait_for("it is detached", lambda: attacher.detach(GPU, owner, 30), forgiving=(RetryLater,))


@pytest.mark.parametrize("error", [None, OSError("no route")])
def test_the_late_end_of_a_call_is_logged(error: Exception | None) -> None:
    end, owner = threading.Event(), AttachmentOwner(CLUSTER, "ns", "c", "uid")
    call = mock.Mock(side_effect=error)
    attacher = TimeLimitedAttacher(mock.Mock(attach=lambda *_: end.wait(60) and call()))
    with structlog.testing.capture_logs() as logs:
        attacher.detach(GPU, owner, 30)
        with pytest.raises(RetryLater):
            attacher.attach(AttachRequest(GPU, "node-1", owner), 0.01)
        end.set()
        (late,) = wait_for("it is logged", lambda: logs, timeout=10.0)
    assert late["event"] == "attacher returned after its timeout, result ignored"
    assert (late["device"], late["uid"]) == (str(GPU), "uid")
    assert late["error"] == (error and repr(error))


def test_the_device_is_detached_when_the_claim_is_deallocated_or_gone() -> None:
    harness = SimulationHarness()
    first = harness.server.allocate("a", result("gpu-0"))
    second = harness.server.allocate("b", result("gpu-1"))
    harness.run(10)
    harness.server.deallocate(first)
    harness.server.delete_claim(second)
    harness.run(1)
    assert harness.fabric.items == []
    assert reasons(harness).count("DeviceDetached") == 2
    assert harness.metrics[f"detached_total/{DRIVER}"] == 2
    harness.run(2)
    assert not any(n for name, n in harness.metrics.items() if name.startswith("attachments/"))


def test_a_device_whose_claim_was_deleted_during_a_restart_is_detached() -> None:
    harness, uid = with_claim()
    harness.run(10)
    harness.server.delete_claim(uid)
    harness.restart()
    harness.events.clear()
    harness.run(1)
    assert harness.fabric.items == []
    assert reasons(harness) == ["DeviceDetached"]


def test_attachments_of_other_clusters_and_namespaces_are_kept() -> None:
    harness = SimulationHarness()
    elsewhere = AttachmentOwner("another-cluster", "ns", "x", "uid-x")
    harness.fabric.items.append(Item(GPU, "n", elsewhere, 0.0))
    out_of_scope = AttachmentOwner(CLUSTER, "other-namespace", "y", "uid-y")
    harness.fabric.items.append(Item(device("gpu-1"), "n", out_of_scope, 0.0))
    ended = AttachmentOwner(CLUSTER, "ns", "z", "uid-z")
    harness.fabric.items.append(Item(device("gpu-2"), "n", ended, 0.0))
    harness.restart(namespaces=["ns"])
    harness.run(60)
    assert [item.owner for item in harness.fabric.items] == [elsewhere, out_of_scope]


def test_a_device_that_cannot_be_attached_is_tainted_reported_and_detached() -> None:
    harness, uid = with_claim()
    harness.fabric.latency = 100.0
    harness.run(5)
    harness.fabric.broken.add(GPU)
    harness.run(5)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    assert harness.server.status(uid, GPU, READY) == ""
    assert harness.server.reason(uid, GPU, FAILED) == "PortDown"
    assert harness.fabric.items == []
    (taint,) = harness.server.rules.values()
    assert taint.device == GPU
    assert reasons(harness) == ["DeviceAttaching", "DeviceTainted", "DeviceAttachFailed"]
    assert harness.metrics[f"attachments_finished_total/{DRIVER}/PortDown"] == 1
    calls = len(harness.fabric.calls)
    harness.run(50)
    assert len(harness.fabric.calls) == calls, "a failed allocation is not retried"
    harness.run(60)
    assert harness.server.rules == {}, "the taint has expired"


def test_an_operator_without_attachers_deletes_expired_taints() -> None:
    harness, _ = with_claim()
    harness.fabric.broken.add(GPU)
    harness.run(5)
    assert len(harness.server.rules) == 1
    harness.restart(attaching=False)
    harness.run(120)
    assert harness.server.rules == {}


@pytest.mark.parametrize("allocated_at", [times.FIRST, times.LAST])
def test_a_claim_with_an_extreme_time_affects_no_other(allocated_at: datetime) -> None:
    harness = SimulationHarness()
    unusual = harness.server.allocate("unusual", result("gpu-0"))
    stored = harness.server.claims[unusual]
    stored.claim = replace(stored.claim, allocated_at=allocated_at)
    harness.server.touch(unusual)
    harness.fabric.faults.append("lose")
    uid = harness.server.allocate("c", result("gpu-1"))
    harness.run(20)
    assert harness.server.status(uid, device("gpu-1"), READY) == "True"
    late = allocated_at == times.FIRST
    assert harness.server.status(unusual, GPU, FAILED if late else READY) == "True"


def test_an_invalid_list_of_attachments_affects_no_claim() -> None:
    harness, uid = with_claim()
    nonsense: Any = None
    harness.fabric.items.append(Item(nonsense, "n", nonsense, 0.0))
    harness.run(60)
    assert harness.server.status(uid, GPU, READY) == "True"


def test_the_device_is_tainted_before_the_failure_is_reported() -> None:
    harness = SimulationHarness()
    harness.fabric.broken.add(GPU)
    seen: list[int] = []
    harness.server.before_apply = lambda: seen.append(len(harness.server.rules))
    harness.server.allocate("c", result("gpu-0"))
    harness.run(1)
    assert seen == [1]


def test_a_failure_that_cannot_be_written_is_written_later():
    harness, uid = with_claim()
    harness.fabric.broken.add(GPU)
    harness.server.before_apply = Mock(side_effect=ApiUnavailable("503"))
    harness.run(2)
    assert harness.server.status(uid, GPU, FAILED) == ""
    harness.server.before_apply = Mock()
    harness.run(20)
    assert harness.server.status(uid, GPU, FAILED) == "True"


def test_a_device_is_tainted_longer_after_each_failure() -> None:
    harness = SimulationHarness(Limits(taint=Backoff(10.0, 35.0)))
    harness.fabric.broken.add(GPU)
    lengths = []
    for _ in range(4):
        uid = harness.server.allocate("c", result("gpu-0"))
        harness.run(1)
        (taint,) = harness.server.rules.values()
        harness.server.deallocate(uid)
        harness.run(100)
        lengths.append((taint.until - harness.clock.now()).total_seconds() + 100 + 1)
    assert [round(length) for length in lengths] == [10, 20, 35, 35]

    harness.fabric.broken.clear()
    harness.server.allocate("c", result("gpu-0"))
    harness.run(10)
    harness.server.deallocate(uid)
    harness.run(5)
    harness.fabric.broken.add(GPU)
    harness.server.allocate("c", result("gpu-0"))
    harness.run(1)
    (taint,) = harness.server.rules.values()
    assert (taint.until - harness.clock.now()).total_seconds() <= 10, "a success starts anew"


def test_the_pauses_after_failed_calls_double_until_the_fabric_answers():
    harness = SimulationHarness(Limits(list_interval=600.0))
    harness.run(1)
    harness.fabric.faults.extend(["lose", "lose", "lose", "", "lose"])
    harness.server.allocate("c", result("gpu-0"))
    harness.run(30)
    tries = [at for at, verb, _ in harness.fabric.calls if verb == "attach"]
    assert [later - earlier for earlier, later in pairwise(tries[:6])] == [1, 2, 4, 1, 1]


def test_a_failure_of_an_earlier_allocation_does_not_count_for_the_next():
    harness, uid = with_claim()

    def move():
        harness.fabric.while_attaching = Mock()
        harness.fabric.faults.append("fail")
        harness.server.allocate("c", result("gpu-0"), node="node-2")
        harness.deliver()

    harness.fabric.while_attaching = move
    harness.run(30)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.fabric.attached(GPU) == [(uid, "node-2")]
    assert not harness.server.rules


def test_a_claim_that_is_allocated_again_during_the_detach_gets_its_device():
    harness, uid = with_claim()
    harness.run(10)
    detach = harness.fabric.detach

    def allocate_and_detach(*arguments):
        harness.fabric.detach = detach
        harness.server.allocate("c", result("gpu-0"))
        harness.deliver()
        return detach(*arguments)

    harness.fabric.detach = allocate_and_detach
    harness.server.deallocate(uid)
    harness.run(10)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]


def test_allocations_that_are_withdrawn_while_attaching_have_an_event():
    harness, uid = with_claim()
    harness.fabric.latency = 100.0
    for expected in (0, 1):
        harness.run(5)
        harness.server.deallocate(uid)
        harness.run(5)
        assert reasons(harness).count("DeviceAllocationWithdrawn") == expected
        harness.server.allocate("c", result("gpu-0"))


@pytest.mark.parametrize("served", [True, False])
def test_the_next_attempt_is_delayed_if_a_tainted_device_is_allocated(served: bool) -> None:
    harness, uid = with_claim(Limits(taint=Backoff(30.0, 900.0)))
    harness.server.rules_served = served
    harness.fabric.broken.add(GPU)
    harness.run(2)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    harness.server.deallocate(uid)
    harness.run(1)
    harness.fabric.broken.clear()
    again = harness.server.allocate("c", result("gpu-0"))
    harness.run(20)
    assert harness.server.reason(again, GPU, READY) == "AttachDelayed"
    assert harness.fabric.items == []
    harness.run(15)
    assert harness.server.status(again, GPU, READY) == "True"


def test_the_delay_after_a_failure_leaves_time_to_attach_the_device() -> None:
    harness, _ = with_claim(Limits(deadline=40.0))
    harness.fabric.broken.add(GPU)
    harness.run(1)
    harness.fabric.broken.clear()
    uid = harness.server.allocate("c", result("gpu-0"))
    harness.run(40)
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_device_that_is_attached_after_the_deadline_is_detached() -> None:
    harness, uid = with_claim(Limits(deadline=580.0))
    harness.fabric.latency = 700.0
    harness.run(579)
    assert harness.server.status(uid, GPU, FAILED) == ""
    harness.run(2)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    assert harness.server.reason(uid, GPU, FAILED) == "AttachTimedOut"
    assert harness.fabric.items == []
    writes = len(harness.server.writes)
    harness.run(400)
    assert len(harness.server.writes) == writes
    assert harness.fabric.items == []


def test_an_attachment_made_after_a_timeout_is_detached() -> None:
    harness, uid = with_claim(Limits(deadline=30.0))
    harness.fabric.faults.extend(["late"])
    harness.run(1)
    harness.server.delete_claim(uid)
    harness.run(5)
    assert harness.fabric.items == []
    harness.run(90)
    assert harness.fabric.delayed == []
    assert harness.fabric.items == []


def test_a_device_is_not_ready_until_it_is_verified() -> None:
    harness, uid = with_claim()
    harness.fabric.unverified = True
    harness.run(60)
    assert harness.server.status(uid, GPU, READY) == "False"
    assert harness.server.reason(uid, GPU, READY) == "NotVerified"
    assert "link is not up" in str(harness.server.claims[uid].conditions)
    harness.fabric.unverified = False
    harness.run(20)
    assert harness.server.status(uid, GPU, READY) == "True"


def test_the_operator_recovers_from_a_lost_request_a_bug_and_a_double_attachment() -> None:
    harness, uid = with_claim()
    harness.fabric.faults.extend(["lose", "crash", "twice"])
    harness.run(30)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    assert "KeyError" not in str(harness.server.claims[uid].conditions), (
        "unexpected errors are only logged"
    )


def test_conditions_of_others_are_kept() -> None:
    harness = SimulationHarness()
    uid = harness.server.allocate("c", result("gpu-0", EXTERNAL))
    harness.server.set(uid, GPU, EXTERNAL, "False")
    external = harness.server.claims[uid].conditions[GPU, None, EXTERNAL]
    harness.server.before_apply = lambda: harness.server.set(uid, GPU, "example.com/other", "True")
    harness.run(1)
    harness.server.before_apply = lambda: None
    harness.run(30)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.server.claims[uid].conditions[GPU, None, EXTERNAL] == external
    assert harness.server.status(uid, GPU, "example.com/other") == "True"
    assert all(EXTERNAL not in statuses for _, _, statuses in harness.server.writes)


def test_a_condition_set_by_another_field_manager_is_not_overwritten() -> None:
    harness, uid = with_claim(Limits(deadline=60.0))
    harness.server.set(uid, GPU, READY, "Unknown")
    harness.run(50)
    assert harness.server.status(uid, GPU, READY) == "Unknown"
    assert reasons(harness).count("DeviceConditionConflict") == 1
    harness.run(20)
    assert harness.server.status(uid, GPU, READY) == "Unknown"
    assert harness.server.status(uid, GPU, FAILED) == "True", "the claim does not wait forever"
    assert harness.server.reason(uid, GPU, FAILED) == "ConditionNotWritten"
    assert not harness.server.rules
    assert harness.fabric.items == []


@pytest.mark.parametrize("attaches", [True, False])
@pytest.mark.parametrize(
    ("error", "events"),
    [(ApiInvalid("400: no"), 1), (ApiForbidden("403"), 1), (ApiUnavailable("500: webhook"), 0)],
)
def test_a_refused_write_has_one_event_and_taints_no_sound_device(error, events, attaches):
    harness, _ = with_claim(Limits(deadline=60.0))
    harness.fabric.unverified = not attaches
    harness.server.before_apply = Mock(side_effect=error)
    harness.run(70)
    assert reasons(harness).count("DeviceConditionRefused") == events
    assert bool(harness.server.rules) is not attaches
    assert harness.fabric.items == []


def test_a_condition_of_others_keeps_an_attachment_pending():
    harness = SimulationHarness()
    uid = harness.server.allocate("c", result("gpu-0", EXTERNAL))
    oldest = f"oldest_pending_seconds/{DRIVER}"
    harness.run(120)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.metrics[oldest] == pytest.approx(120, abs=2)
    harness.server.set(uid, GPU, EXTERNAL, "True")
    harness.run(2)
    assert harness.metrics[oldest] == 0


def test_a_failed_device_without_a_failure_condition_is_not_ready() -> None:
    harness = SimulationHarness()
    harness.fabric.broken.add(GPU)
    uid = harness.server.allocate("c", result("gpu-0", failures=()))
    harness.run(30)
    assert harness.server.status(uid, GPU, READY) == "False"
    assert harness.server.reason(uid, GPU, READY) == "PortDown"
    assert len(harness.server.rules) == 1


def test_all_shares_of_a_device_have_the_same_conditions() -> None:
    harness = SimulationHarness()
    uid = harness.server.allocate("c", result("gpu-0", share="s1"), result("gpu-0", share="s2"))
    harness.run(10)
    found = {
        share: condition.status
        for (_, share, kind), (condition, _) in harness.server.claims[uid].conditions.items()
        if kind == READY
    }
    assert found == {"s1": "True", "s2": "True"}
    assert len(harness.fabric.items) == 1


def test_the_transition_time_changes_with_the_status_only() -> None:
    harness, uid = with_claim()
    harness.fabric.latency = 40.0
    harness.run(1)
    began = harness.server.claims[uid].conditions[GPU, None, READY][0]
    harness.run(20)
    later = harness.server.claims[uid].conditions[GPU, None, READY][0]
    assert later.message != began.message
    assert later.last_transition_time == began.last_transition_time
    harness.run(30)
    ready = harness.server.claims[uid].conditions[GPU, None, READY][0]
    assert (ready.status, ready.last_transition_time) != ("False", began.last_transition_time)
    assert ready.last_transition_time != began.last_transition_time


def test_an_outdated_cache_does_not_affect_another_allocation() -> None:
    harness, uid = with_claim()
    harness.run_due()
    # Another device and node are allocated, but the operator has not received the event yet.
    moved = harness.server.claims[uid].claim
    harness.clock.seconds += 10
    harness.server.claims[uid].claim = replace(
        moved, results=(result("gpu-1"),), node="node-2", allocated_at=harness.clock.now()
    )
    harness.server.claims[uid].conditions.clear()
    harness.server.claims[uid].version += 1000
    harness.run(30)
    assert harness.server.status(uid, device("gpu-1"), READY) == "True"
    assert harness.server.status(uid, GPU, READY) == ""
    assert [(i.device, i.node) for i in harness.fabric.items] == [(device("gpu-1"), "node-2")]


def test_a_device_is_attached_to_the_new_node_of_its_claim() -> None:
    harness, uid = with_claim()
    harness.run(10)
    harness.server.deallocate(uid)
    harness.server.allocate("c", result("gpu-0"), node="node-2")
    harness.run(30)
    assert harness.fabric.attached(GPU) == [(uid, "node-2")]
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_device_is_attached_after_it_was_detached_from_another_claim() -> None:
    harness = SimulationHarness()
    first = harness.server.allocate("a", result("gpu-0"))
    harness.run(10)
    harness.fabric.faults.extend(["lose"] * 3)
    harness.server.deallocate(first)
    second = harness.server.allocate("b", result("gpu-0"))
    harness.run(60)
    assert harness.fabric.attached(GPU) == [(second, "node-1")]
    assert harness.server.status(second, GPU, READY) == "True"


def test_no_device_is_detached_while_the_api_server_is_unavailable() -> None:
    harness, uid = with_claim()
    harness.run(10)
    harness.server.down = True
    # After a restart, before the claim is in the cache.
    harness.restart()
    harness.controller.remove("resourceclaims", [uid])
    harness.run(100)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    harness.server.down = False
    harness.run(30)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_lost_attachment_is_restored_and_reported() -> None:
    harness, uid = with_claim()
    harness.run(10)
    for losses in (1, 2):
        harness.fabric.items.clear()
        harness.run(60)
        assert harness.fabric.attached(GPU) == [(uid, "node-1")]
        assert reasons(harness).count("DeviceAttachmentLost") == losses
    harness.fabric.calls.clear()
    harness.server.touch(uid)
    harness.run(60)
    assert harness.fabric.calls == []


def test_a_device_is_tainted_if_a_node_agent_reports_a_failure() -> None:
    harness = SimulationHarness()
    harness.fabric.EXTERNAL_CONDITIONS = (EXTERNAL, "example.com/agent-failed")
    harness.restart()
    both = (FAILED, "example.com/agent-failed")
    uid = harness.server.allocate("a", result("gpu-0", EXTERNAL, failures=both))
    harness.run(1)
    harness.server.set(uid, GPU, "example.com/agent-failed", "True")
    harness.run(10)
    harness.server.set(uid, GPU, EXTERNAL, "False")
    harness.run(1)
    assert len(harness.server.rules) == reasons(harness).count("DeviceTainted") == 1
    assert harness.server.status(uid, GPU, READY) == "False"
    assert harness.server.status(uid, GPU, FAILED) == ""
    harness.server.deallocate(uid)
    harness.run(5)
    assert harness.fabric.items == []


def test_a_failure_that_a_node_agent_reports_for_an_attached_device_taints_it_at_once() -> None:
    harness = SimulationHarness()
    uid = harness.server.allocate("c", result("gpu-0", failures=(FAILED, EXTERNAL)))
    harness.run(5)
    harness.server.set(uid, GPU, EXTERNAL, "True")
    harness.run_due()
    assert len(harness.server.rules) == 1


def test_a_missing_permission_does_not_cause_many_requests() -> None:
    harness = SimulationHarness()
    harness.server.forbidden = True
    tries: list[float] = []
    harness.server.before_apply = lambda: tries.append(harness.clock.seconds)
    harness.server.allocate("a", result("gpu-0"))
    with structlog.testing.capture_logs() as logs:
        harness.run(300)
    assert len(tries) < 40
    (missing,) = (line for line in logs if line["event"] == "missing RBAC permission")
    assert "resourceclaims/status" in missing["permission"]
    harness.server.forbidden = False
    harness.run(40)
    assert "DeviceAttached" in reasons(harness)


def test_only_the_leader_attaches_and_a_new_leader_continues() -> None:
    harness = SimulationHarness()
    harness.leading = False
    uid = harness.server.allocate("a", result("gpu-0"))
    harness.run(10)
    assert harness.fabric.calls == []
    harness.leading = True
    harness.run(2)
    harness.restart()
    harness.run(10)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert len(harness.fabric.items) == 1


def test_only_devices_with_conditions_of_the_attacher_are_attached() -> None:
    harness = SimulationHarness()
    other = result("gpu-9", driver=DriverName("other.example.com"))
    external = replace(result("gpu-8"), binding_conditions=(EXTERNAL,))
    plain = replace(result("gpu-7"), binding_conditions=())
    uid = harness.server.allocate("a", other, external, plain, result("gpu-0"))
    harness.run(10)
    assert {call[2].device for call in harness.fabric.calls} == {"gpu-0"}
    assert {key[0] for key in harness.server.claims[uid].conditions} == {GPU}


def test_a_hundred_claims_at_once() -> None:
    harness = SimulationHarness()
    uids = [harness.server.allocate(f"c-{i}", result(f"gpu-{i}")) for i in range(100)]
    harness.run(10)
    for i, uid in enumerate(uids):
        assert harness.server.status(uid, device(f"gpu-{i}"), READY) == "True"
    assert harness.metrics["attachments/fabric.example.com/ready"] == 100
    assert len(harness.server.writes) == 200


def test_a_new_claim_with_the_same_name_is_another_claim() -> None:
    harness, uid = with_claim()
    harness.run(10)
    harness.server.delete_claim(uid)
    successor = harness.server.allocate("c", result("gpu-1"), uid="uid-new")
    harness.run(20)
    assert [(i.owner.uid, i.device.device) for i in harness.fabric.items] == [(successor, "gpu-1")]


def test_a_condition_without_a_share_does_not_count_for_a_shared_device() -> None:
    harness = SimulationHarness()
    claim = harness.server.allocate("c", result("gpu-0", share="s1"))
    harness.server.set(claim, GPU, READY, "True")
    harness.run(10)
    assert ("s1", READY) in {(s, k) for _, s, k in harness.server.claims[claim].conditions}


def test_a_device_that_is_verified_after_the_deadline_is_not_ready() -> None:
    harness, uid = with_claim(Limits(deadline=60.0))

    def slow() -> None:
        harness.clock.seconds += 100.0

    harness.fabric.while_verifying = slow
    harness.run(200)
    assert harness.server.status(uid, GPU, READY) != "True"
    assert harness.server.status(uid, GPU, FAILED) == "True"
    assert harness.fabric.items == []


def test_a_device_that_has_failed_during_verification_is_not_ready() -> None:
    harness, uid = with_claim()
    harness.fabric.while_verifying = lambda: harness.server.set(uid, GPU, FAILED, "True")
    harness.run(60)
    assert harness.server.status(uid, GPU, READY) != "True"
    assert harness.fabric.items == []


def test_a_device_that_was_allocated_to_another_node_during_verification_is_not_ready() -> None:
    harness, uid = with_claim()

    def move() -> None:
        harness.fabric.while_verifying = lambda: None
        harness.server.deallocate(uid)
        harness.server.allocate("c", result("gpu-0"), node="node-2")

    harness.fabric.while_verifying = move
    wrong: list[str] = []

    def check(found: str, where: object, statuses: dict[str, str]) -> None:
        node = harness.server.claims[found].claim.node
        if statuses.get(READY) == "True" and harness.fabric.attached(GPU) != [(found, node)]:
            wrong.append(node)

    harness.server.after_apply = check
    harness.run(60)
    assert wrong == []
    assert harness.fabric.attached(GPU) == [(uid, "node-2")]
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_claim_fails_even_if_the_device_cannot_be_tainted() -> None:
    harness, uid = with_claim()
    harness.fabric.broken.add(GPU)
    harness.server.rules_down = True
    harness.run(30)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    assert not harness.server.rules


def test_an_expired_taint_that_cannot_be_deleted_is_deleted_later() -> None:
    harness, _ = with_claim()
    harness.fabric.broken.add(GPU)
    harness.run(5)
    harness.server.down = True
    harness.run(100)
    assert harness.server.rules
    harness.server.down = False
    harness.run(100)
    assert not harness.server.rules


def test_a_detach_that_takes_time_is_followed_to_its_end() -> None:
    harness, uid = with_claim()
    harness.run(5)
    harness.fabric.detach = Mock(side_effect=[AttachProgress(False)] * 3 + [AttachProgress(True)])
    harness.server.deallocate(uid)
    harness.run(2)
    assert "DeviceDetached" not in reasons(harness)
    harness.run(2)
    assert reasons(harness)[-1] == "DeviceDetached"


def test_a_write_of_a_condition_follows_retry_after() -> None:
    harness, uid = with_claim()
    harness.run(1)
    harness.server.before_apply = Mock(side_effect=[ApiUnavailable("503", 8.0), None])
    harness.run(9)
    assert harness.server.status(uid, GPU, READY) == "False"
    harness.run(1)
    assert harness.server.status(uid, GPU, READY) == "True"


@pytest.mark.parametrize("answer", [False, AttachProgress(False)])
def test_a_verification_that_returns_no_is_repeated(answer) -> None:
    attacher = TimeLimitedAttacher(Mock(verify=lambda *_: answer))
    with pytest.raises(RetryLater, match="returned"):
        attacher.verify(Mock(), 60.0)


def test_a_long_retry_after_does_not_delay_a_failure_beyond_the_schedulers_timeout() -> None:
    harness, uid = with_claim()
    harness.fabric.latency = 700.0
    harness.run(539)
    harness.server.before_apply = Mock(side_effect=[ApiUnavailable("503", 120.0), None])
    harness.run(60)
    assert harness.server.status(uid, GPU, FAILED) == "True"


def test_a_verification_may_return_that_it_is_done() -> None:
    attacher = TimeLimitedAttacher(Mock(verify=lambda *_: AttachProgress(True)))
    attacher.verify(Mock(), 60.0)


def test_calls_that_hang_take_a_limited_number_of_threads() -> None:
    end = threading.Event()
    owner = AttachmentOwner(CLUSTER, "ns", "c", "uid")
    attacher = TimeLimitedAttacher(Mock(detach=lambda *_: end.wait(60)))
    with structlog.testing.capture_logs() as late_ends:
        for number in range(256):
            with pytest.raises(RetryLater, match="not returned within its timeout"):
                attacher.detach(device(f"hanging-{number}"), owner, 0)
        with pytest.raises(RetryLater, match="256 attacher calls are hanging"):
            attacher.detach(GPU, owner, 0)
        end.set()
        wait_for("all calls have ended", lambda: len(late_ends) == 256)


def test_the_attachers_progress_is_written_once_for_each_message() -> None:
    harness, uid = with_claim()
    harness.fabric.attach = lambda *_: AttachProgress(False, "training the link")
    harness.fabric = TimeLimitedAttacher(harness.fabric)
    harness.restart()
    harness.run(25)
    assert harness.server.message(uid, GPU, READY) == "training the link"
    assert len(harness.server.writes) == 1


def test_an_attachment_that_appears_after_the_failure_is_detached() -> None:
    harness, uid = with_claim(Limits(deadline=30.0))
    harness.fabric.latency = 100.0
    harness.fabric.faults.append("late")
    harness.run(40)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    harness.run(50)
    assert harness.fabric.delayed == []
    assert harness.fabric.items == []


def test_a_device_without_binding_conditions_stays_attached_until_its_claim_ends() -> None:
    harness = SimulationHarness()
    uid = harness.server.allocate("c", replace(result("gpu-0"), binding_conditions=()))
    harness.fabric.items.append(Item(GPU, "node-1", AttachmentOwner(CLUSTER, "ns", "c", uid), 0.0))
    harness.run(60)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    harness.server.deallocate(uid)
    harness.run(20)
    assert harness.fabric.items == []


@pytest.mark.parametrize("owner", ["c", "ended"])
def test_a_second_attachment_of_a_ready_device_is_removed_without_a_warning(owner: str) -> None:
    harness = SimulationHarness()
    harness.server.allocate("c", result("gpu-0"), uid="c")
    harness.run(10)
    second = Item(GPU, "node-2", AttachmentOwner(CLUSTER, "ns", owner, owner), 0.0)
    harness.fabric.items.append(second)
    harness.run(20)
    assert harness.fabric.attached(GPU) == [("c", "node-1")]
    assert "DeviceAttachmentLost" not in reasons(harness)


def test_a_leftover_on_another_node_makes_way_for_a_ready_claim_after_a_restart() -> None:
    harness, uid = with_claim()
    harness.run(10)
    ended = AttachmentOwner(CLUSTER, "ns", "ended", "uid-ended")
    harness.fabric.items = [Item(GPU, "node-2", ended, 0.0)]
    harness.restart()
    harness.run(30)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]


def test_restoring_an_attachment_is_followed_to_its_end() -> None:
    harness, _ = with_claim()
    harness.run(10)
    harness.fabric.items.clear()
    harness.run(30)
    (restored,) = harness.fabric.items
    last_call_at, _, _ = harness.fabric.calls[-1]
    assert last_call_at >= restored.ready_at


def test_a_detach_that_is_stuck_does_not_hide_the_loss_of_another_device() -> None:
    harness, ended = with_claim()
    running = harness.server.allocate("running", result("gpu-1"))
    harness.run(10)
    harness.fabric.detach = lambda *_: AttachProgress(False)
    harness.server.deallocate(ended)
    harness.fabric.items = [item for item in harness.fabric.items if item.device == GPU]
    harness.run(30)
    assert harness.fabric.attached(device("gpu-1")) == [(running, "node-1")]


def test_each_device_of_a_claim_goes_to_the_attacher_of_its_driver() -> None:
    harness = SimulationHarness()
    network = harness.add_other_driver()
    uid = harness.server.allocate("c", result("nic-0", driver=OTHER_DRIVER), result("gpu-0"))
    harness.run(60)
    assert [item.device for item in harness.fabric.items] == [GPU]
    assert [item.device for item in network.items] == [device("nic-0", OTHER_DRIVER)]
    assert "DeviceAttachmentLost" not in reasons(harness)
    harness.server.deallocate(uid)
    harness.run(1)
    assert harness.fabric.items == network.items == []


def test_a_device_of_another_driver_does_not_hide_a_lost_attachment() -> None:
    harness = SimulationHarness()
    harness.add_other_driver()
    uid = harness.server.allocate("c", result("nic-0", driver=OTHER_DRIVER), result("gpu-0"))
    harness.run(10)
    harness.fabric.items.clear()
    harness.run(30)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]


def test_a_former_leader_leaves_the_detach_to_its_successor() -> None:
    harness, uid = with_claim()
    harness.run(10)
    harness.leading = False
    harness.fabric.calls.clear()
    harness.server.deallocate(uid)
    harness.run(5)
    harness.fabric.items.clear()  # by the successor
    harness.leading = True
    harness.run(30)
    assert harness.fabric.calls == []


def test_one_failure_taints_once_although_its_report_is_repeated() -> None:
    harness, _ = with_claim()
    harness.fabric.broken.add(GPU)
    harness.server.forbidden = True
    harness.run(30)
    assert reasons(harness).count("DeviceTainted") == 1


def test_a_taint_that_is_refused_for_a_moment_still_precedes_the_failure() -> None:
    harness, uid = with_claim()
    harness.fabric.broken.add(GPU)
    harness.server.rules_down = True
    harness.run(0.5)
    assert harness.server.status(uid, GPU, FAILED) == ""
    harness.server.rules_down = False
    harness.run(2)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    (rule,) = harness.server.rules
    assert harness.notes["DeviceTainted"].endswith(f"for 60 s by DeviceTaintRule {rule}")


def test_without_the_right_to_taint_the_claim_fails_at_once() -> None:
    harness, uid = with_claim()
    harness.fabric.broken.add(GPU)
    harness.server.create = Mock(side_effect=ApiForbidden("403"))
    harness.run(0.5)
    assert harness.server.status(uid, GPU, FAILED) == "True"
    assert harness.notes["DeviceTainted"] == f"the next attempt to attach {GPU} starts in 60 s"


def test_each_taint_expires_at_its_own_time() -> None:
    harness = SimulationHarness()
    for name, seconds in (("long", 900), ("short", 30)):
        harness.server.create(TemporaryTaint(device(name), T0 + timedelta(seconds=seconds)))
    harness.run(60)
    assert [taint.device.device for taint in harness.server.rules.values()] == ["long"]


def test_a_taint_whose_expiry_an_administrator_has_removed_stays() -> None:
    harness, _ = with_claim()
    harness.fabric.broken.add(GPU)
    harness.run(5)
    (taint,) = harness.server.rules.values()
    rule = taint_rule(taint)
    metadata = replace(rule.metadata, uid=f"uid of {taint.name}")
    spec = replace(rule.spec, taint=replace(rule.spec.taint, value="until-repaired"))
    harness.controller.update(replace(rule, metadata=metadata, spec=spec))
    harness.run(120)
    assert list(harness.server.rules) == [taint.name]


def test_a_write_that_meets_another_change_of_the_claim_is_repeated_at_once() -> None:
    harness, uid = with_claim()

    def change_a_label() -> None:
        harness.server.before_apply = Mock()
        harness.server.touch(uid)

    harness.server.before_apply = change_a_label
    harness.run_due()
    assert harness.server.reason(uid, GPU, READY) == "Attaching"
    assert harness.metrics["claim_condition_writes_total/waiting/conflict"] == 1


@pytest.mark.parametrize(
    ("refused_from", "latency"),
    [pytest.param(0, 100.0, id="progress"), pytest.param(1, 3.0, id="ready")],
)
def test_each_allocation_with_a_refused_write_has_an_event(refused_from, latency) -> None:
    harness = SimulationHarness()
    harness.fabric.latency = latency
    for node in ("node-1", "node-2"):
        harness.server.forbidden = False
        harness.server.allocate("c", result("gpu-0"), node=node)
        if refused_from:
            harness.run(refused_from)
        harness.server.forbidden = True
        harness.run(5)
    assert reasons(harness).count("DeviceConditionRefused") == 2


@pytest.mark.parametrize(
    ("error", "verb"), [(ApiForbidden("403"), "patch"), (UpdateForbidden("403"), "update")]
)
def test_the_log_names_the_verb_that_the_operator_lacks(error, verb) -> None:
    harness, _ = with_claim()
    harness.server.before_apply = Mock(side_effect=error)
    with structlog.testing.capture_logs() as logs:
        harness.run(5)
    (permission,) = (line["permission"] for line in logs if "permission" in line)
    assert f"arbitrary-node:{verb} on resourceclaims/driver" in permission


def test_a_withdrawal_counts_if_only_the_next_allocation_is_seen() -> None:
    harness = SimulationHarness()
    harness.fabric.latency = 100.0
    for _ in range(3):
        harness.server.allocate("c", result("gpu-0"))
        harness.run(5)
    assert reasons(harness).count("DeviceAllocationWithdrawn") == 1


def test_withdrawals_count_again_after_an_allocation_that_has_failed() -> None:
    harness = SimulationHarness()
    harness.fabric.latency = 100.0
    harness.fabric.broken.add(device("broken"))
    for name in ("broken", "gpu-0", "gpu-0"):
        uid = harness.server.allocate("c", result(name))
        harness.run(5)
        harness.server.deallocate(uid)
        harness.run(5)
    assert reasons(harness).count("DeviceAllocationWithdrawn") == 1


@pytest.mark.parametrize("state", ["ready", "failed without a failure condition", "delayed"])
def test_the_end_of_an_allocation_that_is_not_being_attached_is_no_withdrawal(state) -> None:
    harness = SimulationHarness()
    if state != "ready":
        harness.fabric.broken.add(GPU)
    pause = 300 if state == "failed without a failure condition" else 1
    for _ in range(3):
        uid = harness.server.allocate("c", result("gpu-0", failures=()))
        harness.run(5)
        harness.server.deallocate(uid)
        harness.run(pause)
    assert "DeviceAllocationWithdrawn" not in reasons(harness)


CHANGES = {
    "new claim": lambda harness, _: harness.server.allocate("new", result("gpu-1")),
    "deallocation": lambda harness, uid: harness.server.deallocate(uid),
    "deletion": lambda harness, uid: harness.server.delete_claim(uid),
    "taint": lambda harness, uid: harness.controller.note_taints([uid]),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_ends_the_pause_of_the_controller(change: str) -> None:
    harness, uid = with_claim()
    harness.run(10)
    assert not harness.is_woken
    CHANGES[change](harness, uid)
    harness.deliver()
    assert harness.is_woken
