"""Node-allocatable resources of devices, in the scheduler and in cgroups of a real node.

``DEVICES`` has devices of several kinds.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from dra_testing.driver.node_folders import SUPPORT
from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e import pod_cgroups
from dra_testing.e2e.namespace import Namespace
from dra_testing.e2e.pod_cgroups import Granted
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

_numbers = itertools.count(1)
DRIVER = "pools.example.com"
MI = 2**20

JSON = dict[str, Any]


def devices(kind: str, count: int = 1, **fields: Any) -> list[JSON]:
    """Devices ``<kind>-<n>`` with an attribute ``kind``."""
    attributes = {"kind": {"string": kind}}
    return [{"name": f"{kind}-{n}", "attributes": attributes, **fields} for n in range(count)]


DEVICES = [
    # 1 unit is 100m of CPU and 8Mi; claims share it.
    *devices(
        "shared",
        allowMultipleAllocations=True,
        capacity={"units": {"value": "8"}},
        nodeAllocatableResources={
            "cpu": {"mapping": {"capacityKey": "units", "capacityMultiplier": "100m"}},
            "memory": {"mapping": {"capacityKey": "units", "capacityMultiplier": "8Mi"}},
        },
    ),
    *devices(
        "whole",
        4,
        nodeAllocatableResources={
            "cpu": {"mapping": {"deviceMultiplier": "50m"}},
            "memory": {"mapping": {"deviceMultiplier": "16Mi"}},
        },
    ),
    *devices(
        "costly",
        4,
        nodeAllocatableResources={
            "cpu": {
                "mapping": {"deviceMultiplier": "50m"},
                "overhead": {"perPod": "20m", "perContainer": "10m"},
            }
        },
    ),
    *devices(
        "overhead",
        4,
        nodeAllocatableResources={"cpu": {"overhead": {"perPod": "20m", "perContainer": "10m"}}},
    ),
]


@pytest.fixture(scope="module")
def driver(cluster_node: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Program]:
    node = cluster_node.require_node()
    folder = tmp_path_factory.mktemp("pools")
    pools = folder / "pools.json"
    pools.write_text(json.dumps({"pools": [{"devices": DEVICES}]}))
    arguments = [
        f"--option=pools={pools}",
        f"--node-name={node.name}",
        f"--kubeconfig={driver_kubeconfig(cluster_node, node.name)}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
    ]
    path = os.pathsep.join([str(SUPPORT), *filter(None, [os.getenv("PYTHONPATH")])])
    driver = Program(
        arguments,
        folder / "driver.log",
        {"PYTHONPATH": path},
        (sys.executable, "-m", "dra_testing.sample_drivers.pools_driver"),
    )
    driver.wait_for("registered with the kubelet", timeout=30.0)
    driver.wait_for("pool published", timeout=30.0)
    classes = "/apis/resource.k8s.io/v1/deviceclasses"
    cluster_node.api("POST", classes, device_class(DRIVER, DRIVER))
    yield driver
    cluster_node.kubectl("delete", "deviceclass", DRIVER)
    driver.finish()
    cluster_node.kubectl("delete", "resourceslices", "--all")


@pytest.fixture
def namespace(cluster_node: Cluster, driver: Program) -> Iterator[Namespace]:
    made = Namespace(cluster_node, f"resources-{next(_numbers)}")
    yield made
    made.close()


def of_kind(kind: str, **exactly: Any) -> JSON:
    """A request for devices of this kind."""
    expression = f'device.attributes["{DRIVER}"].kind == "{kind}"'
    return request("devices", DRIVER, selectors=[{"cel": {"expression": expression}}], **exactly)


def limited(cpu: str, memory: str, *names: str) -> JSON:
    """A pod ``p`` with limits, whose containers reference the claim ``c``."""
    made = sleeping_pod("p", {"c": {"resourceClaimName": "c"}}, {n: ["c"] for n in names or ("a",)})
    for container in made["spec"]["containers"]:
        container["resources"]["limits"] = {"cpu": cpu, "memory": memory}
    return made


def started(namespace: Namespace, wanted: JSON, *others: JSON) -> JSON:
    namespace.apply(*others, wanted)
    (found,) = namespace.running(wanted["metadata"]["name"], timeout=60.0)
    return found


def statuses(found: JSON) -> JSON:
    """The amounts by resource in the status of the pod."""
    (status,) = found["status"]["nodeAllocatableResourceClaimStatuses"]
    assert status.pop("resourceClaimName") == "c"
    return {
        "containers": status["containers"],
        **{
            part: {m.pop("name"): m.get("quantity", m) for m in status[part]}
            for part in ("mapping", "overhead")
            if part in status
        },
    }


def limits(granted: Granted) -> tuple[int | None, int | None]:
    return granted.cpu, granted.memory


def unschedulable(namespace: Namespace, name: str, why: str) -> None:
    def refused() -> bool:
        conditions = namespace.get("pod", name)["status"].get("conditions", [])
        found = {c["type"]: c for c in conditions}["PodScheduled"]
        assert found.get("reason") == "Unschedulable", found
        assert why in found["message"], found
        return True

    wait_for(f"pod {name} cannot be scheduled: {why}", refused, timeout=60.0)


def test_consumed_capacity_is_multiplied(namespace: Namespace) -> None:
    three = of_kind("shared", capacity={"requests": {"units": "3"}})
    found = started(namespace, limited("100m", "32Mi"), claim("c", three))
    assert statuses(found) == {
        "containers": ["a"],
        "mapping": {"cpu": "300m", "memory": str(24 * MI)},
    }
    assert limits(pod_cgroups.of_container(found, "a")) == (40_000, 56 * MI)
    # The same as for a pod that requests everything without a claim.
    plain = sleeping_pod("plain", {}, {"a": []})
    plain["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "400m", "memory": "56Mi"}}
    assert pod_cgroups.of_pod(found) == pod_cgroups.of_pod(started(namespace, plain))


def test_devices_count_for_the_container_that_references_the_claim(namespace: Namespace) -> None:
    wanted = limited("100m", "32Mi", "a", "b")
    del wanted["spec"]["containers"][1]["resources"]["claims"]
    found = started(namespace, wanted, claim("c", of_kind("whole", count=2)))
    mapped = {"cpu": "100m", "memory": "32Mi"}
    assert statuses(found) == {"containers": ["a"], "mapping": mapped}
    assert limits(pod_cgroups.of_container(found, "a")) == (20_000, 64 * MI)
    assert limits(pod_cgroups.of_container(found, "b")) == (10_000, 32 * MI)
    assert limits(pod_cgroups.of_pod(found)) == (30_000, 96 * MI)
    # Requests of containers are unchanged.
    weights = {pod_cgroups.of_container(found, name).weight for name in ("a", "b")}
    assert len(weights) == 1


def test_overhead_counts_once_for_the_pod_and_for_each_container(namespace: Namespace) -> None:
    wanted = limited("100m", "32Mi", "a", "b")
    found = started(namespace, wanted, claim("c", of_kind("costly", count=2)))
    assert statuses(found) == {
        "containers": ["a", "b"],
        "mapping": {"cpu": "100m"},
        "overhead": {"cpu": {"perPod": "40m", "perContainer": "20m"}},
    }
    # 100m of its own, 100m mapped, 40m for the pod, 20m for the container.
    for name in ("a", "b"):
        assert limits(pod_cgroups.of_container(found, name)) == (26_000, 32 * MI)
    # Twice 100m, 100m mapped, 40m once, 20m twice.
    assert limits(pod_cgroups.of_pod(found)) == (38_000, 64 * MI)


def test_containers_without_limits_get_none(namespace: Namespace) -> None:
    wanted = limited("100m", "32Mi", "a", "b")
    del wanted["spec"]["containers"][1]["resources"]["limits"]
    found = started(namespace, wanted, claim("c", of_kind("whole", count=2)))
    assert limits(pod_cgroups.of_container(found, "a")) == (20_000, 64 * MI)
    assert limits(pod_cgroups.of_container(found, "b")) == (None, None)
    assert limits(pod_cgroups.of_pod(found)) == (None, None)


def test_a_besteffort_pod_gets_no_cpu_weight(namespace: Namespace) -> None:
    """Unlike the API documentation says, the pod stays BestEffort."""
    wanted = sleeping_pod("p", {"c": {"resourceClaimName": "c"}}, {"a": ["c"]})
    found = started(namespace, wanted, claim("c", of_kind("whole", count=2)))
    assert statuses(found)["mapping"] == {"cpu": "100m", "memory": "32Mi"}
    assert found["status"]["qosClass"] == "BestEffort"
    plain = started(namespace, sleeping_pod("plain", {}, {"a": []}))
    assert pod_cgroups.of_pod(found) == pod_cgroups.of_pod(plain)
    assert limits(pod_cgroups.of_pod(found)) == (None, None)


@pytest.mark.parametrize(
    "kind",
    [
        "whole",
        "costly",
        "shared",
    ],
)
def test_a_mapped_claim_can_be_used_by_one_pod(namespace: Namespace, kind: str) -> None:
    source = {"c": {"resourceClaimName": "c"}}
    started(namespace, sleeping_pod("p", source, {"a": ["c"]}), claim("c", of_kind(kind)))
    namespace.apply(sleeping_pod("q", source, {"a": ["c"]}))
    unschedulable(namespace, "q", "claim c has a mapped device and cannot be shared across pods")


def test_a_claim_with_only_overhead_can_be_shared(namespace: Namespace) -> None:
    source = {"c": {"resourceClaimName": "c"}}
    found = started(namespace, limited("100m", "32Mi"), claim("c", of_kind("overhead", count=2)))
    other = started(namespace, sleeping_pod("q", source, {"a": ["c"]}))
    overhead = {"cpu": {"perPod": "40m", "perContainer": "20m"}}
    for one in (found, other):
        assert statuses(one) == {"containers": ["a"], "overhead": overhead}
    assert limits(pod_cgroups.of_container(found, "a")) == (16_000, 32 * MI)
    assert limits(pod_cgroups.of_pod(found)) == (16_000, 32 * MI)


def test_resources_of_the_pod_must_cover_the_claim(namespace: Namespace) -> None:
    wanted = limited("100m", "32Mi")
    enough = {"cpu": "150m", "memory": "64Mi"}
    namespace.apply(claim("c", of_kind("whole")))
    # By default the requests of the pod are the sum of those of its containers.
    for short, which in (({"requests": enough | {"cpu": "120m"}}, " for cpu"), ({}, "")):
        wanted["spec"]["resources"] = {"limits": enough, **short}
        namespace.apply(wanted)
        unschedulable(namespace, "p", f"{which} is insufficient to cover the aggregated container")
        namespace.delete("pod", "p")
    wanted["spec"]["resources"] = {"requests": enough, "limits": enough}
    found = started(namespace, wanted)
    assert limits(pod_cgroups.of_pod(found)) == (15_000, 64 * MI)
    assert limits(pod_cgroups.of_container(found, "a")) == (15_000, 48 * MI)


def test_resources_of_a_claim_are_subtracted_from_the_node(
    cluster_node: Cluster, namespace: Namespace
) -> None:
    node = cluster_node.api("GET", f"/api/v1/nodes/{cluster_node.require_node().name}")
    cpus = int(node["status"]["allocatable"]["cpu"])
    eight = of_kind("shared", capacity={"requests": {"units": "8"}})
    wanted = sleeping_pod("p", {"c": {"resourceClaimName": "c"}}, {"a": ["c"]})
    started(namespace, wanted, claim("c", eight))
    plain = sleeping_pod("plain", {}, {"a": []})
    # The claim uses 800m.
    resources = {"requests": {"cpu": f"{cpus * 1000 - 700}m"}}
    plain["spec"]["containers"][0]["resources"] = resources
    namespace.apply(plain)
    unschedulable(namespace, "plain", "Insufficient cpu")
    namespace.delete("pod", "p")
    namespace.running("plain", timeout=60.0)
