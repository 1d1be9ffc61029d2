"""Waiting pods add to the work of an update, but their work is not repeated at each step."""

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.workloads import competing_pods, evictions, quotas
from dra_core.workloads.rollouts import Rollout
from dra_testing.objects import builders, denials
from dra_testing.objects.builders import GPU, request
from dra_testing.objects.small_clusters import (
    HOST,
    event,
    node,
    pod,
    pod_spec,
    running,
    stored,
    template,
    workload,
)
from dra_testing.programs.work import steps

NODES = 12
#: With this many, only the nodes that an update frees are tried.
WAITING = 90
#: Comparing a pod with others takes more lines than this, and so does an attempt to place it.
LINES_MAX = 160
DEVICES = f"{GPU}.deviceclass.resource.k8s.io/devices"


def in_namespace(namespace, *objects):
    return [item | {"metadata": item["metadata"] | {"namespace": namespace}} for item in objects]


def quota(hard):
    return builders.resource("ResourceQuota", "q", {"hard": hard}, "v1", namespace="ml")


def from_template(name, **spec):
    entry = {"name": "gpu", "resourceClaimTemplateName": name}
    return pod(name, pod_spec(resourceClaims=[entry], **spec))


def for_devices(name, **spec):
    return [from_template(name, **spec), template(request("gpu", count=2), name=name)]


def for_devices_in_its_own_size(name):
    return for_devices(name, resources={"requests": {"memory": str(int(name[1:]))}})


def for_cpu(name):
    return [pod(name, pod_spec(resources={"requests": {"cpu": "64"}}, resourceClaims=[]))]


def for_other_nodes(name):
    """Its rule concerns all pods, and differs from that of each other waiting pod."""
    spread = {"labelSelector": {"matchLabels": {"job": name}}, "topologyKey": HOST}
    spread |= {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    spec = {"nodeSelector": {"pool": "other"}, "topologySpreadConstraints": [spread]}
    return [from_template(name, **spec), template(request("gpu"), name=name)]


def for_quota(name):
    """A device is free for it at each step. The quota does not concern the updated workload."""
    other = "other.example.com"
    hard = {f"{other}.deviceclass.resource.k8s.io/devices": "0"}
    return [
        from_template(name),
        template(request("gpu", other), name=name),
        quota(hard),
        builders.device_class(other, GPU),
    ]


def denied(name):
    failure = event("Pod", name, "FailedResourceClaimCreation", denials.of_template(name))
    return [pod(name), failure]


def cluster_with(queue):
    cluster = ClusterSnapshot(whole=True)
    cluster.add([template()])
    for number in range(NODES):
        cluster.add(node(f"n{number}", 1))
        cluster.add(running(f"old-{number}", f"n{number}/gpu-0", "Deployment"))
    cluster.add(queue)
    return cluster


def update(queue, replicas):
    """Returns a function that replaces this many pods, one by one."""
    cluster = cluster_with(queue)
    old = [cluster.find("Pod", "ml", f"old-{number}") for number in range(replicas)]
    strategy = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
    deployment = workload(replicas=replicas, strategy=strategy)
    new = builders.pod("app", pod_spec(), namespace="ml")
    rollout = Rollout(deployment, new, replicas, old, (), cluster)

    def play():
        assert rollout.play(rollout.strategy).finishes

    return play


REASONS = (for_devices, for_devices_in_its_own_size, for_cpu, for_other_nodes, for_quota, denied)


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("is_spread", [True, False], ids=["many namespaces", "own namespace"])
@pytest.mark.parametrize("reason", REASONS)
def test_a_step_of_an_update_does_little_for_each_waiting_pod(reason, is_spread):
    queue = []
    for number in range(WAITING):
        namespace = f"team-{number}" if is_spread else "ml"
        queue += in_namespace(namespace, *reason(f"p{number}"))
    update(queue, 1)()  # fills the caches of the process
    with_queue = steps(update(queue, 4)) - steps(update(queue, 1))
    alone = steps(update([], 4)) - steps(update([], 1))
    per_step_and_pod = (with_queue - alone) / 3 / WAITING
    assert per_step_and_pod < LINES_MAX


def free_a_device(cluster, queue, number=0):
    """Returns the waiting pods that get a node once an old pod is gone."""
    leaving = [cluster.find("Pod", "ml", f"old-{number}")]
    evictions.evict(leaving, cluster, for_good=True)
    return [item.pod["metadata"]["name"] for item in queue.schedule(leaving)]


def long_queue():
    return [item for number in range(WAITING) for item in for_cpu(f"p{number}")]


def guard():
    """Keeps the pods of its namespace with the label ``role`` off the first node."""
    term = {"labelSelector": {"matchLabels": {"role": "batch"}}, "topologyKey": HOST}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    spec = pod_spec(nodeName="n0", affinity=affinity, resourceClaims=[])
    return pod("guard", spec, phase="Running")


def batch_pod(name, **spec):
    item = pod(name, pod_spec(**spec))
    item["metadata"]["labels"] = {"role": "batch"}
    return item


VOLUME = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
LOST_VOLUME = builders.resource("PersistentVolumeClaim", "data", {}, "v1") | {
    "status": {"phase": "Lost"}
}
#: What the first of two namespaces has, and the spec of the pod in each.
HINDRANCES = {
    "an anti-affinity": (guard(), {}),
    "a volume": (LOST_VOLUME, VOLUME),
    "a quota": (quota({DEVICES: "0"}), {}),
}


@pytest.mark.parametrize(("hindrance", "spec"), HINDRANCES.values(), ids=HINDRANCES)
def test_a_pod_is_tried_although_its_equal_in_another_namespace_fails(hindrance, spec):
    first = in_namespace("a", template(), batch_pod("first", **spec), hindrance)
    second = in_namespace("b", template(), batch_pod("second", **spec))
    cluster = cluster_with([*long_queue(), *first, *second])
    assert free_a_device(cluster, competing_pods.Queue(cluster)) == ["second"]


def test_a_pod_competes_once_the_update_has_made_room_in_its_quota():
    cluster = cluster_with([*long_queue(), quota({DEVICES: str(NODES - 1)}), pod("held")])
    queue = competing_pods.Queue(cluster)
    assert free_a_device(cluster, queue, 0) == []
    assert free_a_device(cluster, queue, 1) == ["held"]


def test_the_queue_follows_a_change_of_a_claim():
    def with_claim(name):
        return pod(name, pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": name}]))

    cluster = cluster_with([*long_queue(), with_claim("first"), with_claim("second")])
    queue = competing_pods.Queue(cluster)
    assert free_a_device(cluster, queue, 0) == []
    cluster.add([stored(builders.claim("second", request("gpu"), namespace="ml"))])
    assert free_a_device(cluster, queue, 1) == ["second"]


def test_the_use_of_a_quota_follows_the_pods_through_a_trial():
    def devices():
        return quotas.admitted_use("ml", cluster)[DEVICES] // 10**9

    cluster = cluster_with([])
    assert devices() == NODES
    with cluster.trial():
        evictions.evict([cluster.find("Pod", "ml", "old-0")], cluster, for_good=True)
        assert devices() == NODES - 1
    assert devices() == NODES


def test_a_kept_trial_is_undone_with_the_one_around_it():
    cluster = cluster_with([])
    with cluster.trial():
        with cluster.trial() as trial:
            evictions.evict([cluster.find("Pod", "ml", "old-0")], cluster, for_good=True)
            trial.is_kept = True
        assert len(cluster.fleet().pods) == NODES - 1
    assert len(cluster.fleet().pods) == NODES
    assert len(cluster.devices.allocated()) == NODES
