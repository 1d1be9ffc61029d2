"""A snapshot leaves out what may be secret, and still gives the verdicts of its cluster."""

import json
import re

import pytest

from dra_core.control import maintenance
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, resource
from dra_testing.objects.kueue import kueue_workload
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig

OWN = "dragoman.internal/v1alpha1"
#: Verdicts read or quote these fields. All other planted secrets must be gone.
SURVIVORS = {
    "label",
    "selector",
    "attribute",
    "taint-value",
    "toleration",
    "condition",
    "status-message",
    "event",
    "placement",
    "handler",
    "holder",
    "repair-progress",
}


def secret(field):
    return f"planted-{field}-x"


def config(value):
    return [{"opaque": {"driver": GPU, "parameters": {"password": value, "retries": 1}}}]


def container():
    return {
        "name": "a",
        "image": secret("image"),
        "command": [secret("command")],
        "args": [secret("args")],
        "workingDir": f"/{secret('directory')}",
        "env": [{"name": "TOKEN", "value": secret("env")}],
        "livenessProbe": {"exec": {"command": [secret("probe")]}},
        "lifecycle": {"preStop": {"exec": {"command": [secret("hook")]}}},
    }


def pod_spec(**fields):
    volume = {"driver": "csi.example.com", "volumeAttributes": {"key": secret("volume")}}
    return {
        "containers": [container()],
        "initContainers": [container() | {"name": "b"}],
        "resourceClaims": [builders.from_claim("gpu")],
        "volumes": [
            {"name": "a", "csi": volume},
            {"name": "b", "persistentVolumeClaim": {"claimName": "data"}},
        ],
        "imagePullSecrets": [{"name": secret("pull")}],
        "hostAliases": [{"ip": "10.0.0.1", "hostnames": [secret("alias")]}],
        "tolerations": [{"key": "a", "value": secret("toleration")}],
        **fields,
    }


def marked(metadata):
    applied = json.dumps({"spec": {"replicas": 2, "config": config(secret("applied"))}})
    annotations = {
        "note": secret("annotation"),
        "kubectl.kubernetes.io/last-applied-configuration": applied,
        **metadata.get("annotations", {}),
    }
    labels = {"note": secret("label"), **metadata.get("labels", {})}
    return metadata | {"annotations": annotations, "labels": labels}


def conditions(kind="Ready"):
    fields = {"status": "False", "reason": "Why", "lastTransitionTime": "2020-01-01T00:00:00Z"}
    return [{"type": kind, "message": secret("condition"), **fields}]


def workloads():
    selector = {"matchLabels": {"app": "a"}}
    metadata = marked({"labels": {"app": "a"}})
    template = {"metadata": metadata, "spec": pod_spec()}
    for kind in ("Deployment", "DaemonSet", "StatefulSet", "ReplicaSet"):
        yield resource(kind, "app", {"selector": selector, "template": template}, "apps/v1")
    job = {"template": {"metadata": metadata, "spec": pod_spec(restartPolicy="Never")}}
    yield resource("Job", "app", job, "batch/v1")
    cron = {"schedule": "@daily", "jobTemplate": {"metadata": metadata, "spec": job}}
    yield resource("CronJob", "app", cron, "batch/v1")
    queued = kueue_workload("JobSet", "big")
    queued["metadata"]["namespace"] = "default"
    yield queued | {"apiVersion": "kueue.x-k8s.io/v1beta2", "spec": {"podSets": [job]}}


def devices():
    selectors = builders.selectors(f"device.driver != '{secret('selector')}'")
    taint = builders.taint(effect="None", value=secret("taint-value"))
    yield builders.resource_slice("n1", builders.device("gpu-0", {"serial": secret("attribute")}))
    yield builders.taint_rule("rule", {"driver": GPU}, taint)
    yield resource("DeviceClass", GPU, {"selectors": selectors, "config": config(secret("class"))})
    spec = {"devices": {"requests": [builders.request("gpu")], "config": config(secret("claim"))}}
    yield resource("ResourceClaimTemplate", "gpu", {"metadata": marked({}), "spec": spec})
    status = builders.allocated(builders.result(GPU, "n1", "gpu-0", "gpu"), node="n1")
    (allocated,) = config(secret("allocation"))
    status["allocation"]["devices"]["config"] = [allocated | {"source": "FromClass"}]
    entry = {"driver": GPU, "pool": "n1", "device": "gpu-0", "conditions": conditions()}
    entry["data"] = {"token": secret("data")}
    entry["networkData"] = {"interfaceName": secret("network")}
    yield resource("ResourceClaim", "gpu", spec, status=status | {"devices": [entry]})


def others():
    def plain(kind, name, api="v1", **fields):
        return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **fields}

    status = {"conditions": conditions(), "images": [{"names": [secret("node-image")]}]}
    status |= {"nodeInfo": {"machineID": secret("machine")}, "allocatable": {"pods": "9"}}
    yield plain("Node", "n1", spec={"providerID": secret("provider")}, status=status)
    placement = {"scheduler.alpha.kubernetes.io/node-selector": f"a={secret('placement')}"}
    yield plain("Namespace", "team") | {"metadata": {"name": "team", "annotations": placement}}
    ended = {"terminated": {"exitCode": 1, "message": secret("last-words")}}
    state = {"name": "a", "image": secret("image"), "state": ended}
    status = {"message": secret("status-message"), "containerStatuses": [state]}
    yield plain("Pod", "waits", spec=pod_spec(), status=status | {"phase": "Pending"})
    about = {"kind": "Pod", "name": "waits", "namespace": "default"}
    yield plain("Event", "waits.1", involvedObject=about, reason="Failed", message=secret("event"))
    yield plain("ServiceAccount", "app", imagePullSecrets=[{"name": secret("pull")}])
    yield plain("LimitRange", "limits", spec={"limits": []})
    yield plain("ResourceQuota", "quota", spec={"hard": {"pods": "9"}})
    claim = {"volumeName": "disk", "dataSource": {"kind": "A", "name": secret("source")}}
    yield plain("PersistentVolumeClaim", "data", spec=claim)
    csi = {"driver": "a", "volumeHandle": secret("handle"), "volumeAttributes": {"a": secret("pv")}}
    yield plain("PersistentVolume", "disk", spec={"csi": csi, "mountOptions": [secret("mount")]})
    yield plain("RuntimeClass", "kata", "node.k8s.io/v1", handler=secret("handler"))
    yield plain("PriorityClass", "a", "scheduling.k8s.io/v1", value=1, description=secret("text"))
    lease = {"holderIdentity": secret("holder")}
    yield plain("Lease", maintenance.OPERATOR_LEASE, "coordination.k8s.io/v1", spec=lease)
    drain = {"devices": [{"node": "n9"}], "reason": secret("reason")}
    status = {"observedGeneration": 1, "message": secret("drain")}
    yield resource("DeviceMaintenance", "drain", drain, OWN, status=status)
    when = {"alerts": [{"name": "A", "matchLabels": {"a": secret("alert")}}]}
    status = {"message": secret("status-message"), "conditions": conditions()}
    yield resource("DeviceRepairPolicy", "policy", {"when": when}, OWN, status=status)
    card = {"driver": GPU, "pool": "n1", "device": "gpu-9"}
    spec = {"policy": "policy", "card": card, "reason": secret("reason")}
    progress = {"fault": secret("repair-progress")}
    yield resource("DeviceRepair", "repair", spec, OWN, status={"progress": progress})


def define(api, kind, plural, api_version, scope):
    """Serves a custom kind without a schema, so that every planted field is stored."""
    group, version = api_version.split("/")
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    served = {"name": version, "served": True, "storage": True}
    spec = {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}}
    spec["versions"] = [served | {"schema": {"openAPIV3Schema": schema}}]
    definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
    api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)


def create(api, item):
    root = "/api/v1" if item["apiVersion"] == "v1" else f"/apis/{item['apiVersion']}"
    served = next(r for r in api.ok("GET", root)["resources"] if r["kind"] == item["kind"])
    path = f"{root}{'/namespaces/default' if served['namespaced'] else ''}/{served['name']}"
    metadata = {key: value for key, value in item["metadata"].items() if key != "namespace"}
    made = api.ok("POST", path, item | {"metadata": marked(metadata)})
    if "status" in item and item["apiVersion"] in ("v1", "resource.k8s.io/v1"):
        api.ok("PUT", f"{path}/{metadata['name']}/status", made | {"status": item["status"]})


OBJECTS = [*workloads(), *devices(), *others()]


@pytest.fixture
def cluster(embedded_api, tmp_path):
    """The flag that selects a cluster with all planted secrets."""
    define(embedded_api, "Workload", "workloads", "kueue.x-k8s.io/v1beta2", "Namespaced")
    for kind, plural in {
        "DeviceMaintenance": "devicemaintenances",
        "DeviceRepairPolicy": "devicerepairpolicies",
        "DeviceRepair": "devicerepairs",
    }.items():
        define(embedded_api, kind, plural, OWN, "Cluster")
    for item in OBJECTS:
        create(embedded_api, item)
    return f"--kubeconfig={kubeconfig.write(tmp_path / 'config', embedded_api.url)}"


@pytest.fixture
def snapshot(cluster, tmp_path):
    assert dra("snapshot", tmp_path / "cluster.json", cluster).status == 0
    return tmp_path / "cluster.json"


def test_a_secret_survives_only_where_verdicts_need_the_text(snapshot):
    _, *items = json.loads(snapshot.read_text())["items"]
    assert {item["kind"] for item in items} == {item["kind"] for item in OBJECTS}
    assert set(re.findall(r"planted-([a-z-]+)-x", snapshot.read_text())) == SURVIVORS


def test_a_claim_keeps_the_annotations_that_tie_it_to_its_pod(embedded_api, cluster, tmp_path):
    ties = {
        "from-template": {"resource.kubernetes.io/pod-claim-name": "gpu"},
        "extended": {"resource.kubernetes.io/extended-resource-claim": "true"},
    }
    for name, annotations in ties.items():
        create(embedded_api, builders.claim(name, builders.request("gpu"), annotations=annotations))
    assert dra("snapshot", tmp_path / "cluster.json", cluster).status == 0
    _, *items = json.loads((tmp_path / "cluster.json").read_text())["items"]
    kept = {item["metadata"]["name"]: item["metadata"].get("annotations") for item in items}
    assert {name: kept[name] for name in ties} == ties


@pytest.mark.parametrize("command", ["explain waits", "devices", "doctor --min-age=0"])
def test_a_snapshot_gives_the_verdicts_of_its_cluster(cluster, snapshot, command):
    live = dra(*command.split(), cluster)
    assert live.out
    assert dra(*command.split(), "-f", snapshot).out == live.out


@pytest.mark.parametrize("kind", ["ResourceClaim", "ResourceClaimTemplate"])
@pytest.mark.parametrize("is_changed", [False, True], ids=["same", "changed"])
def test_simulate_notices_changed_parameters(cluster, snapshot, tmp_path, kind, is_changed):
    (item,) = (item for item in OBJECTS if item["kind"] == kind)
    text = json.dumps({key: value for key, value in item.items() if key != "status"})
    text = text.replace('"retries": 1', '"retries": 2' if is_changed else '"retries": 1.0')
    (tmp_path / "claim.json").write_text(text)
    for source in ([cluster], ["-f", snapshot]):
        result = dra("simulate", "-f", tmp_path / "claim.json", *source)
        assert ("spec: is immutable" in result.out + result.err) is is_changed


def test_lint_takes_omitted_parameters_for_no_mistake(cluster, snapshot):
    (claim,) = (item for item in OBJECTS if item["kind"] == "ResourceClaim")
    control = dra("lint", "--profile=gpu", "-", stdin=json.dumps(claim))
    assert "refuses them" in control.out
    assert "refuses them" not in dra("lint", "--profile=gpu", snapshot).out
