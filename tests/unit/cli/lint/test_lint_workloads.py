"""``dra lint`` with claims that do nothing, variables, device sets, and files of other tools."""

from __future__ import annotations

import pytest

from dra_testing.objects.builders import request, resource
from dra_testing.objects.small_clusters import pod, pod_spec, template, workload
from dra_testing.programs.command_line import dra, write

USED = {"claims": [{"name": "gpu"}]}
POLICY = resource(
    "DeviceRepairPolicy",
    "p",
    {
        "when": {"taints": [{"key": "a.io/b", "effects": ["NoSchedule"]}]},
        "repair": {"template": "reset"},
    },
    "dragoman.internal/v1alpha1",
)
WRONG_SET = "sets:\n  stick: {node: [/dev/a]}\n"
PAIR = template(request("a"), request("b"))


def using(*requests):
    claims = [{"name": "gpu", "request": name} for name in requests]
    return workload(pod_spec(resources={"claims": claims}))


#: The documents of a file in a folder, and the codes of the findings.
FINDINGS = {
    "one of two requests": ([PAIR, using("a")], ["unused-claim"]),
    "both requests": ([PAIR, using("a", "b")], []),
    "a claim twice": ([using("", "")], ["FieldValueDuplicate"]),
    "a request twice": ([using("a", "a")], ["FieldValueDuplicate"]),
    "a request and its claim": ([using("a", "")], ["FieldValueDuplicate"]),
    "a claim and its request": ([using("", "a")], ["FieldValueDuplicate"]),
    "no container": ([template(), workload()], ["unused-claim"]),
    "a container": ([template(), workload(pod_spec(resources=USED))], []),
    "a NIC": ([template(request("a", "dra.net")), workload()], []),
    "nodeName": ([workload(pod_spec(resources=USED, nodeName="a"))], ["never-allocated"]),
    "a scheduled pod": ([pod("p", pod_spec(nodeName="a"))], []),
    "a variable in a name": ([template(name="${APP}-card")], []),
    "a variable for a number": ([template(request("a", count="${N:=1}", adminAccess="${A}"))], []),
    "a mistake beside variables": (
        [template(request("a", count="${N}"), request("b", count=-1), name="${APP}")],
        ["FieldValueInvalid"],
    ),
    "device sets": (["sets:\n  stick: {nodes: [/dev/a]}\n  kvm: {enabled: false}\n  tun: {}"], []),
    "a wrong device set": ([WRONG_SET], ["InvalidDeviceSet"]),
    "one in a ConfigMap": (
        [{"kind": "ConfigMap", "data": {"sets.yaml": WRONG_SET}}],
        ["InvalidDeviceSet"],
    ),
    "a policy without its template": ([POLICY], ["unknown-pod-template"]),
    "a policy with it": ([POLICY, resource("PodTemplate", "reset", {}, "v1")], []),
}


@pytest.mark.parametrize("name", FINDINGS)
def test_findings(name, tmp_path):
    documents, codes = FINDINGS[name]
    write(tmp_path / "a.yaml", *documents)
    found = dra("lint", tmp_path, "-o", "json")
    assert [item["type"] for item in found.json()["findings"]] == codes, found.out
    assert ("values with the variable ${" in found.err) == ("variable" in name)
    assert "0 objects checked" not in found.err


def test_a_broken_file_is_an_error_only_if_it_is_named_or_mentions_dra(tmp_path):
    write(tmp_path / "a.yaml", template())
    broken = write(tmp_path / "b.yaml", "a: [")
    found = dra("lint", tmp_path)
    assert found.status == 0
    assert "b.yaml: files that cannot be parsed" in found.err
    assert dra("lint", tmp_path, broken).status == 2
    broken.write_text("resourceClaims: [", encoding="utf-16")
    assert dra("lint", tmp_path).status == 2


def test_a_workload_without_claims_is_checked_only_if_its_file_is_named(tmp_path):
    old = workload({"containers": []}) | {"apiVersion": "extensions/v1beta1"}
    file = write(tmp_path / "old.yaml", old)
    in_folder = dra("lint", tmp_path)
    assert in_folder.status == 0
    assert "old.yaml: workloads without claims are skipped" in in_folder.err
    assert dra("lint", tmp_path, file).status == 1
    write(file, workload({"containers": [], "resourceClaim": []}))
    assert dra("lint", tmp_path).status == 1
