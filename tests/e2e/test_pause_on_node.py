"""NVIDIA's recipe on a real, full node, whose driver and two monitors keep the GPUs open."""

import contextlib
import json
import shutil
import subprocess

import pytest
import yaml

from dra_core.quantity import Quantity
from dra_core.repair import repair_policy
from dra_testing.objects import builders, pods
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import REPAIR_FLAGS, Operator
from dra_testing.programs.command_line import dra
from dra_testing.programs.earlier_release import PREVIOUS, unpack_or_skip
from dra_testing.repair.nvidia_simulation import RECIPES
from testcluster import fixtures, installation, packages
from testcluster.driver_image import ensure_driver_image
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS, REPOSITORY, TEST_DATA

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]

DRIVER = "gpu.example.com"
CLIENTS = ["agent", "driver", "exporter"]
DRIVER_FLAG = f"--driver-daemonset={DRIVER}={NAMESPACE}/{DAEMONSET}"
CLIENT_FLAGS = [f"--client-daemonset={DRIVER}=gpu-operator/{n}" for n in ("agent", "exporter")]
LONG = 180


class Node:
    def __init__(self, cluster):
        self.cluster = cluster
        self.root = cluster.run / "driver-root"
        self.gpus = self.root / "gpus"
        self.faults = cluster.node.plugins / DRIVER / "gpu-faults"
        self._operators = 0

    def apply(self, *items, namespace="default"):
        self.cluster.kubectl("apply", "-n", namespace, "-f", "-", input=yaml.safe_dump_all(items))

    def clients(self):
        return sorted(file.name for file in (self.gpus / "clients").iterdir())

    def log(self, uuid):
        lines = (self.gpus / "log").read_text().splitlines()
        return [line.split()[0] for line in lines if uuid in line]

    def devices(self):
        slices = self.cluster.kubectl_json("get", "resourceslices")["items"]
        found = (device for item in slices for device in item["spec"].get("devices", ()))
        return {device["name"]: device["attributes"]["uuid"]["string"] for device in found}

    def dra(self, *arguments):
        return dra("repair", *arguments, f"--kubeconfig={self.cluster.kubeconfig}")

    @contextlib.contextmanager
    def operator(self, *flags, **options):
        self._operators += 1
        log = self.cluster.run / f"operator-{self._operators}.log"
        with Operator(self.cluster, log, *REPAIR_FLAGS, DRIVER_FLAG, *flags, **options) as made:
            made.wait_for("caches synced", timeout=LONG)
            yield made
            assert not made.events("unexpected error")

    def policy(self, **spec):
        when = {"taints": [{"key": f"{DRIVER}/unhealthy"}], "latch": True, "for": "0s"}
        test = {"template": "nvidia-test", "deviceClassName": DRIVER}
        spec = {"when": when, "repair": {"template": "nvidia-reset"}, "test": test} | spec
        self.apply(
            {**repair_policy.KIND, "metadata": {"name": "gpus"}, "spec": spec | {"attempts": 1}}
        )

    def wait_phase(self, device, phase, text=""):
        def probe():
            status = self.cluster.api("GET", f"{repair_policy.PATH}/gpus")["status"]
            found = [r for r in status["repairs"] if (r["device"], r["phase"]) == (device, phase)]
            assert found, status
            assert text in found[0].get("message", ""), status
            return found[0]

        return wait_for(f"{device} is {phase}", probe, LONG, interval=0.3)

    def check_neighbours(self):
        found = {
            p["metadata"]["name"]: p for p in self.cluster.kubectl_json("get", "pods")["items"]
        }
        (container,) = found["neighbour"]["status"]["containerStatuses"]
        assert (container["ready"], container["restartCount"]) == (True, 0)
        assert "nodeName" not in found["rival"]["spec"]
        assert "Preempt" not in self.cluster.kubectl(
            "get", "events", "-A", "-o=jsonpath={..reason}"
        )


def client_spec(node, name):
    """It has a file for as long as it runs."""
    script = f"trap 'rm /c/{name}; exit' TERM; touch /c/{name}; sleep 9999 & wait"
    container = {"name": "client", "image": pods.IMAGE, "command": ["sh", "-c", script]}
    container["resources"] = {"requests": {"cpu": "100m"}}
    container["volumeMounts"] = [{"name": "clients", "mountPath": "/c"}]
    volume = {"name": "clients", "hostPath": {"path": str(node.gpus / "clients")}}
    return {"containers": [container], "volumes": [volume]}


def add_clients(node):
    cluster = node.cluster
    patch = json.dumps({"spec": {"template": {"spec": client_spec(node, "driver")}}})
    quick = "DRA_DRIVER_HEALTH_INTERVAL=0.5", "DRA_DRIVER_HEALTH_RECOVERY=2"
    cluster.kubectl("-n", NAMESPACE, "set", "env", f"daemonset/{DAEMONSET}", *quick)
    cluster.kubectl("-n", NAMESPACE, "patch", "daemonset", DAEMONSET, "-p", patch)
    installation.wait_ready(cluster)
    labels = {"resource.kubernetes.io/admin-access": "true"}
    cluster.api(
        "POST", "/api/v1/namespaces", {"metadata": {"name": "gpu-operator", "labels": labels}}
    )
    every = builders.template(
        "all", builders.request("all", allocationMode="All", adminAccess=True)
    )
    for name in ("agent", "exporter"):
        spec = client_spec(node, name) | {"priorityClassName": "system-node-critical"}
        if name == "exporter":
            spec["resourceClaims"] = [{"name": "all", "resourceClaimTemplateName": "all"}]
            spec["containers"][0]["resources"]["claims"] = [{"name": "all"}]
        template = {"metadata": {"labels": {"app": name}}, "spec": spec}
        daemon_set = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}}
        daemon_set["spec"] = {"selector": {"matchLabels": {"app": name}}, "template": template}
        node.apply(every, daemon_set, namespace="gpu-operator")
    wait_for("the clients run", lambda: node.clients() == CLIENTS, LONG)


def add_driver_root(node):
    """As in a driver's container it has no /sys, and nvidia-smi is where GKE has it."""
    programs = node.root / "home/kubernetes/bin/nvidia/bin"
    for folder in (programs, node.root / "bin", node.root / "sys", node.gpus / "clients"):
        folder.mkdir(parents=True)
    shutil.copy(TEST_DATA / "nvidia-smi", programs)
    shutil.copy(packages.program("busybox"), node.root / "bin" / "busybox")
    for name in ("ls", "rm", "grep", "wc", "cat"):
        (node.root / "bin" / name).symlink_to("busybox")
    # The shell of busybox would look for these programs in /proc.
    libraries = subprocess.check_output(["ldd", "/bin/sh"], text=True).split()
    for file in ("/bin/sh", *(word for word in libraries if word.startswith("/"))):
        (node.root / file[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, node.root / file[1:])
    (node.gpus / "log").touch()

    reset, test = yaml.safe_load_all((RECIPES / "nvidia-pods" / "templates.yaml").read_text())
    root, _, state = reset["template"]["spec"]["volumes"]
    root["hostPath"]["path"] = str(node.root)
    state["hostPath"]["path"] = str(node.cluster.run / "repair-state")
    reset["template"]["spec"]["containers"][0]["image"] = pods.IMAGE
    test["template"]["spec"]["initContainers"][0]["image"] = pods.IMAGE
    command = ["sh", "-c", "ls /dev/sim-gpu*"]
    test["template"]["spec"]["containers"][0] |= {"image": pods.IMAGE, "command": command}
    node.apply(reset, test, namespace="dragoman-repair")


def fill(node):
    """A neighbour takes all the processors, and a rival waits for the room of any client."""
    cluster = node.cluster
    status = cluster.api("GET", f"/api/v1/nodes/{cluster.node.name}")["status"]
    requested = cluster.kubectl("get", "pods", "-A", "-o=jsonpath={..spec..requests.cpu}").split()
    left = Quantity.parse(status["allocatable"]["cpu"]).milli_value()
    left -= sum(Quantity.parse(text).milli_value() for text in requested)
    neighbour = pods.sleeping_pod(
        "neighbour", {"gpu": {"resourceClaimName": "one"}}, {"a": ["gpu"]}
    )
    neighbour["spec"]["containers"][0]["resources"]["requests"] = {"cpu": f"{left}m"}
    first = [{"cel": {"expression": f"device.attributes['{DRIVER}'].index == 0"}}]
    node.apply(builders.claim("one", builders.request("gpu", selectors=first)), neighbour)
    cluster.kubectl("wait", "--for=condition=Ready", "pod/neighbour", "--timeout=110s")
    rival = pods.sleeping_pod("rival", {}, {"a": []})
    rival["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100m"}}
    node.apply(rival)


@pytest.fixture(scope="module")
def node(pytestconfig):
    with fixtures.running(pytestconfig, node=True) as cluster:
        cluster.node.import_image(ensure_driver_image())
        operator_process.install_repair(cluster)
        cluster.api("DELETE", f"/api/v1/nodes/{operator_process.NODE}")
        tolerations = RECIPES / "components" / "monitor-claims" / "admission.yaml"
        cluster.apply(MANIFESTS / "components/operator/priorityclass.yaml", tolerations)
        level = "pod-security.kubernetes.io/enforce=privileged"
        cluster.kubectl("label", "namespace", "dragoman-repair", level, "--overwrite")
        made = Node(cluster)
        add_driver_root(made)
        installation.apply(cluster)
        add_clients(made)
        fill(made)
        made.faults.mkdir()
        for uuid in made.devices().values():
            (made.gpus / uuid).mkdir()
        yield made


def test_the_reset_is_refused_without_the_pause_and_works_with_it(node):
    uuid = node.devices()["gpu-1"]
    (node.gpus / uuid / "mig").write_text("19 6 1g.10gb\n")
    with node.operator(*CLIENT_FLAGS):
        node.policy()
        (node.faults / "gpu-1").write_text("too hot")
        node.wait_phase("gpu-1", "Failed", "exit code 255: The following GPUs could not be reset")
        (node.faults / "gpu-1").unlink()
        node.policy(pauseClients=True, dryRun=True)
        wait_for(
            "its status", lambda: "daemonSets" in str(node.cluster.api("GET", repair_policy.PATH))
        )
        done = node.dra("start", uuid, "--ignore-dry-run", "--timeout=6m")
    assert done.status == 0, done.out + done.err
    assert all(f"/{name}-" in done.err for name in ("agent", "exporter", DAEMONSET))
    assert (node.log(uuid), node.clients()) == (["refused", "reset"], CLIENTS)
    assert (node.gpus / uuid / "mig").read_text() == "19 6 1g.10gb\n"
    node.check_neighbours()


def test_the_clients_come_back_without_the_operator(node):
    with node.operator(*CLIENT_FLAGS) as operator:
        job = {"template": "nvidia-reset", "timeout": "20s"}
        node.policy(pauseClients=True, waitTimeout="1m", repair=job)
        node.dra("start", "gpu-2", "--timeout=1s")
        wait_for("the clients are gone", lambda: not node.clients(), LONG, interval=0.02)
        operator.kill()
    wait_for("the slices vanish", lambda: not node.devices(), LONG, interval=1)
    wait_for("the clients are back", lambda: node.clients() == CLIENTS, LONG, interval=1)
    node.check_neighbours()
    with node.operator(*CLIENT_FLAGS):
        failed = node.wait_phase("gpu-2", "Failed", "were not paused within 60 s")
        assert not node.log(failed["uuid"])
        node.wait_phase("gpu-2", "Returned")
        assert node.log(failed["uuid"]) == ["reset"]


@pytest.mark.parametrize(("device", "is_upgrade"), [("gpu-5", True), ("gpu-6", False)])
def test_an_upgrade_in_mid_pause_and_the_way_back(node, tmp_path, device, is_upgrade):
    def operator(source):
        node.cluster.apply(source / "manifests/components/operator-repair/devicerepairpolicy.yaml")
        folders = ":".join(str(source / name) for name in ("core", "service", "operator"))
        return node.operator(*CLIENT_FLAGS, prefix=("env", f"PYTHONPATH={folders}"))

    unpack_or_skip("0.2.0" if is_upgrade else PREVIOUS, tmp_path)
    with operator(tmp_path if is_upgrade else REPOSITORY) as first:
        node.policy(pauseClients=True)
        node.dra("start", device, "--timeout=1s")
        wait_for("the clients are gone", lambda: not node.clients(), LONG, interval=0.02)
        first.kill()
    with operator(REPOSITORY if is_upgrade else tmp_path):
        returned = node.wait_phase(device, "Returned")
    assert (node.log(returned["uuid"]), node.clients()) == (["reset"], CLIENTS)
    node.check_neighbours()


def test_an_upgrade_in_mid_repair(node, tmp_path):
    def install(source):
        folder = source / "manifests" / "components"
        names = "operator/devicemaintenance", "operator-repair/devicerepairpolicy"
        node.cluster.apply(*(folder / f"{n}.yaml" for n in (*names, "operator-repair/rbac")))

    def finish(step):
        wait_for(f"{step} runs", (node.faults / step).exists, LONG)
        (node.faults / step).unlink()

    unpack_or_skip("f5fa9a2", tmp_path)
    folders = ":".join(str(tmp_path / name) for name in ("core", "service", "operator"))
    released = {"prefix": ("env", f"PYTHONPATH={folders}")}
    for name in ("fix", "check"):
        script = (
            f"s={name}-$REPAIR_DEVICE; echo $s >>/f/log; touch /f/$s; rm -f /f/$REPAIR_DEVICE; "
            "while test -e /f/$s; do sleep 0.2; done"
        )
        container = {"name": "c", "image": pods.IMAGE, "command": ["sh", "-c", script]}
        container["volumeMounts"] = [{"name": "f", "mountPath": "/f"}]
        volume = {"name": "f", "hostPath": {"path": str(node.faults)}}
        body = {"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": name}}
        body["template"] = {"spec": {"containers": [container], "volumes": [volume]}}
        node.apply(body, namespace="dragoman-repair")
    test = {"template": "check", "deviceClassName": DRIVER}
    node.policy(repair={"template": "fix"}, test=test, massFaultShare="100%")

    install(tmp_path)
    with node.operator(**released):
        (node.faults / "gpu-3").write_text("too hot")
        assert "startedAt" not in node.wait_phase("gpu-3", "Repairing", "runs")
        (node.faults / "gpu-4").write_text("too hot")
        wait_for("a latch", lambda: "latched-" in node.cluster.kubectl("get", "devicemaintenances"))
        (node.faults / "gpu-4").unlink()
    install(REPOSITORY)
    with node.operator():
        finish("fix-gpu-3")
        finish("check-gpu-3")
        node.wait_phase("gpu-4", "Repairing", "runs")
        finish("fix-gpu-4")
        finish("check-gpu-4")
        node.wait_phase("gpu-4", "Returned")
    steps = (node.faults / "log").read_text().split()
    assert steps == ["fix-gpu-3", "check-gpu-3", "fix-gpu-4", "check-gpu-4"]
    assert " Returned " in node.dra("list", "gpu-3").out
