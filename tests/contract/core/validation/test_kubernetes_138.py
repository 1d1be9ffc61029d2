"""What is new in Kubernetes 1.38: in files that ``dra`` reads, and on its API server."""

from __future__ import annotations

import json
from unittest.mock import Mock

import pytest

from dra_core import wire
from dra_core.allocation.placement.nodes import requests
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.schema.servers import server
from dra_core.validation.claims import validate_template_update
from dra_core.validation.objects import validate_create
from dra_service.kube import snapshots
from dra_testing.differential.server_validation import path_of
from dra_testing.objects import builders
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.plugins.suites import on_version
from dra_testing.programs import command_line

DRIVER = "gpu.example.com"
SLICES = "/apis/resource.k8s.io/v1/resourceslices"
GATES = {
    "DRASharedConsumableCapacity": True,
    "DRAExtendedResourceCapacity": True,
    "DRANodeAllocatableResources": True,
}
FROM_REQUEST = {"valueFrom": {"capacityName": "memory"}}
POLICY = {"default": "1", "validRange": {"min": "1"}}


def made(kind, name, **spec):
    return {"apiVersion": wire.API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}


def rule(**selector):
    taint = {"key": "example.com/bad", "effect": "NoExecute"}
    return made("DeviceTaintRule", "r", deviceSelector=selector, taint=taint)


def a_slice(name="s", count=1, **spec):
    pool = {"name": "p", "generation": 1, "resourceSliceCount": count}
    return made("ResourceSlice", name, driver=DRIVER, nodeName="n", pool=pool, **spec)


def with_device(**fields):
    return a_slice(devices=[{"name": "d", **fields}])


def consuming(counter):
    consumed = [{"counterSet": "c", "counters": {"memory": counter}}]
    return a_slice(count=2, devices=[{"name": "d", "consumesCounters": consumed}])


def counters(**counter):
    return a_slice("counters", 2, sharedCounters=[{"name": "c", "counters": {"memory": counter}}])


def needing(resource, **need):
    return with_device(nodeAllocatableResources={resource: need})


def extended(**amounts):
    found = device_class(DRIVER, DRIVER)
    found["spec"]["extendedResourceName"] = "example.com/gpu"
    found["spec"]["extendedResourceRequest"] = {"capacity": {"requests": amounts}}
    return found


def selecting(expression):
    return made("DeviceClass", "c", selectors=[{"cel": {"expression": expression}}])


def wanting(amounts):
    found = claim("c", request("r", capacity={"requests": amounts}))
    found["metadata"]["namespace"] = "default"
    return found


def dra(*arguments, objects):
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    done = command_line.dra(*arguments, "-f", "-", stdin=listed, process=True)
    assert "Traceback" not in done.err
    return done.out + done.err


NO_LONGER_COSTLY = {
    "type": selecting('type(device.attributes["a.io"].x) == string'),
    "part of a URL": selecting('url("https://a.io/b").getEscapedPath().matches("b+")'),
}
STORAGE = {
    "storage as overhead": needing("ephemeral-storage", overhead={"perPod": "1Gi"}),
    "mapped storage": needing("ephemeral-storage", mapping={"deviceMultiplier": "1Gi"}),
}
VALID = {
    **NO_LONGER_COSTLY,
    **STORAGE,
    "all": rule(all=True),
    "valueFrom": consuming(FROM_REQUEST),
    "consumptionPolicy": counters(value="8", consumptionPolicy=POLICY),
    "extendedResourceRequest": extended(memory="1Gi"),
    "18 digits": with_device(attributes={"v": {"version": f"1.0.{'9' * 18}+{'9' * 20}"}}),
}
INVALID = {
    "other resource": needing("storage", overhead={"perPod": "1Gi"}),
    "name in a mapping": needing("cpu", mapping={"capacityKey": "a-b", "capacityMultiplier": "1"}),
    "all is false": rule(all=False),
    "all and driver": rule(all=True, driver=DRIVER),
    "value and valueFrom": consuming({"value": "1", **FROM_REQUEST}),
    "neither": consuming({}),
    "no capacity": consuming({"valueFrom": {}}),
    "negative consumption": consuming({"value": "-1"}),
    "negative counter": counters(value="-1"),
    "policy without default": counters(value="8", consumptionPolicy={"validValues": ["1"]}),
    "name in a class": extended(**{"not-a-name": "1"}),
    "negative request": wanting({"memory": "-1"}),
    "name in a request": wanting({"not-a-name": "1"}),
    "33 requests": wanting({f"c{n}": "1" for n in range(33)}),
    "two slashes": with_device(attributes={"a/b/c": {"int": 1}}),
    "19 digits": with_device(attributes={"v": {"version": f"1.0.0-{'9' * 19}"}}),
}


def causes(obj):
    return {(p.field, p.type.value) for p in validate_create(obj, server("1.38", GATES))}


def test_the_new_rules():
    assert [name for name, obj in (VALID | INVALID).items() if causes(obj)] == list(INVALID)


@pytest.mark.parametrize("name", NO_LONGER_COSTLY)
def test_expressions_that_cost_too_much_before(name):
    (problem,) = validate_create(NO_LONGER_COSTLY[name], server("1.37"))
    assert "the limit is 1000000" in problem.detail


@pytest.mark.parametrize("name", STORAGE)
def test_storage_is_refused_before(name):
    (problem,) = validate_create(
        STORAGE[name], server("1.37", {"DRANodeAllocatableResources": True})
    )
    assert problem.detail.endswith("use cpu, memory or hugepages-<size>")


def test_the_api_server_of_137_refuses_storage(control_plane):
    for obj in STORAGE.values():
        answer = control_plane.client.call("POST", SLICES, obj, dryRun="All")
        (cause,) = answer.body["details"]["causes"]
        assert cause["field"].endswith("nodeAllocatableResources[ephemeral-storage]")


def test_a_malformed_capacity_key_is_not_looked_up():
    ((_, reason),) = causes(INVALID["name in a mapping"])
    assert reason == "FieldValueInvalid"


@pytest.mark.parametrize(("version", "warns"), [("1.37", True), ("1.38", False)])
def test_warnings_that_no_longer_apply(tmp_path, version, warns):
    toleration = {"key": "broken", "operator": "Exists", "tolerationSeconds": 60}
    monitor = claim("c", request("r", adminAccess=True, tolerations=[toleration]))
    resources = {"claims": [{"name": "c"}], "requests": {"cpu": "1"}}
    spec = {
        "containers": [{"name": "main", "image": "none", "resources": resources}],
        "resourceClaims": [{"name": "c", "resourceClaimName": "c"}],
    }
    file = command_line.write(
        tmp_path / "a.yaml",
        needing("cpu", mapping={"deviceMultiplier": "1"}),
        device_class(DRIVER, DRIVER),
        monitor,
        builders.resource("Pod", "p", spec, "v1"),
    )
    gates = "--feature-gates=DRANodeAllocatableResources=true"
    printed = command_line.dra("lint", "-f", file, "--kubernetes-version", version, gates).out
    assert ("no meaning without effect NoExecute" in printed) == warns
    assert ("already requests cpu" in printed) == warns


def test_a_template_from_before_the_new_rules_can_be_labelled():
    old = made("ResourceClaimTemplate", "t", spec=wanting({"a/b/c": "1"})["spec"])
    old["metadata"] |= {"namespace": "default", "resourceVersion": "1"}
    new = {**old, "metadata": {**old["metadata"], "labels": {"a": "b"}}}
    assert causes(old)
    assert validate_template_update(new, old, server("1.38")) == []


@pytest.mark.parametrize("version", [on_version("1.38")])
def test_the_api_server_has_the_same_rules(make_control_plane, version):
    cluster = make_control_plane(
        version=version, without=("kube-scheduler", "kube-controller-manager")
    )
    status = {"declaredFeatures": ["DRAExtraNodeAllocatableResources"]}
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": "n"}, "status": status})
    theirs = {}
    for name, obj in (VALID | INVALID).items():
        path = path_of(obj).removesuffix(f"/{obj['metadata']['name']}")
        answer = cluster.client.call("POST", path, obj, dryRun="All", fieldValidation="Strict")
        found = answer.body["details"]["causes"] if answer.code != 201 else []
        theirs[name] = {(cause["field"], cause["reason"]) for cause in found}
    assert theirs == {name: causes(obj) for name, obj in (VALID | INVALID).items()}


@pytest.mark.parametrize("name", VALID)
def test_new_fields_round_trip(name):
    assert wire.write(wire.read(VALID[name])) == VALID[name]


@pytest.mark.slow
def test_a_rule_for_all_devices_taints_them():
    devices = a_slice(devices=[{"name": "a"}, {"name": "b"}])
    objects = [devices, device_class(DRIVER, DRIVER), claim("c", request("r")), rule(all=True)]
    assert "taints all 2 devices" in dra("doctor", objects=objects)
    assert "NoExecute of DeviceTaintRule r" in dra("explain", "claim/c", objects=objects)
    assert "has all: true" in dra("lint", "--kubernetes-version=1.38", objects=[rule(all=True)])
    assert "exists in Kubernetes 1.38, but not in 1.37" in dra("lint", objects=[rule(all=True)])


@pytest.mark.slow
@pytest.mark.parametrize("command", ["devices", "doctor", "explain claim/c"])
def test_the_tools_say_what_they_do_not_evaluate(command):
    objects = [counters(value="8"), device_class(DRIVER, DRIVER), claim("c", request("r"))]
    notice = "DRASharedConsumableCapacity"
    assert notice in dra(*command.split(), objects=[*objects, consuming(FROM_REQUEST)])
    assert notice not in dra(*command.split(), objects=[*objects, consuming({"value": "1"})])


@pytest.mark.slow
def test_an_extended_resource_requests_the_capacity_of_its_class():
    wanted = sleeping_pod("p", {}, {"a": []})
    wanted["spec"]["containers"][0]["resources"] = {"limits": {"example.com/gpu": "1"}}
    objects = [wanted, with_device(capacity={"memory": {"value": "1Gi"}})]
    assert "does not fit" in dra("explain", "pod/p", objects=[*objects, extended(memory="2Gi")])
    assert "has devices" in dra("explain", "pod/p", objects=[*objects, extended(memory="1Gi")])


def test_node_resources_of_a_pod_count_once():
    extra = [{"containerName": name, "requests": {"cpu": "2"}} for name in ("", "a")]
    running = sleeping_pod("p", {}, {"a": []}) | {
        "status": {"extraNodeAllocatableResources": extra}
    }
    assert requests(running)["cpu"] == 2 * 10**9


def test_a_newer_version_is_treated_as_the_newest_known():
    printed = dra("lint", "--kubernetes-version=1.45", objects=[rule(all=True)])
    assert "Kubernetes 1.45 is newer than this release knows" in printed
    assert "checked for Kubernetes 1.38: 0 errors" in printed


@pytest.mark.parametrize(("minor", "count"), [(38, 0), (39, 1)])
def test_reading_a_newer_cluster_gives_a_notice(minor, count):
    client, notices = Mock(pages=lambda *_: [], minor_version=lambda: minor), []
    cluster = ClusterSnapshot(whole=True)
    snapshots.read_devices(client, cluster, "default", notices.append)
    assert "DRAFractionalCapacityRange" not in cluster.devices.gates_off
    assert ["treated as 1.38" in text for text in notices] == [True] * count
