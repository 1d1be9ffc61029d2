"""The commands that name devices, on an API server without operator and controllers."""

import contextlib
from pathlib import Path

import pytest
import yaml
from click.shell_completion import ShellComplete

from dra_cli import app
from dra_cli.commands import drain, undrain_split
from dra_core.control.maintenance import KIND, PATH, POLICY_LABEL, Maintenance
from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_testing.command_line import dra, resource_slice
from dra_testing.fault_proxy import FaultProxy
from testcluster import kubeconfig

RESOURCES = "/apis/resource.k8s.io/v1"
CRD = Path(__file__).parents[3] / "manifests/components/operator/devicemaintenance.yaml"
GPU, NIC = "gpu.example.com", "nic.example.com"


class Cluster:
    def __init__(self, api, folder):
        self.api = api
        self.kubeconfig = kubeconfig.write(folder / "config", api.url)
        definition = yaml.load(CRD.read_text(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506
        api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        card = {"name": "gpu-1", "attributes": {"uuid": {"string": "GPU-B"}}}
        for item in (
            resource_slice("node-1", {"name": "gpu-0"}, card),
            resource_slice("node-2", {"name": "gpu-0"}, {"name": "gpu-2"}),
            resource_slice("node-1", {"name": "gpu-1"}, driver=NIC),
        ):
            api.ok("POST", f"{RESOURCES}/resourceslices", item)

    def dra(self, words):
        return dra(*words.split(), f"--kubeconfig={self.kubeconfig}")

    def maintain(self, name, *devices, **metadata):
        body = {**KIND, "metadata": {"name": name, **metadata}, "spec": {"devices": devices}}
        return Maintenance.read(self.api.ok("POST", PATH, body))

    def taint(self, maintenance, *device):
        rule = maintenance.rule(DeviceId(*device), Effect.NO_SCHEDULE)
        self.api.ok("POST", f"{RESOURCES}/devicetaintrules", rule)

    def maintenances(self):
        return [item["metadata"]["name"] for item in self.api.ok("GET", PATH)["items"]]


@pytest.fixture
def cluster(embedded_api, tmp_path):
    return Cluster(embedded_api, tmp_path)


def named(node, device, driver=GPU):
    return {"driver": driver, "pool": node, "device": device}


def test_the_advice_for_a_whole_node_names_what_else_it_returns(cluster):
    cluster.maintain("node", {"node": "node-2"})
    done = cluster.dra("undrain gpu-2")
    assert done.status == 1
    assert "node still holds node-2/gpu-2; ending it also returns node-2/gpu-0. " in done.err
    assert done.err.endswith("run: dra undrain --name node\n")
    cluster.maintain("broken", named("node-2", "gpu-0"))
    assert "also returns" not in cluster.dra("undrain gpu-2").err
    assert cluster.maintenances() == ["broken", "node"]


def test_the_maintenance_of_a_repair_is_not_split(cluster):
    devices = named("node-2", "gpu-0"), named("node-2", "gpu-2")
    cluster.maintain("repair-a", *devices, labels={POLICY_LABEL: "gpus"})
    done = cluster.dra("undrain gpu-2")
    assert (done.status, cluster.maintenances()) == (1, ["repair-a"])
    assert "a repair keeps the card out" in done.err
    assert "also returns node-2/gpu-0. " in done.err


def test_without_an_operator_no_device_returns(cluster, monkeypatch):
    monkeypatch.setattr(undrain_split, "_NO_PROGRESS", 0)
    cluster.maintain("fans", named("node-2", "gpu-0"), named("node-2", "gpu-2"))
    done = cluster.dra("undrain gpu-2")
    assert (done.status, cluster.maintenances()) == (1, ["fans"])
    assert f"{GPU}/node-2/gpu-0 must stay out" in done.err


def test_a_short_name_means_the_device_that_is_out(cluster):
    cluster.maintain("nic", named("node-1", "gpu-1", NIC))
    cluster.maintain("by-hand", {"node": "node-1", "device": "gpu-0"})
    cluster.maintain("second", named("node-2", "gpu-0"))
    assert "2 devices are named 'gpu-0'" in cluster.dra("undrain gpu-0").err
    assert cluster.dra("undrain node-1/gpu-1 node-1/gpu-0").status == 0
    assert cluster.maintenances() == ["second"]


@pytest.mark.parametrize("words", ["gpu-2", "gpu-1", "GPU-B", "--node=node-2"])
def test_a_device_in_service_is_no_error(cluster, words):
    cluster.maintain("other", named("node-1", "gpu-0"))
    done = cluster.dra(f"uncordon {words}")
    assert (done.status, done.err, cluster.maintenances()) == (0, "", ["other"])
    assert "under maintenance" in done.out


@pytest.mark.parametrize("command", ["drain", "cordon", "undrain"])
def test_a_wrong_name_gets_a_suggestion(cluster, command):
    for words, message in {
        "node-1": "there is no device 'node-1'; for all devices of that node, use --node node-1",
        "--node nod-1": "no device matches --node 'nod-1'; did you mean 'node-1'?",
        "--driver gpu": f"no device matches --driver 'gpu'; did you mean '{GPU}'?",
        "gpu2": "there is no device 'gpu2'; did you mean 'gpu-2'?",
    }.items():
        done = cluster.dra(f"{command} {words}")
        assert (done.status, done.err) == (2, f"dra: {message}\n")


@pytest.mark.parametrize("command", ["drain", "cordon"])
def test_a_dry_run_of_the_client_writes_nothing(cluster, tmp_path, command):
    with contextlib.closing(FaultProxy(cluster.kubeconfig, tmp_path)) as proxy:
        cluster.kubeconfig = proxy.kubeconfig
        done = cluster.dra(f"{command} gpu-2 --dry-run=client")
    assert done.status == 0
    assert f"created (dry run)\nDryRun: would {command} 1 device with 0 pods" in done.out
    assert {call.method for call in proxy.calls} == {"GET"}


@pytest.mark.parametrize(
    ("words", "dry_run"),
    [
        ("drain --dry-run gpu-2", True),
        ("--dry-run drain gpu-2", True),
        ("cordon --dry-run gpu-2", True),
        ("cordon gpu-2 --dry-run=server", True),
        ("drain gpu-2 --dry-run=none", False),
        ("drain gpu-2 --reason --dry-run", False),
    ],
)
def test_the_bare_dry_run_asks_the_operator_and_takes_no_word(cluster, monkeypatch, words, dry_run):
    sent = []

    def follow(_client, name, *_, **__):
        sent.append(cluster.api.ok("GET", f"{PATH}/{name}")["spec"])
        return 0

    monkeypatch.setattr(drain, "follow", follow)
    assert cluster.dra(words).status == 0
    (spec,) = sent
    assert (spec["devices"], spec["dryRun"]) == ([named("node-2", "gpu-2")], dry_run)
    assert spec.get("evict", True) == ("drain" in words)
    assert len(cluster.maintenances()) == (not dry_run)


def test_devices_lists_the_named_ones_as_drain_takes_them(cluster):
    assert cluster.dra("devices gpu-0 GPU-B -o name").rows == [
        f"{GPU}/node-1/gpu-0",
        f"{GPU}/node-1/gpu-1",
        f"{GPU}/node-2/gpu-0",
    ]
    names = cluster.dra("devices -o name").out
    assert "would drain 5 devices" in cluster.dra(f"drain --dry-run=client {names}").out
    done = cluster.dra("devices gpu-2 gpu2 --no-headers")
    assert (done.status, done.rows) == (1, [f"{GPU} node-2 gpu-2 free"])
    assert done.err == "dra: there is no device 'gpu2'; did you mean 'gpu-2'?\n"
    assert "--node node-1" in cluster.dra("devices node-1").err
    assert cluster.dra("devices -o name --by node").status == 2


def test_devices_and_nodes_are_completed(cluster):
    cluster.taint(cluster.maintain("m", named("node-2", "gpu-0")), GPU, "node-2", "gpu-0")

    def completed(line):
        command, *words, incomplete = line.split(" ")
        words = [command, f"--kubeconfig={cluster.kubeconfig}", *words]
        found = ShellComplete(app.cli, {}, "dra", "").get_completions(words, incomplete)
        return [item.value for item in found]

    assert completed("drain ") == [
        "gpu-2",
        f"{GPU}/node-1/gpu-1",
        f"{NIC}/node-1/gpu-1",
        "node-1/gpu-0",
        "node-2/gpu-0",
    ]
    assert completed("devices node-2/") == ["node-2/gpu-0", "node-2/gpu-2"]
    assert completed("cordon --node node-2 --dry-run ") == ["gpu-0", "gpu-2"]
    assert completed("cordon --node node-2 gpu-0 ") == ["gpu-2"]
    assert completed("drain --dry-run=c") == ["client"]
    assert completed("undrain ") == ["gpu-0"]
    assert completed("undrain --node ") == completed("devices --node n") == ["node-1", "node-2"]
    assert completed("drain --driver n") == [NIC]
    assert completed("drain --context=none ") == []
