"""``dra devices`` names the pods whose devices no ResourceSlice has."""

import contextlib

import pytest

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects.builders import claim_of, resource, resource_slice
from dra_testing.programs.command_line import dra, write
from testcluster import kubeconfig

GPU = "gpu.example.com"
NOTICE = (
    "dra: not listed: 1 device that gpu.example.com does not publish, in use by pod ml/train; "
    "check with dra doctor that the driver runs\n"
)
#: Its name is close enough to be suggested for the driver that is down.
OTHER_DRIVER = resource_slice("node-1", {"name": "cpu-0"}, driver="cpu.example.com")


def claim_on_node(device, node="node-1", pods=("train",)):
    claim = claim_of(device)
    on_node = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    claim["status"]["allocation"]["nodeSelector"] = {"nodeSelectorTerms": [on_node]}
    users = [{"resource": "pods", "name": name, "uid": name} for name in pods]
    claim["status"]["reservedFor"] = users
    return claim


def driver_pod(driver, state):
    paths = ["/var/lib/kubelet/plugins_registry", f"/var/lib/kubelet/plugins/{driver}"]
    spec = {
        "nodeName": "node-1",
        "containers": [{"name": "main", "image": "main"}],
        "volumes": [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)],
    }
    status = {"phase": "Running", "containerStatuses": [{"name": "main", "state": state}]}
    return resource("Pod", "driver", spec, api="v1", namespace="default", status=status)


@pytest.fixture
def devices(tmp_path):
    def run(objects, *flags):
        return dra("devices", "-f", write(tmp_path / "dump.yaml", OTHER_DRIVER, *objects), *flags)

    return run


MATCHING_FLAGS = {
    "none": [],
    "the driver": [f"--driver={GPU}"],
    "the pool": ["--pool=cards"],
    "the node of the allocation": ["--node=node-1", f"--driver={GPU}"],
    "the namespace": ["--namespace=ml"],
    "a state in use": ["--state=used"],
    "totals": ["--by=node"],
    "JSON": ["--output=json"],
}
OTHER_FLAGS = {
    "another driver": ["--driver=cpu.example.com"],
    "another pool": ["--pool=node-1"],
    "a node with the name of the pool": ["--node=cards"],
    "another namespace": ["--namespace=web"],
    "another device": ["cpu-0"],
    "free devices": ["--free"],
    "another state": ["--state=tainted"],
}


@pytest.mark.parametrize("flags", MATCHING_FLAGS.values(), ids=MATCHING_FLAGS)
def test_the_pods_of_a_driver_without_slices_are_named_on_standard_error(devices, flags):
    result = devices([claim_on_node(f"{GPU}/cards/gpu-0")], *flags)
    assert result.status == 0
    assert result.err.endswith(NOTICE)
    assert "no device matches" not in result.err
    assert "ml/train" not in result.out


@pytest.mark.parametrize("flags", OTHER_FLAGS.values(), ids=OTHER_FLAGS)
def test_flags_that_exclude_the_device_exclude_the_notice(devices, flags):
    assert "not listed" not in devices([claim_on_node(f"{GPU}/cards/gpu-0")], *flags).err


def test_a_named_device_is_still_an_error(devices):
    result = devices([claim_on_node(f"{GPU}/cards/gpu-0")], "cards/gpu-0")
    assert result.status == 1
    assert result.err.endswith(NOTICE)


def test_a_device_that_is_missing_from_its_pool_is_named_and_a_published_one_is_not(devices):
    pool = resource_slice("node-1", {"name": "gpu-1"})
    assert devices([pool, claim_on_node(f"{GPU}/node-1/gpu-0")]).err.endswith(NOTICE)
    assert "not listed" not in devices([pool, claim_on_node(f"{GPU}/node-1/gpu-1")]).err


def test_the_notice_names_a_claim_without_pods_and_shortens_many_pods(devices):
    assert "in use by claim ml/c;" in devices([claim_on_node(f"{GPU}/a/b", pods=())]).err
    pods = [f"p{number:03}" for number in range(200)]
    assert "pod ml/p009 and 190 more;" in devices([claim_on_node(f"{GPU}/a/b", pods=pods)]).err


RUNNING = {"running": {}}
CRASHING = {"waiting": {"reason": "CrashLoopBackOff"}}
#: The driver, whether it reports network data, its container's state, and whether the pool is gone.
NETWORK_DRIVERS = {
    "known by its name": ("dra.net", False, RUNNING, False),
    "known by its data": ("nic.example.com", True, RUNNING, False),
    "crashing": ("dra.net", False, CRASHING, True),
    "not known": ("nic.example.com", False, RUNNING, True),
}


@pytest.mark.parametrize("source", ["files", "cluster"])
@pytest.mark.parametrize("case", NETWORK_DRIVERS.values(), ids=NETWORK_DRIVERS)
@pytest.mark.usefixtures("doctor_without_pause")
def test_the_notice_is_silent_where_doctor_finds_a_pool_hidden(
    embedded_api, tmp_path, source, case
):
    driver, has_data, state, is_gone = case
    claim = claim_on_node(f"{driver}/node-1/eth1")
    claim["metadata"]["namespace"] = "default"
    if has_data:
        entry = {"driver": driver, "pool": "node-1", "device": "eth1"}
        claim["status"]["devices"] = [entry | {"networkData": {"interfaceName": "net1"}}]
    pod = driver_pod(driver, state)
    if source == "files":
        flag = f"--filename={write(tmp_path / 'dump.yaml', OTHER_DRIVER, claim, pod)}"
    else:
        flag = f"--kubeconfig={kubeconfig.write(tmp_path / 'config', embedded_api.url)}"
        claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
        for path, item in ((claims, claim), ("/api/v1/namespaces/default/pods", pod)):
            embedded_api.ok("POST", path, item)
            name = item["metadata"]["name"]
            embedded_api.ok("PATCH", f"{path}/{name}/status", {"status": item["status"]})

    findings = dra("doctor", "--min-age=0", "--output=json", flag).json()["findings"]

    assert ("device-gone" in [finding["code"] for finding in findings]) == is_gone
    assert ("not listed" in dra("devices", flag).err) == is_gone


@pytest.mark.parametrize("status", [403, 504], ids=["forbidden", "timed out"])
def test_the_list_does_not_depend_on_the_pods_of_a_network_driver(embedded_api, tmp_path, status):
    claim = claim_on_node("dra.net/node-1/eth1")
    claim["metadata"]["namespace"] = "default"
    claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
    embedded_api.ok("POST", claims, claim)
    embedded_api.ok("PATCH", f"{claims}/c/status", {"status": claim["status"]})
    embedded_api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", OTHER_DRIVER)
    config = kubeconfig.write(tmp_path / "config", embedded_api.url)

    with contextlib.closing(FaultProxy(config, tmp_path)) as proxy:
        fault = proxy.add(lambda call: call.path == "/api/v1/pods", status=status)
        result = dra("devices", "--output=name", f"--kubeconfig={proxy.kubeconfig}")

    assert fault.used
    assert (result.status, result.out, result.err) == (0, "cpu.example.com/node-1/cpu-0\n", "")
