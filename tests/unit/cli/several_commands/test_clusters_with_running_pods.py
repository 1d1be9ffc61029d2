"""``simulate``, ``explain``, ``doctor`` and ``devices`` on clusters that already run things."""

from __future__ import annotations

import json

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_core.workloads.workloads import reduced_pod, reduced_workload
from dra_testing.objects import builders
from dra_testing.objects.builders import request, resource
from dra_testing.objects.small_clusters import (
    GPU,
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
from dra_testing.programs.command_line import dra, write

TEMPLATES = [stored(template()), stored(template(request("gpu", count=2), name="two"))]
TWO = [{"name": "gpu", "resourceClaimTemplateName": "two"}]
DATA = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
RECREATE = {"type": "Recreate"}
LONG_AGO = "2020-01-01T00:00:00Z"


def with_metadata(item, **metadata):
    return item | {"metadata": item["metadata"] | metadata}


def machine(name, devices, spec=None, allocatable=None, **labels):
    first, *others = node(name, devices, allocatable=allocatable or {})
    return [with_metadata(first, labels={HOST: name, **labels}) | {"spec": spec or {}}, *others]


def replicas(*devices, kind="Deployment", **spec):
    found = []
    for number, device in enumerate(devices):
        claim, own = running(f"app-{number}", device, kind)
        found += [claim, own | {"spec": own["spec"] | spec}]
    return found


def current(count=1, kind="Deployment", **spec):
    return workload(pod_spec("app:1", **spec), kind, replicas=count)


def volume(name, where, mode="ReadWriteOnce"):
    term = {"matchExpressions": [{"key": HOST, "operator": "In", "values": [where]}]}
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    spec = {"volumeName": name, "accessModes": [mode]}
    claim = resource("PersistentVolumeClaim", name, spec, "v1", namespace="ml")
    return [stored(claim), stored(resource("PersistentVolume", name, affinity, "v1"))]


def namespace(name="ml", level="privileged"):
    labels = {"pod-security.kubernetes.io/enforce": level}
    return stored(resource("Namespace", name, {}, "v1", labels=labels))


def replica_set(revision, image):
    return with_metadata(
        stored(workload(pod_spec(image), "ReplicaSet")),
        name=f"app-{revision}",
        ownerReferences=[{"kind": "Deployment", "name": "app"}],
        annotations={"deployment.kubernetes.io/revision": revision},
    )


def applied(item, manifest):
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(manifest)}
    return with_metadata(stored(item), annotations=annotations)


def simulate(folder, cluster, manifests, *words):
    dump = write(folder / "cluster.yaml", *TEMPLATES, *cluster)
    return dra("simulate", "-f", dump, "-f", write(folder / "app.yaml", *manifests), *words)


def check(text, parts):
    """A part that begins with ! must not be in the text."""
    wrong = [part for part in parts if (part.removeprefix("!") in text) == part.startswith("!")]
    assert wrong == [], text


FULL = [*node("n1", 1), *replicas("n1/gpu-0")]
HUNG = [*FULL, stored(workload()), pod("new", None, "Deployment", "2")]
POOLS = [*machine("a", 2, pool="big"), *machine("b", 1, pool="small")]
BIG = {"nodeSelector": {"pool": "big"}}
UNREACHABLE = [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]
PREFERS_B = {
    "preferredDuringSchedulingIgnoredDuringExecution": [
        {
            "weight": 1,
            "preference": {"matchExpressions": [{"key": HOST, "operator": "In", "values": ["b"]}]},
        }
    ]
}
SPREAD = {
    "topologyKey": "zone",
    "maxSkew": 1,
    "whenUnsatisfiable": "DoNotSchedule",
    "labelSelector": {"matchLabels": {"app": "app"}},
}
PENDING_SET = [*node("n1", 1), pod("app-0", pod_spec(resourceClaims=TWO), "StatefulSet")]
BUSY = pod("etl", pod_spec(resources={"requests": {"cpu": "7"}}, nodeName="a", resourceClaims=[]))
FOUR_CPUS = {"requests": {"cpu": "4"}}

ONE_SHORT = [
    *node("n1", 2),
    *replicas("n1/gpu-0", "n1/gpu-1"),
    pod("app-2", pod_spec("app:1"), "Deployment"),
]
SHORT_SET = [*node("n1", 1), *replicas("n1/gpu-0", kind="StatefulSet")]
PAIR = [*node("n1", 2), *replicas("n1/gpu-0", "n1/gpu-1")]
OVERDUE = [*FULL[:-1], with_metadata(FULL[-1], deletionTimestamp=LONG_AGO)]
IN_GRACE = [*FULL[:-1], with_metadata(FULL[-1], deletionTimestamp="2999-01-01T00:00:00Z")]
RDMA = f"device.attributes['{GPU}'].rdma == true"
HOOK = {"helm.sh/hook": "pre-upgrade"}


def managed(item, **fields_by_manager):
    entries = [
        {"manager": name, "operation": "Apply", "fieldsV1": {"f:spec": {f"f:{f}": {} for f in own}}}
        for name, own in fields_by_manager.items()
    ]
    return with_metadata(stored(item), managedFields=entries)


def rule(effect):
    return builders.taint_rule("r", {"device": "gpu-1"}, builders.taint("a.io/b", effect))


def with_storage(size, **spec):
    claim = {
        "metadata": {"name": "v"},
        "spec": {"resources": {"requests": {"storage": size}}, **spec},
    }
    return workload(kind="StatefulSet", volumeClaimTemplates=[claim])


#: The cluster, the manifests, the exit status, and what the answer has.
SIMULATIONS = {
    "an update with a device too few": (
        [*ONE_SHORT, stored(current(3))],
        [workload(replicas=3)],
        1,
        ["would hang", "at 0 of 3", "2 of 3 replicas would be updated with maxUnavailable: 2"],
    ),
    "an update of daemons with a device too few": (
        [*node("n1", 2), *node("n2"), *replicas("n1/gpu-0", kind="DaemonSet")],
        [workload(kind="DaemonSet")],
        1,
        ["would hang", "at 0 of 2", "1 of 2 replicas would be updated with maxUnavailable: 2"],
    ),
    "an update of a StatefulSet with a device too few": (
        SHORT_SET,
        [workload(kind="StatefulSet", replicas=2)],
        1,
        ["would hang", "does not replace app-0"],
    ),
    "an update to pods that fit nowhere": (
        FULL,
        [workload(pod_spec(resourceClaims=TWO))],
        1,
        ["0 of 1", "can never fit", "!hang"],
    ),
    "Recreate is not offered": (FULL, [workload()], 1, ["maxUnavailable: 1", "!Recreate"]),
    "Recreate after server-side apply": (
        [*FULL, managed(current(), helm=["selector"])],
        [workload(strategy=RECREATE)],
        0,
        ["refuses the change to type: Recreate"],
    ),
    "replicas leave the manifest": (
        [*PAIR, applied(current(2), current(2))],
        [current(None)],
        0,
        ["1 of 1", "from 2 to 1"],
    ),
    "replicas leave the chart": (
        [*PAIR, managed(current(2), helm=["selector", "replicas"])],
        [current(None)],
        0,
        ["1 of 1"],
    ),
    "replicas belong to an autoscaler": (
        [*PAIR, managed(current(2), helm=["selector"], hpa=["replicas"])],
        [current(None)],
        0,
        ["2 of 2", "!not modelled"],
    ),
    "a hook that is a Job": (
        [*node("n1", 1), stored(workload(pod_spec("app:1"), "Job"))],
        [with_metadata(workload(kind="Job"), annotations=HOOK), workload()],
        0,
        ["1 of 1", "!job"],
    ),
    "a hook that is a template": (
        node("n1", 2),
        [with_metadata(template(request("gpu", count=2)), annotations=HOOK), workload()],
        0,
        ["gpu-1"],
    ),
    "a HelmRelease": (
        FULL,
        [resource("HelmRelease", "h", {"values": pod_spec()}, "helm.toolkit.fluxcd.io/v2")],
        1,
        ["not simulated", "helm template"],
    ),
    "an own pod that is overdue": (
        [*OVERDUE, stored(current())],
        [current()],
        1,
        ["0 of 1", "not modelled", "app-0 should have ended"],
    ),
    "an own pod in its grace period": (
        [*IN_GRACE, stored(current())],
        [current()],
        0,
        ["1 of 1", "!not modelled"],
    ),
    "a rule that evicts": (
        [*PAIR, stored(current(2))],
        [rule("NoExecute"), current(2)],
        1,
        ["1 of 2"],
    ),
    "a rule that evicts the pod of another": (
        PAIR,
        [rule("NoExecute")],
        1,
        ["app-1 loses its place"],
    ),
    "a rule that evicts nobody": (
        [*PAIR, stored(current(2))],
        [rule("NoSchedule"), current(2)],
        0,
        ["2 pods stay"],
    ),
    "another vendor": (
        node("n1", 1, driver="gpu.intel.com"),
        [workload()],
        1,
        ["is its driver installed?", "!did you mean", "!(tried)"],
    ),
    "a template with a prefix": (
        FULL,
        [
            template(name="vision-baseline-card"),
            workload(pod_spec(resourceClaims=[TWO[0] | {"resourceClaimTemplateName": "card"}])),
        ],
        1,
        ["did you mean vision-baseline-card? kustomize"],
    ),
    "an edited template": (
        [*FULL, stored(current())],
        [template(request("gpu", count=2)), current()],
        1,
        ["keep running", "a new name", "!this value", "!would not run"],
    ),
    "larger volumes": (
        [*node("n1", 1), stored(with_storage("1Gi"))],
        [with_storage("2Gi")],
        1,
        ["spec.volumeClaimTemplates: is immutable"],
    ),
    "the same volumes": (
        [*node("n1", 1), stored(with_storage("1Gi", volumeMode="Filesystem"))],
        [with_storage("1024Mi")],
        0,
        ["1 of 1"],
    ),
    "too many replicas": (
        node("n1", 1),
        [current(2 * 10**9, "StatefulSet"), workload(name="b")],
        1,
        ["at most 100000", "b: 1 of 1"],
    ),
    "a flag that no device has": (
        node("n1", {"attributes": {"rdma": {"bool": False}}}),
        [
            template(request("nic", selectors=[{"cel": {"expression": RDMA}}]), name="new"),
            workload(pod_spec(resourceClaims=[TWO[0] | {"resourceClaimTemplateName": "new"}])),
        ],
        1,
        ["no device for request nic has rdma: true", "!false instead"],
    ),
    "running pods do not make way": (
        [*node("a", 2), *node("b", 2), *replicas("a/gpu-0", "b/gpu-0"), stored(current(2))],
        [workload(pod_spec(resourceClaims=TWO), name="llm"), current(2)],
        1,
        ["llm: 0 of 1", "unchanged: 2 pods stay", "!not modelled"],
    ),
    "fewer replicas make room": (
        [*FULL, stored(current())],
        [workload(name="b"), current(0)],
        0,
        ["b: 1 of 1"],
    ),
    "a pod that runs": (
        [*POOLS, *running("p", "b/gpu-0")],
        [resource("Pod", "p", pod_spec("app:1"), "v1", namespace="ml")],
        0,
        ["would run on b"],
    ),
    "a job that is complete": (
        [
            *FULL,
            stored(workload(kind="Job"))
            | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}},
        ],
        [workload(kind="Job")],
        0,
        ["0 of 0"],
    ),
    "a field of others": (
        [*FULL, applied(current(hostname="a"), current())],
        [current()],
        0,
        ["unchanged"],
    ),
    "a field that may be of others": (
        [*FULL, stored(current(hostname="a"))],
        [current()],
        1,
        ["whether its pod template changes"],
    ),
    "a wrong quantity": (
        FULL,
        [current(volumes=[{"name": "v", "emptyDir": {"sizeLimit": "x"}}])],
        1,
        ["sizeLimit: quantity 'x' is not valid"],
    ),
    "going back": (HUNG, [current()], 0, ["can finish", "1 pod stays"]),
    "going back to a ReplicaSet": (
        [*HUNG, replica_set("1", "app:0"), replica_set("2", "app:2")],
        [workload(pod_spec("app:0"))],
        0,
        ["1 pod stays"],
    ),
    "the manifest of a hung update": (HUNG, [workload()], 1, ["would hang"]),
    "a change that lets fewer run": (
        POOLS,
        [workload(pod_spec(**BIG), replicas=3)],
        1,
        ["1 of 3 replicas would run instead of 2", "!(tried)"],
    ),
    "a change that lets more run": (
        POOLS,
        [workload(pod_spec(resourceClaims=TWO), replicas=4)],
        1,
        ["3 of 4 replicas would fit with count: 1 (tried)"],
    ),
    "a rival": (
        [*FULL, pod("batch")],
        [workload(strategy=RECREATE)],
        1,
        ["0 of 1 replica would run; pod ml/batch waits"],
    ),
    "a rival among the manifests": (
        FULL,
        [workload(name="b"), workload(strategy=RECREATE)],
        1,
        ["b may not run", "app: 0 of 1", "reach the scheduler first"],
    ),
    "the new pod counts in the score": (
        [
            *machine("a", 2, allocatable={"cpu": "64"}),
            *node("b", 1),
            BUSY | {"status": {"phase": "Running"}},
        ],
        [
            workload(pod_spec(resources=FOUR_CPUS)),
            workload(pod_spec(resourceClaims=TWO), name="llm"),
        ],
        1,
        ["replica 1 on a", "llm: 0 of 1", "it may also be that 1 of 1"],
    ),
    "a preferred node": (
        POOLS,
        [workload(pod_spec(affinity={"nodeAffinity": PREFERS_B}))],
        0,
        ["replica 1 on b"],
    ),
    "a bound volume": (
        [*FULL, *node("n2", 1), *volume("data", "n1")],
        [workload(pod_spec(volumes=DATA))],
        1,
        ["would hang", "!not modelled"],
    ),
    "a bound volume that is applied again": (
        [*POOLS, *volume("data", "b")],
        [
            resource("PersistentVolumeClaim", "data", {}, "v1", namespace="ml"),
            workload(pod_spec(volumes=DATA)),
        ],
        0,
        ["replica 1 on b", "!not modelled"],
    ),
    "a missing volume": (
        [*POOLS, *volume("other", "a")],
        [workload(pod_spec(volumes=DATA))],
        1,
        ["PersistentVolumeClaim data does not exist"],
    ),
    "a volume for one pod": (
        [*POOLS, *volume("data", "a", "ReadWriteOncePod")],
        [workload(pod_spec(volumes=DATA), replicas=2)],
        1,
        ["1 of 2", "ReadWriteOncePod"],
    ),
    "the volumes of ordinals": (
        [*POOLS, *volume("data-app-0", "b"), *volume("data-app-1", "b")],
        [
            workload(
                kind="StatefulSet",
                replicas=2,
                volumeClaimTemplates=[{"metadata": {"name": "data"}}],
            )
        ],
        1,
        ["1 of 2", "its volume data-app-1", "!not modelled"],
    ),
    "a pending pod in order": (
        PENDING_SET,
        [workload(kind="StatefulSet")],
        1,
        ["delete pod app-0"],
    ),
    "a pending pod in parallel": (
        PENDING_SET,
        [workload(kind="StatefulSet", podManagementPolicy="Parallel")],
        0,
        ["1 of 1"],
    ),
    "an unreachable node": (
        [*node("a", 1), *machine("b", 0, {"taints": UNREACHABLE})],
        [workload(kind="DaemonSet")],
        0,
        ["1 of 1"],
    ),
    "the taint of a resource": (
        machine(
            "a", 0, {"taints": [{"key": "a.io/gpu", "effect": "NoSchedule"}]}, {"a.io/gpu": "1"}
        ),
        [workload(pod_spec(resources={"limits": {"a.io/gpu": 1}}, resourceClaims=[]))],
        1,
        ["ExtendedResourceToleration"],
    ),
    "a privilege": (
        [*POOLS, namespace(level="baseline")],
        [workload(pod_spec(hostIPC=True))],
        0,
        ["level baseline"],
    ),
    "no privilege": ([*POOLS, namespace(level="baseline")], [workload()], 0, ["!not modelled"]),
    "a missing namespace": (
        [*POOLS, namespace()],
        [with_metadata(workload(), namespace="nl")],
        1,
        ["Namespace nl does not exist"],
    ),
    "a missing account": (
        [*POOLS, stored(resource("ServiceAccount", "default", {}, "v1", namespace="ml"))],
        [workload(pod_spec(serviceAccountName="a"))],
        1,
        ["ServiceAccount a does not exist"],
    ),
    "an unknown account": (
        POOLS,
        [workload(pod_spec(serviceAccountName="a"))],
        0,
        ["not checked: ServiceAccount a"],
    ),
    "a template that a controller makes": (
        POOLS,
        [
            resource(
                "ComputeDomain",
                "d",
                {"channel": {"resourceClaimTemplate": {"name": "t"}}},
                "a.io/v1",
                namespace="ml",
            ),
            workload(pod_spec(resourceClaims=[{"name": "t", "resourceClaimTemplateName": "t"}])),
        ],
        0,
        ["yet to be made for ComputeDomain d"],
    ),
    "claims outside a pod spec": (
        POOLS,
        [resource("Model", "m", {"predictor": {"resourceClaims": TWO}}, "a.io/v1")],
        1,
        ["is not simulated"],
    ),
    "a zone without devices": (
        [*machine("a", 2, zone="x"), *machine("b", 0, zone="y")],
        [workload(pod_spec(topologySpreadConstraints=[SPREAD]), replicas=2)],
        1,
        ["y must get a replica first"],
    ),
    "preemption": (
        [*FULL, *node("a", 1), BUSY],
        [
            workload(
                pod_spec(resources=FOUR_CPUS, priorityClassName="system-node-critical"), name="b"
            )
        ],
        1,
        ["by preempting", "!does not help"],
    ),
}


@pytest.mark.parametrize("name", SIMULATIONS)
def test_simulate(name, tmp_path):
    cluster, manifests, status, parts = SIMULATIONS[name]
    found = simulate(tmp_path, cluster, manifests)
    check(found.out or found.err, parts)
    assert found.status == status


def scratch(**source):
    return {"volumes": [{"name": "v", **source}]}


@pytest.mark.parametrize(
    ("written", "in_cluster", "is_same"),
    [
        ({"hostNetwork": False, "tolerations": []}, {"dnsPolicy": "ClusterFirst"}, True),
        (scratch(hostPath={"path": "/a"}), scratch(hostPath={"path": "/a", "type": ""}), True),
        (scratch(emptyDir={"sizeLimit": "0.5Gi"}), scratch(emptyDir={"sizeLimit": "512Mi"}), True),
        ({"serviceAccount": "default"}, {"serviceAccountName": "default"}, True),
        ({"automountServiceAccountToken": False}, {}, False),
        ({"affinity": {}}, {}, False),
    ],
)
def test_templates_are_compared_as_they_are_stored(written, in_cluster, is_same, tmp_path):
    cluster = [*FULL, stored(current(**in_cluster))]
    (found,) = simulate(tmp_path, cluster, [current(**written)], "-o", "json").json()["workloads"]
    assert found["unchanged"] == is_same
    assert found["fitting"] == int(is_same)
    assert found["caveats"] == []


def test_a_snapshot_of_an_earlier_release_tells_an_unchanged_template(tmp_path):
    header = HEADER | {"spec": {"minor": 37, "kinds": ["Node", "Pod", "Namespace"]}}
    reduced = reduced_workload(stored(current())) | {"templateDigest": "ec159616"}
    cluster = [header, *FULL[:-1], reduced_pod(FULL[-1]), reduced]
    check(simulate(tmp_path, cluster, [current(hostNetwork=False)]).out, ["unchanged"])
    check(simulate(tmp_path, cluster, [workload()]).out, ["would hang"])


def test_a_replica_that_loses_its_node_is_placed_once(tmp_path):
    cluster = [*FULL, *node("n2", 1), stored(current())]
    found = simulate(tmp_path, cluster, [current()], "--without", "n1")
    check(found.out, ["1 of 1", "replica 1 on n2", "!loses"])


def test_an_empty_file_is_not_taken_for_the_live_cluster(tmp_path):
    files = ["-f", write(tmp_path / "empty.json"), "-f", write(tmp_path / "a.yaml", workload())]
    found = dra("simulate", *files, "--kubeconfig", tmp_path / "missing")
    assert found.status == 2
    assert "empty.json: contains no objects" in found.err


MOUNTS = [{"name": "r", "hostPath": {"path": "/var/lib/kubelet/plugins_registry"}}]
DRIVER = pod_spec(volumes=MOUNTS, resourceClaims=[])
CRASHING = [{"name": "main", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]
ONE_POD = stored(resource("ResourceQuota", "q", {"hard": {"pods": "1"}}, "v1", namespace="ml"))
AT_QUOTA = [*node("n1", 2), *replicas("n1/gpu-0"), stored(workload()), ONE_POD]
REFUSED = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}
TWICE = [*FULL, *running("other", "n1/gpu-0")]
SHORT_HUNG = [*ONE_SHORT, stored(workload(replicas=3)), pod("new", None, "Deployment", "2")]
NO_DRIVER = [OVERDUE[0], *node("n2", 1), *OVERDUE[3:]]
DEVICES = f"{GPU}.deviceclass.resource.k8s.io/devices"
EXCEEDED = f"exceeded quota: gpus, requested: {DEVICES}=1, used: {DEVICES}=4, limited: {DEVICES}=4"
NO_VOLUME = {"type": "PodScheduled", "message": 'persistentvolumeclaim "data" not found. not found'}
LOST = {"taints": [{"key": "gpu.nvidia.com/gpu-lost", "effect": "NoSchedule"}]}
REBOOT = {"type": "DeviceNeedsReboot", "status": "True", "message": "Xid 79"}


def pause_pod(role):
    term = {"topologyKey": HOST, "labelSelector": {}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    labels = {"dragoman.internal/role": role, "dragoman.internal/repair": "repair-1"}
    spec = pod_spec(nodeName="n1", affinity=affinity, resourceClaims=[])
    return with_metadata(pod(role, spec, phase="Running"), labels=labels)


def shared_with_ended_pod():
    claim, user = running("a", "n1/gpu-0")
    claim["status"]["reservedFor"].append({"resource": "pods", "name": "b", "uid": "b"})
    return [*node("n1", 1), claim, user, pod("b", phase="Succeeded")]


def partitioned():
    """gpu-2 is half of gpu-0, and not of the class."""

    def device(card, memory):
        uses = [{"counterSet": card, "counters": {"memory": {"value": memory}}}]
        return {"consumesCounters": uses, "attributes": {"whole": {"bool": memory == "2"}}}

    first, devices, device_class = node("n1", device("a", "2"), device("b", "2"), device("a", "1"))
    devices["spec"]["pool"]["resourceSliceCount"] = 2
    sets = [{"name": name, "counters": {"memory": {"value": "2"}}} for name in "ab"]
    counters = resource(
        "ResourceSlice", "c", devices["spec"] | {"devices": [], "sharedCounters": sets}
    )
    device_class["spec"]["selectors"] = [
        {"cel": {"expression": f"device.attributes['{GPU}'].whole"}}
    ]
    return [first, devices, counters, device_class]


BY_VOLUME = "1 cannot allocate all claims, 1 didn't match PersistentVolume's node affinity"

#: The command, the cluster, and what the answer has.
ANSWERS = {
    "a hang with a device too few": (
        "explain deployment/app",
        SHORT_HUNG,
        ["update hangs", "!wait, or"],
    ),
    "doctor, a hang with a device too few": ("doctor", SHORT_HUNG, ['"maxUnavailable":2']),
    "doctor, a StatefulSet with a device too few": (
        "doctor",
        [
            *SHORT_SET,
            stored(workload(kind="StatefulSet", replicas=2)),
            pod("app-1", None, "StatefulSet", "2"),
        ],
        ["rollout-hangs"],
    ),
    "an overdue pod": (
        "explain app-0",
        NO_DRIVER,
        ["should have ended", f"{GPU} for that, which publishes nothing on node n1"],
    ),
    "a workload with an overdue pod": (
        "explain deployment/app",
        [*OVERDUE, stored(current())],
        ["app-0 should have ended"],
    ),
    "doctor, an overdue pod": ("doctor", NO_DRIVER, ["publishes nothing on node n1 [pod-overdue]"]),
    "doctor, a pod in its grace period": ("doctor", IN_GRACE, ["no problems"]),
    "doctor, a class without devices": (
        "doctor",
        [*FULL, node("n", driver="a.io")[2]],
        ["no problems", "!fix"],
    ),
    "doctor, a lost GPU": (
        "doctor",
        [*node("n1", LOST), *FULL[3:]],
        ["reboot", "!remove the taint"],
    ),
    "doctor, a node that asks for a reboot": (
        "doctor",
        node("n1", 1, conditions=[REBOOT]),
        ["Xid 79 [needs-reboot]"],
    ),
    "doctor, a pause without a policy": (
        "doctor",
        [FULL[0], *node("n2", 1), *FULL[3:], pause_pod("holder")],
        ["repair-1; pod ml/holder keeps", "!start the driver"],
    ),
    "a pod that waits for a pause": (
        "explain p",
        [*node("n1", 1), pause_pod("gate"), pod("p")],
        ["anti-affinity of pod ml/gate", "DeviceRepair repair-1"],
    ),
    "how to change a workload": (
        "explain deployment/app",
        [*node("n1", 1), workload(pod_spec(resourceClaims=TWO))],
        ["count: 1", "recreate ResourceClaimTemplate two", "a new name"],
    ),
    "a user that has ended": ("explain claim/a", shared_with_ended_pod(), ["pod a, b (ended)"]),
    "devices, a user that has ended": ("devices", shared_with_ended_pod(), ["pod b has ended"]),
    "a volume that only the scheduler misses": (
        "explain p",
        [*node("n1", 1), pod("p", pod_spec(volumes=DATA), conditions=[NO_VOLUME])],
        ["PersistentVolumeClaim data does not exist"],
    ),
    "a driver that crashes on an idle node": (
        "explain p",
        [
            *FULL,
            node("n2")[0],
            pod("d", DRIVER | {"nodeName": "n2"}, containerStatuses=CRASHING),
            pod("p"),
        ],
        ["does not run on n2", "CrashLoopBackOff"],
    ),
    "a device that no container gets": ("explain app-0", FULL, ["no container gets"]),
    "the Event of a quota": (
        "explain p",
        [*FULL, pod("p"), event("Pod", "p", "FailedResourceClaimCreation", EXCEEDED)],
        [f"Kubernetes reported: {EXCEEDED}", "may have room by now"],
    ),
    "no whole device": (
        "explain p",
        [*partitioned(), *running("a", "n1/gpu-2"), *running("b", "n1/gpu-1"), pod("p")],
        ["no whole device is free", "pod ml/a has a partition of gpu-0", "pod ml/b has gpu-1"],
    ),
    "a rival": ("explain deploy/app", [*HUNG, pod("batch")], ["ml/batch", "!(tried)", "!kubectl"]),
    "a rival, by doctor": ("doctor", [*HUNG, pod("batch")], ["ml/batch", "!kubectl"]),
    "a rival of a lower priority": (
        "explain deploy/app",
        [*HUNG, pod("batch", pod_spec(priority=-1))],
        ["maxUnavailable: 1 in", "!Recreate"],
    ),
    "a pod that is no rival": (
        "explain deploy/app",
        [*HUNG, pod("batch", pod_spec(resourceClaims=TWO))],
        ["kubectl", "!batch"],
    ),
    "a change that lets fewer run": (
        "explain p",
        [*POOLS, *replicas("a/gpu-0", "a/gpu-1", **BIG), pod("p", pod_spec(**BIG), "Deployment")],
        ["no gain with pool: small", "!(tried)"],
    ),
    "the newest pod is an old one": (
        "doctor",
        [*HUNG, with_metadata(FULL[-1], creationTimestamp=LONG_AGO)],
        ["rollout-hangs"],
    ),
    "a quota": ("explain deploy/app", AT_QUOTA, ["wait for the quota"]),
    "a quota, by doctor": ("doctor", AT_QUOTA, ["wait for the quota"]),
    "a quota that is not known": (
        "doctor",
        [*AT_QUOTA[:-1], stored(workload()) | {"status": {"conditions": [REFUSED]}}],
        ["cannot create pods: exceeded quota"],
    ),
    "a StatefulSet": (
        "doctor",
        [*PENDING_SET, stored(workload(kind="StatefulSet"))],
        ["delete pod app-0"],
    ),
    "a holder that terminates": (
        "explain p",
        [
            *FULL,
            with_metadata(FULL[-1], deletionTimestamp=LONG_AGO, finalizers=["a.io/b"]),
            pod("p"),
        ],
        ["app-0 should have ended", "finalizer a.io/b", "!delete a workload"],
    ),
    "the scheduler blames a volume": (
        "explain p",
        [*POOLS, pod("p", conditions=[{"type": "PodScheduled", "message": BY_VOLUME}])],
        [BY_VOLUME, "!feature gate", "!may taint"],
    ),
    "another kind": ("explain rollout/x", FULL, ["that kind is not supported"]),
    "a driver that crashes": (
        "doctor",
        [
            *FULL,
            pod(
                "d",
                DRIVER | {"nodeName": "n2"},
                "DaemonSet",
                phase="Running",
                containerStatuses=CRASHING,
            ),
        ],
        ["error: DaemonSet ml/app", "not run on n2", "CrashLoopBackOff"],
    ),
    "a sidecar of a driver that crashes": (
        "doctor",
        [
            *FULL,
            pod(
                "d",
                DRIVER | {"nodeName": "n2", "containers": [{"name": "driver"}, {"name": "main"}]},
                "DaemonSet",
                phase="Running",
                containerStatuses=[{"name": "driver", "state": {"running": {}}}, *CRASHING],
            ),
        ],
        ["pod d: CrashLoopBackOff (container main)"],
    ),
    "a driver without a pod": (
        "doctor",
        [*FULL, stored(workload(DRIVER, "DaemonSet"))],
        ["has no pod on n1"],
    ),
    "a driver without a node": (
        "doctor",
        [*FULL, stored(workload(DRIVER | BIG, "DaemonSet"))],
        ["runs nowhere"],
    ),
    "a driver that is not installed": (
        "doctor",
        [
            node("n1")[2],
            resource("ResourceClaim", "c", template()["spec"]["spec"], namespace="ml"),
            pod("p", resourceClaimStatuses=[{"name": "gpu", "resourceClaimName": "c"}]),
        ],
        ["driver-nowhere", "ml/p"],
    ),
    "a device in two claims": ("doctor", TWICE, ["error: device", "ml/app-0, ml/other"]),
    "both of its pods": ("devices", TWICE, ["ml/app-0, ml/other"]),
    "a cordoned node": (
        "devices -A --free",
        [*FULL, *machine("a", 1, {"unschedulable": True})],
        ["its node is cordoned"],
    ),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_other_commands(name, tmp_path):
    command, cluster, parts = ANSWERS[name]
    file = write(tmp_path / "cluster.yaml", *TEMPLATES, *cluster)
    found = dra(*command.split(), "-n", "ml", "-f", file)
    check(found.out or found.err, parts)


@pytest.mark.parametrize(
    ("end", "expected"),
    [
        ({}, {"node-paused"}),
        ({"endedAt": LONG_AGO}, {"driver-down", "device-gone", "card-unpublished"}),
    ],
)
def test_a_driver_is_not_missed_while_a_repair_pauses_it(end, expected, tmp_path):
    first, resource_slice, _ = node("n1", 2)
    repair = {"driver": resource_slice["spec"]["driver"], "pool": "n1", "device": "gpu-1"}
    repair |= {"maintenance": "repair-1", "node": "n1", "phase": "Repairing", "since": LONG_AGO}
    repair["fault"] = "Xid 48"
    repair["pause"] = {"since": LONG_AGO, "clients": ["ml/app"], **end}
    status = {"repairs": [repair]}
    policy = resource("DeviceRepairPolicy", "p", {}, "dragoman.internal/v1alpha1", status=status)
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    driver = pod("d", DRIVER | {"affinity": {"nodeAffinity": required}}, "DaemonSet")
    cluster = [first, *node("n2", 1), *running("train", "n1/gpu-0"), driver, policy]

    found = dra("doctor", "-f", write(tmp_path / "cluster.yaml", *cluster), "-o", "json")
    assert {item["code"] for item in found.json()["findings"]} == expected


def test_doctor_says_what_an_older_snapshot_lacks(tmp_path):
    server = {"minor": 37, "versions": ["v1"]}
    header = HEADER | {"spec": {"minor": 37, "kinds": [], "time": LONG_AGO, "server": server}}
    found = dra("doctor", "-f", write(tmp_path / "cluster.yaml", header, *FULL))
    check(found.err, ["an earlier version", "drivers that do not run", "repairs that wait"])
