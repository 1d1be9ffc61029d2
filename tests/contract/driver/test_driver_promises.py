"""The driver keeps its promises in random sequences of pods, faults, outages and restarts.

``DRAGOMAN_SEED`` repeats the events of a run, but not their timing. A failure shows the history.
"""

import contextlib
import os
import random
from collections import defaultdict

import pytest

from dra_core.model.taints import UNREGISTERED_KEY
from dra_testing.driver.faulty_node import FaultyNode, Mode
from dra_testing.driver.node_folders import VENDOR
from dra_testing.driver.prepared_claims import Node
from dra_testing.plugins import soak
from testcluster.polling import wait_for

pytestmark = [pytest.mark.any_cluster, pytest.mark.soak]

STEPS = 50
SKIPS = [(), ("NodeUnprepareResources",), (), ("NodeUnprepareResources",), ("*",)]
#: Methods of the node, and kinds of trouble that begin or end; each with its weight.
EVENTS = {
    "pod_comes": 10,
    "pod_ends": 2,
    "pod_is_replaced": 5,
    "pod_joins": 2,
    "pod_is_deleted_by_force": 2,
    "kubelet_forgets_a_pod": 1,
    "driver_starts": 1,
    "driver_stops": 1,
    "driver_is_killed": 1,
    "node_reboots": 1,
}
DEVICE_TROUBLES = {"failed": 7, "vanished": 2}
NODE_TROUBLES = {
    "full": 3,
    "no-server": 1,
    "no-kubelet": 1,
    "slow": 1,
    "flaky": 1,
    "broken": 0.5,
    "scanning": 0.5,
}
WEIGHTS = EVENTS | DEVICE_TROUBLES | NODE_TROUBLES


@pytest.fixture
def node(short_path, control_plane, start_driver):
    labels = {"resource.kubernetes.io/admin-access": "true"}
    control_plane.api("PATCH", "/api/v1/namespaces/default", {"metadata": {"labels": labels}})
    return Node(short_path, control_plane, start_driver)


@pytest.mark.parametrize("number", range(soak.cases(4, 5)))
def test_the_driver_keeps_its_promises(node, number):
    seed = os.environ["DRAGOMAN_SEED"]
    # Sixty numbers in a row have every combination.
    mode = Mode(
        serialized=number % 4 in (1, 2),
        shared=number % 2 == 0,
        skip=SKIPS[number % 5],
        repeats=number % 3 != 0,
    )
    with contextlib.closing(FaultyNode(node, mode, random.Random(f"{seed} {number}"))) as faulty:
        try:
            run(faulty, random.Random(f"events {seed} {number}"))
        except Exception as error:
            error.add_note("\n".join([f"DRAGOMAN_SEED={seed} {mode}", *node.harness.calls()]))
            raise


def run(faulty, rng):
    faulty.driver_starts()
    wait_for("the devices are published", faulty.slices)
    for _ in range(STEPS):
        draw_event(faulty, rng)
        faulty.sync(wait=rng.random() < 0.6)
        if rng.random() < 0.6:
            check_taints(faulty)
        check_history(faulty)
    end_trouble(faulty)
    check_orphans(faulty)
    settle(faulty, "every waiting pod starts")
    check_taints(faulty)
    for workload in faulty.workloads:
        faulty.end(workload)
    settle(faulty, "every pod ends")
    check_nothing_is_left(faulty)


def draw_event(faulty, rng):
    for trouble in sorted(faulty.troubles):
        if rng.random() < 0.12:
            faulty.mend(trouble)
    (event,) = rng.choices([*WEIGHTS], [*WEIGHTS.values()])
    if not faulty.drivers and rng.random() < 0.5:
        event = "driver_starts"
    if event in EVENTS:
        faulty.note("event", event)
        getattr(faulty, event)()
        return
    trouble = f"{event}-{rng.choice(faulty.devices)}" if event in DEVICE_TROUBLES else event
    if trouble in faulty.troubles:
        faulty.mend(trouble)
    else:
        faulty.begin(trouble)


def end_trouble(faulty):
    for trouble in sorted(faulty.troubles):
        faulty.mend(trouble)
    if not faulty.drivers:
        faulty.driver_starts()
    if len(faulty.drivers) == 2:
        faulty.driver_stops()
    for workload in faulty.workloads:
        if not workload.is_allocated:
            faulty.end(workload)


def settle(faulty, what):
    def is_settled():
        faulty.sync(wait=True)
        return not any(workload.needs for workload in faulty.workloads)

    wait_for(what, is_settled)
    check_history(faulty)


def check_history(faulty):
    """Returns the claims that the vendor's driver has prepared, with their exclusive devices."""
    check_edits(faulty)
    held, running = {}, set()
    for line in faulty.node.harness.calls():
        match line.split():
            case ["prepare", claim, *devices]:
                others = {d for other, own in held.items() if other != claim for d in own}
                assert others.isdisjoint(devices), f"a device has two holders: {line}"
                held[claim] = {*held.get(claim, ()), *devices}
            case ["unprepare", claim]:
                assert claim not in running, f"a running pod loses its devices: {line}"
            case ["unprepared", claim]:
                held.pop(claim, None)
            case ["started", claim, *_]:
                assert claim in held, f"a pod starts on devices that are not prepared: {line}"
                running.add(claim)
            case ["ended", claim]:
                running.discard(claim)
            case ["overlap", _]:
                raise AssertionError("two serialized calls run at the same time")
            case ["rebooted", _]:
                held, running = {}, set()
    return held


def check_edits(faulty):
    """Only a postponed claim may keep the edits of its earlier allocations, until its unprepare."""
    allocations, inherited = defaultdict(set), {}
    for line in faulty.node.harness.calls():
        match line.split():
            case ["allocated", claim, allocation, *_]:
                allocations[claim].add(allocation)
            case ["postponed", claim]:
                inherited[claim] = set(allocations[claim])
            case ["unprepared", claim]:
                inherited.pop(claim, None)
            case ["started", claim, allocation, edits]:
                allowed = {allocation, *inherited.get(claim, ())}
                assert edits in allowed, f"a pod gets what an ended allocation left: {line}"


def published_taints(faulty):
    devices = [device for item in faulty.slices() for device in item["spec"].get("devices", ())]
    return {device["name"]: {t["key"] for t in device.get("taints", ())} for device in devices}


def check_taints(faulty):
    for driver in faulty.drivers.values():
        assert driver.process.poll() is None, driver.records()[-3:]
    if not faulty.drivers or "no-server" in faulty.troubles:
        return
    wait_for("the taints of scanned devices match their health", lambda: follow_health(faulty))
    # Without a scan, the driver cannot know which devices there are.
    if faulty.troubles.isdisjoint({"broken", "scanning"}):
        wait_for("the taints of devices in use match their health", lambda: match_use(faulty))
        if "full" in faulty.troubles:
            wait_for("a node with a full disk offers no device", lambda: offers_nothing(faulty))


def follow_health(faulty):
    """This holds also while ``pools()`` fails or hangs."""
    published = published_taints(faulty)
    for device in faulty.scanned_devices() & published.keys():
        has_failed = f"failed-{device}" in faulty.troubles
        assert (f"{VENDOR}/unhealthy" in published[device]) == has_failed, device
    return True


def match_use(faulty):
    running = [w for w in faulty.workloads if w.is_running and w.is_allocated]
    in_use = {r.device for workload in running for r in workload.results if not r.admin}
    published = published_taints(faulty)
    for device in in_use:
        if device not in published and may_be_unpublished(faulty, device):
            continue
        taints = published[device]
        has_vanished = f"vanished-{device}" in faulty.troubles
        assert (f"{VENDOR}/removed" in taints) == has_vanished, device
        if not has_vanished:
            has_failed = f"failed-{device}" in faulty.troubles
            assert (f"{VENDOR}/unhealthy" in taints) == has_failed, device
    return True


def may_be_unpublished(faulty, device):
    if "no-kubelet" in faulty.troubles:
        return True  # deleted slices come back once the driver is registered
    # A pool that skips all calls has no records of claims, so only this file knows its devices.
    file = faulty.node.harness.plugin_dir / "published.json"
    is_recorded = file.exists() and f'"{device}"' in file.read_text()
    if "*" not in faulty.mode.skip or is_recorded:
        return False
    return not faulty.troubles.isdisjoint({"full", f"vanished-{device}"})


def offers_nothing(faulty):
    for device, taints in published_taints(faulty).items():
        assert taints & {UNREGISTERED_KEY, f"{VENDOR}/removed"}, device
    return True


def check_orphans(faulty):
    """A claim that the kubelet has forgotten is reported, unless a reboot has released it."""
    ((instance, driver),) = faulty.drivers.items()

    def is_reported_or_gone(claim):
        reported = {record["claim"] for record in driver.events("claim orphaned")}
        is_gone = not faulty.node.harness.checkpoint(claim.uid).exists()
        return is_gone or any(claim.uid in name for name in reported)

    def check_and_release(workload):
        wait_for("the orphan is reported", lambda: is_reported_or_gone(workload.claim))
        faulty.end(workload)
        wait_for("it is released", lambda: not faulty.call("unprepare", workload.claim, instance))

    for workload in faulty.forgotten:
        check_and_release(workload)


def check_nothing_is_left(faulty):
    def is_clean():
        # The temporary file of an instance that was killed stays until the next one starts.
        assert [name for name in faulty.node.files() if not name.endswith(".tmp")] == []
        assert check_history(faulty) == {}
        return True

    wait_for("nothing of a claim is left", is_clean)
    untainted = {device: set() for device in faulty.devices}
    wait_for("all devices are offered", lambda: published_taints(faulty) == untainted)
