"""A device is not free until it is detached. Virtual time."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from dra_core.model.taints import DeviceToleration
from dra_operator.api import AttachProgress, RetryLater
from dra_testing.operator.attaching_simulation import (
    DRIVER,
    FAILED,
    OTHER_DRIVER,
    READY,
    SimulationHarness,
    device,
    result,
)

GPU = device("gpu-0")
WHOLE = result("gpu-0")
WIPE = 120
DAY = 86400
AGE = f"oldest_detaching_seconds/{DRIVER}"


@pytest.fixture
def harness():
    made = SimulationHarness()
    made.fabric.wipe_seconds = WIPE
    return made


def use(harness, name="first", wanted=WHOLE):
    uid = harness.server.allocate(name, wanted)
    harness.run(5)
    assert harness.server.status(uid, wanted.device_id, READY) == "True"
    return uid


def end_a_claim(harness, seconds=0):
    """Its device is being wiped afterwards."""
    harness.server.deallocate(use(harness))
    harness.run(seconds)
    harness.fabric.calls.clear()


def attach_calls(harness):
    return [call for call in harness.fabric.calls if call[1:] == ("attach", GPU)]


def change_leader(harness, how):
    if how == "restart":
        harness.restart()
    if how == "new term":
        harness.leading = False
        harness.run(0)
        harness.leading = True


LEADERS = pytest.mark.parametrize("leader", ["same", "restart", "new term"])

# -- the hold


def test_a_slow_detach_holds_its_device_from_the_tenth_second_until_it_is_done(harness):
    end_a_claim(harness, 9)
    assert harness.held() == []
    harness.run(1)
    assert harness.held() == ["gpu-0"]
    harness.run(WIPE - 11)
    assert harness.held() == ["gpu-0"]
    harness.run(1)
    assert harness.server.rules == {}


def test_a_hold_ends_with_the_detach_although_its_value_is_a_later_time(harness):
    harness.fabric.wipe_seconds = 15
    end_a_claim(harness, 15)
    assert harness.server.rules == {}
    assert harness.metrics["temporary_taints_total/tainted"] == 1


def test_a_failing_detach_holds_its_device(harness):
    harness.fabric.detach = Mock(side_effect=RetryLater("no response"))
    end_a_claim(harness, 10)
    assert harness.held() == ["gpu-0"]


def test_a_detach_whose_call_hangs_holds_its_device(harness):
    held_during_the_call = []

    def hang(*_):
        harness.run(10)
        held_during_the_call.extend(harness.held())
        return AttachProgress(True)

    harness.fabric.detach = hang
    end_a_claim(harness)
    assert held_during_the_call == ["gpu-0"]


def test_the_device_of_a_failed_claim_is_held_until_it_is_detached(harness):
    harness.server.allocate("first", WHOLE)
    harness.run(1)
    harness.fabric.faults.append("fail")
    harness.run(100)
    assert harness.held() == ["gpu-0"]
    harness.run(30)
    assert harness.held() == []


@LEADERS
@pytest.mark.parametrize("can_list", [True, False])
def test_the_same_rule_stays_through_a_change_of_leader(harness, leader, can_list):
    end_a_claim(harness, 80)
    rules = dict(harness.server.rules)
    if not can_list:
        harness.fabric.list_attachments = Mock(side_effect=RetryLater("no response"))
    change_leader(harness, leader)
    harness.run(30)
    assert harness.server.rules == rules != {}


def test_a_hold_that_cannot_be_created_is_tried_again(harness):
    harness.server.rules_down = True
    end_a_claim(harness, 20)
    harness.server.rules_down = False
    harness.run(30)
    assert harness.held() == ["gpu-0"]


def test_a_deleted_hold_returns(harness):
    end_a_claim(harness, 20)
    (name,) = harness.server.rules
    harness.server.delete(name, f"uid of {name}")
    harness.run(0)
    assert harness.held() == ["gpu-0"]


def test_an_operator_without_the_attacher_leaves_the_hold_for_a_day(harness):
    end_a_claim(harness, 10)
    harness.restart(attaching=False)
    harness.run(DAY + 59)
    assert harness.held() == ["gpu-0"]
    harness.run(1)
    assert harness.held() == []


def test_a_share_that_ends_beside_another_holds_nothing(harness):
    use(harness, "stays", result("gpu-0", share="a"))
    harness.server.deallocate(use(harness, "ends", result("gpu-0", share="b")))
    harness.run(30)
    assert harness.metrics["temporary_taints_total/tainted"] == 0


def test_a_gauge_has_the_age_of_the_oldest_detach(harness):
    second = use(harness, "second", result("gpu-1"))
    end_a_claim(harness, 50)
    harness.server.deallocate(second)
    harness.run(50)
    assert harness.metrics[AGE] == 100
    harness.run(WIPE)
    assert harness.metrics[AGE] == 0


# -- a claim that has got the device meanwhile


@pytest.mark.parametrize("name", ["first", "second"])
def test_a_waiting_claim_fails_once_the_device_is_held(harness, name):
    end_a_claim(harness)
    uid = harness.server.allocate(name, WHOLE)
    harness.run(9)
    assert harness.server.reason(uid, GPU, READY) == "Detaching"
    harness.run(2)
    assert harness.server.reason(uid, GPU, FAILED) == "AttachedForOtherClaim"
    assert [taint.is_hold for taint in harness.server.rules.values()] == [True]


TOLERANT = replace(WHOLE, tolerations=(DeviceToleration(operator="Exists"),))
WAITING = {
    "another device": (WHOLE, result("gpu-1")),
    "another attacher's device": (WHOLE, result("nic-0", driver=OTHER_DRIVER)),
    "a toleration": (TOLERANT,),
    "admin access": (result("gpu-0", admin=True),),
    "no failure condition": (result("gpu-0", failures=()),),
}


@pytest.mark.parametrize("having", WAITING)
def test_a_claim_that_would_gain_nothing_by_failing_waits_for_the_detach(harness, having):
    end_a_claim(harness)
    uid = harness.server.allocate("second", *WAITING[having])
    harness.run(WIPE - 1)
    assert attach_calls(harness) == []
    harness.run(6)
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_device_without_binding_conditions_does_not_keep_a_claim_waiting(harness):
    end_a_claim(harness)
    local = replace(result("cpu", driver=OTHER_DRIVER), binding_conditions=())
    uid = harness.server.allocate("second", WHOLE, local)
    harness.run(11)
    assert harness.server.reason(uid, GPU, FAILED) == "AttachedForOtherClaim"


def test_at_the_deadline_a_held_device_is_not_blamed(harness):
    harness.fabric.wipe_seconds = DAY
    end_a_claim(harness)
    uid = harness.server.allocate("second", *WAITING["another device"])
    harness.run(541)
    assert harness.server.reason(uid, GPU, FAILED) == "AttachedForOtherClaim"
    assert [taint.is_hold for taint in harness.server.rules.values()] == [True]


def test_without_rules_a_claim_waits_until_the_deadline(harness):
    harness.server.rules_served = False
    harness.fabric.wipe_seconds = DAY
    end_a_claim(harness)
    uid = harness.server.allocate("second", WHOLE)
    harness.run(539)
    assert harness.server.status(uid, GPU, FAILED) == ""
    harness.run(2)
    assert harness.server.reason(uid, GPU, FAILED) == "AttachTimedOut"


def test_a_claim_that_only_waited_gets_no_event_of_a_detach(harness):
    end_a_claim(harness)
    uid = harness.server.allocate("second", WHOLE)
    harness.run(3)
    harness.server.delete_claim(uid)
    harness.run(WIPE)
    assert [name for name, reason in harness.events if reason == "DeviceDetached"] == ["first"]


# -- no attach during a detach


@LEADERS
@pytest.mark.parametrize("is_seen", [True, False], ids=["allocation seen", "unseen"])
@pytest.mark.parametrize("node", ["node-1", "node-2"])
@pytest.mark.parametrize("name", ["first", "second"])
def test_attach_is_not_called_before_the_detach_is_done(harness, name, node, is_seen, leader):
    end_a_claim(harness, 2)
    uid = harness.server.allocate(name, TOLERANT, node=node)
    if is_seen:
        harness.run(2)
    change_leader(harness, leader)
    harness.run(WIPE - 5)
    assert attach_calls(harness) == []
    harness.run(10)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert harness.fabric.attached(GPU) == [(uid, node)]


@pytest.mark.parametrize("is_seen", [True, False], ids=["allocation seen", "unseen"])
def test_a_new_leader_that_cannot_list_finishes_the_detach_first(harness, is_seen):
    end_a_claim(harness, 2)
    harness.server.allocate("first", TOLERANT)
    if is_seen:
        harness.run(2)
    harness.fabric.list_attachments = Mock(side_effect=RetryLater("no response"))
    harness.restart()
    harness.run(60)
    assert attach_calls(harness) == []


@pytest.mark.parametrize("seconds", [1, 600], ids=["before the deadline", "after it"])
@pytest.mark.parametrize("is_down", [True, False], ids=["operator down", "running"])
def test_a_bound_pod_keeps_its_device_if_its_conditions_are_erased(harness, is_down, seconds):
    uid = use(harness)
    harness.bound.add(uid)
    harness.restart()
    harness.run(seconds)
    harness.server.claims[uid].conditions.clear()
    harness.server.touch(uid)
    if is_down:
        harness.restart()
    harness.run(30)
    assert harness.fabric.wipes == {}
    assert harness.server.status(uid, GPU, READY) == "True"


def test_the_failing_detach_of_a_claim_that_was_turned_away_affects_no_other(harness):
    use(harness, "running", result("gpu-0", share="a"))
    harness.fabric.detach = Mock(side_effect=RetryLater("node-2 is unreachable"))
    away = harness.server.allocate("away", result("gpu-0", share="b"), node="node-2")
    harness.run(2)
    harness.server.deallocate(away)
    harness.run(70)
    assert harness.held() == []
    use(harness, "later", result("gpu-0", share="c"))


def test_a_device_is_not_blamed_for_the_time_that_its_wipe_took(harness):
    harness.fabric.wipe_seconds = 450
    end_a_claim(harness)
    harness.fabric.latency = 120
    uid = harness.server.allocate("second", TOLERANT)
    harness.run(541)
    assert harness.server.reason(uid, GPU, FAILED) == "AttachedForOtherClaim"


def test_a_new_leader_keeps_the_hold_of_a_device_that_its_claim_has_got_again(harness):
    end_a_claim(harness, 80)
    harness.server.allocate("first", TOLERANT)
    rules = dict(harness.server.rules)
    harness.restart()
    harness.run(5)
    assert harness.server.rules == rules


def test_a_new_leader_that_cannot_list_still_attaches(harness):
    harness.fabric.list_attachments = Mock(side_effect=RetryLater("no response"))
    uid = harness.server.allocate("first", WHOLE)
    harness.run(4)
    assert harness.server.status(uid, GPU, READY) == "True"


def test_a_new_leader_continues_an_attach_that_followed_a_detach(harness):
    harness.fabric.wipe_seconds = 3
    end_a_claim(harness)
    uid = harness.server.allocate("first", WHOLE)
    harness.run(4)
    harness.restart()
    harness.fabric.calls.clear()
    harness.run(3)
    assert harness.server.status(uid, GPU, READY) == "True"
    assert "detach" not in [method for _, method, _ in harness.fabric.calls]


def test_a_new_leader_does_not_detach_a_device_that_its_cache_wrongly_shows_as_waiting(harness):
    uid = use(harness)
    harness.restart()
    harness.controller.update(harness.server.claims[uid].claim)
    harness.run(30)
    assert harness.fabric.wipes == {}


def test_the_former_leader_does_not_make_a_device_ready_that_the_new_one_detaches(harness):
    harness.fabric.latency = 0
    attach = harness.fabric.attach
    harness.fabric.attach = lambda *arguments: attach(*arguments) and attach(*arguments)
    uid = harness.server.allocate("first", WHOLE)

    def take_over():
        harness.fabric.while_verifying = lambda: None
        harness.restart()
        harness.run(0)

    harness.fabric.while_verifying = take_over
    harness.run(5)
    assert GPU in harness.fabric.wipes
    assert harness.server.status(uid, GPU, READY) == "False"


# -- drains


@LEADERS
def test_a_drained_device_is_held_from_the_drain_until_the_detach(harness, leader):
    uid = use(harness)
    harness.drain(GPU)
    assert harness.is_woken
    harness.run(100)
    rules = dict(harness.server.rules)
    harness.server.deallocate(uid)
    harness.run(2)
    change_leader(harness, leader)
    harness.run(WIPE - 3)
    assert harness.server.rules == rules != {}
    harness.run(2)
    assert harness.held() == []


def test_a_drain_that_begins_during_a_detach_gets_its_hold_at_once(harness):
    end_a_claim(harness, 1)
    harness.drain(GPU)
    harness.run(0)
    assert harness.held() == ["gpu-0"]


def test_a_drain_holds_only_attached_devices(harness):
    use(harness)
    use(harness, "other", result("gpu-1"))
    harness.drain(GPU)
    harness.drain(device("gpu-2"))
    harness.run(0)
    assert harness.held() == ["gpu-0"]


def test_the_hold_ends_with_the_drain(harness):
    use(harness)
    harness.drain(GPU)
    harness.run(1)
    harness.undrain()
    harness.run(0)
    assert harness.held() == []


def test_a_monitor_does_not_keep_the_hold(harness):
    use(harness, "monitor", result("gpu-0", admin=True))
    uid = use(harness)
    harness.drain(GPU)
    harness.run(1)
    harness.server.deallocate(uid)
    harness.run(0)
    assert harness.held() == []
