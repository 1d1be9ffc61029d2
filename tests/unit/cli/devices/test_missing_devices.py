"""The commands speak of devices that a node lacks, and of those that a driver leaves out."""

import copy
import re

import pytest
import yaml

from dra_testing.objects.builders import device_class, request, resource_slice
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, running, template, workload
from dra_testing.programs.command_line import CASES, dra, write
from testcluster import kubeconfig

CHANNEL, NIC = "compute-domain-default-channel.nvidia.com", "nic.example.com"
IDLE = "node b has room for the pod, but no device of class"
TYPE, CLIQUE = "node.kubernetes.io/instance-type", "nvidia.com/gpu.clique"
REJECTED = CASES / "some-rejected" / "cluster.yaml"
QUOTE = "Event DevicesRejected: 1 device of pool 'a' cannot be published, e.g. 'fast'"


def labelled(objects, labels):
    objects[0]["metadata"]["labels"] |= labels
    return objects


def bare(name, labels=None):
    """A node without slices."""
    return labelled(node(name), labels or {})[0]


def report(name, reason, message, driver=GPU):
    about = {"apiVersion": "v1", "kind": "Node", "name": name}
    fields = {"involvedObject": about, "reason": reason, "message": message}
    return {"kind": "Event", "metadata": {"name": reason}, "reportingComponent": driver, **fields}


def explained(tmp_path, *objects):
    return dra("explain", "ml/p", "-f", write(tmp_path / "a.yaml", *objects)).rows


def full(labels=None):
    return [*labelled(node("a", 1), labels or {}), *running("user", "a/gpu-0"), template()]


def test_an_idle_node_comes_before_those_that_a_device_plugin_has_filled():
    done = dra("simulate", "-f", CASES / "idle-node")
    assert done.rows[0] == f"deployment default/train: 1 of 2 replicas would run; {IDLE} {CHANNEL}"
    assert done.rows[1].startswith("a device plugin offers nvidia.com/gpu on a: none left")
    (found,) = dra("simulate", "-f", CASES / "idle-node", "-o", "json").json()["workloads"]
    assert found["reasons"][0]["code"] == "node-without-devices"
    assert found["reasons"][0]["facts"] == {"nodes": 1, "names": ["b"]}


def peers(labels, without="b", types=None):
    """Node a has a GPU and shares ``labels`` with the nodes ``without``. Node web has neither.

    ``types`` has the instance type of node a, and that of the nodes ``without``.
    """
    own, other = [{TYPE: name} for name in types] if types else ({}, {})
    others = [bare(name, labels | other) for name in without]
    return [*labelled(node("a", 1), labels | own), *others, bare("web")]


def everywhere(labels, without="b"):
    return peers(labels, without)[:-1]


def selecting(labels):
    return pod("p", pod_spec(nodeSelector=labels))


def also_needing(driver, nodes):
    devices = [item for name in nodes for item in node(name, 1, driver=driver)[1:]]
    return [*peers({}), *devices, template(request("gpu"), request("other", driver))]


def also_needing_a_plugin():
    resource = {"plugin.example.com/nic": "1"}
    waiting = pod("p", pod_spec(resources={"limits": resource}))
    return [*node("a", 1, allocatable=resource), node("b", allocatable=resource)[0], waiting]


def of_class(name):
    return device_class(name, GPU), template(request("gpu", name))


def with_another_model(nodes):
    """The class has only the GPU of node a."""
    model = device_class(GPU, GPU)
    model["spec"]["selectors"].append({"cel": {"expression": "device.attributes['a.io'].large"}})
    objects = []
    for name in ("a", *nodes):
        gpu = {"attributes": {"a.io/large": {"bool": name == "a"}}}
        objects += labelled(node(name, gpu), PRESENT)
    return [*objects, model]


def still_on_a_plugin(nodes, resource="nvidia.com/gpu", count="4"):
    offering = [node(name, allocatable={resource: count}) for name in nodes]
    return [*peers(PRESENT, ""), *(labelled(item, PRESENT)[0] for item in offering)]


def with_another_vendor(nodes):
    key = "karpenter.k8s.aws/instance-gpu"
    own = {f"{key}-count": "1", f"{key}-manufacturer": "nvidia"}
    others = [bare(name, own | {f"{key}-manufacturer": "amd"}) for name in nodes]
    return [*peers(own, ""), *others, *of_class("gpu.nvidia.com")]


TEAM = {"team": "ml"}
GROUP = {"eks.amazonaws.com/nodegroup": "training"}
PRESENT = {"nvidia.com/gpu.present": "true"}
MIG = "example.com/mig-1g.10gb"
POOL = {"pool": "gpu"}
ROLE = {"node-role.kubernetes.io/worker": ""}
NFD = "feature.node.kubernetes.io"
#: The nodes that are to blame, and the cluster. A later object replaces one with the same name.
CLUSTERS = {
    "hardware": ("b", everywhere(PRESENT)),
    "pci vendor": ("b", peers({f"{NFD}/pci-10de.present": "true"})),
    "node group": ("b", peers({"kops.k8s.io/instancegroup": "training"})),
    "instance type": ("b", peers({TYPE: "p5"})),
    "selector": ("b", [*everywhere(POOL), selecting(POOL)]),
    "selected alone": ("b", [*peers({}), selecting({"kubernetes.io/hostname": "b"})]),
    "other request": ("b", also_needing(NIC, "ab")),
    "device plugin": ("b", also_needing_a_plugin()),
    "event": ("b", [*peers({}), report("b", "DiscoveryFailed", "no module")]),
    "most lack the driver": ("bcd", peers(PRESENT | {TYPE: "g5"}, "bcd")),
    "all others lack it": ("bcd", everywhere(PRESENT, "bcd")),
    "a new instance type lacks it": ("bcd", peers(PRESENT, "bcd", ("g5", "p5"))),
    "accelerator": ("bcd", peers({"cloud.google.com/gke-accelerator": "l4"}, "bcd")),
    "hardware as a value": ("bcd", peers({"hardware": "gpu"}, "bcd")),
    "hardware as a role": ("b", peers({"node-role.kubernetes.io/gpu": ""})),
    "value across instance types": ("b", peers(POOL, types=("g5", "p5"))),
    "most of a selected pool": ("bcd", [*everywhere(POOL, "bcd"), selecting(POOL)]),
    "partitions": ("b", [*peers(PRESENT), *of_class("mig.nvidia.com")]),
    "class of a model": ("bcd", [*peers(PRESENT, "bcd"), *of_class("a100")]),
    "model of the class": ("bcd", [*peers({"card": "a100"}, "bcd"), *of_class("gpu-a100")]),
    "model as a value": ("b", peers({"node-type": "h100"})),
    "hardware within a word": ("b", peers({"hasGPU": "true"})),
    "rack named like a model": ("", peers({"rack": "a10"})),
    "adjective of the class": (
        "",
        [*peers({f"{NFD}/memory-numa": "true"}, "bcd"), *of_class("high-memory-gpu")],
    ),
    "integrated graphics": (
        "",
        [*peers({f"intel.{NFD}/gpu": "true"}, "bcd"), *of_class("gpu.nvidia.com")],
    ),
    "mostly another vendor": ("", with_another_vendor("bcd")),
    "mostly a device plugin": ("", still_on_a_plugin("bcd")),
    "mostly a device plugin for MIG": ("", still_on_a_plugin("bcd", MIG)),
    "MIG of a removed device plugin": ("bcd", still_on_a_plugin("bcd", MIG, "0")),
    "node group of EKS": ("b", peers(GROUP)),
    "node pool of GKE": ("b", peers({"cloud.google.com/gke-nodepool": "training"})),
    "node pool of AKS": ("b", peers({"kubernetes.azure.com/agentpool": "training"})),
    "most of a uniform group": ("bcd", peers(GROUP | {TYPE: "g5"}, "bcd")),
    "selected label": ("b", [*peers(TEAM), selecting(TEAM)]),
    "selected across instance types": ("", [*peers(TEAM, types=("p5", "m5")), selecting(TEAM)]),
    "group across instance types": ("", peers(GROUP, types=("p5", "m5"))),
    "most of a group on k3s": ("", peers({"pool": "default", TYPE: "k3s"}, "bcd")),
    "workload": ("b", peers({"workload": "training"})),
    "node type": ("b", peers({"example.com/node-type": "ml"})),
    "dedicated": ("b", peers({"dedicated": "ml"})),
    "workload of mostly other nodes": ("", peers({"workload": "batch"}, "bcd")),
    "workload across instance types": ("", peers({"workload": "batch"}, types=("p5", "m5"))),
    "workload of all nodes": ("", everywhere({"workload": "batch"})),
    "own label": ("", peers({"tier": "x"})),
    "storage": ("", peers({TYPE: "k3s", "node.longhorn.io/create-default-disk": "true"})),
    "rack": ("", peers({"rack": "r1"})),
    "upgrade plan": ("", peers({"plan.upgrade.cattle.io/agent-plan": "3f9a1c"})),
    "name of the cluster": ("", peers({"cluster-name": "gpu-lab"}, "bcd")),
    "value of all nodes": ("", everywhere({"env": "gpu-lab"}, "bcd")),
    "turned off": ("", peers({"gpu-sharing": "false"}, "bcd")),
    "vendor's domain": ("", [*peers({"acme.com/team": "ml"}), *of_class("gpu.acme.com")]),
    "vendor's processor": (
        "",
        [*peers({f"{NFD}/cpu-model.vendor_id": "AMD"}), *of_class("gpu.amd.com")],
    ),
    "any USB device": (
        "",
        [*peers({f"{NFD}/usb-ff_0bda.present": "true"}, "bc"), *of_class("usb")],
    ),
    "another model": ("", with_another_model("b")),
    "mostly another model": ("", with_another_model("bcd")),
    "no label": ("", peers({})),
    "k3s": ("", peers({TYPE: "k3s", "beta.kubernetes.io/instance-type": "k3s"})),
    "rke2": ("", everywhere({TYPE: "rke2"})),
    "role": ("", [*peers(ROLE), selecting(ROLE)]),
    "zone": ("", peers({"topology.kubernetes.io/zone": "z", "kubernetes.io/arch": "amd64"})),
    "role as a value": ("", peers({"node-type": "worker"})),
    "role of microk8s": ("", peers({"node.kubernetes.io/microk8s-worker": "microk8s-worker"})),
    "role of minikube": ("", peers({"minikube.k8s.io/primary": "false"})),
    "processor": ("", peers({f"{NFD}/cpu-cpuid.AVX2": "true"})),
    "whole cluster": ("", everywhere({"cluster": "prod"})),
    "half of the peers": ("", everywhere({TYPE: "n1"}, "bc")),
    "other instance type": ("", peers({}, types=("p5", "m5"))),
    "other machine": ("", [*peers({"spot": "no"}), bare("b", {"spot": "no", TYPE: "m5"})]),
    "fuse": ("", also_needing("fuse.example.com", "ab")),
}


def with_obstacle(case, obstacle="is in use"):
    """Returns the cluster with a pod that cannot have the GPU of node a."""
    publisher, gpus, *others = copy.deepcopy(CLUSTERS[case][1])
    if obstacle == "is in use":
        others += running("user", "a/gpu-0")
    elif obstacle == "is tainted":
        gpus["spec"]["devices"][0]["taints"] = [{"key": "a.io/hot", "effect": "NoSchedule"}]
    else:
        publisher["spec"]["unschedulable"] = True
    return [template(), pod("p"), publisher, gpus, *others]


def doctor_blames(tmp_path, *objects):
    report = dra("doctor", "-o=json", "-f", write(tmp_path / "a.yaml", *objects)).json()
    return [item["object"] for item in report["findings"] if item["code"] == "devices-missing"]


@pytest.mark.parametrize(
    "obstacle",
    [
        "is in use",
        pytest.param("is tainted", marks=pytest.mark.slow),
        pytest.param("where the pod cannot run", marks=pytest.mark.slow),
    ],
)
@pytest.mark.parametrize("case", CLUSTERS)
def test_a_node_is_blamed_only_on_evidence(tmp_path, case, obstacle):
    blamed = CLUSTERS[case][0]
    objects = with_obstacle(case, obstacle)
    cause = explained(tmp_path, *objects)[0]
    if blamed:
        assert re.search(f"nodes? {', '.join(blamed)} ha(s|ve) room for the pod", cause)
    else:
        assert obstacle in cause
    if case != "event":  # doctor has another code for it
        assert doctor_blames(tmp_path, *objects) == [f"Node {name}" for name in blamed]


def test_if_no_node_has_both_devices_each_is_blamed_for_the_one_that_it_lacks(tmp_path):
    rows = explained(tmp_path, *also_needing(NIC, "b"), *running("user", "a/gpu-0"), pod("p"))
    assert rows[0].endswith(f"node a has room for the pod, but no device of class {NIC}")
    assert rows[1] == f"{IDLE} {GPU}"


def test_doctor_blames_no_node_until_a_pod_has_waited(tmp_path):
    cluster = *full(PRESENT), bare("b", PRESENT)
    assert doctor_blames(tmp_path, *cluster) == []
    waiting = pod("p")
    assert doctor_blames(tmp_path, *cluster, waiting) == ["Node b"]
    waiting["metadata"]["creationTimestamp"] = "2999-01-01T00:00:00Z"
    assert doctor_blames(tmp_path, *cluster, waiting) == []


def test_any_other_node_without_such_devices_is_named_after_the_cause(tmp_path):
    rows = explained(tmp_path, *full({TYPE: "p5"}), bare("b", {TYPE: "m5"}), pod("p"))
    assert rows[0].endswith("each device for request gpu is in use")
    assert rows[-1] == f"{IDLE} {GPU}"


def test_a_further_node_would_not_help_a_request_that_can_never_fit(tmp_path):
    many = template(request("gpu", count=2))
    assert "can never fit" in explained(tmp_path, *with_obstacle("selector"), many)[0]


@pytest.mark.parametrize("reason", ["DiscoveryFailed", "NotRegistered"])
def test_the_event_of_the_idle_node_is_quoted(tmp_path, reason):
    closed = bare("c") | {"spec": {"unschedulable": True}}
    events = report("b", reason, "no module"), report("c", "InvalidPool", "elsewhere")
    rows = explained(tmp_path, *full(), bare("b"), closed, *events, pod("p"))
    assert rows[1] == f"driver {GPU} offers no devices on b; Event {reason}: no module"


def test_a_driver_that_leaves_out_one_device_is_quoted():
    expected = f"leaves out some devices on a; {QUOTE}"
    assert expected in dra("explain", "app", "-f", REJECTED).out
    done = dra("doctor", "-f", REJECTED)
    assert (done.status, expected in done.out) == (1, True)


def test_the_event_does_not_count_once_its_device_is_published(tmp_path):
    mended = resource_slice("a", {"name": "fast"}, driver=NIC)
    mended["metadata"]["name"] = "a-nic.example.com"
    files = f"{REJECTED},{write(tmp_path / 'a.yaml', mended)}"
    assert "DevicesRejected" not in dra("doctor", "-f", files).out
    assert "DevicesRejected" not in dra("explain", "app", "-f", files).out


@pytest.mark.parametrize(
    ("event", "counts"),
    [
        (report("a", "InvalidPool", "pool 'second' is not valid"), True),
        (report("a", "InvalidPool", "pool 'a' is not valid"), False),
        (report("a", "PoolNameConflict", "pool 'b' is not published: node b"), True),
        (report("a", "DiscoveryFailed", "cannot read pool 'second'"), False),
    ],
)
def test_a_driver_can_also_leave_out_one_of_its_pools(tmp_path, event, counts):
    file = write(tmp_path / "a.yaml", *node("a", 1), *node("b", 1), event)
    assert ("leaves out some devices on a" in dra("doctor", "-f", file).out) is counts


def test_a_cluster_without_nodes_runs_no_pod(embedded_api, tmp_path):
    root = "/apis/resource.k8s.io/v1"
    embedded_api.ok("POST", f"{root}/resourceslices", resource_slice("a", {"name": "gpu-0"}))
    embedded_api.ok("POST", f"{root}/deviceclasses", device_class(GPU, GPU))
    server = f"--kubeconfig={kubeconfig.write(tmp_path / 'config', embedded_api.url)}"
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ml"}}
    file = write(tmp_path / "a.yaml", namespace, template(), workload())
    dra("snapshot", tmp_path / "all.json", server)
    for source in (server, f"--filename={tmp_path / 'all.json'}"):
        done = dra("simulate", "-f", file, source)
        assert done.status == 1
        assert done.rows[0].endswith("0 of 1 replica would run; there are no nodes")


@pytest.mark.parametrize(
    ("cliques", "affinity", "remarks"), [("12", False, 2), ("11", False, 0), ("12", True, 0)]
)
def test_the_pods_of_a_compute_domain_in_two_racks(tmp_path, cliques, affinity, remarks):
    domain = next(yaml.safe_load_all((CASES / "idle-node" / "app.yaml").read_text()))
    domain["metadata"]["namespace"] = "ml"
    spec = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "channel"}])
    objects = [domain]
    for name, clique in zip("ab", cliques, strict=True):
        term = {"topologyKey": CLIQUE, "labelSelector": {"matchLabels": {"app": name}}}
        together = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        objects += labelled(node(name, 1, driver=CHANNEL), {CLIQUE: clique})
        objects.append(workload(spec | ({"affinity": together} if affinity else {}), name=name))
    done = dra("simulate", "-f", write(tmp_path / "a.yaml", *objects))
    assert done.status == 0
    assert done.out.count(f"span 2 ({CLIQUE}: 1, 2); a required pod affinity") == remarks


@pytest.mark.parametrize("guard", ["", "has(device.attributes['derived'].m) && "])
def test_selectors_cannot_see_derived_attributes(tmp_path, guard):
    text = (CASES / "selector-reads-derived.yaml").read_text()
    text = text.replace("device.attributes['derived']", f"{guard}device.attributes['derived']")
    file = write(tmp_path / "claim.yaml", text)
    said = "derived/m is a derived attribute, which selectors cannot see"
    assert said in dra("lint", file).out
    nic = {"attributes": {"index": {"int": 1}}}
    nics = node("a", nic, driver="net.example.com", allocatable={"memory": "1Gi"})
    assert said in dra("explain", "d4", "-f", file, "-f", write(tmp_path / "a.yaml", *nics)).out
    published = node("a", {"attributes": {"derived/m": {"int": 1}}}, driver="net.example.com")
    assert said not in dra("lint", file, write(tmp_path / "a.yaml", *published)).out
