"""The operator keeps leading and evicting while an overloaded API server is slow or throttles."""

import contextlib
import time

import pytest

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.operator.faulty_operator import BUSY, LONG, is_eviction
from dra_testing.operator.kopf_replica import LEASE
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

#: Seconds for each request. kube-scheduler keeps its Lease up to 5.
DELAY = 4.0


def is_for_lease(call):
    return "/leases" in call.path


@pytest.fixture
def start(harness):
    """Starts a replica that takes part in the election, behind a proxy of its own."""
    with contextlib.ExitStack() as stack:
        stack.callback(harness.cluster.client.call, "DELETE", LEASE)

        def replica(name, *flags):
            (folder := harness.folder / name).mkdir()
            proxy = stack.enter_context(
                contextlib.closing(FaultProxy(harness.kubeconfig(), folder))
            )
            flags = "--mode=evict", "--pool-share=1", f"--identity={name}", *flags
            process = stack.enter_context(harness.operator(*flags, account=proxy.kubeconfig))
            process.wait_for("caches synced", timeout=LONG)
            harness.process = process  # whose log is checked at the end
            return process, proxy

        yield replica


def two_replicas(start, *flags):
    first = start("first", *flags)
    first[0].wait_for("became leader", timeout=LONG)
    second = start("second", *flags)
    wait_for("the standby has read the Lease", lambda: lease_calls(second[1]) > 1, LONG)
    return first, second


def lease_calls(proxy):
    return sum(map(is_for_lease, list(proxy.calls)))


def is_leading(process):
    return bool(scraped(process)["leading"])


@pytest.mark.timeout(400)
@pytest.mark.parametrize("has_handlers", [False, True], ids=["alone", "with handlers"])
def test_a_tainted_pod_is_evicted_while_each_request_is_slow(harness, start, has_handlers):
    handlers = harness.folder / "handlers.py"
    handlers.write_text("import kopf\n@kopf.on.event('resourceclaims')\ndef seen(**_): pass\n")
    harness.pod_with("dev-0", "tainted")
    harness.pod_with("dev-1", "healthy")
    flags = [f"--handlers={handlers}"] if has_handlers else []
    (first, first_proxy), (second, second_proxy) = two_replicas(start, *flags)

    for proxy in (first_proxy, second_proxy):
        proxy.add(lambda _: True, seconds=DELAY)
    before = lease_calls(first_proxy)
    wait_for("five slow requests", lambda: lease_calls(first_proxy) > before + 5, LONG)
    harness.rule("broken", device="dev-0")
    harness.wait_evicted("tainted")

    assert harness.remaining() == {"healthy"}
    assert [call.method for call in first_proxy.calls if is_for_lease(call)][-5:] == ["PUT"] * 5
    assert len(first.events("became leader")) == 1
    assert first.events("no longer leader") == []
    assert second.events("became leader") == []


@pytest.mark.timeout(400)
@pytest.mark.parametrize("trouble", ["lost answers", "a deleted Lease"])
def test_a_slow_server_never_has_two_leaders(harness, start, trouble):
    (first, first_proxy), (second, second_proxy) = two_replicas(start)
    if trouble == "lost answers":
        first_proxy.add(
            lambda call: is_for_lease(call) and call.write, times=3, cut=True, seconds=DELAY
        )
    for proxy in (first_proxy, second_proxy):
        proxy.add(lambda _: True, seconds=DELAY)
    if trouble == "a deleted Lease":
        harness.cluster.api("DELETE", LEASE)

    def leads_again():
        samples = [is_leading(second), is_leading(first), is_leading(second)]
        if all(samples):
            pytest.fail("both replicas lead")
        return len(first.events("became leader") + second.events("became leader")) > 1

    wait_for("a new term", leads_again, LONG, interval=0.2)
    until = time.monotonic() + 3 * DELAY
    wait_for("it lasts", lambda: leads_again() and time.monotonic() > until, LONG, interval=0.2)
    assert len(first.events("no longer leader")) == 1
    assert is_leading(first) != is_leading(second)


def test_a_throttled_eviction_is_an_error_and_no_refusal_of_a_budget(harness):
    harness.proxy.add(is_eviction, times=2, **BUSY)
    harness.pod_with("dev-0", "train")
    harness.rule("broken", device="dev-0")
    harness.start()
    harness.wait_evicted("train")
    metrics = scraped(harness.process)
    assert metrics["eviction_attempts_total/failed"] == 2
    assert metrics["eviction_attempts_total/blocked"] == 0
    assert harness.notes("train", "DeviceTaintEvictionBlocked") == []


def test_a_throttled_dry_run_does_not_pass_for_a_shared_claim(harness):
    throttle = harness.proxy.add(lambda call: is_eviction(call) and call.dry_run, times=2, **BUSY)
    harness.claim("shared", "dev-0")
    harness.pod("first", "shared")
    harness.pod("second", "shared")
    harness.drain("dev-0")
    harness.start()
    harness.wait_status("dev-0", "Done")
    assert throttle.used == 2
    assert [call.dry_run for call in harness.calls(is_eviction)][:4] == [True] * 4
