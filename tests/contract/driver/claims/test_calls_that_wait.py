"""Calls that wait for a busy API server, for their turn, or for a claim that has ended."""

import concurrent.futures
import sys
import threading
import time

import grpc
import pytest

from dra_testing.api.fault_proxy import reads_a_claim
from dra_testing.driver.node_folders import VENDOR, AllocatedDevice, open_barrier
from dra_testing.driver.prepared_claims import rewrite
from testcluster.polling import slowdown, wait_for

pytestmark = pytest.mark.any_cluster

SERIALIZED = """
from dra_driver import api
from dra_testing.sample_drivers.vendor_driver import VendorDriver

VendorDriver.SERIALIZE_CALLS = True
raise SystemExit(api.main(profiles={"vendor": VendorDriver}))
"""


def skipping(device):
    return AllocatedDevice(device, VENDOR, skip=("NodeUnprepareResources",))


def serialized(node, *arguments):
    driver = node.launch(*arguments, program=(sys.executable, "-c", SERIALIZED))
    driver.wait_for("serving")
    return driver


def test_claims_that_skip_unprepare_are_released_once_they_have_ended(node):
    node.start()
    deleted, deallocated, running = (node.claim(skipping(f"plain-{n}")) for n in range(3))
    mixed = node.claim(skipping("plain-3"), "plain-4")
    assert not any(map(node.prepare, (deleted, deallocated, running, mixed)))
    node.claims.delete(deleted.name)
    node.claims.delete(mixed.name)
    node.claims.deallocate(deallocated)

    assert node.prepare(node.claim("plain-0", "plain-1")) == ""

    assert running.uid in node.prepare(node.claim("plain-2"))
    assert mixed.uid in node.prepare(node.claim("plain-3")), "the kubelet unprepares it"
    unprepared = {call for call in node.harness.calls() if call.startswith("unprepare")}
    assert unprepared == {f"unprepare {deleted.uid}", f"unprepare {deallocated.uid}"}


@pytest.mark.slow
def test_a_claim_that_skips_unprepare_stays_while_the_server_does_not_answer_for_it(node):
    with node.outage() as proxy:
        proxy.clear()
        driver = node.start("--orphan-interval=0.2")
        holder = node.claim(skipping("plain-0"))
        assert node.prepare(holder) == ""
        proxy.add(lambda call: call.path.endswith(holder.name), status=403)
        node.claims.delete(holder.name)
        assert holder.uid in node.prepare(node.claim("plain-0"))
        proxy.clear()
        wait_for("it is released without a conflict", lambda: node.files() == set())
        assert not driver.events("claim orphaned")


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(("status", "seconds"), [(429, 1), (429, 3), (503, 3)])
def test_a_read_waits_as_long_as_the_server_says(node, status, seconds):
    with node.outage() as proxy:
        proxy.clear()
        node.start()
        proxy.add(reads_a_claim, times=1, status=status, headers={"Retry-After": str(seconds)})
        proxy.add(reads_a_claim, times=1, status=500)
        assert node.prepare(node.claim("plain-0")) == ""
        first, second, third = filter(reads_a_claim, proxy.calls)
        assert second.at - first.at >= seconds
        assert third.at - second.at >= 0.2
        proxy.add(reads_a_claim, status=403)
        assert "403" in node.prepare(node.claim("plain-1"))
        assert len([*filter(reads_a_claim, proxy.calls)]) == 4


@pytest.mark.slow
def test_the_kubelet_learns_in_time_that_the_server_is_busy(node):
    with node.outage() as proxy:
        proxy.clear()
        node.start("--claim-timeout=2")
        proxy.add(reads_a_claim, status=429, headers={"Retry-After": "600"})
        claim = node.claim("plain-0")
        wait_for("the reason", lambda: "the API server, which is busy" in node.prepare(claim))
        began = time.monotonic()
        assert node.unprepare(claim) == ""
        assert time.monotonic() - began < 30 * slowdown()


def test_a_call_that_the_kubelet_gives_up_during_the_read_prepares_nothing(node):
    is_read, has_hung_up = threading.Event(), threading.Event()
    with node.outage() as proxy:
        proxy.clear()
        driver = node.start()
        proxy.add(reads_a_claim, act=lambda _: is_read.set() or has_hung_up.wait(60))
        with node.harness.kubelet().preparing(node.claim("plain-0")):
            assert is_read.wait(60)
        node.harness.kubelet().unprepare()  # by now the driver has seen the end of the call
        has_hung_up.set()
        assert "skipped" in driver.wait_for("claim operation failed")["error"]
    assert node.harness.calls() == []


def test_a_call_that_the_kubelet_gives_up_while_it_waits_for_its_turn_is_skipped(node):
    driver = serialized(node)
    barrier = node.harness.barrier("a")
    slow, given_up, later = node.claim("slow-a"), node.claim("plain-0"), node.claim("plain-0")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(node.prepare, slow)
        wait_for("the vendor is called", node.harness.calls)
        with node.harness.kubelet().preparing(given_up) as call:
            assert slow.uid in driver.wait_for("claim operation waits")["waits_for"]
            call.cancel()
        assert call.code() is grpc.StatusCode.CANCELLED
        node.harness.kubelet().unprepare()  # by now the driver has seen the end of the call
        open_barrier(barrier)
        assert running.result() == ""
    wait_for("its device is free", lambda: node.prepare(later) == "")
    assert node.harness.calls() == [f"prepare {slow.uid}", f"prepare {later.uid}"]


@pytest.mark.slow
def test_a_call_that_has_timed_out_takes_its_turn_if_its_pod_still_waits(node):
    driver = serialized(node, "--claim-timeout=2")
    barrier, slow = node.harness.barrier("a"), node.claim("slow-a")
    queued = waiting, deleted, moved, ended = [node.claims.make(None) for _ in range(4)]
    for number, claim in enumerate(queued):
        node.claims.allocate(claim, [AllocatedDevice(f"plain-{number}", VENDOR)], pod="p")
    assert "timed out" in node.prepare(slow)
    assert all(slow.uid in a.error for a in node.harness.kubelet().prepare(*queued).values())
    node.claims.delete(deleted.name)
    node.claims.allocate(moved, [AllocatedDevice("plain-9", VENDOR)], pod="p")
    assert slow.uid in node.unprepare(ended, timeout=2.0)

    open_barrier(barrier)

    driver.wait_for("claim operation completed", count=2)
    driver.wait_for("claim operation failed", count=4)
    assert node.harness.calls() == [f"prepare {slow.uid}", f"prepare {waiting.uid}"]
    assert node.prepare(waiting) == ""
    assert len(node.harness.calls()) == 2


@pytest.mark.slow
def test_a_driver_that_stops_rolls_back_but_leaves_queued_unprepares_to_the_next(node):
    driver = serialized(node)
    barrier, slow, ended = node.harness.barrier("a"), node.claim("slow-a"), node.claim("plain-0")
    assert node.prepare(ended) == ""
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        failing = pool.submit(node.prepare, slow)
        wait_for("the vendor is called", lambda: node.harness.calls()[1])
        queued = pool.submit(node.unprepare, ended)
        wait_for("it is queued", node.harness.checkpoint(ended.uid).with_suffix(".undo").exists)
        unallocated = node.claims.make(None)
        driver.process.terminate()
        wait_for("the driver stops", lambda: "stopping" in node.prepare(unallocated))
        barrier.write_text("no firmware")
        assert "no firmware" in failing.result()
        assert "the driver is stopping" in queued.result()
    assert driver.process.wait(60) == 0
    assert node.harness.calls()[2:] == [f"unprepare {slow.uid}"]
    node.start().wait_for("unprepare left to the kubelet")
    assert node.unprepare(ended) == ""
    assert node.files() == set()
    assert node.harness.calls()[3:] == [f"unprepare {ended.uid}"]


@pytest.mark.slow
def test_a_driver_that_stops_rejects_at_once_what_it_has_not_begun(node):
    driver = node.start()
    barrier, slow = node.harness.barrier("a"), node.claim("slow-a")
    kubelet = node.harness.kubelet()
    with kubelet.preparing(slow), concurrent.futures.ThreadPoolExecutor(1) as pool:
        wait_for("the vendor is called", node.harness.calls)
        queued = pool.submit(kubelet.unprepare, slow, node.claim("plain-0"))
        wait_for("the call has arrived", lambda: node.harness.calls()[1])
        driver.process.terminate()
        assert "the driver is stopping" in queued.result()[slow.uid].error
        open_barrier(barrier)


def test_only_two_different_timestamps_make_an_allocation_of_the_same_devices_new(node):
    def calls_at(second):
        before = len(node.harness.calls())
        node.claims.allocate(claim, [skipping("plain-0")], second=second)
        assert node.prepare(claim) == ""
        return [call.split()[0] for call in node.harness.calls()[before:]]

    node.start()
    claim = node.claims.make(None)
    assert calls_at(None) == ["prepare"]
    assert calls_at(1) == calls_at(1) == []
    assert calls_at(2) == ["unprepare", "prepare"]
    assert calls_at(None) == calls_at(3) == []
    # An earlier release kept the record of the first allocation for all later pods.
    rewrite(node.harness.checkpoint(claim.uid), lambda data: data.pop("allocatedAt"))
    assert calls_at(4) == []
    assert calls_at(5) == ["unprepare", "prepare"]


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("restarted", ["kubelet", "both"])
def test_a_pod_that_joins_after_a_restart_of_the_kubelet_resets_no_running_pod(node, restarted):
    def calls_for(second, *pods):
        before = len(node.harness.calls())
        node.claims.allocate(claim, [skipping("plain-0")], second=second)
        for pod in pods:
            node.claims.reserve(claim, pod)
        assert node.prepare(claim) == node.prepare(claim) == ""
        return [call.split()[0] for call in node.harness.calls()[before:]]

    driver = node.start()
    claim = node.claims.make(None)
    assert calls_for(1, "deleted-by-force") == ["prepare"]
    if restarted == "both":
        driver.stop()
        node.start()
    node.harness.kubelet().notify(True)
    assert calls_for(2, "started-without-a-call", "joining") == []
    assert calls_for(3, "new", "also-new") == ["unprepare", "prepare"]
    node.harness.kubelet().notify(True)
    assert calls_for(4, "alone") == ["unprepare", "prepare"]


@pytest.mark.slow
def test_the_next_pod_does_not_get_the_answer_of_a_call_for_the_previous_allocation(node):
    node.start()
    barrier, claim = node.harness.barrier("a"), node.claim(skipping("slow-a"))
    kubelet = node.harness.kubelet()
    with kubelet.preparing(claim):
        wait_for("the vendor is called", node.harness.calls)
    node.claims.allocate(claim, [skipping("plain-0")])
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        call = pool.submit(kubelet.prepare, claim, node.claim("plain-1"))
        wait_for("the call has arrived", lambda: node.harness.calls()[1])
        open_barrier(barrier)
        assert [device.device_name for device in call.result()[claim.uid].devices] == ["plain-0"]
    assert node.devices_in_cdi_file(claim) == ["plain-0"]


@pytest.mark.slow
def test_one_check_releases_all_ended_claims_that_skip_unprepare(node):
    driver = node.start()
    kept, *ended = [node.claim(skipping(f"plain-{n}")) for n in range(24)]
    node.claims.allocate(kept, [skipping("plain-0")], second=1)
    assert not any(map(node.prepare, (kept, *ended)))
    driver.stop()
    for claim in ended:
        node.claims.delete(claim.name)
    # The kubelet starts the next pod without a call if it still knows the previous one.
    node.claims.allocate(kept, [skipping("plain-0")], second=2)
    node.start("--orphan-interval=4")
    wait_for("one claim is left", lambda: len(node.files()) == 2, timeout=10)
    assert f"unprepare {kept.uid}" not in node.harness.calls()


@pytest.mark.slow
def test_many_claims_follow_an_ended_one_at_the_first_attempt(node):
    node.start()
    devices = [skipping(f"plain-{n}") for n in range(8)]
    for _ in range(15):
        for claims in ([devices], [[device] for device in devices]):
            answers = node.harness.kubelet().prepare(*(node.claim(*own) for own in claims))
            assert [answer.error for answer in answers.values()] == [""] * len(claims)
            node.claims.delete_all()


@pytest.mark.slow
def test_a_cancelled_call_skips_all_of_its_queued_claims(node):
    driver = serialized(node)
    barrier = node.harness.barrier("a")
    slow = node.claim("slow-a")
    queued = [node.claim(f"plain-{number}") for number in range(3)]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(node.prepare, slow)
        wait_for("the vendor is called", node.harness.calls)
        with node.harness.kubelet().preparing(*queued):
            driver.wait_for("claim operation waits", count=3)
        node.harness.kubelet().unprepare()  # by now the driver has seen the end of the call
        open_barrier(barrier)
        assert running.result() == ""
    driver.wait_for("claim operation failed", count=3)
    assert node.harness.calls() == [f"prepare {slow.uid}"]


CANCELLING_VENDOR = """
import asyncio
from dra_driver import api
from dra_testing.sample_drivers.vendor_driver import VendorDriver

class Driver(VendorDriver):
    def prepare(self, claim, results):
        if results[0].device == "plain-0":
            raise asyncio.CancelledError
        return super().prepare(claim, results)

raise SystemExit(api.main(profiles={"vendor": Driver}))
"""


@pytest.mark.slow
def test_a_cancellation_in_the_vendors_code_fails_only_its_claim(node):
    node.launch(program=(sys.executable, "-c", CANCELLING_VENDOR)).wait_for("serving")
    cancelled = node.claim("plain-0")
    other = node.claim("plain-1")
    results = node.harness.kubelet().prepare(cancelled, other)
    assert "CancelledError" in results[cancelled.uid].error
    assert results[other.uid].error == ""
