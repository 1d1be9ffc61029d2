"""What the operator exports about devices in large clusters, and when its instances change."""

from __future__ import annotations

import gc
import re
import time
import tracemalloc
from typing import Any

from dra_operator.cache.cluster import NO_PODS
from dra_operator.cache.store import Change
from dra_operator.controllers import device_counts
from dra_operator.controllers.device_counts import SERIES_MAX
from dra_operator.process.metrics import Metrics

DRIVER = "gpu.example.com"


class DeviceCounts(device_counts.DeviceCounts):
    def change(self, uid: str, data: dict[str, Any] | None) -> None:
        self.changed(Change("", uid, None, NO_PODS, data=data))

    def remove(self, uids: list[str]) -> None:
        for uid in uids:
            self.change(uid, None)


def an_object(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, **fields}


def a_slice(devices: int) -> dict[str, Any]:
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    named = [{"name": f"gpu-{number}"} for number in range(devices)]
    spec = {"driver": DRIVER, "pool": pool, "allNodes": True, "devices": named}
    return an_object("ResourceSlice", "s", spec=spec)


def a_claim(number: int) -> dict[str, Any]:
    """Uses a device, in a namespace of its own."""
    request = {"name": "r", "exactly": {"deviceClassName": "gpu"}}
    result = {"request": "r", "driver": DRIVER, "pool": "p", "device": f"gpu-{number}"}
    status = {"allocation": {"devices": {"results": [result]}}}
    made = an_object("ResourceClaim", "c", spec={"devices": {"requests": [request]}}, status=status)
    made["metadata"]["namespace"] = f"ns-{number}"
    return made


def test_time_series_are_limited_and_only_one_instance_has_them() -> None:
    registry = Metrics()
    counts, devices = DeviceCounts(registry), SERIES_MAX + 10
    counts.change("slice", a_slice(devices))
    for number in range(devices):
        counts.change(f"claim-{number}", a_claim(number))
    counts.report(export=False)
    assert "dra_operator_devices" not in registry.text()
    counts.report(export=True)
    in_use = re.findall(
        r"^dra_operator_devices_in_use{.*} (\d+)\.0$", registry.text(), re.MULTILINE
    )
    assert (len(in_use), sum(map(int, in_use))) == (SERIES_MAX, devices)
    counts.report(export=False)
    assert "dra_operator_devices" not in registry.text()


def test_the_deletion_of_an_object_can_arrive_after_its_successor() -> None:
    registry = Metrics()
    counts = DeviceCounts(registry)
    counts.change("old", a_slice(1))
    counts.change("new", a_slice(2))
    counts.remove(["old"])
    counts.report(export=True)
    assert f'dra_operator_devices{{driver="{DRIVER}",state="free"}} 2' in registry.text()
    counts.remove(["new"])
    counts.report(export=True)
    assert "dra_operator_devices" not in registry.text()


def test_objects_that_are_gone_take_no_memory() -> None:
    """An operator runs for months, and each pod can have claims of its own."""
    counts = DeviceCounts(Metrics())

    def come_and_go(numbers: range) -> int:
        for number in numbers:
            published, claim = a_slice(1), a_claim(0)
            published["metadata"]["name"] = published["spec"]["pool"]["name"] = f"node-{number}"
            published["spec"]["nodeName"] = f"node-{number}"
            claim["metadata"]["name"] = f"pod-{number}"
            (result,) = claim["status"]["allocation"]["devices"]["results"]
            result |= {"pool": f"node-{number}", "shareID": "x", "consumedCapacity": {"m": "1"}}
            counts.change("slice", published)
            counts.change("claim", claim)
            counts.report(export=True)
            counts.remove(["slice", "claim"])
        counts.report(export=True)
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        before = come_and_go(range(100))
        assert come_and_go(range(100, 1100)) - before < 1000 * 20
    finally:
        tracemalloc.stop()


def test_rules_for_other_devices_cost_no_time() -> None:
    registry = Metrics()
    counts = DeviceCounts(registry)
    counts.change("slice", a_slice(4_000))
    for number in range(2_000):
        selector = {"driver": DRIVER, "pool": "p", "device": f"gpu-{number}"}
        spec = {"deviceSelector": selector, "taint": {"key": "k", "effect": "NoSchedule"}}
        counts.change(f"rule-{number}", an_object("DeviceTaintRule", f"r{number}", spec=spec))
    counts.report(export=False)
    before = time.process_time()
    counts.report(export=True)
    assert time.process_time() - before < 1.0
    assert 'state="tainted"} 2000.0' in registry.text()


def test_admin_access_leaves_a_device_free() -> None:
    registry, watching = Metrics(), a_claim(1)
    watching["status"]["allocation"]["devices"]["results"][0]["adminAccess"] = True
    counts = DeviceCounts(registry)
    for uid, item in {"slice": a_slice(3), "using": a_claim(0), "watching": watching}.items():
        counts.change(uid, item)
    counts.report(export=True)
    assert 'state="free"} 2.0' in registry.text()


def test_devices_that_can_be_allocated_count_as_free() -> None:
    """Neither a taint with an unknown effect nor the counters of other devices prevent that."""

    def memory(amount: str) -> dict[str, Any]:
        return {"counters": {"memory": {"value": amount}}}

    devices, counters = a_slice(4), a_slice(0)
    used, blocked, _, tainted = devices["spec"]["devices"]
    used["consumesCounters"] = blocked["consumesCounters"] = [{"counterSet": "card", **memory("2")}]
    tainted["taints"] = [{"key": "k", "effect": "Later"}]
    counters["metadata"]["name"] = "counters"
    counters["spec"]["sharedCounters"] = [{"name": "card", **memory("1")}]  # less than is in use
    registry = Metrics()
    counts = DeviceCounts(registry)
    for item in (devices, counters):
        item["spec"]["pool"]["resourceSliceCount"] = 2
        counts.change(item["metadata"]["name"], item)
    counts.change("claim", a_claim(0))
    counts.report(export=True)
    found = re.findall(r'state="(\w+)"} ([1-9])', registry.text())
    assert dict(found) == {"used": "1", "blocked": "1", "free": "2"}
