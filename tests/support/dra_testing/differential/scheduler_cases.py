"""Small cases that ``dra`` decides from files, and a real control plane side by side."""

import contextlib
from types import SimpleNamespace

from dra_core.schema.servers import server
from dra_core.wire.pods import condition_of
from dra_sandbox.client import AsyncApiClient
from dra_testing.api import scheduling_harness
from dra_testing.api.embedded_api import serve
from dra_testing.objects.builders import device_class, request, resource
from dra_testing.programs.command_line import write
from testcluster.polling import wait_for

FEATURES = ["DRAExtraNodeAllocatableResources", "DRANodeAllocatableResources"]
PENDING = "pending"


class Case:
    """A namespace, a driver and nodes that no other case uses, and the pod ``new``."""

    def __init__(self, name):
        self.name = name
        self.driver = f"{name}.example.com"
        labels = {"resource.kubernetes.io/admin-access": "true"}
        self.objects = [
            resource("Namespace", name, {}, "v1", labels=labels),
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": self._named("default")},
            device_class(self.driver, self.driver),
        ]
        self.pod = None

    def _named(self, name):
        return {"name": name, "namespace": self.name}

    def node(self, *devices, name="a", slots=0, features=FEATURES, cpu="4"):
        name = f"{self.name}-{name}"
        room = {"cpu": cpu, "memory": "8Gi", "ephemeral-storage": "10Gi", "pods": "10"}
        room["hugepages-2Mi"] = "1Gi"
        status = {"allocatable": room, "declaredFeatures": features}
        self.objects.append(
            resource("Node", name, {}, "v1", labels={"case": self.name}, status=status)
        )
        parts = [{"devices": [{"name": f"d{n}", **device} for n, device in enumerate(devices)]}]
        if slots:
            counters = {"slots": {"value": str(slots)}}
            parts.append({"sharedCounters": [{"name": "card", "counters": counters}]})
        pool = {"name": name, "generation": 1, "resourceSliceCount": len(parts)}
        for number, part in enumerate(parts):
            spec = {"driver": self.driver, "nodeName": name, "pool": pool, **part}
            self.objects.append(resource("ResourceSlice", f"{name}-{number}", spec))

    def claim(self, name, *requests, **devices):
        wanted = [request(f"r{n}", self.driver, **item) for n, item in enumerate(requests)]
        spec = {"devices": {"requests": wanted, **devices}}
        self.objects.append(resource("ResourceClaim", name, spec, namespace=self.name))

    def owner(self, share=None, **fields):
        """The claim ``old`` of a running pod has the first device, or a share of it."""
        self.claim("old", fields)
        result = {"request": "r0", "driver": self.driver, "pool": f"{self.name}-a", "device": "d0"}
        if share:
            result |= {"shareID": "11111111-1111-1111-1111-111111111111", "consumedCapacity": share}
        self.objects[-1]["status"] = {
            "allocation": {
                "devices": {"results": [result | fields]},
                "allocationTimestamp": "2026-01-01T00:00:00Z",
            },
            "reservedFor": [{"resource": "pods", "name": "old", "uid": "old"}],
        }

    def quota(self, hard):
        status = {"hard": hard, "used": dict.fromkeys(hard, "0")}
        self.objects.append(
            resource("ResourceQuota", "q", {"hard": hard}, "v1", namespace=self.name, status=status)
        )

    def wants(self, *requests, resources=None, **devices):
        self.claim("new", *requests, **devices)
        self.uses("new", resources=resources)

    def uses(self, *claims, resources=None):
        resources = {"claims": [{"name": name} for name in claims], **(resources or {})}
        spec = {
            "nodeSelector": {"case": self.name},
            "containers": [{"name": "main", "image": "none", "resources": resources}],
            "resourceClaims": [{"name": name, "resourceClaimName": name} for name in claims],
        }
        self.pod = resource("Pod", "new", spec, "v1", namespace=self.name)

    def outcome(self, node, allocations):
        """The node and the devices, each with what it consumes if it is a share."""
        words = [f"{node.removeprefix(f'{self.name}-')}:"]
        for result in (r for allocation in allocations for r in allocation["devices"]["results"]):
            amounts = ",".join(result.get("consumedCapacity", {}).values())
            words.append(result["device"] + (f"({amounts})" if "shareID" in result else ""))
        return " ".join(words)


def files(tmp_path, case, version, *workloads):
    """The arguments for a cluster of that version with the objects of the case."""
    file = write(tmp_path / "case.yaml", *case.objects, *(workloads or [case.pod]))
    return "-f", file, "--kubernetes-version", version


def path_of(item):
    root = "/api/v1" if item["apiVersion"] == "v1" else f"/apis/{item['apiVersion']}"
    if namespace := item["metadata"].get("namespace"):
        root += f"/namespaces/{namespace}"
    plural = item["kind"].lower() + ("es" if item["kind"].endswith("s") else "s")
    return f"{root}/{plural}"


@contextlib.contextmanager
def sandbox_control_plane(version):
    """The sandbox's API server and scheduler, with the feature gates that the cases need."""
    gates = ["DRANodeAllocatableResources", "DRADeviceCompatibilityGroups"]
    imitated = server(version, dict.fromkeys(gates, True))
    with (
        serve(imitated.minor, **imitated.gates) as api,
        scheduling_harness.running(
            lambda: AsyncApiClient(api.url), imitated, with_controllers=False
        ),
    ):
        yield SimpleNamespace(api=api.ok)


def create(cluster, case):
    """Slices are created first, since admission refuses some for a node that lacks a feature."""
    for item in case.objects:
        is_node = item["kind"] == "Node"
        status = {"status": {"declaredFeatures": FEATURES}} if is_node else {}
        cluster.api("POST", path_of(item), item | status)
    for item in case.objects:
        path = f"{path_of(item)}/{item['metadata']['name']}"
        if "status" in item:
            cluster.api("PATCH", f"{path}/status", {"status": item["status"]}, patch="merge")
        if item["kind"] == "Node":
            cluster.api("PATCH", path, {"spec": {"taints": None}}, patch="merge")


def scheduled(cluster, case):
    """Returns the outcome, or the scheduler's error; None until it has decided."""
    pod = cluster.api("GET", f"{path_of(case.pod)}/new")
    if node := pod["spec"].get("nodeName"):
        claims = f"/apis/resource.k8s.io/v1/namespaces/{case.name}/resourceclaims"
        names = [entry["name"] for entry in pod["spec"]["resourceClaims"]]
        found = [cluster.api("GET", f"{claims}/{name}")["status"]["allocation"] for name in names]
        return case.outcome(node, found)
    condition = condition_of(pod, "PodScheduled")
    message = condition.get("message", "")
    is_refused_binding = "exceeded quota" in message or "Duplicate value" in message
    if condition.get("reason") == "Unschedulable" or is_refused_binding:
        return PENDING
    return message or None


def outcome_of(cluster, case):
    """Creates the case and its pod in a cluster without controllers."""
    create(cluster, case)
    cluster.api("POST", path_of(case.pod), case.pod)
    return wait_for(f"{case.name} is decided", lambda: scheduled(cluster, case), interval=0.01)
