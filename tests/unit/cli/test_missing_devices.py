"""The commands speak of devices that a node lacks, and of those that a driver leaves out."""

import pytest
import yaml

from dra_testing.command_line import CASES, dra, resource_slice, write
from dra_testing.pods import device_class, request
from dra_testing.small_clusters import GPU, node, pod, pod_spec, running, template, workload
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


VENDOR = {"feature.node.kubernetes.io/pci-10de.present": "true"}
GROUP = {"kops.k8s.io/instancegroup": "training"}
MEANT = {
    "pci vendor": [*full(VENDOR), bare("b", VENDOR), bare("c"), pod("p")],
    "node group": [*full(GROUP), bare("b", GROUP), bare("c"), pod("p")],
    "instance type": [*full({TYPE: "p5"}), bare("b", {TYPE: "p5"}), bare("c"), pod("p")],
    "selector": [
        *full({"pool": "gpu"}),
        bare("b", {"pool": "gpu"}),
        pod("p", pod_spec(nodeSelector={"pool": "gpu"})),
    ],
    "other request": [
        *full(),
        *node("b", 1, driver=NIC),
        template(request("gpu"), request("nic", NIC)),
        pod("p"),
    ],
    "hardware": [
        *full({"nvidia.com/gpu.present": "true"}),
        bare("b", {"nvidia.com/gpu.present": "true"}),
        pod("p"),
    ],
    "own label": [*full({"tier": "x"}), bare("b", {"tier": "x"}), bare("c"), pod("p")],
    "event": [*full(), bare("b"), report("b", "DiscoveryFailed", "no module"), pod("p")],
}


@pytest.mark.parametrize("sign", MEANT)
def test_a_node_that_seems_meant_for_the_pod_is_the_cause(tmp_path, sign):
    first, *others = explained(tmp_path, *MEANT[sign])
    assert f"{IDLE} {GPU}" in "\n".join([first, *others[:1]])
    assert "has room for the pod" in first


def doctor_blames(tmp_path, *objects):
    report = dra("doctor", "-o=json", "-f", write(tmp_path / "a.yaml", *objects)).json()
    return [item["object"] for item in report["findings"] if item["code"] == "devices-missing"]


@pytest.mark.parametrize(
    "sign", ["instance type", "selector", "hardware", "own label", "pci vendor", "node group"]
)
def test_doctor_names_that_node_while_a_pod_waits(tmp_path, sign):
    *cluster, waiting = MEANT[sign]
    assert doctor_blames(tmp_path, *cluster, waiting) == ["Node b"]
    assert doctor_blames(tmp_path, *cluster) == []
    waiting = waiting | {
        "metadata": waiting["metadata"] | {"creationTimestamp": "2999-01-01T00:00:00Z"}
    }
    assert doctor_blames(tmp_path, *cluster, waiting) == []


def with_obstacle(obstacle, labels):
    if obstacle == "is in use":
        return full(labels)
    taints = [{"key": "a.io/hot", "effect": "NoSchedule"}] if obstacle == "is tainted" else []
    objects = labelled(node("a", {"taints": taints}), labels)
    objects[0]["spec"]["unschedulable"] = not taints
    return [*objects, template()]


ROLE, FUSE = {"node-role.kubernetes.io/worker": ""}, "fuse.example.com"
#: The labels of nodes a and b, and further objects.
NO_EVIDENCE = {
    "k3s": ({TYPE: "k3s", "beta.kubernetes.io/instance-type": "k3s"}, [bare("c")]),
    "rke2": ({TYPE: "rke2"}, []),
    "role": (ROLE, [bare("c"), pod("p", pod_spec(nodeSelector=ROLE))]),
    "zone": ({"topology.kubernetes.io/zone": "z", "kubernetes.io/arch": "amd64"}, [bare("c")]),
    "role as a value": ({"node-type": "worker"}, [bare("c")]),
    "role of microk8s": ({"node.kubernetes.io/microk8s-worker": "microk8s-worker"}, [bare("c")]),
    "role of minikube": ({"minikube.k8s.io/primary": "false"}, [bare("c")]),
    "processor": ({"feature.node.kubernetes.io/cpu-cpuid.AVX2": "true"}, [bare("c")]),
    "whole cluster": ({"cluster": "prod"}, []),
    "half of the peers": ({TYPE: "n1"}, [bare("c", {TYPE: "n1"})]),
    "other machine": ({"spot": "no"}, [bare("b", {"spot": "no", TYPE: "m5"}), bare("c")]),
    "fuse": (
        {},
        [
            *node("a", 1, driver=FUSE)[1:],
            *node("b", 1, driver=FUSE),
            template(request("gpu"), request("other", FUSE)),
        ],
    ),
}


@pytest.mark.parametrize("obstacle", ["is in use", "is tainted", "where the pod cannot run"])
@pytest.mark.parametrize("case", NO_EVIDENCE)
def test_without_evidence_the_device_that_fits_comes_first(tmp_path, case, obstacle):
    labels, more = NO_EVIDENCE[case]
    objects = [*with_obstacle(obstacle, labels), bare("b", labels), pod("p"), *more]
    assert obstacle in explained(tmp_path, *objects)[0]
    assert doctor_blames(tmp_path, *objects) == []


def test_any_other_node_without_such_devices_is_named_after_the_cause(tmp_path):
    rows = explained(tmp_path, *full({TYPE: "p5"}), bare("b", {TYPE: "m5"}), pod("p"))
    assert rows[0].endswith("each device for request gpu is in use")
    assert rows[-1] == f"{IDLE} {GPU}"


def test_a_further_node_would_not_help_a_request_that_can_never_fit(tmp_path):
    many = template(request("gpu", count=2))
    assert "can never fit" in explained(tmp_path, *MEANT["selector"], many)[0]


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
