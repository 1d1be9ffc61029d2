"""kubectl works with the API server of the sandbox."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dra_core.control import maintenance
from dra_testing.api.embedded_api import kubelet, serve
from testcluster import build, kubeconfig
from testcluster.api import Api
from testcluster.errors import Unavailable
from testcluster.progress import Progress
from testcluster.repository import MANIFESTS

Run = Callable[..., str]

pytestmark = pytest.mark.control_plane

PODS = "/api/v1/namespaces/default/pods"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: %(name)s, labels: {app: %(label)s}}
spec:
  nodeName: node-1
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: "busybox:1"}]
"""
CLAIM = """
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: claim, labels: {app: %s}}
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}
"""


@pytest.fixture(scope="module")
def program() -> Path:
    """kubectl, which is built if it is missing."""
    try:
        return build.ensure("kube-1.37", Progress()) / "kubectl"
    except Unavailable as reason:
        pytest.skip(str(reason))


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with serve() as server, kubelet(server, "node-1", "hello\n"):
        yield server


@pytest.fixture(scope="module")
def command(program: Path, api: Api, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    folder = tmp_path_factory.mktemp("kubectl")
    credentials = kubeconfig.write(folder / "kubeconfig", api.url)
    return [str(program), f"--kubeconfig={credentials}", f"--cache-dir={folder}"]


@pytest.fixture(scope="module")
def kubectl(command: list[str]) -> Run:
    """Runs kubectl; fails with its error output."""

    def run(*arguments: str, text: str = "") -> str:
        done = subprocess.run(
            [*command, *arguments],
            input=text, capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    return run


@pytest.fixture
def pod(kubectl: Run, api: Api, request: pytest.FixtureRequest) -> Iterator[str]:
    """A running pod, named after the test."""
    name = request.node.name.removeprefix("test_").replace("_", "-")[:40].strip("-")
    kubectl("create", "-f", "-", text=POD % {"name": name, "label": "first"})
    ready = [{"type": "Ready", "status": "True"}]
    status = {"phase": "Running", "podIP": "10.0.0.1", "conditions": ready}
    api.ok("PATCH", f"{PODS}/{name}/status", {"status": status}, patch="merge")
    yield name
    api.call("DELETE", f"{PODS}/{name}", gracePeriodSeconds="0")


def test_get_prints_the_columns_of_a_real_server(kubectl: Run, pod: str) -> None:
    header, line = kubectl("get", "pods", pod, "-o", "wide").splitlines()
    columns = "NAME READY STATUS RESTARTS AGE IP NODE NOMINATED NODE READINESS GATES"
    assert header.split() == columns.split()
    assert line.split()[:4] == [pod, "0/1", "Running", "0"]
    assert line.split()[5:7] == ["10.0.0.1", "node-1"]
    assert kubectl("get", "nodes").split()[5:8] == ["node-1", "Ready", "<none>"]


def test_get_watch_prints_changes(command: list[str], api: Api, pod: str) -> None:
    # For a single pod kubectl would drop the first event.
    watch = [*command, "get", "pods", f"--field-selector=metadata.name={pod}", "-w"]
    with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            assert process.stdout.readline().startswith("NAME")
            assert process.stdout.readline().split()[2] == "Running"
            api.ok("PATCH", f"{PODS}/{pod}/status", {"status": {"phase": "Failed"}}, patch="merge")
            assert process.stdout.readline().split()[:3] == [pod, "0/1", "Failed"]
        finally:
            process.kill()


def test_create_sends_protobuf(kubectl: Run, api: Api) -> None:
    kubectl("create", "namespace", "made")
    kubectl("create", "configmap", "made", "--from-literal=key=value", "--namespace=made")
    made = api.ok("GET", "/api/v1/namespaces/made/configmaps/made")
    assert made["data"] == {"key": "value"}
    assert kubectl("auth", "can-i", "delete", "nodes") == "yes\n"


def test_apply_changes_a_claim_and_keeps_fields_of_others(kubectl: Run, api: Api) -> None:
    path = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/claim"
    assert "created" in kubectl("apply", "-f", "-", text=CLAIM % "a")
    api.ok("PATCH", path, {"metadata": {"labels": {"other": "1"}}}, patch="merge")
    assert "configured" in kubectl("apply", "-f", "-", text=CLAIM % "b")
    assert api.ok("GET", path)["metadata"]["labels"] == {"app": "b", "other": "1"}


def test_server_side_apply_takes_over_from_client_side_apply(kubectl: Run, pod: str) -> None:
    changed = POD % {"name": pod, "label": "changed"}
    kubectl("apply", "-f", "-", text=changed)
    kubectl("apply", "--server-side", "-f", "-", text=changed)
    owners = kubectl("get", "pod", pod, "--show-managed-fields", "-o", "json")
    managers = [m["manager"] for m in json.loads(owners)["metadata"]["managedFields"]]
    assert "kubectl" in managers
    with pytest.raises(AssertionError, match="conflict with"):
        kubectl("apply", "--server-side", "--field-manager=other", "-f", "-",
                text=POD % {"name": pod, "label": "taken"})  # fmt: skip


def test_apply_accepts_the_list_that_get_prints(kubectl: Run) -> None:
    items = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": n}} for n in "ab"]
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    assert kubectl("apply", "-f", "-", text=listed).count("created") == 2


def test_replace_updates_the_whole_object(kubectl: Run, pod: str) -> None:
    found = json.loads(kubectl("get", "pod", pod, "-o", "json"))
    found["metadata"]["labels"] = {"replaced": "yes"}
    kubectl("replace", "-f", "-", text=json.dumps(found))
    assert kubectl("get", "pods", "-l", "replaced=yes", "-o", "name") == f"pod/{pod}\n"


def test_describe_shows_events(kubectl: Run, api: Api, pod: str) -> None:
    metadata = api.ok("GET", f"{PODS}/{pod}")["metadata"]
    about = {"kind": "Pod", "namespace": "default", "name": pod, "uid": metadata["uid"]}
    event = {
        "involvedObject": about,
        "reason": "Tested",
        "message": "all is well",
        "type": "Normal",
    }
    api.ok("POST", "/api/v1/namespaces/default/events", {"metadata": {"name": pod}, **event})
    text = kubectl("describe", "pod", pod)
    assert "node-1" in text
    assert "all is well" in text


def test_wait_and_delete(kubectl: Run, pod: str) -> None:
    assert "condition met" in kubectl(
        "wait", "--for=condition=Ready", f"pod/{pod}", "--timeout=10s"
    )
    assert "deleted" in kubectl("delete", "pod", pod, "--timeout=10s")
    kubectl("wait", "--for=delete", f"pod/{pod}", "--timeout=10s")


def test_logs_come_from_the_kubelet(kubectl: Run, pod: str) -> None:
    expected = f"/containerLogs/default/{pod}/main"
    assert kubectl("logs", pod).splitlines()[1:] == ["hello"]
    assert kubectl("logs", pod, "-f", "--tail=5").startswith(expected)


def test_explain_and_api_resources_know_devices(kubectl: Run) -> None:
    assert "deviceClassName" in kubectl("explain", "resourceclaim.spec.devices.requests.exactly")
    assert "resourceslices" in kubectl("api-resources", "--api-group=resource.k8s.io")


def test_label_annotate_taint_and_cordon(kubectl: Run, api: Api) -> None:
    kubectl("label", "node", "node-1", "zone=a")
    kubectl("annotate", "node", "node-1", "note=b")
    kubectl("taint", "node", "node-1", "key=value:NoSchedule")
    kubectl("cordon", "node-1")
    node = api.ok("GET", "/api/v1/nodes/node-1")
    assert node["metadata"]["labels"] == {"zone": "a"}
    assert node["metadata"]["annotations"]["note"] == "b"
    assert {"key": "key", "value": "value", "effect": "NoSchedule"} in node["spec"]["taints"]
    assert node["spec"]["unschedulable"]
    kubectl("taint", "node", "node-1", "key-")
    kubectl("uncordon", "node-1")
    assert "unschedulable" not in api.ok("GET", "/api/v1/nodes/node-1")["spec"]


def test_drain_evicts(kubectl: Run, api: Api, pod: str) -> None:
    assert f"pod/{pod} evicted" in kubectl("drain", "node-1", "--force", "--timeout=20s")
    assert api.call("GET", f"{PODS}/{pod}").code == 404
    kubectl("uncordon", "node-1")


def test_custom_resources(kubectl: Run, api: Api) -> None:
    definition = str(MANIFESTS / "components/operator/devicemaintenance.yaml")
    kubectl("apply", "-f", definition)
    kubectl("wait", "--for=condition=Established", "-f", definition)
    item = {**maintenance.KIND, "metadata": {"name": "m"}}
    for dry_run in (True, False):
        spec = {"devices": [{"node": "a"}], "dryRun": dry_run}
        kubectl("apply", "-f", "-", text=json.dumps({**item, "spec": spec}))
    found = api.ok("PATCH", f"{maintenance.PATH}/m/status", {"status": {"phase": "Done"}})
    assert found["metadata"]["generation"] == 2
    assert found["spec"] == {"devices": [{"node": "a"}], "dryRun": False, "maxTerminating": 5}
    table = "NAME PHASE DEVICES PODS DEADLINE AGE m Done"
    assert " ".join(kubectl("get", "devicemaintenances").split()).startswith(table)
    assert "may be terminating" in kubectl("explain", "devicemaintenance.spec.maxTerminating")
    kubectl("delete", "-f", definition)
    assert api.call("GET", maintenance.PATH).code == 404
    kubectl("apply", "-f", definition)
    assert api.ok("GET", maintenance.PATH)["items"] == []
