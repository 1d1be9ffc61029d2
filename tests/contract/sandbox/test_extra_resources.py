"""On Kubernetes 1.38, the sandbox writes the same node resources into a pod's status."""

import pytest

from dra_testing.differential.scheduler_cases import (
    Case,
    outcome_of,
    path_of,
    sandbox_control_plane,
)
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.polling import wait_for

HALF_A_CPU = {"cpu": {"mapping": {"deviceMultiplier": "500m"}}}
BUFFERS = {"memory": {"overhead": {"perPod": "1Gi", "perContainer": "64Mi"}}}
PER_CONTAINER = {"memory": {"overhead": {"perContainer": "64Mi"}}}
WHOLE = {"name": "new"}


def container(name, *claims, **resources):
    return {"name": name, "image": "none", "resources": {"claims": list(claims), **resources}}


def entry(name, requests, limits):
    return {"containerName": name, "limits": limits} | ({"requests": requests} if requests else {})


def memory(amount):
    return {"memory": amount}


CPU = {"cpu": "500m"}
SIDECAR = container("side", WHOLE) | {"restartPolicy": "Always"}
#: What each device needs, the init containers, the containers, and the status.
STATUSES = {
    "mapping": (
        [HALF_A_CPU],
        [],
        [container("a", WHOLE), container("b", WHOLE), container("other")],
        [entry("", CPU, CPU), entry("a", {}, CPU), entry("b", {}, CPU)],
    ),
    "overhead": (
        [BUFFERS],
        [SIDECAR],
        [container("a", WHOLE)],
        [
            entry("", memory("1152Mi"), memory("1152Mi")),
            entry("side", memory("64Mi"), memory("1088Mi")),
            entry("a", memory("64Mi"), memory("1088Mi")),
        ],
    ),
    "two-kinds-of-suffix": (
        [{"memory": {"overhead": {"perPod": "1G", "perContainer": "64Mi"}}}],
        [],
        [container("a", WHOLE)],
        [
            entry("", memory("1067108864"), memory("1067108864")),
            entry("a", memory("64Mi"), memory("1067108864")),
        ],
    ),
    "a-request-each": (
        [HALF_A_CPU, BUFFERS],
        [],
        [container("b", WHOLE | {"request": "r1"}), container("a", WHOLE | {"request": "r0"})],
        [
            entry("", CPU | memory("1088Mi"), CPU | memory("1088Mi")),
            entry("b", memory("64Mi"), memory("1088Mi")),
            entry("a", {}, CPU),
        ],
    ),
    "init-container-below-the-peak": (
        [PER_CONTAINER],
        [container("init", WHOLE)],
        [container("a", requests=memory("1Gi"), limits=memory("1Gi"))],
        [entry("", memory("0"), memory("0")), entry("init", memory("64Mi"), memory("64Mi"))],
    ),
    "mapping-without-a-container": ([HALF_A_CPU], [], [container("a")], [entry("", CPU, CPU)]),
    "overhead-without-a-container": ([PER_CONTAINER], [], [container("a")], None),
}


@pytest.fixture(scope="module", params=["sandbox", on_version("1.38", "real")])
def cluster(request, pytestconfig):
    if request.param == "real":
        without = ("kube-controller-manager",)
        control_plane = fixtures.running(pytestconfig, version="1.38", without=without)
    else:
        control_plane = sandbox_control_plane("1.38")
    with control_plane as running:
        yield running


@pytest.mark.parametrize("name", STATUSES)
def test_the_status_has_the_pod_and_each_container(cluster, name):
    needs, init_containers, containers, expected = STATUSES[name]
    case = Case(name)
    case.node(*({"nodeAllocatableResources": need} for need in needs))
    case.wants(*[{}] * len(needs))
    case.pod["spec"] |= {"initContainers": init_containers, "containers": containers}
    outcome_of(cluster, case)
    path = f"{path_of(case.pod)}/new"
    wait_for("the pod has a node", lambda: cluster.api("GET", path)["spec"].get("nodeName"))
    assert cluster.api("GET", path)["status"].get("extraNodeAllocatableResources") == expected
    # A kubelet that writes the status without the field does not erase it.
    erased = {"status": {"extraNodeAllocatableResources": None}}
    status = cluster.api("PATCH", f"{path}/status", erased, patch="merge")["status"]
    assert status.get("extraNodeAllocatableResources") == expected
