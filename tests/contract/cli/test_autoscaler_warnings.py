"""``dra`` finds Cluster Autoscaler by its status ConfigMap, and works the same without it."""

import contextlib
from importlib.resources import files

import pytest
import yaml

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects.builders import resource_slice
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig

CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
STATUS = f"{CONFIG_MAPS}/cluster-autoscaler-status"
EVIDENCE = "(ConfigMap kube-system/cluster-autoscaler-status)"
COMMANDS = ["doctor", "drain fuse --dry-run=client", "cordon fuse --dry-run=client"]


@pytest.fixture
def proxy(embedded_api, tmp_path, doctor_without_pause):
    """A cluster with the ConfigMap, a host device on n1, and a device that has no node."""
    crd = yaml.safe_load(files("dra_sandbox").joinpath("devicemaintenance.yaml").read_text())
    embedded_api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    embedded_api.ok("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}})
    embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": "cluster-autoscaler-status"}})
    fabric = resource_slice("fabric", {"name": "remote"})
    del fabric["spec"]["nodeName"]
    fabric["spec"]["allNodes"] = True
    for item in (fabric, resource_slice("n1", {"name": "fuse"}, driver="host.dragoman.internal")):
        embedded_api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", item)
    config = kubeconfig.write(tmp_path / "config", embedded_api.url)
    with contextlib.closing(FaultProxy(config, tmp_path)) as proxy:
        yield proxy


def run(proxy, command):
    """Returns the command's result, and how often it asked for the ConfigMap."""
    proxy.calls.clear()
    result = dra(*command.split(), "--kubeconfig", proxy.kubeconfig)
    return result, sum("configmaps" in call.path for call in proxy.calls)


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.slow(keep=2)
def test_one_request_reveals_the_autoscaler(proxy, command):
    result, requests = run(proxy, command)
    assert (result.status, requests) == (0, 1)
    assert "seems to run" in result.out + result.err
    assert EVIDENCE in result.out + result.err


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "fault",
    [
        {"status": 403},
        {"status": 429, "headers": {"Retry-After": "1"}},
        {"cut": True},
        {"silent": True},
    ],
)
@pytest.mark.slow(keep=1)
def test_an_unreadable_config_map_is_like_a_missing_one(embedded_api, proxy, command, fault):
    proxy.add(lambda call: call.path == STATUS, times=1, **fault)
    unreadable, requests = run(proxy, command)
    embedded_api.ok("DELETE", STATUS)
    missing, _ = run(proxy, command)
    assert (unreadable, requests) == (missing, 1)
    assert missing.status == 0
    assert "autoscaler" not in (missing.out + missing.err).lower()


@pytest.mark.parametrize("flags", ["--dry-run=client", "--dry-run --timeout=1s", "--timeout=1s"])
@pytest.mark.slow(keep=1)
def test_a_drain_suggests_a_cordon_with_its_price_and_its_end(proxy, flags):
    result, _ = run(proxy, f"drain fuse remote {flags}")
    assert "kubectl cordon n1\n" in result.err
    assert "no new pods for its other devices" in result.err
    assert "kubectl uncordon n1\n" in result.err


@pytest.mark.parametrize("command", ["drain remote --dry-run=client", "snapshot"])
@pytest.mark.slow
def test_snapshots_and_devices_without_a_node_need_no_request(proxy, command):
    result, requests = run(proxy, command)
    assert (result.status, requests) == (0, 0)
    assert "autoscaler" not in (result.out + result.err).lower()
