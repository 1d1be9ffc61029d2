"""The operator repeats the one request that has failed, after a backoff, and the rest goes on."""

import itertools
import random
import threading

import pytest

from dra_core.control.maintenance import PATH
from dra_operator.process.resources import CLAIMS, PODS, RULES
from dra_testing.operator.faulty_operator import (
    BUSY,
    LONG,
    error_event,
    is_eviction,
    list_of,
    watch_of,
)
from dra_testing.operator.operator_process import DRIVER
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]


def gaps(calls):
    return [later.at - earlier.at for earlier, later in itertools.pairwise(calls)]


@pytest.mark.slow
def test_all_ends_rightly_while_three_of_ten_requests_are_refused(harness):
    rng = random.Random(1)
    harness.proxy.add(lambda _: rng.random() < 0.3, **BUSY)
    for number, name in enumerate(("tainted", "drained", "spared")):
        harness.pod_with(f"dev-{number}", name)
    harness.rule("r", device="dev-0")
    harness.drain("dev-1")
    harness.start(f"--attacher={DRIVER}=delay", f"--attacher-option={DRIVER}:seconds=0")
    harness.claim_to_attach("attached", "dev-3")
    harness.wait_evicted("tainted")
    harness.wait_status("dev-1", "Done")
    assert harness.remaining() == {"spared"}

    def is_attached():
        (device,) = harness.read_claim("attached")["status"]["devices"]
        return [item["status"] for item in device["conditions"]] == ["True"]

    wait_for("the binding condition is True", is_attached, LONG)
    assert "watch_starts_total 1.0" in harness.process.get("/metrics")[1]


@pytest.mark.slow
def test_discovery_repeats_only_the_request_that_was_refused(harness):
    harness.proxy.add(lambda call: call.path == "/version", times=1, **BUSY)
    harness.start()
    reviews = harness.calls(lambda call: call.path.endswith("/selfsubjectaccessreviews"))
    assert len(reviews) == len({str(call.sent) for call in reviews})


@pytest.mark.slow
def test_a_blocked_drain_reads_once_for_each_try_and_heeds_retry_after(harness):
    def is_read(call):
        return call.method == "GET" and call.path.startswith(f"{PATH}/")

    harness.proxy.add(is_eviction, status=429, headers={"Retry-After": "4"})
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0")
    harness.start()
    wait_for("a second try", lambda: len(harness.calls(is_eviction)) >= 2, LONG)
    first, second = harness.calls(is_eviction)[:2]
    assert second.at - first.at >= 4
    assert len([call for call in harness.calls(is_read) if first.at < call.at < second.at]) <= 3
    harness.proxy.add(is_read, status=429, headers={"Retry-After": "3"})
    refused = lambda: [call for call in harness.calls(is_read) if call.status == 429]  # noqa: E731
    assert min(wait_for("two refused reads", lambda: gaps(refused()), LONG)) >= 3


@pytest.mark.slow
def test_a_401_ends_no_watch(harness):
    """One watch gets it while another waits for its backoff."""
    harness.proxy.add(watch_of(PODS), times=2, status=503)
    harness.proxy.add(watch_of(CLAIMS), times=1, seconds=0.5, status=401)
    harness.start()
    harness.pod_with("dev-0", "train")
    harness.rule("r", device="dev-0")
    harness.wait_evicted("train")
    assert scraped(harness.process)["watch_starts_total"] == 1
    assert len(harness.calls(watch_of(RULES))) == 1
    assert not [record for record in harness.process.records() if record.get("level") == "error"]


@pytest.mark.slow
def test_a_test_rule_that_a_policy_refuses_brings_the_advice_to_set_the_mode(harness):
    harness.proxy.add(lambda call: call.write and call.path.endswith(f"/{RULES}"), status=422)
    harness.pod_with("dev-0", "train")
    harness.rule("r")
    harness.start("--mode=auto")
    selected = harness.process.wait_for("mode selected", timeout=LONG)
    assert (selected["level"], selected["mode"]) == ("warning", "observe")
    assert "--mode=evict" in selected["hint"]
    wait_for("the pod is overdue", lambda: scraped(harness.process)["eviction_overdue_seconds"] > 0)


def cut_in_mid_line():
    parts = iter([b'{"type": "ADDED", "obj', b""])
    return lambda _: next(parts)


@pytest.mark.slow
def test_only_the_watch_that_breaks_starts_again(harness):
    """Each rule waits for a change, and the change that follows must arrive."""
    rewrites = [cut_in_mid_line(), lambda _: error_event(500), lambda _: b"<html>\n"]
    rules = [harness.proxy.add(watch_of(CLAIMS), times=1, rewrite=item) for item in rewrites]
    rules.append(harness.proxy.add(watch_of(CLAIMS), times=1, status=410))
    harness.start()
    names = (f"c-{number}" for number in itertools.count())
    wait_for(
        "all faults",
        lambda: harness.claim(next(names), "dev-1") and rules[-1].used,
        LONG,
        interval=1.5,
    )
    harness.pod_with("dev-0", "train")
    harness.rule("r", device="dev-0")
    harness.wait_evicted("train")
    assert len(harness.calls(list_of(PODS))) == 1


@pytest.mark.slow
def test_a_watch_that_ends_at_once_is_repeated_after_a_backoff(harness):
    harness.proxy.add(watch_of(CLAIMS), status=200)
    harness.start()
    wait_for("three watches", lambda: len(harness.calls(watch_of(CLAIMS))) >= 3, LONG)
    assert min(gaps(harness.calls(watch_of(CLAIMS)))) >= 1


@pytest.mark.parametrize("pods", [1, 2], ids=["single pods", "groups"])
@pytest.mark.slow
def test_slow_drains_delay_no_other(harness, pods):
    released = threading.Event()
    slow = harness.proxy.add(
        lambda call: "/pods/slow-" in call.path, act=lambda _: released.wait(LONG)
    )
    for number in range(5):
        harness.claim(f"c-{number}", f"dev-{number}")
        for member in range(pods):
            harness.pod(f"slow-{number}-{member}", f"c-{number}")
        harness.drain(f"dev-{number}", maxTerminating=2)
    harness.pod_with("dev-9", "quick")
    harness.start()
    wait_for("a request hangs", lambda: slow.used, LONG)
    harness.drain("dev-9")
    harness.wait_evicted("quick")
    assert not any("timed out" in str(harness.status(f"dev-{number}")) for number in range(5))
    released.set()
    wait_for("all are evicted", lambda: not harness.remaining(), LONG)
