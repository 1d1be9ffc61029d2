"""Claims change while the operator waits for the fabric or the API server. Virtual time."""

import pytest
import structlog

from dra_testing.operator.attaching_simulation import (
    FAILED,
    SimulationHarness,
    device,
    result,
)

GPU = device("gpu-0")


@pytest.fixture
def harness():
    with structlog.testing.capture_logs() as logs:
        yield SimulationHarness()
    assert [line for line in logs if line["log_level"] == "error"] == []


def before_the_next_answer(server, method, change):
    """Makes ``change`` happen once the server has served a call, and before its answer arrives."""
    serve = getattr(server, method)

    def serve_slowly(*arguments):
        setattr(server, method, serve)
        answer = serve(*arguments)
        change()
        return answer

    setattr(server, method, serve_slowly)


def test_a_slow_call_delays_other_calls_for_its_device_only(harness):
    called_meanwhile = []

    def allocate_more():
        harness.fabric.calls.clear()
        harness.server.allocate("same device", result("gpu-0", share="b"))
        harness.server.allocate("other device", result("gpu-1"))
        harness.run(5)
        called_meanwhile.extend(where for _, _, where in harness.fabric.calls)

    before_the_next_answer(harness.fabric, "attach", allocate_more)
    harness.server.allocate("first", result("gpu-0", share="a"))
    harness.run(10)
    assert set(called_meanwhile) == {device("gpu-1")}
    assert ("same device", "DeviceAttached") in harness.events


def test_the_attacher_gets_at_most_16_calls_at_once(harness):
    harness.run(1)
    for number in range(20):
        harness.server.allocate(f"c-{number}", result(f"gpu-{number}"))
    harness.deliver()
    harness.controller.run_due()
    assert len(harness.submitted) == 16


@pytest.mark.parametrize("ending", ["deallocate", "delete_claim"])
@pytest.mark.parametrize("call", ["attach", "verify", "apply_conditions"])
def test_an_answer_that_is_older_than_the_end_of_the_claim_keeps_nothing_attached(
    harness, call, ending
):
    uid = harness.server.allocate("c", result("gpu-0"))
    harness.run(1)

    def end():
        harness.server.events.clear()  # a new list skips the versions before the last
        getattr(harness.server, ending)(uid)
        harness.deliver()

    server = harness.server if call == "apply_conditions" else harness.fabric
    before_the_next_answer(server, call, end)
    harness.run(5)
    assert harness.fabric.items == []


def test_a_claim_whose_deletion_only_a_write_reveals_is_detached(harness):
    uid = harness.server.allocate("c", result("gpu-0"))
    harness.run(1)
    harness.delayed.add(uid)
    harness.server.delete_claim(uid)
    harness.run(5)
    assert harness.fabric.items == []


def test_a_device_is_ready_for_the_operator_before_the_watch_confirms_that(harness):
    uid = harness.server.allocate("c", result("gpu-0"))
    harness.deliver()
    harness.delayed.add(uid)
    harness.run(5)
    harness.fabric.calls.clear()
    harness.run(600)
    assert harness.fabric.calls == []


def test_a_list_that_is_older_than_an_attachment_reports_no_loss(harness):
    def attach():
        harness.server.allocate("c", result("gpu-0"))
        harness.run(5)

    before_the_next_answer(harness.fabric, "list_attachments", attach)
    harness.run(30)
    assert [reason for _, reason in harness.events] == ["DeviceAttaching", "DeviceAttached"]


def test_a_claim_that_moves_while_it_joins_an_attachment_does_not_take_that_along(harness):
    harness.server.allocate("owner", result("gpu-0", share="a"))
    harness.run(5)
    guest = harness.server.allocate("guest", result("gpu-0", share="b"))

    def move():
        harness.server.allocate("guest", result("gpu-0", share="b"), node="node-2")
        harness.deliver()

    before_the_next_answer(harness.server, "read", move)
    harness.run(5)
    assert harness.server.reason(guest, GPU, FAILED) == "AttachedForOtherClaim"


def test_a_waiting_claim_that_is_deleted_unnoticed_does_not_delay_a_detach(harness):
    owner = harness.server.allocate("owner", result("gpu-0"))
    harness.run(5)
    monitor = harness.server.allocate("monitor", result("gpu-0", admin=True), node="node-2")
    harness.run(20)
    harness.delayed.add(monitor)
    harness.server.delete_claim(monitor)
    harness.server.deallocate(owner)
    harness.run_due()
    assert harness.fabric.items == []


def test_a_detach_ends_in_order_although_the_lease_is_lost_meanwhile(harness):
    uid = harness.server.allocate("c", result("gpu-0"))
    harness.run(5)

    def lose_the_lease():
        harness.leading = False
        harness.run_due()

    before_the_next_answer(harness.fabric, "detach", lose_the_lease)
    harness.server.deallocate(uid)
    harness.run(1)
    assert harness.events[-1] == ("c", "DeviceDetached")
