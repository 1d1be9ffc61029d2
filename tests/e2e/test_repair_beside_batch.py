"""Repairs on a real node, beside a second kube-scheduler that ignores taints as KAI does.

The tests share the node. Each repairs a card of its own, and a pod on gpu-0 runs throughout.
"""

import contextlib
import itertools
import json
import subprocess

import pytest
import yaml

from dra_core.repair import repair_policy
from dra_core.repair.repair_pods import ROLE_LABEL
from dra_testing.e2e import advice
from dra_testing.objects import builders, pods
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import REPAIR_FLAGS, Operator
from dra_testing.programs.command_line import dra
from dra_testing.programs.earlier_release import unpack_or_skip
from testcluster import fixtures, installation
from testcluster.driver_image import ensure_driver_image
from testcluster.installation import DAEMONSET, NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]

DRIVER = "gpu.example.com"
REPAIR = "dragoman-repair"
RELEASED = "0.12.0"
LONG = 180
#: The reset runs until its file is removed, and exits with the code in the file `code`.
RESET = (
    "echo $REPAIR_DEVICE >>/f/log; touch /f/resetting; "
    "while test -e /f/resetting; do sleep 0.2; done; "
    "test -e /f/code && exit $(cat /f/code); rm -f /f/$REPAIR_DEVICE"
)


class Node:
    def __init__(self, cluster):
        self.cluster = cluster
        self.name = cluster.node.name
        self.faults = cluster.node.plugins / DRIVER / "gpu-faults"
        self._numbers = itertools.count(1)

    def apply(self, *items, namespace="default"):
        self.cluster.kubectl("apply", "-n", namespace, "-f", "-", input=yaml.safe_dump_all(items))

    @contextlib.contextmanager
    def operator(self, source=None):
        """Runs the operator of this checkout, or of another ``source`` tree."""
        log = self.cluster.run / f"operator-{next(self._numbers)}.log"
        flag = f"--driver-daemonset={DRIVER}={NAMESPACE}/{DAEMONSET}"
        prefix = ()
        if source:
            folders = ":".join(str(source / name) for name in ("core", "service", "operator"))
            prefix = "env", f"PYTHONPATH={folders}"
        with Operator(self.cluster, log, *REPAIR_FLAGS, flag, prefix=prefix) as made:
            made.wait_for("caches synced", timeout=LONG)
            yield made
            assert not made.events("unexpected error")

    def policy(self, **spec):
        spec = {
            "when": {"taints": [{"key": f"{DRIVER}/unhealthy"}], "for": "0s"},
            "repair": {"template": "reset", "exitCodes": {"needsReboot": 75}},
            "test": {"template": "check", "deviceClassName": DRIVER},
            "attempts": 1,
            "massFaultShare": "100%",
        } | spec
        self.apply({**repair_policy.KIND, "metadata": {"name": "gpus"}, "spec": spec})

    def workload(self, name, condition, stop_seconds=0):
        """A Deployment of the batch scheduler, whose pod needs a GPU with such an index."""
        selectors = [{"cel": {"expression": f"device.attributes['{DRIVER}'].index {condition}"}}]
        claims = {"gpu": {"resourceClaimTemplateName": name}}
        spec = pods.sleeping_pod(name, claims, {"a": ["gpu"]})["spec"] | {"schedulerName": "batch"}
        if stop_seconds:
            spec["terminationGracePeriodSeconds"] = stop_seconds
            spec["containers"][0]["lifecycle"] = {"preStop": {"sleep": {"seconds": stop_seconds}}}
        labels = {"app": name, "test": str(name != "neighbour")}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment"}
        deployment["metadata"] = {"name": name, "labels": labels}
        template = {"metadata": {"labels": labels}, "spec": spec}
        deployment["spec"] = {"selector": {"matchLabels": labels}, "template": template}
        self.apply(
            builders.template(name, builders.request("gpu", selectors=selectors)), deployment
        )

    def pods(self, selector, namespace="default"):
        return self.cluster.kubectl_json("get", "pods", "-n", namespace, "-l", selector)["items"]

    def wait_available(self, name):
        self.cluster.kubectl("rollout", "status", f"deployment/{name}", "--timeout=110s")

    def wait_kept_off(self, name):
        def probe():
            (pod,) = self.pods(f"app={name}")
            assert "anti-affinity" in str(pod["status"]), pod["status"]
            return pod["metadata"]["name"]

        return wait_for(f"{name} is kept off the node", probe, LONG, forgiving=(ValueError,))

    def sleepers(self):
        found = self.pods(f"{ROLE_LABEL} in (guard,keeper)", REPAIR)
        return [pod["metadata"]["labels"][ROLE_LABEL] for pod in found]

    def wait_sleepers(self, *roles):
        wait_for(
            f"the node has {roles}", lambda: self.sleepers() == list(roles), LONG, interval=0.5
        )

    def wait_phase(self, device, phase, text=""):
        def probe():
            status = self.cluster.api("GET", f"{repair_policy.PATH}/gpus").get("status", {})
            found = [r for r in status.get("repairs", ()) if r["device"] == device]
            assert [repair["phase"] for repair in found] == [phase], status
            assert text in found[0].get("message", ""), status
            return found[0]

        return wait_for(f"{device} is {phase}", probe, LONG, interval=0.3)

    def fail(self, device):
        (self.faults / device).write_text("too hot")

    def wait_reset(self):
        wait_for("the reset runs", (self.faults / "resetting").exists, LONG)

    def end_reset(self, code=None):
        self.wait_reset()
        if code:
            (self.faults / "code").write_text(str(code))
        (self.faults / "resetting").unlink()

    def resets(self):
        log = self.faults / "log"
        return log.read_text().split() if log.exists() else []

    def clean(self):
        kubectl = self.cluster.kubectl
        kubectl("delete", "devicerepairpolicies,devicemaintenances,devicerepairs", "--all")
        kubectl("delete", "poddisruptionbudgets", "--all")
        kubectl("delete", "deployments,pods", "-l", "test=True")
        kubectl("delete", "resourceclaimtemplates", "--field-selector=metadata.name!=neighbour")
        kubectl("uncordon", self.name)
        kubectl("label", "node", self.name, "karpenter.sh/nodepool-")
        for file in self.faults.iterdir():
            file.unlink()
        wait_for("no taint is left", lambda: "taints" not in self._slices(), LONG, interval=0.5)

    def _slices(self):
        return self.cluster.kubectl("get", "resourceslices", "-o=json")


@contextlib.contextmanager
def batch_scheduler(cluster):
    configuration = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": str(cluster.kubeconfig)},
        "leaderElection": {"leaderElect": False},
        "podMaxBackoffSeconds": 2,
        "profiles": [{"schedulerName": "batch"}],
    }
    file = cluster.run / "batch-scheduler.json"
    file.write_text(json.dumps(configuration))
    gates = "--feature-gates=DRADeviceTaints=false,DRADeviceTaintRules=false"
    mark = {"TESTCLUSTER_RUN": str(cluster.run)}  # so that it ends with the cluster
    command = [cluster.record.program("kube-scheduler"), f"--config={file}", "--secure-port=0"]
    with (
        (cluster.run / "batch-scheduler.log").open("w") as log,
        subprocess.Popen([*command, gates], stderr=log, env=mark) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def add_templates(node):
    for name, script in {"reset": RESET, "check": "sleep 5; ls /dev/sim-gpu*"}.items():
        container = {"name": "main", "image": pods.IMAGE, "command": ["sh", "-c", script]}
        container["volumeMounts"] = [{"name": "f", "mountPath": "/f"}]
        volume = {"name": "f", "hostPath": {"path": str(node.faults)}}
        spec = {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}
        body = {"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": name}}
        node.apply(body | {"template": {"spec": spec}}, namespace=REPAIR)


@pytest.fixture(scope="module")
def shared_node(pytestconfig):
    with fixtures.running(pytestconfig, node=True) as cluster, batch_scheduler(cluster):
        cluster.node.import_image(ensure_driver_image())
        operator_process.install_repair(cluster)
        cluster.api("DELETE", f"/api/v1/nodes/{operator_process.NODE}")
        cluster.apply(MANIFESTS / "components/operator/priorityclass.yaml")
        level = "pod-security.kubernetes.io/enforce=privileged"
        cluster.kubectl("label", "namespace", REPAIR, level, "--overwrite")
        installation.apply(cluster)
        quick = "DRA_DRIVER_HEALTH_INTERVAL=0.5", "DRA_DRIVER_HEALTH_RECOVERY=2"
        cluster.kubectl("-n", NAMESPACE, "set", "env", f"daemonset/{DAEMONSET}", *quick)
        installation.wait_ready(cluster)
        node = Node(cluster)
        node.faults.mkdir()
        add_templates(node)
        node.workload("neighbour", "== 0")
        node.wait_available("neighbour")
        yield node


@pytest.fixture
def node(shared_node):
    """Afterwards, no guard or keeper may be left, and the neighbour must be the same pod."""
    (before,) = shared_node.pods("app=neighbour")
    yield shared_node
    try:
        shared_node.wait_sleepers()
    finally:
        shared_node.clean()
    shared_node.wait_available("neighbour")
    (after,) = shared_node.pods("app=neighbour")
    assert after["metadata"]["uid"] == before["metadata"]["uid"]


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    unpack_or_skip(RELEASED, folder)
    return folder


@pytest.mark.parametrize("has_pause", [False, True], ids=["no pause", "pause"])
def test_no_pod_gets_the_card_during_its_reset_even_across_a_restart(node, has_pause):
    node.policy(pauseClients=has_pause)
    with node.operator() as operator:
        node.fail("gpu-1")
        node.wait_reset()
        node.workload("queued", "== 1")
        queued = node.wait_kept_off("queued")
        operator.kill()
    explained = dra("explain", "pod", queued, f"--kubeconfig={node.cluster.kubeconfig}")
    assert "takes no new pods while DeviceRepair" in explained.out
    with node.operator():
        node.end_reset()
        node.wait_phase("gpu-1", "Testing")
        node.wait_kept_off("queued")
        node.wait_phase("gpu-1", "Returned")
    node.wait_available("queued")
    assert node.resets() == ["gpu-1"]


def test_a_budget_gets_its_replacement_on_the_node_which_karpenter_leaves_alone(node):
    node.cluster.kubectl("label", "node", node.name, "karpenter.sh/nodepool=gpus")
    node.workload("served", ">= 5")
    node.wait_available("served")
    node.cluster.kubectl("create", "pdb", "served", "--selector=app=served", "--min-available=1")
    node.policy()
    with node.operator():
        node.fail("gpu-5")
        node.wait_phase("gpu-5", "Draining", "disruption budget")
        node.wait_sleepers("keeper")
        node.cluster.kubectl("scale", "deployment/served", "--replicas=2")
        node.wait_reset()
        node.wait_sleepers("guard")
        node.end_reset()
        node.wait_phase("gpu-5", "Returned")
    node.wait_available("served")


def test_the_advice_for_a_card_that_is_refilled_lets_the_repair_finish(node):
    """The operator stops with the evicted pod, so the scheduler wins the race for the card."""
    node.workload("train", "== 2", stop_seconds=8)
    node.wait_available("train")
    node.policy()
    with node.operator():
        node.fail("gpu-2")
        wait_for("a replacement", lambda: len(node.pods("app=train")) == 2, LONG, interval=0.1)
    node.wait_available("train")
    with node.operator():
        repair = node.wait_phase("gpu-2", "Draining", "scheduler batch keeps refilling the card")
        assert f"run kubectl cordon {node.name}, and delete that pod" in repair["message"]
        node.wait_sleepers()
        node.cluster.kubectl("cordon", node.name)
        node.cluster.kubectl("delete", "pods", "-l", "app=train")
        node.wait_reset()
        assert node.sleepers() == ["guard"]
        node.end_reset()
        node.wait_sleepers()
        node.wait_phase("gpu-2", "Returned")
    node.cluster.kubectl("uncordon", node.name)
    node.wait_available("train")


def test_a_failed_repair_opens_the_node(node):
    node.policy()
    with node.operator():
        node.fail("gpu-3")
        node.wait_reset()
        assert node.sleepers() == ["guard"]
        node.end_reset(code=1)
        node.wait_phase("gpu-3", "Failed", "exit code 1")
        node.wait_sleepers()
    node.workload("other", "== 4")
    node.wait_available("other")


def test_a_deleted_policy_opens_the_node_after_its_reset(node):
    node.policy()
    with node.operator():
        node.fail("gpu-3")
        node.wait_reset()
        node.cluster.kubectl("delete", "devicerepairpolicy", "gpus")
        records = "get", "devicerepairs", "-o=json"
        wait_for("it is noticed", lambda: "does not exist" in node.cluster.kubectl(*records), LONG)
        node.workload("queued", "== 4")
        node.wait_kept_off("queued")
        node.end_reset()
        node.wait_sleepers()
    node.wait_available("queued")


def test_kubectl_drain_needs_no_force_for_the_guard(node):
    node.policy()
    with node.operator():
        node.fail("gpu-3")
        node.wait_reset()
    node.cluster.kubectl("drain", node.name, f"--pod-selector={ROLE_LABEL}=guard")
    with node.operator():
        node.end_reset()
        node.wait_phase("gpu-3", "Testing")
        node.wait_sleepers()
        node.wait_phase("gpu-3", "Returned")


def test_an_upgrade_in_mid_reset_closes_the_node(node, released):
    node.policy()
    with node.operator(released):
        node.fail("gpu-4")
        node.wait_reset()
    assert node.sleepers() == []
    with node.operator():
        node.wait_sleepers("guard")
        node.end_reset()
        node.wait_phase("gpu-4", "Returned")
    assert node.resets() == ["gpu-4"]


def test_a_rollback_in_mid_reset_can_start_its_operator_and_finishes(node, released):
    node.policy()
    with node.operator():
        node.fail("gpu-4")
        node.wait_reset()
    manifest = released / "manifests/components/operator/deployment.yaml"
    labels = yaml.safe_load(manifest.read_text())["spec"]["template"]["metadata"]["labels"]
    stand_in = pods.sleeping_pod("operator", {}, {"a": []})
    stand_in["metadata"]["labels"] = labels | {"test": "True"}
    node.apply(stand_in)
    node.cluster.kubectl("wait", "--for=condition=Ready", "pod/operator", "--timeout=110s")
    assert node.sleepers() == ["guard"]
    with node.operator(released):
        node.end_reset()
        node.wait_phase("gpu-4", "Returned")
    assert node.resets() == ["gpu-4"]


def test_the_advice_for_a_rollback_opens_the_node_of_a_repair_that_then_fails(node, released):
    node.policy()
    with node.operator():
        node.fail("gpu-3")
        node.wait_reset()
    (script,) = advice.scripts("reference/repair-rules.md", "The guard and the keeper")
    with node.operator(released):
        advice.shell(node.cluster, script)
        node.end_reset(code=1)
        node.wait_phase("gpu-3", "Failed", "exit code 1")
    assert node.sleepers() == []
    node.workload("other", "== 4")
    node.wait_available("other")


def test_the_node_is_open_for_its_reboot_and_closed_for_the_test_after_it(node):
    node.policy(retestAfterReboot=True)
    with node.operator():
        node.fail("gpu-6")
        node.end_reset(code=75)
        node.wait_phase("gpu-6", "Failed", "needs a reboot")
        node.wait_sleepers()
    (node.faults / "gpu-6").unlink()
    node.cluster.node.reboot()
    # The node has the boot ID of this machine, so the stored one changes instead.
    path = f"{repair_policy.PATH}/gpus/status"
    (repair,) = node.cluster.api("GET", path)["status"]["repairs"]
    node.cluster.api("PATCH", path, {"status": {"repairs": [repair | {"bootID": "earlier"}]}})
    with node.operator():
        node.wait_sleepers("guard")
        node.wait_phase("gpu-6", "Returned")
