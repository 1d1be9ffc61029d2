"""A driver with a daemon for each claim has all of them prepared again when it starts."""

import os
import sys

import pytest

from dra_testing.api.fault_proxy import reads_a_claim
from dra_testing.driver.node_folders import VENDOR, AllocatedDevice, open_barrier
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers.vendor_driver import SECRET
from testcluster.polling import wait_for

pytestmark = pytest.mark.any_cluster

DAEMONS = """
from dra_driver import api
from dra_driver.claims import recovery_loop
from dra_testing.sample_drivers.vendor_driver import VendorDriver

class Daemons(VendorDriver):
    SERIALIZE_CALLS = True

    def __init__(self, context):
        super().__init__(context)
        context.edits_changed()

    def _edits(self, claim, result):
        if text := self._read("bug"):
            raise SystemExit(text)
        return super()._edits(claim, result)

recovery_loop.INTERVAL = recovery_loop._LONGEST_PAUSE = 0.2
raise SystemExit(api.main(profiles={"vendor": Daemons}))
"""


def prepared_earlier(node, *devices):
    """Returns a claim for each device. The barriers 0 to 9 are open, and no driver runs."""
    for number in range(10):
        barrier(node, number).touch()
    driver = node.start()
    claims = [node.claim(device) for device in devices]
    assert not any(map(node.prepare, claims))
    driver.stop()
    (node.harness.folder / "calls").unlink()
    return claims


def barrier(node, number):
    return node.harness.folder / f"barrier-{number}"


def close_barriers(node, claims):
    """Returns the barrier of each call, for claims with the devices slow-0, slow-1 and so on."""
    barriers = {
        f"prepare {claim.uid}": barrier(node, number) for number, claim in enumerate(claims)
    }
    for path in barriers.values():
        path.unlink()
        os.mkfifo(path)
    return barriers


def restart(node, *arguments):
    driver = node.launch(*arguments, program=(sys.executable, "-c", DAEMONS))
    driver.wait_for("serving")
    return driver


def call_number(node, index):
    return wait_for("the vendor is called", lambda: node.harness.calls()[index])


def warnings(node):
    events = node.cluster.api("GET", "/apis/events.k8s.io/v1/namespaces/default/events")["items"]
    ours = [event for event in events if event["regarding"].get("name") == node.harness.node]
    return [event["note"] for event in ours if event["reason"] == "ClaimRecoveryFailed"]


@pytest.mark.slow
def test_a_failure_is_reported_once_and_the_doctor_shows_it(node):
    def findings():
        report = dra("doctor", f"--kubeconfig={node.cluster.kubeconfig}", "-ojson")
        found = report.json()["findings"]
        return [item for item in found if item["code"] == "recovery-failed"]

    failing, healthy = prepared_earlier(node, "slow-0", "plain-0")
    barrier(node, 0).write_text("the daemon does not start")
    restart(node).wait_for("claim operation failed", count=3)

    (note,) = wait_for("an Event", lambda: warnings(node))
    assert f"{failing.namespace}/{failing.name}" in note
    assert note.endswith("the daemon does not start")
    assert set(node.harness.calls()) == {f"prepare {failing.uid}", f"prepare {healthy.uid}"}
    (finding,) = findings()
    assert f"ResourceClaim {failing.namespace}/{failing.name}" in finding.values()
    assert note in str(finding)
    node.claims.deallocate(failing)
    assert findings() == []


@pytest.mark.slow
def test_an_absent_device_is_not_reported_and_a_bug_is_not_quoted(node):
    prepared_earlier(node, "plain-0")
    (node.harness.folder / "bug").write_text(SECRET)
    (node.harness.folder / "unplugged").touch()
    restart(node).wait_for("claim operation failed", count=2)
    (node.harness.folder / "unplugged").unlink()

    wait_for("an Event", lambda: "SystemExit" in str(warnings(node)))
    (note,) = warnings(node)
    assert SECRET not in note


@pytest.mark.slow
def test_a_driver_that_stops_begins_no_repeat_and_reports_none(node):
    barriers = close_barriers(node, prepared_earlier(node, "slow-0", "slow-1"))
    driver = restart(node)
    running = call_number(node, 0)
    driver.process.terminate()
    unallocated = node.claims.make(None)
    wait_for("the driver stops", lambda: "stopping" in node.prepare(unallocated))
    barriers[running].write_text("the daemon was terminated")
    assert driver.process.wait(60) == 0
    assert node.harness.calls() == [running]
    assert warnings(node) == []


def test_new_pods_wait_for_one_repeat(node):
    barriers = close_barriers(node, prepared_earlier(node, *(f"slow-{n}" for n in range(6))))
    driver = restart(node)
    running = call_number(node, 0)
    kubelet = node.harness.kubelet()
    new = [node.claim("plain-0"), node.claim("plain-1")]
    with kubelet.preparing(new[0]), kubelet.preparing(new[1]):
        wait_for(
            "both wait", lambda: str(driver.events("claim operation waits")).count("turn") == 2
        )
        assert node.harness.calls() == [running]
        open_barrier(barriers[running])
        expected = {f"prepare {claim.uid}" for claim in new}
        assert call_number(node, 1) in expected
        assert call_number(node, 2) in expected
    for index in range(3, 8):
        open_barrier(barriers[call_number(node, index)])
    assert sorted(node.harness.calls()) == sorted([*barriers, *expected])


@pytest.mark.slow
def test_a_pod_that_follows_an_ended_claim_waits_for_one_repeat(node):
    skipping = [
        AllocatedDevice(f"slow-{n}", VENDOR, skip=("NodeUnprepareResources",)) for n in range(4)
    ]
    claims = prepared_earlier(node, *skipping)
    barriers = close_barriers(node, claims)
    driver = restart(node)
    running = call_number(node, 0)
    number = 0 if claims[3].uid in running else 3
    ended, new = claims[number], node.claim(skipping[number])
    node.claims.delete(ended.name)
    with node.harness.kubelet().preparing(new):
        wait_for("it waits", node.harness.checkpoint(ended.uid).with_suffix(".undo").exists)
        open_barrier(barriers[running])
        assert call_number(node, 1) == f"unprepare {ended.uid}"
        assert call_number(node, 2) == f"prepare {new.uid}"
    driver.kill()


@pytest.mark.slow
def test_a_pod_does_not_wait_for_the_queued_repeat_of_its_own_claim(node):
    claims = prepared_earlier(node, "slow-0", "slow-1", "slow-2")
    barriers = close_barriers(node, claims)
    restart(node, "--claim-timeout=2")
    running = call_number(node, 0)
    joined = next(claim for claim in reversed(claims) if claim.uid not in running)
    assert "still waiting for its turn" in node.prepare(joined)
    assert node.harness.calls() == [running], "a call that hangs blocks all others"
    for index in range(3):
        open_barrier(barriers[call_number(node, index)])
    assert sorted(node.harness.calls()) == sorted(barriers)


def test_an_ended_claim_is_skipped_and_keeps_its_devices(node):
    claims = prepared_earlier(node, "plain-0", "plain-1", "plain-2", "plain-3")
    deleted, deallocated, moved, running = claims
    files = node.files()
    node.claims.delete(deleted.name)
    node.claims.deallocate(deallocated)
    node.claims.allocate(moved, [AllocatedDevice("plain-9", VENDOR)])
    restart(node).wait_for("claim operation completed", count=4)

    call_number(node, 0)
    assert node.harness.calls() == [f"prepare {running.uid}"]
    assert node.files() >= files
    assert deleted.uid in node.prepare(node.claim("plain-0"))
    # The kubelet starts the next pod without a call if it still knows the previous one.
    node.claims.allocate(deallocated, [AllocatedDevice("plain-1", VENDOR)])
    assert call_number(node, 1) == f"prepare {deallocated.uid}"


@pytest.mark.slow
def test_an_outage_does_not_revive_an_ended_claim(node):
    (ended,) = prepared_earlier(node, "plain-0")
    node.claims.delete(ended.name)
    with node.outage() as proxy:
        proxy.clear()
        restart(node).wait_for("claim not prepared again")
        proxy.add(reads_a_claim, status=503)
        wait_for("two reads fail", lambda: [c for c in proxy.calls if c.status == 503][1])
    assert node.harness.calls() == []


@pytest.mark.slow
@pytest.mark.parametrize("fault", [{"silent": True}, {"status": 503}, {"status": 404}], ids=str)
def test_daemons_come_back_in_an_outage_and_hotplug_reads_no_claim(node, fault):
    claims = prepared_earlier(node, *(f"plain-{n}" for n in range(10)))
    with node.outage() as proxy:
        proxy.clear()
        proxy.add(reads_a_claim, **fault)
        driver = restart(node, "--rescan-interval=0.2")
        driver.wait_for("claim operation completed", count=len(claims))
        # Reads with the usual timeout, or one after another, would take 20 seconds.
        assert max(done["seconds"] for done in driver.events("claim operation completed")) < 15
        assert len(node.harness.calls()) == len(claims)

        proxy.calls.clear()
        (node.harness.folder / "suffix").write_text("-new")
        call_number(node, 2 * len(claims) - 1)
        assert not any(map(reads_a_claim, proxy.calls))
