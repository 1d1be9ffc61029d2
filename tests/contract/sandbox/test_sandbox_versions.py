"""A sandbox behaves like the version of Kubernetes that it is given, or refuses to start."""

from types import SimpleNamespace

import pytest

from dra_core.errors import InvalidValue
from dra_sandbox.kubelet import plugins
from dra_sandbox.sandbox import Sandbox
from dra_sandbox.versions import sandbox_server
from dra_testing.api.embedded_api import serve
from dra_testing.objects import builders
from dra_testing.objects.builders import request, resource
from dra_testing.programs.command_line import dra
from testcluster.errors import NotFound

NEW_GATES = ["DRAPreemption", "DRASharedConsumableCapacity", "DRAExtendedResourceCapacity"]
MAPPINGS = {"DRANodeAllocatableResources": True}


@pytest.mark.parametrize("gate", NEW_GATES)
@pytest.mark.parametrize("command", [("sandbox", "up", "--name=refused"), ("conformance",)])
def test_a_gate_that_is_not_modelled_is_refused_by_name(command, gate):
    flags = "--kubernetes-version=1.38", f"--feature-gates={gate}=true"
    done = dra(*command, *flags, *(["--", "true"] if "conformance" in command else []))
    assert done.status == 2
    assert f"the sandbox does not model the feature gate {gate}; leave it off" in done.err


@pytest.mark.parametrize("gate", NEW_GATES)
def test_such_a_gate_can_be_named_as_off(gate):
    assert not sandbox_server("1.38", {gate: False}).has(gate)


@pytest.mark.parametrize("version", ["1.36", "1.37", "1.38"])
def test_older_gates_without_a_model_are_accepted(version):
    gates = {"DRAWorkloadResourceClaims": True, "DRAResourcePoolStatus": True}
    assert sandbox_server(version, gates).gates == gates


@pytest.mark.parametrize("version", ["1.35", "1.39", "v1.38.0", 1.38])
def test_another_version_is_refused_with_the_choices(version):
    with pytest.raises(InvalidValue, match=r"use one of the strings 1\.36, 1\.37, 1\.38"):
        Sandbox.start("refused", version=version)


def test_138_has_its_own_discovery():
    with serve(38) as api:
        assert api.ok("GET", "/version")["gitVersion"] == "v1.38.0"
        assert api.ok("GET", "/apis/resource.k8s.io/v1/devicetaintrules")["items"] == []
        with pytest.raises(NotFound):
            api.ok("GET", "/apis/resource.k8s.io/v1beta1")


@pytest.mark.parametrize(("gates", "is_kept"), [({}, False), (MAPPINGS, True)])
def test_138_keeps_the_node_resources_of_a_pod_only_with_their_gate(gates, is_kept):
    pods = "/api/v1/namespaces/default/pods"
    extra = [{"containerName": "", "limits": {"cpu": "1"}}]
    with serve(38, **gates) as api:
        api.ok("POST", pods, {"metadata": {"name": "p"}, "spec": builders.pod_spec()})
        pod = api.ok(
            "PATCH", f"{pods}/p/status", {"status": {"extraNodeAllocatableResources": extra}}
        )
    assert ("extraNodeAllocatableResources" in pod["status"]) == is_kept


@pytest.mark.parametrize(("minor", "has_new_version"), [(37, False), (38, True)])
def test_from_138_on_a_removal_returns_its_resource_version(minor, has_new_version):
    maps = "/api/v1/namespaces/default/configmaps"
    with serve(minor) as api:
        api.ok("POST", maps, {"metadata": {"name": "plain"}})
        api.ok("POST", maps, {"metadata": {"name": "kept", "finalizers": ["example.com/a"]}})
        status = api.ok("DELETE", f"{maps}/plain")["metadata"]
        before = api.ok("DELETE", f"{maps}/kept")["metadata"]
        after = api.ok("PATCH", f"{maps}/kept", {"metadata": {"finalizers": None}})["metadata"]
    assert ("resourceVersion" in status) == has_new_version
    assert (after["resourceVersion"] != before["resourceVersion"]) == has_new_version


@pytest.mark.parametrize(
    ("minor", "selector", "warns"), [(37, {}, False), (38, {}, True), (38, {"all": True}, False)]
)
def test_138_warns_of_a_rule_with_an_empty_selector(minor, selector, warns):
    rule = builders.taint_rule("r", {}, {"key": "broken", "effect": "NoSchedule"})
    rule["spec"]["deviceSelector"] = selector
    with serve(minor) as api:
        reply = api.call("POST", "/apis/resource.k8s.io/v1/devicetaintrules", rule)
    assert reply.code == 201
    assert ("all: true" in reply.headers.get("Warning", "")) == warns


REGISTRATIONS = {
    "plain": ("GPU.example.com", "/plugins/dra.sock", ""),
    "the socket of the registration": ("gpu.example.com", "", ""),
    "a relative path": ("gpu.example.com", "dra.sock", "must be an absolute path"),
    "a URL": ("gpu.example.com", "unix:///dra.sock", "must be an absolute path"),
    "an escape": ("gpu.example.com", "/a%20b/dra.sock", "must be an absolute path"),
    "a long path": ("gpu.example.com", "/" + "a" * 107, "has 108 bytes"),
    "an invalid name": ("gpu_driver", "/plugins/dra.sock", "driver name 'gpu_driver' is not valid"),
}


@pytest.mark.parametrize(("name", "endpoint", "error"), REGISTRATIONS.values(), ids=REGISTRATIONS)
def test_the_kubelet_of_138_checks_a_registration(name, endpoint, error):
    versions = ["v1.DRAPlugin"]
    info = SimpleNamespace(
        type="DRAPlugin", name=name, endpoint=endpoint, supported_versions=versions
    )
    assert plugins.unsupported(info, 37) == ""
    assert error in plugins.unsupported(info, 38)
    assert bool(plugins.unsupported(info, 38)) == bool(error)


def pod_with_claim(sandbox, name, driver, **fields):
    claim = builders.claim(name, request("r", driver, **fields))
    spec = builders.pod_spec({"name": "c", "resourceClaimName": name})
    spec["containers"][0]["resources"] = {"claims": [{"name": "c"}]}
    sandbox.apply(builders.device_class(driver, driver), claim, resource("Pod", name, spec, "v1"))
    return sandbox.wait_for_pod(name)


@pytest.mark.dra_sandbox(version="1.38", feature_gates=MAPPINGS)
def test_a_pod_runs_with_mapped_cpus_on_138(dra_sandbox):
    dra_sandbox.run_driver("node-1", "cpu", options={"topology": "1x2", "devices": "cpu"})
    pod = pod_with_claim(dra_sandbox, "worker", "cpu.example.com")
    node = dra_sandbox.get("Node", "node-1")["status"]
    assert node["nodeInfo"]["kubeletVersion"] == "v1.38.0"
    assert node["declaredFeatures"] == [
        "DRAExtraNodeAllocatableResources",
        "DRAOptionalNodeOperations",
    ]
    assert pod["status"]["extraNodeAllocatableResources"][0]["requests"] == {"cpu": "1"}


@pytest.mark.slow
@pytest.mark.parametrize(("version", "is_tolerated"), [("1.37", False), ("1.38", True)])
def test_a_toleration_without_an_effect_delays_eviction_from_138_on(version, is_tolerated):
    driver = "gpu.example.com"
    toleration = {"key": "broken", "operator": "Exists", "tolerationSeconds": 3600}
    with Sandbox.start(f"evict{version[2:]}", nodes=["n"], version=version, evict=True) as sandbox:
        sandbox.run_driver("n", "gpu")
        pod_with_claim(sandbox, "a-tolerant", driver, tolerations=[toleration])
        pod_with_claim(sandbox, "b-other", driver)
        taint = {"key": "broken", "effect": "NoExecute"}
        sandbox.apply(builders.taint_rule("broken", {"driver": driver}, taint))

        def has_only_the_expected_pods():
            left = [pod["metadata"]["name"] for pod in sandbox.objects("Pod")]
            return left == (["a-tolerant"] if is_tolerated else [])

        sandbox.wait("the evictions have ended", has_only_the_expected_pods)
        evicted = [text for text in sandbox.events("a-tolerant") if "Marking for deletion" in text]
        assert bool(evicted) != is_tolerated
