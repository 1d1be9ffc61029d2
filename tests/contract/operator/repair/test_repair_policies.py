"""DeviceRepairPolicies on a control plane, with the operator's own permissions."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from dra_cli.commands.drain import progress
from dra_core.control import maintenance
from dra_core.repair.repair_policy import KIND, PATH
from dra_sandbox.sandbox import Sandbox
from dra_testing.api.namespace import RESOURCES
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import pod_spec
from dra_testing.plugins.suites import on_version
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.api import Api
from testcluster.errors import ApiError
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

KEY = "gpu.example.com/xid"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0


@pytest.fixture(scope="module")
def running(pytestconfig, tmp_path_factory):
    with operator_process.repairing(pytestconfig, tmp_path_factory.mktemp("repair")) as made:
        yield made


def create(cluster, name, **spec):
    spec = {"when": {"taints": [{"key": KEY}], "for": "0s"}, "devices": [{"driver": name}]} | spec
    return cluster.api("POST", PATH, {**KIND, "metadata": {"name": name}, "spec": spec})


def wait_status(cluster, name, text="", **fields):
    def probe():
        status = cluster.api("GET", f"{PATH}/{name}")["status"]
        assert {name: status[name] for name in fields} == fields, status
        assert text in status["message"], status
        return status

    return wait_for(f"policy {name} reports {text} {fields}", probe, LONG, interval=0.2)


def publish(cluster, driver, node, devices):
    body = builders.resource_slice(node, *devices, driver=driver, name=f"{driver}-{node}")
    path = f"{RESOURCES}/resourceslices/{driver}-{node}?fieldManager=tests"
    cluster.api("PATCH", path, body, patch="apply")


def gpus(count, *, failed):
    taints = [{"key": KEY, "value": "79", "effect": "NoSchedule"}] * failed
    return [{"name": f"gpu-{number}", "taints": taints} for number in range(count)]


@pytest.mark.slow
@pytest.mark.any_cluster
def test_the_brake_holds_when_200_devices_fail_at_once(running):
    (cluster, operator), name = running, "many.example.com"
    nodes = [f"node-{number:02}" for number in range(20)]
    for node in nodes:
        publish(cluster, name, node, gpus(10, failed=False))
    create(cluster, name, maxUnavailable="2%", massFaultShare="100%")
    wait_status(cluster, name, phase="Watching")
    version = cluster.api("GET", maintenance.PATH)["metadata"]["resourceVersion"]

    for node in nodes:
        publish(cluster, name, node, gpus(10, failed=True))
    status = wait_status(cluster, name, "allows 4", phase="Braking", inRepair=4, waiting=196)
    line = f'dra_operator_repairs_waiting{{policy="{name}"}} 196.0'
    wait_for("the metric of the alert", lambda: line in operator.get("/metrics")[1])
    wait_for("the Event", lambda: "RepairBraking" in str(cluster.api("GET", "/api/v1/events")))

    recovered = {item["node"] for item in status["repairs"]}
    for node in recovered:
        publish(cluster, name, node, gpus(10, failed=False))
    wait_status(cluster, name, inRepair=4, waiting=200 - 10 * len(recovered) - 4)

    def count_events():
        query = {"watch": "1", "resourceVersion": version, "timeoutSeconds": "1"}
        steps = {"ADDED": 1, "DELETED": -1}
        found = [
            steps.get(e["type"], 0) for e in cluster.client.ok("GET", maintenance.PATH, **query)
        ]
        assert found.count(1) == 8
        return found

    changes = wait_for("the next four are drained", count_events, LONG)
    assert max(sum(changes[: end + 1]) for end in range(len(changes))) == 4

    cluster.api("DELETE", f"{PATH}/{name}")
    wait_for("its metrics go", lambda: f'policy="{name}"' not in operator.get("/metrics")[1])
    assert len(cluster.api("GET", maintenance.PATH)["items"]) == 4, "broken devices stay out"
    cluster.api("DELETE", maintenance.PATH)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_mass_fault_is_confirmed_and_a_deleted_node_frees_the_brake(running):
    (cluster, _), name = running, "mass.example.com"
    for node in ("mass-a", "mass-b"):
        cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": node}})
        cards = gpus(2, failed=True)
        for card in cards:
            card["attributes"] = {"uuid": {"string": f"{node}-{card['name']}"}}
        publish(cluster, name, node, cards[: 1 if node == "mass-a" else 2])
    create(cluster, name, maxUnavailable=1)
    wait_status(cluster, name, "3 of 3 cards", phase="Held", inRepair=0, waiting=3)

    confirmed = {"metadata": {"annotations": {"dragoman/confirmed": "1"}}}
    cluster.api("PATCH", f"{PATH}/{name}", confirmed)

    def repairs():
        found = cluster.api("GET", f"{PATH}/{name}")["status"]["repairs"]
        return [item["node"] for item in found if item["phase"] == "Recovering"]

    wait_for("the first card is drained", lambda: repairs() == ["mass-a"], LONG)
    cluster.api("DELETE", "/api/v1/nodes/mass-a")
    wait_for("the next one is", lambda: repairs() == ["mass-a", "mass-b"], LONG)
    held = [item["spec"]["devices"] for item in cluster.api("GET", maintenance.PATH)["items"]]
    assert [{"driver": name, "pool": "mass-a", "uuid": "mass-a-gpu-0"}] in held
    cluster.api("DELETE", f"{PATH}/{name}")
    cluster.api("DELETE", maintenance.PATH)


def test_pods_come_only_from_templates_that_their_namespace_admits(running):
    (cluster, _), name = running, "root.example.com"
    container = {"name": "c", "image": "none", "securityContext": {"privileged": True}}
    template = {"metadata": {"name": "reset"}, "template": {"spec": {"containers": [container]}}}
    publish(cluster, name, "node", gpus(1, failed=True))
    cluster.api("POST", "/api/v1/namespaces/default/podtemplates", template)
    create(cluster, name, repair={"template": "reset"})
    wait_status(cluster, name, "no PodTemplate 'reset' in namespace dragoman-repair", inRepair=0)

    cluster.api("POST", "/api/v1/namespaces/dragoman-repair/podtemplates", template)
    cluster.api("PATCH", f"{PATH}/{name}", {"spec": {"attempts": 1}})
    wait_status(cluster, name, "violates PodSecurity", phase="Refused", inRepair=0)
    assert "Refused   0 " in cluster.kubectl("get", "devicerepairpolicies", name)
    with pytest.raises(ApiError, match=r"spec\.repair\.template"):
        create(cluster, "path", repair={"template": "../../default/podtemplates/reset"})

    def may(verb, resource, namespace):
        question = ("auth", "can-i", verb, resource, "-n", namespace)
        return cluster.kubectl(*question, f"--as={operator_process.USER}", check=False).strip()

    assert may("create", "pods", "dragoman-repair") == "yes"
    for verb, resource, namespace in [
        ("create", "pods", "default"),
        ("create", "pods", "dragoman-operator"),
        ("create", "podtemplates", "dragoman-repair"),
        ("patch", "podtemplates", "dragoman-repair"),
    ]:
        assert may(verb, resource, namespace) == "no"
    cluster.api("DELETE", f"{PATH}/{name}")


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"tset": {"template": "a"}}, "tset"),
        ({"test": None}, "test"),
        ({"dryRun": None}, "dryRun"),
        ({"drain": {"evcit": False}}, "drain.evcit"),
    ],
)
def test_a_misspelt_or_empty_field_is_rejected(running, spec, field):
    cluster, _ = running
    with pytest.raises(ApiError, match=f"field {field} is unknown or null"):
        create(cluster, "typo", **spec)


@pytest.mark.parametrize("version", [on_version("1.36.3")])
def test_without_device_taint_rules_a_policy_is_refused(pytestconfig, tmp_path, version):
    off = "--runtime-config=resource.k8s.io/v1beta2=false,resource.k8s.io/v1alpha3=false"
    options = {"version": version, "gates": "none", "flags": {"kube-apiserver": (off,)}}
    with operator_process.repairing(pytestconfig, tmp_path, **options) as (cluster, _):
        create(cluster, "old.example.com")
        status = wait_status(cluster, "old.example.com", phase="Refused")
    assert "does not serve devicetaintrules" in status["message"]
    assert "--runtime-config" in status["message"]


@pytest.mark.slow
@pytest.mark.any_cluster
def test_without_an_operator_a_drain_says_so_at_once():
    with Sandbox.start(fixtures.unique_name("r"), nodes=["n"]) as sandbox:
        publish(
            SimpleNamespace(api=Api(sandbox.url).ok), "gpu.example.com", "n", gpus(1, failed=False)
        )
        command = [sys.executable, "-m", "dra_cli", "cordon", "gpu-0"]
        command.append(f"--kubeconfig={sandbox.kubeconfig}")
        pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, text=True, **pipes) as process:
            assert "check that dra-operator is running" in process.stderr.readline()
            assert process.poll() is None, "it goes on waiting, e.g. for a new leader"
            process.kill()


@pytest.mark.slow
@pytest.mark.any_cluster
def test_a_drain_notices_a_dead_operator_and_trusts_no_old_status(monkeypatch):
    monkeypatch.setattr(progress, "_SILENT", 1.0)
    with Sandbox.start(fixtures.unique_name("r"), nodes=["n"]) as sandbox:
        api, flag = Api(sandbox.url).ok, f"--kubeconfig={sandbox.kubeconfig}"
        publish(SimpleNamespace(api=api), "gpu.example.com", "n", gpus(2, failed=False))
        sandbox.apply(builders.device_class("any", "gpu.example.com"))
        sandbox.apply(builders.claim("c", builders.request("r", "any")))
        sandbox.apply(
            {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": pod_spec("c")}
        )
        operator = sandbox.run("operator", "dra_operator", "--mode=observe", "--no-leader-election")
        wait_for("it runs", lambda: "caches synced" in sandbox.log("operator"), LONG)
        assert dra("drain", "gpu-1", flag).status == 0

        def kill_when_cordoned():
            wait_for("Cordoned", lambda: "Cordoned" in str(api("GET", maintenance.PATH)), LONG)
            monkeypatch.setattr(progress, "_NO_OPERATOR", 1.5)
            operator.kill()

        with ThreadPoolExecutor() as pool:
            killed = pool.submit(kill_when_cordoned)
            interrupted = dra("drain", "gpu-0", "--wait", flag)
            killed.result()
        for done in (interrupted, dra("drain", "gpu-1", flag)):
            assert (done.status, "Done" in done.out) == (1, False)
            assert "gets no answer, so its status may be outdated; check that" in done.err
