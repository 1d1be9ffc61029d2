"""A device is detached between exclusive claims, in any order of their events. Virtual time."""

from dataclasses import replace

import pytest

from dra_testing.operator.attaching_simulation import READY, SimulationHarness, device, result

GPU = device("gpu-0")


@pytest.fixture
def harness():
    made = SimulationHarness()
    made.detached = []
    made.fabric.on_removal = lambda item: made.detached.append(item.owner.name)
    return made


def allocate(harness, name, node="node-1", **access):
    uid = harness.server.allocate(name, result("gpu-0", **access), node=node)
    harness.run(20)
    return uid


def end_unnoticed(harness, uid):
    harness.delayed.add(uid)
    harness.server.delete_claim(uid)


def catch_up(harness):
    harness.delayed.clear()
    harness.run(30)


@pytest.mark.parametrize("node", ["node-1", "node-2"])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_next_tenant_waits_if_it_is_seen_before_the_last_one_ends(harness, restarts, node):
    first = allocate(harness, "first")
    if restarts:
        harness.restart()
    end_unnoticed(harness, first)
    second = allocate(harness, "second", node)
    assert harness.server.status(second, GPU, READY) == "False"
    assert not harness.server.rules
    catch_up(harness)
    assert harness.detached == ["first"]
    assert harness.fabric.attached(GPU) == [(second, node)]
    assert harness.server.status(second, GPU, READY) == "True"


@pytest.mark.parametrize("monitor_runs", [True, False])
def test_only_a_running_monitor_keeps_the_attachment_for_the_next_tenant(harness, monitor_runs):
    first = allocate(harness, "first")
    monitor = allocate(harness, "monitor", admin=True)
    harness.server.delete_claim(first)
    if not monitor_runs:
        end_unnoticed(harness, monitor)
    second = allocate(harness, "second")
    catch_up(harness)
    assert harness.detached == ([] if monitor_runs else ["first"])
    assert harness.server.status(second, GPU, READY) == "True"


def test_a_monitor_that_starts_between_two_tenants_does_not_connect_them(harness):
    end_unnoticed(harness, allocate(harness, "first"))
    uids = allocate(harness, "monitor", admin=True), allocate(harness, "second")
    catch_up(harness)
    assert harness.detached == ["first"]
    assert [harness.server.status(uid, GPU, READY) for uid in uids] == ["True", "True"]


@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_reused_claim_does_not_continue_the_attachment_of_a_tenant_in_between(
    harness, is_noticed
):
    first = allocate(harness, "first")
    monitor = allocate(harness, "monitor", admin=True)
    harness.server.deallocate(first)
    second = allocate(harness, "second")
    harness.server.delete_claim(monitor)
    harness.run(20)
    end_unnoticed(harness, second)
    if is_noticed:
        harness.delayed.clear()
    allocate(harness, "first")
    catch_up(harness)
    assert harness.detached == ["first"]
    assert harness.server.status(first, GPU, READY) == "True"


def test_a_ready_claim_keeps_an_attachment_that_it_took_over_before_an_upgrade(harness):
    uid = allocate(harness, "second")
    (item,) = harness.fabric.items
    item.owner = replace(item.owner, name="first", uid="ended")
    harness.restart()
    harness.run(600)
    assert harness.fabric.attached(GPU) == [("ended", "node-1")]
    harness.server.deallocate(uid)
    harness.run(1)
    assert harness.detached == ["first"]


def test_the_attacher_is_not_asked_while_an_ended_share_still_has_the_device(harness):
    end_unnoticed(harness, allocate(harness, "first", share="a"))
    second = allocate(harness, "second", share="b")
    assert {request.owner.name for request in harness.fabric.requests} == {"first"}
    catch_up(harness)
    assert harness.fabric.attached(GPU) == [(second, "node-1")]
