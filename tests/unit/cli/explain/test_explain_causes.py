"""The first line of ``dra explain`` has the real cause, and ``dra doctor`` knows it, too."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from dra_testing.objects.builders import device_class, request, resource, resource_slice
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

ROOT, NIC = "resource.kubernetes.io/pcieRoot", "nic.example.com"
ONE = [*node("n1", 1), template()]
OLD_KUBELET = node("n1", 1, nodeInfo={"kubeletVersion": "v1.33.1"})
NO_FETCH = "failed to fetch ResourceClaim p: the server could not find the requested resource"
NO_ACCOUNT = 'pods "app-" is forbidden: serviceaccount "trainer" not found'
UPDATE = [*ONE, *running("old", "n1/gpu-0", "Deployment"), pod("p", None, "Deployment", "2")]
OWN = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "app"}}}
APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [OWN]}}


def unschedulable(message: str) -> Any:
    return [{"type": "PodScheduled", "status": "False", "message": message}]


def container(**states: Any) -> list[Any]:
    return [*ONE, *running("p", "n1/gpu-0", containerStatuses=[{"name": "main", **states}])]


def on_root(*roots: str) -> list[Any]:
    return [{"name": f"gpu-{n}", "attributes": {ROOT: {"string": r}}} for n, r in enumerate(roots)]


def partitioned(name: str, **sizes: int) -> list[Any]:
    """A node with two cards of 8 units, and a partition of each size on each."""
    devices = [
        {
            "name": f"{card}-{size}",
            "attributes": {"size": {"string": size}, "parent": {"string": card}},
            "consumesCounters": [
                {"counterSet": card, "counters": {"units": {"value": str(units)}}}
            ],
        }
        for card in "ab"
        for size, units in sizes.items()
    ]
    first, counters = resource_slice(name, *devices, count=2), resource_slice(name, count=2)
    counters["metadata"]["name"] += "-counters"
    counters["spec"]["sharedCounters"] = [
        {"name": card, "counters": {"units": {"value": "8"}}} for card in "ab"
    ]
    return [*node(name), first, counters]


def sized(size: str) -> Any:
    expression = f"device.attributes['{GPU}'].size == '{size}'"
    return request(size, selectors=[{"cel": {"expression": expression}}])


def tainted(key: str, value: str = "", effect: str = "NoSchedule") -> list[Any]:
    return node("n1", {"taints": [{"key": key, "value": value, "effect": effect}]})


def daemon(name: str, where: str) -> Any:
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [where]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    return pod(name, pod_spec(affinity={"nodeAffinity": required}), "DaemonSet")


#: What is asked; the objects; what the first line has, and then the others; what none has.
CAUSES: dict[str, tuple[str, list[Any], list[str], list[str]]] = {
    "an update": (
        "deployment/app",
        [*UPDATE, stored(workload())],
        ["its update hangs: new pods wait for the devices", "kubectl -n ml patch deployment app"],
        ["wait, or"],
    ),
    "the pod of an update": (
        "p",
        UPDATE,
        ["deployment ml/app, and its update hangs"],
        ["wait, or"],
    ),
    "an update that goes on": (
        "deployment/app",
        [*UPDATE, stored(workload(strategy={"rollingUpdate": {"maxUnavailable": 1}}))],
        ["1 of 2 pods is pending"],
        ["hangs"],
    ),
    "an update that no strategy helps": (
        "p",
        [*UPDATE, template(request("gpu", count=2))],
        ["can never fit"],
        ["hangs"],
    ),
    "a job without pods": (
        "job/app",
        [*ONE, stored(workload(kind="Job")), event("Job", "app", "FailedCreate", NO_ACCOUNT)],
        [f"has no pods: its controller cannot create pods: {NO_ACCOUNT}"],
        ["has devices"],
    ),
    "a deployment with too few pods": (
        "deployment/app",
        [
            *ONE,
            *running("a", "n1/gpu-0", "Deployment"),
            stored(workload(pod_spec("app:1"), replicas=2)),
            event("ReplicaSet", "app-1", "FailedCreate", "exceeded quota"),
        ],
        ["has only 1 pod: its controller cannot create pods: exceeded quota"],
        [],
    ),
    "a failure that is over": (
        "job/app",
        [
            *ONE,
            *running("a", "n1/gpu-0", "Job"),
            stored(workload(kind="Job")),
            event("Job", "app", "FailedCreate", NO_ACCOUNT),
        ],
        ["none of 1 pod is pending"],
        ["forbidden"],
    ),
    "a claim above the quota": (
        "p",
        [*ONE, pod("p"), event("Pod", "p", "FailedResourceClaimCreation", "exceeded quota")],
        ["no claim could be created from template gpu: exceeded quota"],
        ["has devices"],
    ),
    "an old kubelet": (
        "p",
        [
            *OLD_KUBELET,
            *running("p", "n1/gpu-0", phase="Pending"),
            event("Pod", "p", "FailedPrepareDynamicResources", NO_FETCH),
        ],
        ["its driver is never called: the kubelet of n1 is 1.33"],
        ["see the log"],
    ),
    "a pod that runs on an old kubelet": (
        "p",
        [*OLD_KUBELET, *running("p", "n1/gpu-0")],
        ["runs on n1", "the kubelet of n1 is 1.33"],
        [],
    ),
    "a CDI device": (
        "p",
        container(
            state={"waiting": {"reason": "CreateContainerError", "message": "no CDI device"}}
        ),
        ["container main cannot start: CreateContainerError: no CDI device", f"driver {GPU} adds"],
        ["runs on"],
    ),
    "a hook": (
        "-A",
        container(
            state={"waiting": {"reason": "CrashLoopBackOff"}},
            lastState={"terminated": {"reason": "StartError", "message": "hook #0 failed"}},
        ),
        ["1 pod waits", "cannot start: StartError: hook #0 failed"],
        [],
    ),
    "a crash": (
        "p",
        container(state={"waiting": {"reason": "CrashLoopBackOff"}}),
        ["a container does not run: CrashLoopBackOff"],
        ["driver"],
    ),
    "a volume": (
        "p",
        [
            *ONE,
            pod(
                "p",
                pod_spec(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]),
                conditions=unschedulable(
                    "1 cannot allocate all claims, 1 didn't match PersistentVolume's node affinity"
                ),
            ),
        ],
        ["its volume data keeps it off the nodes"],
        ["feature gate"],
    ),
    "daemons without pods": (
        "daemonset/app",
        [*ONE, *node("n2"), *node("n3"), workload(kind="DaemonSet")],
        [f"on n2, n3: the node has no device of class {GPU}"],
        ["has devices"],
    ),
    "the pod of a daemon": (
        "p",
        [*ONE, *node("n2", 1), *running("other", "n2/gpu-0"), daemon("p", "n2")],
        ["each device for request gpu is in use", "ml/other"],
        ["n1", "affinity"],
    ),
    "more than a node has": (
        "p",
        [
            *node("n1", 4),
            *running("other", "n1/gpu-0"),
            template(request("gpu", count=8)),
            pod("p"),
        ],
        ["can never fit: it needs 8 devices on one node, and no node has more than 4"],
        ["ml/other"],
    ),
    "the partner is in use": (
        "p",
        [
            *node("n1", *on_root("a", "b")),
            resource_slice("n1", *on_root("a"), driver=NIC),
            device_class(NIC, NIC),
            *running("other", "n1/gpu-0"),
            template(request("gpu"), request("nic", NIC), constraints=[{"matchAttribute": ROOT}]),
            pod("p"),
        ],
        [f"the devices that have the same {ROOT} are in use", "in use by pod ml/other"],
        ["1 of 2 devices fits"],
    ),
    "partitions of one card": (
        "p",
        [
            *partitioned("n1", big=5, half=4),
            template(
                sized("big"), sized("half"), constraints=[{"matchAttribute": f"{GPU}/parent"}]
            ),
            pod("p"),
        ],
        ["the partitions for requests big, half do not fit on one card together"],
        ["equal values"],
    ),
    "a deleted node": (
        "p",
        [
            *ONE,
            *running("other", "gone/gpu-0"),
            pod("p", pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimName": "other"}])),
        ],
        ["node gone, which no longer exists; to release it, delete pod other"],
        [],
    ),
    "a fault": (
        "p",
        [*tainted("gpu.nvidia.com/xid", "79"), template(), pod("p")],
        ["each device for request gpu is tainted"],
        ["toleration"],
    ),
    "a maintenance": (
        "p",
        [*tainted("dragoman.internal/maintenance", "m"), template(), pod("p")],
        ["is tainted"],
        ["toleration"],
    ),
    "two changes": (
        "p",
        [
            *tainted("team"),
            *node("n2"),
            template(),
            pod("p", pod_spec(nodeSelector={HOST: "n2"})),
        ],
        [
            "node n2 has room for the pod, but no device",
            "effect: NoSchedule} in request gpu of claim from template gpu and with",
        ],
        ["in the request"],
    ),
}


@pytest.mark.parametrize("name", CAUSES)
def test_the_cause_comes_first(name: str, tmp_path: Path) -> None:
    subject, objects, (first, *others), never = CAUSES[name]
    text = dra("explain", subject, "-n", "ml", "-f", write(tmp_path / "a.yaml", *objects)).out
    assert first in text.partition("\n")[0], text
    assert [part for part in others if part not in text] == [], text
    assert [part for part in never if part in text] == [], text


@pytest.mark.parametrize(
    ("subject", "waits", "reason", "about", "has_data", "quoted"),
    [
        ("pod/p", True, "DeviceConditionRefused", "uid-1", False, True),
        ("pod/p", True, "DeviceStatusFailed", "uid-1", False, True),
        ("pod/p", True, "DeviceConditionRefused", "uid-0", False, False),
        ("claim/p", False, "DeviceStatusFailed", "uid-1", False, True),
        ("claim/p", False, "DeviceStatusFailed", "uid-1", True, False),
        ("claim/p", False, "DeviceConditionRefused", "uid-1", False, False),
    ],
)
def test_a_refused_write_is_quoted_while_the_status_lacks_something(
    subject, *, waits, reason, about, has_data, quoted, tmp_path
):
    claim, user = running("p", "n1/gpu-0")
    claim["metadata"]["uid"] = "uid-1"
    (result,) = claim["status"]["allocation"]["devices"]["results"]
    if waits:
        result |= {"bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}
        user["status"]["phase"] = "Pending"
        del user["spec"]["nodeName"]
    if has_data:
        key = {name: result[name] for name in ("driver", "pool", "device")}
        claim["status"]["devices"] = [key | {"data": {"a": 1}}]
    refusal = event("Node", "n1", reason, f"add a verb (UID {about})") | {"reportingComponent": GPU}
    if reason == "DeviceConditionRefused":
        refusal = event("ResourceClaim", "p", reason, "add a verb")
        refusal["involvedObject"]["uid"] = about
    file = write(tmp_path / "a.yaml", *ONE, claim, user, refusal)
    text = dra("explain", subject, "-n", "ml", "-f", file).out
    assert (f"Event {reason}: add a verb" in text) is quoted, text


def test_anti_affinity_takes_one_line(tmp_path: Path) -> None:
    nodes = [*partitioned("n1", big=5, half=4), *partitioned("n2", big=5, half=4), *node("n3")]
    asked = template(sized("half")), workload(pod_spec(affinity=APART), replicas=3)
    first, *others = dra("simulate", "-f", write(tmp_path / "a.yaml", *nodes, *asked)).rows
    assert first.endswith("allows one replica on a node, and only 2 nodes have such devices")
    assert [line[:9] for line in others] == ["replica 1", "replica 2"]


def offering(name: str, driver: str) -> list[Any]:
    return node("n1", 1, driver=driver, allocatable={name: "1"})


PICKY = f"device.driver == '{GPU}' && device.attributes['{GPU}'].type == 'a'"
FINDINGS = [
    (
        UPDATE,
        "rollout-hangs",
        """app -p '{"spec":{"strategy":{"rollingUpdate":{"maxUnavailable":1""",
    ),
    (OLD_KUBELET, "kubelet-old", "upgrade the node"),
    (offering("nvidia.com/gpu", "gpu.nvidia.com"), "plugin-beside-driver", "split"),
    (offering("nvidia.com/mig-1g.5gb", "gpu.nvidia.com"), "plugin-beside-driver", "split"),
    (offering("gpu.intel.com/i915", "gpu.intel.com"), "plugin-beside-driver", "split"),
    (offering("nvidia.com/gpu", "compute-domain.nvidia.com"), "", ""),
    (
        [*ONE, resource("DeviceClass", "c", {"selectors": [{"cel": {"expression": PICKY}}]})],
        "class-fails",
        f'has(device.attributes["{GPU}"].type)',
    ),
]


@pytest.mark.parametrize(("objects", "code", "fix"), FINDINGS)
def test_doctor(objects: list[Any], code: str, fix: str, tmp_path: Path) -> None:
    found = dra("doctor", "-f", write(tmp_path / "a.yaml", *objects), "-o", "json").json()
    assert [item["code"] for item in found["findings"]] == [code] * bool(code)
    assert all(fix in item["fix"] for item in found["findings"])
