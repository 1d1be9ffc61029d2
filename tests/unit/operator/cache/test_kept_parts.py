"""The operator keeps a bounded part of each object, and no cut makes it act too early."""

import gc
import json
import tracemalloc
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from dra_core.control.maintenance import Phase, groups
from dra_core.model.devices import DeviceId
from dra_core.pools.taints import TolerationSemantics
from dra_core.wire import json_text, reduced
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.maintenance import status
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES
from dra_operator.repair import nodes
from dra_operator.repair.dependencies import RepairSettings
from dra_testing.objects import builders, large_objects
from dra_testing.objects.large_objects import WIDE, owner

NOW = datetime(2026, 1, 1, tzinfo=UTC)
DEVICE = DeviceId("gpu.example.com", "node-1", "gpu-0")
LONG_TEXT = WIDE + "x" * 1_400_000


def pod(claim_names=("c",), node="node-1", spec=None, **metadata):
    made = large_objects.pod("p", claim_names, node, namespace="team", uid="p", **metadata)
    made["spec"] |= spec or {}
    return made


def claim(name="c", tolerations=(), **metadata):
    made = large_objects.claim(name, namespace="team", uid=name, **metadata)
    result = builders.result(*DEVICE, tolerations=list(tolerations))
    made["status"] = builders.allocated(result, pods={"p": "p"})
    return made


def new_store(*, empty_effect=True):
    return Store(ClusterCache(lambda: NOW, TolerationSemantics(empty_effect)), Metrics())


def tainted(*objects, **options):
    """Returns a cache with the objects, and with a NoExecute taint on the device."""
    store = new_store(**options)
    rule = builders.taint_rule("broken", DEVICE._asdict(), builders.taint(), uid="broken")
    store.handle(RULES, "ADDED", rule)
    for item in objects:
        store.handle(PODS if item["kind"] == "Pod" else CLAIMS, "ADDED", item)
    return store.cluster


def with_extended_resources():
    limits = {f"a.b/{number:x}": "1" for number in range(8000)}
    return pod([], "", {"containers": [{"name": "c", "resources": {"limits": limits}}]})


def with_finalizers():
    finalizers = [f"{'x' * 60}.example.com/{number:x}" for number in range(5000)]
    return pod(finalizers=finalizers, deletionTimestamp="2026-01-01T00:00:00Z")


LARGE = {
    "pod with many claims": lambda: pod([f"{number:x}" for number in range(3000)]),
    "pod with many extended resources": with_extended_resources,
    "pod with many finalizers": with_finalizers,
    "pod with a long scheduler": lambda: pod(spec={"schedulerName": LONG_TEXT}),
    "pod with a long owner": lambda: pod(ownerReferences=[owner(name=LONG_TEXT)]),
    "pod with a long kind of owner": lambda: pod(ownerReferences=[owner(kind=LONG_TEXT)]),
    "claim with a long owner": lambda: claim(ownerReferences=[owner(uid=LONG_TEXT)]),
    "claim with a long group of owner": lambda: claim(
        ownerReferences=[owner(apiVersion=f"{LONG_TEXT}/v1")]
    ),
    "claim with many tolerations": lambda: claim(tolerations=large_objects.tolerations(3000)),
}


@pytest.mark.parametrize("build", LARGE.values(), ids=LARGE)
def test_little_of_a_large_object_is_kept(build):
    item = build()
    plural = PODS if item["kind"] == "Pod" else CLAIMS
    text = json.dumps(item)
    store = new_store()

    tracemalloc.start()
    try:
        store.handle(plural, "ADDED", json.loads(text))
        gc.collect(0)
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert store.uids(plural)
    assert kept < 300_000


def test_a_pod_that_names_one_claim_many_times_has_one_cause():
    cache = tainted(claim(), pod(["c"] * 2000))

    assert len(cache.decide("p").causes) == 1


def other_claims(count):
    return [f"other-{number}" for number in range(count)]


def test_the_256th_claim_of_a_pod_evicts_it():
    cache = tainted(claim(), pod([*other_claims(255), "c"]))

    assert cache.decide("p").evict_at == NOW


def test_the_257th_claim_evicts_nothing_but_keeps_a_drain_waiting():
    cache = tainted(claim(), pod([*other_claims(256), "c"]))

    assert cache.decide("p").evict_at is None
    (group,) = groups(cache.uses({DEVICE}))
    assert [item.name for item in group.claims] == ["c"]


def test_32_tolerations_of_other_taints_do_not_protect_a_pod():
    cache = tainted(claim(tolerations=large_objects.tolerations(32)), pod())

    assert cache.decide("p").evict_at == NOW


@pytest.mark.parametrize("empty_effect", [True, False], ids=["matches-all", "ignored"])
def test_a_pod_is_not_evicted_if_its_last_of_many_tolerations_matches(empty_effect):
    matching = {"key": "example.com/broken", "operator": "Exists", "effect": "NoExecute"}
    tolerations = [*large_objects.tolerations(1000), matching]

    cache = tainted(claim(tolerations=tolerations), pod(), empty_effect=empty_effect)

    assert cache.decide("p").tainted
    assert cache.decide("p").evict_at is None


def test_etcd_can_store_the_status_of_a_drain_that_evicts_pods_with_long_owners():
    escaped = "<" * 300_000  # the API server writes each in 6 bytes
    item = pod(ownerReferences=[owner(name=escaped, kind=escaped)])
    evicted = []
    for number in range(status.EVICTED_MAX):
        item["metadata"]["uid"] = str(number)
        evicted.append(reduced.pod(item))
    maintenance = Mock(status={}, generation=1, asked="", policy="gpus")
    report = status.Report(Phase.DRAINING, "", evicting=[item.uid for item in evicted])

    written = status.status(maintenance, report, 1, evicted, NOW)

    assert len(written["evictedPods"]) == status.EVICTED_MAX
    assert max(len(item["owner"]) for item in written["evictedPods"]) < 1000
    assert len(json_text.as_go_writes(written)) < 2**19


def test_a_repair_keeps_large_pods_only_of_the_daemon_sets_that_it_was_given():
    def daemon_pod(daemon_set, claim_count):
        reference = owner(apiVersion="apps/v1", kind="DaemonSet", name=daemon_set)
        return pod(other_claims(claim_count), ownerReferences=[reference])

    on_node = [daemon_pod("invented", 5000), daemon_pod("plugin", 5000), daemon_pod("small", 1)]
    settings = RepairSettings("repair", {DEVICE.driver: ("team", "plugin")})
    client = Mock(pods_on_node=lambda _: iter(on_node))

    found = nodes.read_pods(Mock(client=client, settings=settings, store=new_store()), "node-1")

    assert found.count == 3
    assert sorted(found.daemons) == ["team/plugin", "team/small"]
