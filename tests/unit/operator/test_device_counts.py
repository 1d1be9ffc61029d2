"""What the operator exports about devices in large clusters, and when its instances change."""

from __future__ import annotations

import gc
import re
import tracemalloc
from collections import Counter
from datetime import UTC, datetime
from typing import Any

import pytest

from dra_core import wire
from dra_core.cluster.inventory import list_devices
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.cluster.totals import totals
from dra_core.control.maintenance import TAINT_KEY
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.model.devices import REMOVED_ATTRIBUTE, DeviceId
from dra_core.wire.codec import Record
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import device_counts
from dra_operator.controllers.device_counts import SERIES_MAX
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from dra_testing.differential.random_clusters import GPU, NIC, RandomCluster
from dra_testing.objects import builders, denials
from dra_testing.plugins.soak import cases
from dra_testing.programs import work

DRIVER = "gpu.example.com"
PLURALS = {"ResourceSlice": SLICES, "ResourceClaim": CLAIMS, "DeviceTaintRule": RULES}


class DeviceCounts(device_counts.DeviceCounts):
    def __init__(self, metrics: Metrics) -> None:
        self.store = Store(ClusterCache(lambda: datetime.now(UTC)), metrics)
        super().__init__(self.store, metrics)

    def change(self, uid: str, data: dict[str, Any]) -> None:
        data = data | {"metadata": data["metadata"] | {"uid": uid}}
        self.store.handle(PLURALS[data["kind"]], "MODIFIED", data)

    def remove(self, uids: list[str]) -> None:
        for plural in PLURALS.values():
            self.store.remove(plural, uids)


def states(registry: Metrics, of: str = "devices") -> dict[tuple[str, str], int]:
    found = re.findall(of + r'{driver="(.*)",state="(\w+)"} ([1-9]\d*)', registry.text())
    return {(driver, state): int(count) for driver, state, count in found}


def an_object(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, **fields}


def a_slice(devices: int) -> dict[str, Any]:
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    named = [{"name": f"gpu-{number}"} for number in range(devices)]
    spec = {"driver": DRIVER, "pool": pool, "allNodes": True, "devices": named}
    return an_object("ResourceSlice", "s", spec=spec)


def a_claim(number: int) -> dict[str, Any]:
    """Uses a device, in a namespace of its own."""
    request = builders.request("r", "gpu")
    status = builders.allocated(builders.result(DRIVER, "p", f"gpu-{number}"))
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
    counts.report(export=True)
    assert states(registry) == {(DRIVER, "used"): devices}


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


@pytest.mark.slow
@pytest.mark.soak
def test_objects_that_are_gone_take_no_memory() -> None:
    """An operator runs for months, and each pod can have claims of its own."""
    counts = DeviceCounts(Metrics())
    # Another thread of a pytest-xdist worker can receive its next tests at any time.
    of_xdist = re.compile("/(execnet|xdist)/")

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
        traces = tracemalloc.take_snapshot().traces
        return sum(t.size for t in traces if not of_xdist.search(t.traceback[0].filename))

    tracemalloc.start()
    try:
        before, count = come_and_go(range(100)), cases(200, 1000)
        assert come_and_go(range(100, 100 + count)) - before < count * 20
    finally:
        tracemalloc.stop()


def test_rules_for_other_devices_cost_no_time() -> None:
    def steps_for_each(rules):
        registry = Metrics()
        counts = DeviceCounts(registry)
        counts.change("slice", a_slice(2 * rules))
        for number in range(rules):
            selector = {"driver": DRIVER, "pool": "p", "device": f"gpu-{number}"}
            spec = {"deviceSelector": selector, "taint": {"key": "k", "effect": "NoSchedule"}}
            counts.change(f"rule-{number}", an_object("DeviceTaintRule", f"r{number}", spec=spec))
        counts.report(export=False)
        steps = work.steps(lambda: counts.report(export=True))
        assert f'state="tainted"}} {rules}.0' in registry.text()
        return steps / rules

    assert steps_for_each(rules=400) < 1.2 * steps_for_each(rules=40)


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
    found = re.findall(r'_devices{.*state="(\w+)"} ([1-9])', registry.text())
    assert dict(found) == {"used": "1", "blocked": "1", "free": "2"}


@pytest.mark.soak
def test_the_counts_follow_dra_devices_through_any_changes() -> None:
    seen = set()
    for seed in range(cases(20, 60)):
        cluster, registry = RandomCluster(f"counts/{seed}"), Metrics()
        counts, dice = DeviceCounts(registry), cluster.dice
        objects = [item for item in cluster.objects if item["kind"] in PLURALS]
        for number in range(3):
            wanted = {"driver": dice.choice((GPU, NIC)), "pool": "node-0", "device": "d1"}
            selector = dict(dice.sample(sorted(wanted.items()), dice.randint(0, 3)))
            key = dice.choice(("k", TAINT_KEY))
            taint = {"key": key, "value": "v", "effect": "NoSchedule"}
            spec = {"deviceSelector": selector, "taint": taint}
            objects.append(an_object("DeviceTaintRule", f"rule-{number}", spec=spec))
        present = {}
        for _ in range(8):
            for item in dice.sample(objects, len(objects) // 3):
                name = item["metadata"]["name"]
                if name in present and dice.random() < 0.4:
                    del present[name]
                    counts.remove([name])
                else:
                    present[name] = item
                    counts.change(name, item)
            counts.report(export=True)
            snapshot = ClusterSnapshot(whole=True)
            snapshot.add(present.values())
            listed = Counter((d.published.id.driver, d.state.value) for d in list_devices(snapshot))
            assert states(registry) == listed, seed
            by_driver = totals(list(list_devices(snapshot)), "driver", lambda _: True, snapshot)
            cards = {(t.driver, s.value): n for t in by_driver for s, n in t.states.items()}
            assert states(registry, "cards") == cards, seed
            seen |= {state for _, state in listed}
    assert seen == {"free", "shared", "used", "tainted", "maintenance", "blocked"}


def test_counting_decodes_nothing_and_reads_only_pools_that_changed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    registry, other = Metrics(), a_slice(5)
    other["spec"]["pool"]["name"] = "other"
    counts = DeviceCounts(registry)
    counts.change("other", other)
    counts.change("slice", a_slice(2))
    counts.report(export=True)
    counts.change("claim", a_claim(0))
    counts.change("other", other)
    read, objects_of = [], counts.store.cluster.objects_of
    monkeypatch.delattr(Record, "read")
    monkeypatch.setattr(
        counts.store.cluster, "objects_of", lambda pool: read.append(pool) or objects_of(pool)
    )
    counts.report(export=True)
    assert states(registry) == {(DRIVER, "used"): 1, (DRIVER, "free"): 6}
    assert read == [(DRIVER, "p")]


def test_a_removed_device_is_not_free_in_a_cluster_without_taints() -> None:
    registry, published = Metrics(), a_slice(2)
    published["spec"]["devices"][0]["attributes"] = {REMOVED_ATTRIBUTE: {"bool": True}}
    counts = DeviceCounts(registry)
    counts.change("slice", published)
    counts.report(export=True)
    assert states(registry) == {(DRIVER, "tainted"): 1, (DRIVER, "free"): 1}


def test_a_slice_with_unreadable_counters_is_not_counted_but_its_taints_apply() -> None:
    registry, published = Metrics(), a_slice(2)
    device = published["spec"]["devices"][0]
    device["consumesCounters"] = [{"counterSet": "card", "counters": {"memory": "much"}}]
    device["taints"] = [{"key": "k", "effect": "NoExecute"}]
    counts = DeviceCounts(registry)
    counts.change("slice", published)
    counts.report(export=True)
    assert states(registry) == {}
    (applies,) = counts.store.cluster.taints_of(DeviceId(DRIVER, "p", "gpu-0"))
    assert applies.taint.key == "k"


@pytest.mark.parametrize("ending", ["Attached", "Failed", "deletion"])
def test_a_claim_counts_while_it_waits_for_a_binding_condition(ending: str) -> None:
    metrics = Metrics()
    counts = DeviceCounts(metrics)
    counts.change("slice", a_slice(2))
    counts.change("plain", a_claim(1))
    claim = a_claim(0)
    (result,) = claim["status"]["allocation"]["devices"]["results"]
    result.update(bindingConditions=["Attached"], bindingFailureConditions=["Failed"])
    counts.change("claim", claim)
    counts.report(export=True)
    assert f'claims_awaiting_binding{{driver="{DRIVER}"}} 1.0' in metrics.text()
    if ending == "deletion":
        counts.remove(["claim"])
    else:
        device = {"driver": DRIVER, "pool": "p", "device": "gpu-0"}
        condition = {"type": ending, "status": "True", "reason": "Test", "message": ""}
        claim["status"]["devices"] = [{**device, "conditions": [condition]}]
        counts.change("claim", claim)
    counts.report(export=True)
    assert f'claims_awaiting_binding{{driver="{DRIVER}"}} 0.0' in metrics.text()


def test_an_idle_card_with_two_partitions_counts_once() -> None:
    registry = Metrics()
    counts = DeviceCounts(registry)
    partitions = a_slice(4)
    for number, device in enumerate(partitions["spec"]["devices"]):
        device["attributes"] = {"parentUUID": {"string": f"GPU-{number // 2 + 1}"}}
    counts.change("slice", partitions)
    counts.change("claim", a_claim(0))
    counts.report(export=True)
    assert states(registry) == {(DRIVER, "used"): 1, (DRIVER, "free"): 3}
    assert states(registry, "cards") == {(DRIVER, "shared"): 1, (DRIVER, "free"): 1}


def test_the_copies_of_a_shared_device_count_as_one_card() -> None:
    registry = Metrics()
    counts = DeviceCounts(registry)
    copies = a_slice(3)
    for number, device in enumerate(copies["spec"]["devices"]):
        device["name"] = f"fuse-share-{number + 1}"
        device["attributes"] = {"set": {"string": "fuse"}, "port": {"string": "fuse"}}
    counts.change("slice", copies)
    counts.report(export=True)
    assert states(registry, "cards") == {(DRIVER, "free"): 1}


def test_pods_whose_claim_was_not_created_are_counted_by_namespace() -> None:
    def add(name: str, source: Any, namespace: str = "ml", **spec: Any) -> dict[str, Any]:
        pod = builders.pod(name, builders.pod_spec(source, **spec), namespace=namespace, uid=name)
        counts.store.handle(PODS, "ADDED", pod)
        return pod

    def exported() -> list[str]:
        counts.report(export=True)
        return re.findall(
            r"(?m)^dra_operator_(pods_without_claim.*|claims_pending.*)", registry.text()
        )

    registry = Metrics()
    counts = DeviceCounts(registry)
    refused = add("refused", builders.from_template("t"))
    add("named", builders.from_claim("missing"), "web")
    add("gated", builders.from_template("t"), schedulingGates=[{"name": "queue"}])
    assert sorted(exported()) == [
        'pods_without_claim{namespace="ml"} 1.0',
        'pods_without_claim{namespace="web"} 1.0',
    ]

    entry = refused["spec"]["resourceClaims"][0]["name"]
    refused["status"] = {"resourceClaimStatuses": [{"name": entry}]}  # it needs no claim
    counts.store.handle(PODS, "MODIFIED", refused)

    assert exported() == ['pods_without_claim{namespace="web"} 1.0']


def extended_pod(name: str, message: str, count: int = 1, namespace: str = "ml") -> Any:
    container = {"name": "c", "resources": {"limits": {"example.com/gpu": str(count)}}}
    status = {"conditions": denials.unscheduled(message)}
    spec = {"containers": [container]}
    return builders.pod(name, spec, namespace=namespace, uid=name, status=status)


def waiting_counts(*pods: Any) -> dict[str, float]:
    """Returns the two metrics of namespace ml, which has the unallocated claim "shared"."""
    registry = Metrics()
    store = Store(ClusterCache(lambda: datetime.now(UTC)), registry)
    device_class = builders.device_class("gpu", DRIVER)
    device_class["spec"]["extendedResourceName"] = "example.com/gpu"
    counts = device_counts.DeviceCounts(store, registry, lambda: [wire.read(device_class)])
    claim = builders.claim("shared", builders.request("r", "gpu"), namespace="ml", uid="shared")
    store.handle(CLAIMS, "ADDED", claim)
    for pod in pods:
        store.handle(PODS, "ADDED", pod)
    counts.report(export=True)
    pattern = r'(?m)^dra_operator_(pods_without_claim|claims_pending){.*namespace="ml".*} (.*)'
    return {name: float(value) for name, value in re.findall(pattern, registry.text())}


REFUSALS = {
    "a quota": denials.of_extended_resource("p", lambda _: "forbidden: exceeded quota: gpus"),
    "a policy": denials.of_extended_resource("p"),
    "a webhook": denials.of_extended_resource("p", denials.by_webhook),
}


@pytest.mark.parametrize("cause", REFUSALS)
def test_a_refused_extended_resource_is_no_pending_claim(cause: str) -> None:
    refused = extended_pod("p", REFUSALS[cause])
    replica = extended_pod("q", denials.NO_DEVICES)
    assert waiting_counts(replica) == {"claims_pending": 1}
    assert waiting_counts(refused) == {"pods_without_claim": 1}
    assert waiting_counts(replica, refused) == {"pods_without_claim": 2}


def test_the_refusal_of_another_request_hides_no_pending_claim() -> None:
    waiting = extended_pod("q", denials.NO_DEVICES)
    larger = extended_pod("larger", REFUSALS["a policy"], count=2)
    elsewhere = extended_pod("elsewhere", REFUSALS["a policy"], namespace="web")
    assert waiting_counts(waiting, larger, elsewhere)["claims_pending"] == 1


def test_a_webhook_that_is_down_hides_no_pending_claim() -> None:
    message = denials.of_extended_resource("p", lambda _: 'failed calling webhook "a.example.com"')
    assert waiting_counts(extended_pod("p", message)) == {"claims_pending": 1}


def test_the_other_claim_of_a_pod_that_lacks_one_is_not_pending() -> None:
    def pod(*entries: Any) -> Any:
        spec = {"containers": [{"name": "c"}], "resourceClaims": list(entries)}
        return builders.pod("p", spec, namespace="ml", uid="p")

    shared = {"name": "a", "resourceClaimName": "shared"}
    refused = {"name": "b", "resourceClaimTemplateName": "t"}
    assert waiting_counts(pod(shared)) == {"claims_pending": 1}
    assert waiting_counts(pod(shared, refused)) == {"pods_without_claim": 1}


#: The keys of other taints on a device that has an attacher's hold, and its state.
BESIDE_A_HOLD = {
    "nothing": ((), "detaching"),
    "a drain": ((TAINT_KEY,), "detaching"),
    "a fault": (("example.com/broken",), "tainted"),
}


@pytest.mark.parametrize("beside", BESIDE_A_HOLD)
def test_a_hold_does_not_count_as_a_taint(beside):
    keys, state = BESIDE_A_HOLD[beside]
    metrics = Metrics()
    counts = DeviceCounts(metrics)
    counts.change("s", a_slice(1))
    hold = TemporaryTaint(DeviceId(DRIVER, "p", "gpu-0"), datetime.now(UTC), is_hold=True)
    counts.change("hold", wire.write(taint_rule(hold)))
    for key in keys:
        taint = {"key": key, "value": "m", "effect": "NoSchedule"}
        counts.change("other", builders.taint_rule("other", {"driver": DRIVER}, taint))
    counts.report(export=True)
    assert states(metrics) == {(DRIVER, state): 1}
