"""Quotas for a class's implicit extended resource, and pods that wait behind a quota."""

import pytest

from dra_testing.objects import builders
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, template, workload
from dra_testing.programs.command_line import dra, write

IMPLICIT = f"requests.deviceclass.resource.kubernetes.io/{GPU}"
#: The version, the state of the gate DRAExtendedResource, and whether the quota is enforced.
SERVERS = {
    "locked on": ("1.37", "", True),
    "on by default": ("1.36", "", True),
    "turned off": ("1.36", "false", False),
    "off by default": ("1.35", "", False),
    "turned on": ("1.35", "true", True),
    "turned on before quotas knew of it": ("1.34", "true", False),
}


@pytest.mark.parametrize(("version", "gate", "is_enforced"), SERVERS.values(), ids=SERVERS)
def test_a_class_without_a_name_for_its_resource(tmp_path, version, gate, is_enforced):
    quota = builders.resource("ResourceQuota", "q", {"hard": {IMPLICIT: "0"}}, "v1", namespace="ml")
    file = write(tmp_path / "c", *node("n1", 1), template(), quota, workload())
    gates = f"DRAExtendedResource={gate}" if gate else ""
    done = dra("simulate", "-f", file, "--kubernetes-version", version, f"--feature-gates={gates}")
    assert done.status == is_enforced
    assert (f"ResourceQuota q allows 0 of {IMPLICIT}" in done.out) == is_enforced


EXTENDED = {"limits": {IMPLICIT.removeprefix("requests."): "1"}}
WAITING = {"template": pod_spec(), "extended": pod_spec(resources=EXTENDED, resourceClaims=[])}


@pytest.mark.parametrize("spec", WAITING.values(), ids=WAITING)
@pytest.mark.parametrize(("hard", "fitting"), [("0", 1), ("1", 0)], ids=["refused", "allowed"])
def test_a_waiting_pod_takes_a_device_only_if_its_quota_allows(tmp_path, spec, hard, fitting):
    limits = {"hard": {f"{GPU}.deviceclass.resource.k8s.io/devices": hard}}
    rival = [pod("rival", spec), template(), builders.resource("ResourceQuota", "q", limits, "v1")]
    for item in rival:
        item["metadata"]["namespace"] = "other"
    file = write(tmp_path / "c", *node("n1", 1), template(), *rival, workload())
    (answer,) = dra("simulate", "-f", file, "-ojson").json()["workloads"]
    assert answer["fitting"] == fitting
