"""``dra drain`` warns if it leaves out another driver that publishes the same PCI device."""

import re
from importlib.resources import files

import pytest
import yaml

from dra_testing.objects import builders
from dra_testing.objects.builders import resource_slice
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig

HOST = "host.dragoman.internal"
ADDRESS = "0000:3b:00.0"
UUID = "GPU-5e1f9a0c"


def device(name, address="", **texts):
    if address:
        texts["resource.kubernetes.io/pciBusID"] = address
    return builders.device(name, texts)


class Cluster:
    def __init__(self, api, folder):
        self._api = api
        self._config = kubeconfig.write(folder / "config", api.url)
        crd = yaml.safe_load(files("dra_sandbox").joinpath("devicemaintenance.yaml").read_text())
        api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)

    def publish(self, node, *devices, **driver):
        body = resource_slice(node, *devices, **driver)
        self._api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", body)

    def add_node(self, node):
        """A vendor's driver has two GPUs, and the set ``render`` offers the first."""
        gpu = device("gpu-0", ADDRESS, uuid=f"{UUID}-{node}")
        partition = device("part-0", uuid=f"MIG-{node}", parentUUID=f"{UUID}-{node}")
        self.publish(node, gpu, partition, device("gpu-1", "0000:5e:00.0"))
        self.publish(node, device("render", ADDRESS), device("fuse"), driver=HOST)

    def dry_run(self, command):
        result = dra(*command.split(), "--dry-run=client", "--kubeconfig", self._config)
        assert result.status == 0, result.err
        return result


@pytest.fixture
def cluster(embedded_api, tmp_path):
    made = Cluster(embedded_api, tmp_path)
    made.add_node("n1")
    return made


def suggestions(result):
    return re.findall("to cover both drivers, run: dra (.*)", result.err)


WARNED = {
    "name": ("drain gpu-0", "drain"),
    "partition": ("drain part-0", "drain"),
    "whole driver": ("drain --driver gpu.example.com", "drain"),
    "without evictions": ("drain gpu-0 --no-evict", "drain --no-evict"),
    "cordon": ("cordon gpu-0", "cordon"),
}


@pytest.mark.parametrize("case", WARNED)
@pytest.mark.slow(keep=1)
def test_the_suggested_command_covers_both_drivers(cluster, case):
    command, verb = WARNED[case]

    result = cluster.dry_run(command)

    assert f"on node n1, {ADDRESS} is also published by {HOST}" in result.err
    assert suggestions(result) == [f"{verb} {ADDRESS} --node n1"]
    followed = cluster.dry_run(*suggestions(result))
    assert "3 devices" in followed.out
    assert "warning" not in followed.err


SILENT = {
    "address": f"drain {ADDRESS} --node n1",
    "UUID": f"drain {UUID}-n1",
    "address and driver": f"drain {ADDRESS} --node n1 --driver gpu.example.com",
    "whole node": "drain --node n1",
    "both names": "drain n1/gpu-0 render",
    "another card": "drain n1/gpu-1",
    "no address": "drain fuse",
    "same address on another node": "drain n2/gpu-0",
}


@pytest.mark.parametrize("case", SILENT)
@pytest.mark.slow(keep=1)
def test_no_warning_if_no_driver_is_left_out(cluster, case):
    cluster.publish("n2", device("gpu-0", ADDRESS))
    assert "warning" not in cluster.dry_run(SILENT[case]).err


@pytest.mark.slow
def test_a_device_with_the_address_only_in_its_name_is_named(cluster):
    cluster.publish("n1", device("0000-3b-00-0-0x1020"), driver="other.example.com")
    (command,) = suggestions(cluster.dry_run("drain gpu-0"))
    assert command == f"drain {ADDRESS} other.example.com/n1/0000-3b-00-0-0x1020 --node n1"
    assert "4 devices" in cluster.dry_run(command).out


@pytest.mark.slow
def test_only_some_of_many_nodes_are_named(cluster):
    for number in range(2, 8):
        cluster.add_node(f"n{number}")
    result = cluster.dry_run("drain --driver gpu.example.com")
    assert len(suggestions(result)) == 5
    assert "the same holds on 2 more nodes" in result.err
