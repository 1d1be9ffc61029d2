"""``perContainer`` overhead counts as in the scheduler of each version.

The values for 1.38 follow ``buildNodeAllocatableDRAInfo`` in the source of v1.38.0.
"""

import pytest

from dra_testing.objects.builders import device_class, request
from dra_testing.objects.small_clusters import GPU, node, pod_spec, template, workload
from dra_testing.programs.command_line import dra, write

DEVICE = {"nodeAllocatableResources": {"cpu": {"overhead": {"perContainer": "1"}}}}
RESOURCE = "example.com/gpu"
TWO = template(request("a"), request("b"))
ALTERNATIVES = template(
    {"name": "a", "firstAvailable": [{"name": "large", "deviceClassName": GPU}]}, request("b")
)


def container(name, *requests, cpu="0", **more):
    """A request "" stands for the whole claim."""
    claims = [{"name": "gpu", **({"request": item} if item else {})} for item in requests]
    return {"name": name, "resources": {"claims": claims, "requests": {"cpu": cpu}}, **more}


def spec(*containers, **more):
    return pod_spec(containers=list(containers), **more)


def extended(name):
    return {"name": name, "resources": {"limits": {RESOURCE: "1"}}}


#: The template, the pod, and how many of 12 replicas fit on 12 CPUs in 1.37 and in 1.38.
PODS = {
    "one request each": (TWO, spec(container("x", "a"), container("y", "b")), 3, 6),
    "whole claim": (TWO, spec(container("x", ""), container("y", "")), 3, 3),
    "subrequest": (ALTERNATIVES, spec(container("x", "a"), container("y")), 6, 12),
    "init container": (TWO, spec(container("x", ""), initContainers=[container("i", "")]), 3, 6),
    "large init container": (
        TWO,
        spec(container("x", "a"), initContainers=[container("i", cpu="3")]),
        2,
        3,
    ),
    "sidecar": (
        TWO,
        spec(container("x", "a"), initContainers=[container("i", "a", restartPolicy="Always")]),
        3,
        6,
    ),
    "extended resource": (TWO, spec(extended("x"), extended("y"), resourceClaims=[]), 12, 6),
}


@pytest.mark.parametrize("name", PODS)
def test_replicas_that_fit(tmp_path, name):
    claim, pod, *expected = PODS[name]
    backing = device_class(GPU, GPU)
    backing["spec"]["extendedResourceName"] = RESOURCE
    cluster = [*node("a", *[DEVICE] * 24, allocatable={"cpu": "12"}), backing]
    file = write(tmp_path / "a.yaml", *cluster, claim, workload(pod, replicas=12))
    found = [
        dra("simulate", "-f", file, "-o", "json", "--kubernetes-version", version).json()
        for version in ("1.37", "1.38")
    ]
    assert [answer["workloads"][0]["fitting"] for answer in found] == expected
