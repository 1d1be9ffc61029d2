"""What the kubelet reports in a pod's status, and how users name a device, for any driver."""

import json
import re
from pathlib import Path
from unittest.mock import Mock

import pytest

from dra_cli.inputs.named_devices import NamedDevices
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import InvalidValue
from dra_core.model.claims import AllocationResult
from dra_core.model.health import UnhealthyResource
from dra_core.wire import reduced
from dra_operator.cache.cluster import ClusterCache
from dra_testing.objects import builders
from dra_testing.programs import work
from dra_testing.programs.command_line import dra

NVIDIA = "gpu.nvidia.com"
RESULTS = [
    AllocationResult("gpus/big", NVIDIA, "n", "gpu-1"),
    AllocationResult("gpus/big", NVIDIA, "n", "gpu-11"),
    AllocationResult("gpus/big", NVIDIA, "n", "mig-gpu-1"),
    AllocationResult("nic", "dra.net", "n", "eth1"),
]


@pytest.mark.parametrize(
    ("request_name", "resource", "devices"),
    [
        ("", "dra.net/n/eth1", ["eth1"]),
        ("", "k8s.gpu.nvidia.com/claim=8f3c-gpu-1", ["gpu-1"]),
        ("", "k8s.gpu.nvidia.com/claim=8f3c-gpu-11", ["gpu-11"]),
        ("", "k8s.gpu.nvidia.com/claim=8f3c-mig-gpu-1", ["mig-gpu-1"]),
        ("", "k8s.gpu.nvidia.com/gpu=common", ["gpu-1", "gpu-11", "mig-gpu-1"]),
        ("nic", "vendor.example.com/any=thing", ["eth1"]),
        ("gpus/big", "other/kind=gpu-11", ["gpu-11"]),
        ("nic", "gpu.nvidia.com/n/gpu-11", ["gpu-11"]),
        ("nic", "k8s.gpu.nvidia.com/claim=8f3c-gpu-11", ["gpu-11"]),
        ("nic", "other/kind=gpu-11", ["gpu-11"]),
        ("nic", "dra.net/n/eth7", []),
    ],
)
def test_the_device_behind_a_resource_id(request_name, resource, devices):
    report = UnhealthyResource("claim", request_name, resource, "")
    assert [device.device for device in report.candidates(RESULTS)] == devices


def resource_slice(node, *devices):
    return builders.resource_slice(node, *devices, driver=NVIDIA, name=node)


def dump(folder, phase, *devices):
    results = [builders.result(NVIDIA, "n", name) for name in devices]
    status = builders.allocated(*results, pods={"train": "u"})
    claim = builders.claim("train-gpu-x", builders.request("r", "c"), status=status)
    health = {"resourceID": "a.io/gpu=common", "health": "Unhealthy", "message": "xid 79"}
    container = {"allocatedResourcesStatus": [{"name": "claim:gpu", "resources": [health]}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "train", "uid": "u"}}
    pod["spec"] = {"nodeName": "n", "containers": []}
    pod["spec"]["resourceClaims"] = [builders.from_template("t")]
    pod["status"] = {"phase": phase, "containerStatuses": [container]}
    pod["status"]["resourceClaimStatuses"] = [{"name": "gpu", "resourceClaimName": "train-gpu-x"}]
    items = [resource_slice("n", {"name": "gpu-0"}, {"name": "gpu-1"}), claim, pod]
    (folder / "dump.json").write_text(
        json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    )
    return str(folder / "dump.json")


@pytest.mark.parametrize("command", [["devices"], ["doctor"], ["explain", "pod", "train"]])
def test_each_command_shows_it_and_does_not_guess(tmp_path, command):
    def lines(phase, *devices):
        done = dra(*command, "-f", dump(tmp_path, phase, *devices))
        return [line for line in done.out.splitlines() if "Unhealthy: xid 79" in line]

    (line,) = lines("Running", "gpu-1")
    assert "gpu-1" in line
    unsure = lines("Running", "gpu-0", "gpu-1")
    assert unsure
    assert all("one of the devices" in line or "or another device" in line for line in unsure)
    assert not lines("Failed", "gpu-1")


@pytest.mark.parametrize(
    ("listed", "blamed"),
    [
        ({"a": [f"{NVIDIA}/n/gpu-0", f"{NVIDIA}/n/gpu-1"]}, ["gpu-1"]),
        ({"a": ["a.io/gpu=x-gpu-0", "a.io/gpu=x-gpu-1"]}, ["gpu-1"]),
        ({"b": ["a.io/gpu=second"]}, ["gpu-1"]),
        ({"a": ["a.io/gpu=first", "a.io/gpu=second"]}, []),
        ({"a": ["a.io/gpu=common"], "b": ["a.io/gpu=common"]}, []),
    ],
)
def test_a_kubelet_may_list_all_devices_under_each_request(tmp_path, listed, blamed):
    """The last device in each list is Unhealthy."""
    path = Path(dump(tmp_path, "Running", "gpu-0", "gpu-1"))
    _, claim, pod = (content := json.loads(path.read_text()))["items"]
    for result, name in zip(claim["status"]["allocation"]["devices"]["results"], "ab", strict=True):
        result["request"] = name
    pod["status"]["containerStatuses"][0]["allocatedResourcesStatus"] = [
        {
            "name": f"claim:gpu/{request}",
            "resources": [
                {"resourceID": i, "health": "Unhealthy" if i == ids[-1] else "Healthy"} for i in ids
            ],
        }
        for request, ids in listed.items()
    ]
    path.write_text(json.dumps(content))
    done = dra("doctor", "-f", path)
    assert re.findall(r"device \S+/(gpu-\d): is used", done.out) == blamed
    cache = ClusterCache(Mock())
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "train", "uid": "u", "controller": True}
    claim["metadata"] |= {"uid": "c", "namespace": "d", "ownerReferences": [owner]}
    pod["metadata"] |= {"namespace": "d"}
    cache.update(reduced.claim(claim))
    cache.update(reduced.pod(pod))
    assert [device.device for device in cache.unhealthy_devices()] == blamed


def device(name, counters="", **attributes):
    used = [{"counterSet": counters, "counters": {"m": {"value": "1"}}}] * bool(counters)
    return builders.device(name, attributes, consumesCounters=used)


@pytest.fixture
def snapshot():
    made = ClusterSnapshot(whole=True)
    first = resource_slice(
        "a",
        device("gpu-0", uuid="GPU-AA", pciBusID="0000:3b:00.0"),
        device("mig-0", uuid="MIG-1", parentUUID="GPU-AA"),
        device("mig-1", uuid="MIG-2", parentUUID="GPU-AA"),
        device("gpu-1", "card-1", uuid="GPU-BB", pciBusID="0000:5e:00.0"),
        device("half", "card-1"),
    )
    made.add([first, resource_slice("b", device("gpu-0", uuid="GPU-CC", pciBusID="0000:3b:00.0"))])
    return made


@pytest.mark.parametrize(
    ("name", "node", "found"),
    [
        ("GPU-AA", "", "a/gpu-0 a/mig-0 a/mig-1"),
        ("bb", "", "a/gpu-1 a/half"),
        ("MIG-2", "", "a/mig-1"),
        ("00000000:3B:00.0", "a", "a/gpu-0 a/mig-0 a/mig-1"),
        ("3b:00.0", "b", "b/gpu-0"),
        ("5e:00.0", "", "a/gpu-1 a/half"),
        ("a/gpu-0", "", "a/gpu-0"),
    ],
)
def test_a_uuid_or_pci_address_stands_for_a_card_with_its_partitions(snapshot, name, node, found):
    known = NamedDevices(snapshot, node, "")
    selected = known.selected(known.selectors([name]))
    assert {f"{item.pool}/{item.device}" for item in selected} == set(found.split())


@pytest.mark.parametrize(
    ("name", "text"),
    [("3b:00.0", "2 nodes have a device '3b:00.0'; add --node"), ("", "no device")],
)
def test_an_ambiguous_or_empty_name_drains_nothing(snapshot, name, text):
    with pytest.raises(InvalidValue, match=text):
        NamedDevices(snapshot, "", "").selectors([name])


@pytest.mark.parametrize(
    ("name", "drained"),
    [
        ("n/fuse", ["fuse", "fuse-share-7"]),
        ("kvm", ["kvm-share-1"]),
        ("fuse-share-7", ["fuse-share-7"]),
    ],
)
def test_the_name_of_a_device_includes_its_copies(name, drained) -> None:
    made = ClusterSnapshot(whole=True)
    made.add([resource_slice("n", *map(device, ("fuse", "fuse-share-7", "kvm-share-1")))])
    assert [item.device for item in NamedDevices(made, "", "").selectors([name])] == drained


@pytest.mark.parametrize("name", ["n{}/gpu-0", "GPU-{}"], ids=["name", "UUID"])
def test_each_further_name_costs_the_same_in_a_larger_cluster(name) -> None:
    def steps(nodes):
        made = ClusterSnapshot(whole=True)
        made.add(
            resource_slice(f"n{n}", builders.device("gpu-0", {"uuid": f"GPU-{n}"}))
            for n in range(nodes)
        )
        known = NamedDevices(made, "", "")
        known.find(name.format(0))
        return work.steps(lambda: known.find(name.format(1)))

    assert steps(100) < 2 * steps(10)
