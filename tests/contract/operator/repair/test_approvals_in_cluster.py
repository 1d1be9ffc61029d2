"""Repairs that wait for approval, with ``dra`` and the operator on a control plane.

Each test has a node and a policy of its own. A thread stands in for the kubelet: repair pods pass.
"""

import contextlib
import os
import random
import re
import shlex
import threading

import pytest

from dra_core.control import maintenance
from dra_core.repair import device_repair, repair_policy
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_pods import role_of
from dra_core.repair.repair_policy import Policy
from dra_core.wire.pods import has_condition, has_ended
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.api.namespace import RESOURCES
from dra_testing.e2e import advice
from dra_testing.objects.builders import resource_slice
from dra_testing.operator import operator_process
from dra_testing.operator.ending_pods import ending_pods_without_grace
from dra_testing.operator.operator_process import REPAIR_FLAGS, EvictionHarness
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import doctor, dra
from dra_testing.repair.card_simulation import DRIVER, XID, Card
from testcluster import fixtures
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

NAMESPACE = "/api/v1/namespaces/dragoman-repair"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0
RESET, LOST, BROKEN = "48", "79", "64"
#: The last release without requireApproval.
WITHOUT_APPROVAL = "061800f1"
#: The last release in which an approval included the reboot.
WITHOUT_REBOOT_APPROVAL = "8bd2ce7f"
#: The last release in which a dry run released the reboots of other policies.
RELEASE_0_15_0 = "c6d8c0bc"
RESET_POD = {"template": "check", "exitCodes": {"needsReboot": 75}}


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with fixtures.running(pytestconfig) as made:
        operator_process.install_repair(made)
        reboots = MANIFESTS / "components/operator-reboots"
        made.apply(reboots / "rbac.yaml", reboots / "reboot-admission.yaml")
        spec = {"schedulerName": "none", "containers": [{"name": "c", "image": "none"}]}
        template = {"metadata": {"name": "check"}, "template": {"spec": spec}}
        made.api("POST", f"{NAMESPACE}/podtemplates", template)
        with ending_pods_without_grace(made):
            yield made


class Node(EvictionHarness):
    """Has four cards, and an operator."""

    def __init__(self, cluster, folder):
        super().__init__(cluster, folder)
        self.node = self.name
        self.cards = [Card(self.name, number, number) for number in range(4)]
        self._process = contextlib.ExitStack()
        self._is_over = threading.Event()
        self.reset_exit_code = 0
        self._kubelet = threading.Thread(target=self._pass_tests)
        self._kubelet.start()
        cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": self.name}})
        self.boot("1")
        self.publish()

    def start_operator(self, **options):
        """Replaces the running one."""
        self._process.close()
        process = self.operator(*REPAIR_FLAGS, "--request-reboots", **options)
        self.process = self._process.enter_context(process)

    def _pass_tests(self):
        while not self._is_over.wait(0.3):
            with contextlib.suppress(ApiError):
                for pod in self.cluster.api("GET", f"{NAMESPACE}/pods")["items"]:
                    self._pass(pod)

    def _pass(self, pod):
        path = f"{NAMESPACE}/pods/{pod['metadata']['name']}"
        if "deletionTimestamp" in pod["metadata"]:
            self.cluster.api("DELETE", f"{path}?gracePeriodSeconds=0")
        elif not has_ended(pod):
            status = {"phase": "Succeeded"}
            if role_of(pod) == "repair" and self.reset_exit_code:
                state = {"terminated": {"exitCode": self.reset_exit_code}}
                container = {"name": "c", "image": "none", "state": state}
                status = {"phase": "Failed", "containerStatuses": [container]}
            self.cluster.api("PATCH", f"{path}/status", {"status": status})

    def close(self):
        self._process.close()
        self._is_over.set()
        self._kubelet.join()
        for path in (repair_policy.PATH, maintenance.PATH, device_repair.PATH):
            self.cluster.api("DELETE", path)
        self.cluster.api("DELETE", f"/api/v1/nodes/{self.name}")
        super().close()

    def boot(self, boot_id):
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}
        status = {"nodeInfo": {"bootID": boot_id}, "conditions": [ready]}
        path = f"/api/v1/nodes/{self.name}/status"
        self.cluster.api("PATCH", path, {"status": status}, patch="strategic")

    def publish(self):
        devices = [device for card in self.cards for device in card.devices()]
        body = resource_slice(self.name, *devices, driver=DRIVER, name=f"{self.name}-s")
        path = f"{RESOURCES}/resourceslices/{self.name}-s?fieldManager=tests"
        self.cluster.api("PATCH", path, body, patch="apply")

    def create_policy(self, name="gpus", **spec):
        taints = [
            {"key": XID, "values": [RESET]},
            {"key": XID, "values": [LOST], "needs": "Reboot"},
            {"key": XID, "values": [BROKEN], "needs": "Replacement"},
        ]
        defaults = {
            "when": {"taints": taints, "for": "0s", "latch": True},
            "devices": [{"node": self.name}],
            "test": {"template": "check"},
            "retestAfterReboot": True,
            "massFaultShare": "100%",
            "requireApproval": True,
        }
        body = {**repair_policy.KIND, "metadata": {"name": name}, "spec": defaults | spec}
        self.cluster.api("POST", repair_policy.PATH, body)
        wait_for("the policy is seen", lambda: self.policy(name).status, LONG)

    def policy(self, name="gpus"):
        return Policy.read(self.cluster.api("GET", f"{repair_policy.PATH}/{name}"))

    def change(self, **patch):
        self.cluster.api("PATCH", f"{repair_policy.PATH}/gpus", patch)

    def fail(self, *xids):
        """The first cards get a pod and a sticky fault, whose taint then goes."""
        for card, xid in zip(self.cards, xids, strict=False):
            self.pod_with(card.names[0], f"on-{card.names[0]}", driver=DRIVER)
            card.taint = {"key": XID, "value": xid, "effect": "NoSchedule"}
        self.publish()
        self.wait_listed(len(xids))
        for card in self.cards:
            card.taint = None
        self.publish()

    def report(self, xids):
        """Taints the cards with these numbers, and waits until all of them are listed."""
        for number, xid in xids.items():
            self.cards[number].taint = {"key": XID, "value": xid, "effect": "NoSchedule"}
        self.publish()
        self.wait_listed(len(xids))

    def job_on(self, number):
        """Starts a Job on a card, which one eviction would fail."""
        self.pod_with(f"gpu-{number}", "train", driver=DRIVER)
        pod_spec = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "none"}]}
        spec = {
            "backoffLimit": 0,
            "managedBy": "example.com/nobody",
            "template": {"spec": pod_spec},
        }
        body = {"metadata": {"name": "train"}, "spec": spec}
        job = self.cluster.api("POST", f"/apis/batch/v1/namespaces/{self.name}/jobs", body)
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "train", "controller": True}
        metadata = {"ownerReferences": [owner | {"uid": job["metadata"]["uid"]}]}
        self.cluster.api(
            "PATCH", f"/api/v1/namespaces/{self.name}/pods/train", {"metadata": metadata}
        )

    def wait_listed(self, count, policy="gpus"):
        wait_for(
            "the cards wait", lambda: len(self.policy(policy).awaiting_approval) == count, LONG
        )

    def dra(self, *arguments):
        return dra(*arguments, f"--kubeconfig={self.cluster.kubeconfig}")

    def approve(self, card, *flags):
        """Does not wait for the repair."""
        return self.dra("repair", "start", card, "--yes", "--timeout=1s", *flags)

    def records(self):
        return list(map(DeviceRepair, self.cluster.api("GET", device_repair.PATH)["items"]))

    def wait_phases(self, *phases):
        def probe():
            assert sorted(record.phase for record in self.records()) == sorted(phases)
            return True

        wait_for(f"the repairs are {phases}", probe, LONG)

    def asks_for_reboot(self):
        node = self.cluster.api("GET", f"/api/v1/nodes/{self.name}")
        return has_condition(node, "DeviceNeedsReboot")

    def cordons(self):
        items = self.cluster.api("GET", maintenance.PATH)["items"]
        return [item["metadata"]["name"] for item in items if item["spec"].get("evict") is False]


@pytest.fixture
def node(cluster, tmp_path):
    with contextlib.closing(Node(cluster, tmp_path)) as made:
        made.start_operator()
        yield made
        assert not made.process.events("unexpected error")


def test_a_pod_runs_until_the_command_from_doctor_approves_its_card(node):
    node.create_policy()
    node.fail(RESET, BROKEN)
    wait_for("the cordons", lambda: len(node.cordons()) == 2, LONG)
    command = f"dra repair start {node.cards[0].uuid} --policy gpus"
    findings = doctor(node.cluster.kubeconfig, "DeviceRepairPolicy").json()["findings"]
    assert any(item["fix"].endswith(command) for item in findings)
    assert not [item for item in findings if "dra drain" in item["fix"]]

    refused = node.dra(*command.split()[1:])
    assert "to go ahead, add --yes" in refused.err
    assert node.records() == []
    assert node.remaining() == {"on-gpu-0", "on-gpu-1"}

    done = node.dra(*command.split()[1:], "--yes", "--timeout=3m", "--reason=ticket 7")
    assert done.rows[-1] == "Returned: back in service", done
    assert node.remaining() == {"on-gpu-1"}
    (record,) = node.records()
    assert record.is_fault
    assert record.fault == f"taint {XID}=48:NoSchedule; approved: ticket 7"

    broken = node.dra("repair", "start", f"{node.name}/gpu-1", "--yes", "--timeout=3m")
    assert "gpu-1 will not be reset, but stays out for its replacement" in broken.err
    assert broken.rows[-1].startswith("Failed: the card needs replacement")


def test_one_approval_drains_all_waiting_cards_before_the_reboot(node):
    node.create_policy(maxUnavailable=2)
    node.fail(LOST, LOST, RESET)
    node.cluster.api("DELETE", f"/api/v1/namespaces/{node.name}/pods/on-gpu-0")
    node.cards[0].published = False
    node.publish()
    assert not node.asks_for_reboot()

    approved = node.approve(node.cards[0].uuid)
    assert f"node {node.name} needs a reboot" in approved.err
    for number in (1, 2):
        assert f"{node.name}/on-gpu-{number}" in approved.err
    wait_for("the request", node.asks_for_reboot, LONG)
    assert node.remaining() == set()

    node.cards[0].published = True
    node.publish()
    node.boot("2")
    node.wait_phases("Returned", "Returned", "Returned")


def test_a_job_outlasts_the_reset_of_another_card_that_asks_for_a_reboot(node):
    node.create_policy(repair=RESET_POD, maxFailed=2)
    node.job_on(0)
    node.reset_exit_code = 75
    node.report({0: RESET, 3: RESET})
    idle = f"{node.name}/gpu-3"

    reset = node.dra("repair", "start", idle, "--timeout=3m")
    assert reset.rows[-1].startswith("The reboot waits for approval"), reset
    node.wait_listed(2)
    refused = node.dra("repair", "start", idle)
    assert f"Job {node.name}/train would fail for good" in refused.err
    assert refused.status == 1
    assert node.remaining() == {"train"}
    assert not node.asks_for_reboot()
    listed = node.dra("repair", "list").out
    assert "Failed (NeedsReboot), its reboot awaits approval" in listed

    approved = node.dra("repair", "start", idle, "--yes", "--timeout=3m")
    assert approved.status == 0, approved
    wait_for("the request", node.asks_for_reboot, LONG)
    assert node.remaining() == set()
    assert "reboot approved" in node.dra("repair", "list").out
    cards = node.dra("repair", "list", "--by=card", "-o=json").json()["cards"]
    assert [card["faults"] for card in cards] == [1, 1]


def test_the_reboot_for_an_idle_card_asks_because_of_a_job_on_a_sound_one(node):
    node.create_policy()
    node.job_on(0)
    node.report({3: LOST})
    refused = node.dra("repair", "start", f"{node.name}/gpu-3")
    assert f"end in the reboot: {node.name}/train" in refused.err
    assert f"Job {node.name}/train would fail for good" in refused.err
    assert node.records() == []
    assert node.remaining() == {"train"}


@pytest.mark.parametrize("role", ["explain", "repair-start"])
def test_each_role_can_preview_an_approval_with_its_budgets(node, role, pytestconfig):
    node.create_policy()
    node.claim("web", "gpu-0", driver=DRIVER)
    node.pod("web", "web", app="web")
    node.budget(1, "web", app="web")
    node.report({0: RESET})
    kubeconfig = node.cluster.kubeconfig
    if pytestconfig.getoption("--cluster") != "sandbox":  # that has no RBAC
        node.cluster.kubectl("apply", "-k", str(MANIFESTS / "overlays" / role))
        binding = f"--user={role}", f"--clusterrole=dra-{role}"
        node.cluster.kubectl("create", "clusterrolebinding", node.name, *binding)
        kubeconfig = node.cluster.kubeconfig_for(role)
    command = "repair", "start", f"{node.name}/gpu-0", "--dry-run", f"--kubeconfig={kubeconfig}"
    wait_for("the role applies", lambda: dra(*command).status == 0)

    preview = dra(*command)
    assert f"pod {node.name}/web: would be evicted; no controller recreates it" in preview.rows
    assert f"PodDisruptionBudget {node.name}/web allows no eviction of web now" in preview.out
    assert node.records() == []
    if kubeconfig != node.cluster.kubeconfig:
        node.cluster.kubectl("describe", "devicerepairpolicy", "gpus", f"--as={role}")


def test_the_lists_show_what_waits_and_who_approved(node, pytestconfig):
    node.create_policy()
    node.report({0: RESET, 1: RESET})
    if pytestconfig.getoption("--cluster") != "sandbox":  # those tests have no kubectl
        header, row = node.cluster.kubectl("get", "devicerepairpolicy", "gpus").splitlines()
        assert row.split()[header.split().index("UNAPPROVED")] == "2"
    assert node.dra("repair", "list").out.count("awaits approval") == 2

    node.approve(node.cards[0].uuid)
    named = {"driver": DRIVER, "pool": node.name, "device": "gpu-1"}
    spec = {"policy": "gpus", "trigger": "Fault", "card": named}
    body = {**device_repair.KIND, "metadata": {"name": "repair-by-hand"}, "spec": spec}
    node.cluster.api("POST", device_repair.PATH, body)
    wait_for("a repair begins", lambda: len(node.policy().repairs) == 1, LONG)
    for card in node.cards:
        card.taint = None
    node.publish()
    node.wait_phases("Returned", "Returned")

    def repairs(*arguments):
        return node.dra("repair", "list", "-o=json", *arguments).json()["repairs"]

    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    answer = node.cluster.api("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", review)
    (approved,) = repairs(node.cards[0].uuid)
    assert approved["requestedBy"] == answer["status"]["userInfo"]["username"]
    for name in (node.cards[1].uuid, node.cards[1].address):
        assert [item["name"] for item in repairs(name, "--node", node.name)] == ["repair-by-hand"]


def test_explain_names_the_fault_and_the_waiting_repair(node):
    node.create_policy()
    node.job_on(0)
    node.report({0: RESET})
    text = " ".join(node.dra("explain", "pod", f"{node.name}/train").out.split())
    assert f"its driver has set {XID}=48:NoSchedule" in text
    assert f"an administrator runs: dra repair start {node.cards[0].uuid}" in text


def test_the_runbook_postpones_a_fault_that_the_driver_keeps_reporting(node):
    node.create_policy()
    node.job_on(0)
    node.report({0: RESET, 1: RESET})
    runbook = advice.section("operate/runbooks.md", "DeviceRepairsAwaitApproval")
    cordon, uncordon = re.findall("`kubectl dra ((?:un)?cordon .*?)`", runbook)

    def follow(command):
        command = command.replace("CARD", node.cards[0].uuid).replace("NAME", "later")
        return node.dra(*shlex.split(command))

    assert follow(cordon).status == 0
    node.wait_listed(1)
    assert node.policy().awaiting_approval[0].device.device == "gpu-1"
    assert "devicemaintenance/later deleted" in follow(uncordon).rows
    node.wait_listed(2)
    assert node.remaining() == {"train"}


def test_an_upgrade_and_a_rollback_with_a_reboot_evict_nobody_unasked(node, tmp_path):
    earlier_release.unpack_or_skip(WITHOUT_REBOOT_APPROVAL, tmp_path)
    earlier = earlier_release.program(tmp_path, "dra_operator")
    node.start_operator(program=earlier)
    node.create_policy(maxUnavailable=2)
    node.report({3: LOST})
    node.approve(node.cards[3].uuid)
    wait_for("the request", node.asks_for_reboot, LONG)
    node.job_on(0)
    node.report({0: RESET})

    node.start_operator()
    wait_for("the new operator", lambda: node.policy().status.get("unapproved") == 1, LONG)
    assert node.asks_for_reboot()
    assert node.remaining() == {"train"}

    node.change(spec={"dryRun": True})
    wait_for("the request is withdrawn", lambda: not node.asks_for_reboot(), LONG)
    node.change(spec={"dryRun": False})
    node.wait_listed(2)  # the earlier approval does not include a new request
    (waiting,) = (card for card in node.policy().awaiting_approval if card.repair)
    body = device_repair.new("repair-reboot", waiting.approval.spec, waiting.annotations)
    node.cluster.api("POST", device_repair.PATH, body)
    wait_for("the request", node.asks_for_reboot, LONG)

    node.change(spec={"dryRun": True})
    node.start_operator(program=earlier)
    node.change(spec={"attempts": 3})
    wait_for(
        "the earlier operator",
        lambda: node.policy().status["observedGeneration"] == node.policy().generation,
        LONG,
    )
    wait_for("the request is withdrawn", lambda: not node.asks_for_reboot(), LONG)
    node.boot("2")
    node.cards[3].taint = None
    node.publish()
    node.change(spec={"dryRun": False})
    node.wait_phases("Returned", "Cancelled")
    node.wait_listed(1)
    assert node.remaining() == {"train"}
    assert not node.asks_for_reboot()


def test_a_repair_and_a_waiting_card_survive_an_upgrade_and_a_rollback(node, tmp_path):
    earlier_release.unpack_or_skip(RELEASE_0_15_0, tmp_path)
    earlier = earlier_release.program(tmp_path, "dra_operator")
    node.start_operator(program=earlier)
    node.create_policy(maxUnavailable=2)
    node.fail(RESET, BROKEN)
    node.approve(node.cards[1].uuid)
    node.wait_phases("Failed")
    (failed,) = node.records()

    for options, attempts in (({}, 3), ({"program": earlier}, 4)):
        node.start_operator(**options)
        node.change(spec={"attempts": attempts})
        wait_for(
            "the operator has taken over",
            lambda: node.policy().status["observedGeneration"] == node.policy().generation,
            LONG,
        )
        node.wait_listed(1)
        node.wait_phases("Failed")
        assert node.remaining() == {"on-gpu-0"}

    node.approve(node.cards[0].uuid)
    node.wait_phases("Failed", "Returned")
    node.dra("uncordon", "--name", failed.name)  # the operator then ends the fault's cordon

    def is_tainted():
        rules = node.cluster.api("GET", node.rules)["items"]
        return any(rule["spec"]["deviceSelector"]["pool"] == node.name for rule in rules)

    wait_for("the rules are gone", lambda: not is_tainted(), LONG)


def test_approvals_wait_for_the_limits_under_a_new_leader(node):
    node.create_policy(massFaultShare="50%", maxUnavailable=0)
    node.fail(RESET, RESET, RESET)
    node.approve(node.cards[0].uuid)
    wait_for("held", lambda: "mass fault" in node.records()[0].status["message"], LONG)
    assert "following it" in node.approve(node.cards[0].uuid).err

    node.process.kill()
    node.start_operator()
    node.change(metadata={"annotations": {"dragoman/confirmed": "1"}})
    wait_for("braking", lambda: "maxUnavailable" in node.records()[0].status["message"], LONG)
    assert len(node.remaining()) == 3

    node.change(spec={"maxUnavailable": 3})
    node.wait_phases("Returned")
    assert node.remaining() == {"on-gpu-1", "on-gpu-2"}


def test_an_approval_is_for_one_policy(node):
    node.create_policy()
    node.create_policy("other")
    node.fail(RESET)
    node.wait_listed(1, "other")
    assert "--policy other" in node.approve(node.cards[0].uuid).err
    assert node.records() == []
    node.approve(node.cards[0].uuid, "--policy=other")
    node.wait_phases("Returned")
    node.wait_listed(1)
    assert [record.policy for record in node.records()] == ["other"]


def test_a_dismissal_and_a_replacement_end_their_approvals(node):
    node.create_policy(maxUnavailable=0)
    node.fail(RESET, RESET)
    wait_for("the cordons", lambda: len(node.cordons()) == 2, LONG)
    for card in node.cards[:2]:
        node.approve(card.uuid)
    node.wait_phases("Pending", "Pending")

    node.dra("uncordon", "--name", min(node.cordons()))
    node.cards[1] = Card(node.name, 1, 1)
    node.publish()
    node.wait_phases("Cancelled", "Cancelled")
    node.change(spec={"maxUnavailable": 1})
    node.wait_phases("Cancelled", "Cancelled", "Returned")
    assert "on-gpu-0" in node.remaining()


def test_a_rollback_evicts_nobody(node, tmp_path):
    earlier_release.unpack_or_skip(WITHOUT_APPROVAL, tmp_path)
    earlier = earlier_release.program(tmp_path, "dra_operator")
    node.create_policy()
    node.fail(RESET)
    node.start_operator(program=earlier)
    wait_for("the field is refused", lambda: node.policy().status["phase"] == "Refused", LONG)
    node.change(spec={"requireApproval": None, "dryRun": True})
    wait_for("a dry run", lambda: "would be drained" in node.policy().status["message"], LONG)
    assert node.remaining() == {"on-gpu-0"}

    node.start_operator()
    node.change(spec={"requireApproval": True, "dryRun": None})
    wait_for("it waits", lambda: "awaiting approval" in node.policy().status["message"], LONG)
    node.approve(node.cards[0].uuid)
    node.wait_phases("Returned")


@pytest.mark.soak
@pytest.mark.parametrize("number", range(FACTOR))
def test_approvals_at_random_times_survive_operator_faults(node, number):
    rng = random.Random(f"{os.environ['DRAGOMAN_SEED']}-{number}")
    node.create_policy(maxUnavailable=2)
    node.fail(RESET, RESET, RESET, RESET)
    *approved, unapproved = rng.sample(node.cards, 4)
    with contextlib.closing(FaultProxy(node.kubeconfig(), node.folder)) as proxy:
        node.start_operator(account=proxy.kubeconfig)
        for card in approved:
            fault = rng.choice([{"status": 500}, {"cut": True}])
            proxy.add(lambda call: call.write, times=rng.randrange(1, 4), **fault)
            node.approve(card.uuid, f"--timeout={rng.randrange(1, 6)}s")
            if rng.random() < 0.5:
                node.process.kill()
                node.start_operator(account=proxy.kubeconfig)
        node.wait_phases("Returned", "Returned", "Returned")
    assert node.remaining() == {f"on-{unapproved.names[0]}"}
