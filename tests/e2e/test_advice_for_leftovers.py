"""Follows the advice about leftover objects and files in the sandbox, beside a healthy pod."""

import re
import shutil
from pathlib import Path

import pytest

from dra_core.control import maintenance
from dra_core.repair import repair_policy
from dra_core.wire.pods import has_condition
from dra_sandbox import pytest_plugin
from dra_testing.driver.node_folders import GPU
from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT, Doctor, user_of
from dra_testing.objects.builders import (
    claim,
    device_class,
    request,
    resource,
    resource_slice,
    taint_rule,
)
from dra_testing.objects.pods import sleeping_pod
from dra_testing.operator.operator_process import REPAIR_FLAGS
from dra_testing.programs.command_line import dra
from testcluster.api import Api
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODE = "node-1"
RESOURCES = "/apis/resource.k8s.io/v1"


@pytest.fixture
def sandbox(request):
    """Offers two GPUs, and checks afterwards that the healthy pod still has gpu-0."""
    with pytest_plugin.running(request) as sandbox:
        sandbox.run_driver(
            NODE, "gpu", {"count": "2"}, arguments=["--health-interval=1", "--health-recovery=1"]
        )
        source = claim_of_gpu("healthy", 0)
        sandbox.apply(device_class(GPU, GPU), source, user_of("healthy", source))
        before = sandbox.wait_for_pod("healthy", timeout=TIMEOUT)
        yield sandbox
        after = sandbox.wait_for_pod("healthy")
        assert after["metadata"]["uid"] == before["metadata"]["uid"]
        assert "deletionTimestamp" not in after["metadata"]
        assert "/dev/sim-gpu0" in sandbox.container("healthy").devices


@pytest.fixture
def api(sandbox):
    return Api(sandbox.url).ok


def claim_of_gpu(name, index):
    expression = f"device.attributes['{GPU}'].index == {index}"
    return claim(name, request("gpu", selectors=[{"cel": {"expression": expression}}]))


def create_deployment(sandbox):
    """Creates a Deployment whose named claim needs gpu-1."""
    source = claim_of_gpu("web", 1)
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": user_of("web", source)["spec"]}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    sandbox.apply(source, resource("Deployment", "web", spec, "apps/v1"))


def wait_for_deployment(api):
    def is_running():
        pods = api("GET", "/api/v1/namespaces/default/pods?labelSelector=app=web")["items"]
        return [item["status"]["phase"] for item in pods] == ["Running", "Running"]

    wait_for("the Deployment runs", is_running, TIMEOUT)


def asks_for_reboot(api):
    return has_condition(api("GET", f"/api/v1/nodes/{NODE}"), "DeviceNeedsReboot")


def lose_card(sandbox, api):
    """Makes gpu-1 need a reboot, and returns the file of its fault once the node asks for one."""
    api("POST", "/api/v1/namespaces", {"metadata": {"name": "dragoman-repair"}})
    check = {
        "metadata": {"name": "check"},
        "template": {"spec": sleeping_pod("", {}, {"a": []})["spec"]},
    }
    api("POST", "/api/v1/namespaces/dragoman-repair/podtemplates", check)
    when = {"taints": [{"key": f"{GPU}/unhealthy", "needs": "Reboot"}], "for": "0s"}
    spec = {"when": when, "test": {"template": "check"}}
    sandbox.apply(resource("DeviceRepairPolicy", "gpus", spec, repair_policy.KIND["apiVersion"]))
    sandbox.run("operator", "dra_operator", *REPAIR_FLAGS, "--request-reboots")
    fault = sandbox.node(NODE).plugins / GPU / "gpu-faults" / "gpu-1"
    fault.parent.mkdir(exist_ok=True)
    fault.touch()
    wait_for("the request for a reboot", lambda: asks_for_reboot(api), TIMEOUT)
    return fault


def test_uninstalling_leaves_no_request_for_a_reboot(sandbox, api):
    def is_listed():
        return "DeviceNeedsReboot" in str(Doctor(sandbox).findings("needs-reboot"))

    lose_card(sandbox, api)
    assert is_listed()

    assert "#withdraw-reboot-requests-and-guards" in advice.section("start/install.md", "Uninstall")
    steps = advice.section("operate/repair-operations.md", "Withdraw reboot requests and guards")
    assert "`dryRun: true` in all repair" in steps
    api("PATCH", f"{repair_policy.PATH}/gpus", {"spec": {"dryRun": True}})
    wait_for("doctor lists no node", lambda: not is_listed(), TIMEOUT, interval=1)

    assert not asks_for_reboot(api)


def test_a_mended_card_without_a_policy_is_returned(sandbox, api):
    def fix():
        return Doctor(sandbox).advice("repair-failed")

    fault = lose_card(sandbox, api)
    api("DELETE", f"{repair_policy.PATH}/gpus")
    create_deployment(sandbox)

    command = wait_for(
        "the command", lambda: re.search(r"kubectl delete devicemaintenance (\S+)", fix()), TIMEOUT
    )
    fault.unlink()
    api("DELETE", f"{maintenance.PATH}/{command[1]}")

    wait_for_deployment(api)
    Doctor(sandbox).wait_until_cured("repair-failed")


def test_a_restored_rule_without_its_drain_is_deleted(sandbox, api):
    name = f"{maintenance.RULE_PREFIX}restored"
    taint = {"key": maintenance.TAINT_KEY, "value": "fan", "effect": "NoSchedule"}
    selector = {"driver": GPU, "pool": NODE, "device": "gpu-1"}
    sandbox.apply(taint_rule(name, selector, taint))
    create_deployment(sandbox)

    assert Doctor(sandbox).advice("rule-orphaned").startswith("delete the rule")
    assert not api("GET", f"{RESOURCES}/namespaces/default/resourceclaims/web").get("status")
    api("DELETE", f"{RESOURCES}/devicetaintrules/{name}")

    wait_for_deployment(api)
    Doctor(sandbox).wait_until_cured("rule-orphaned")


def test_the_slices_of_a_node_that_does_not_return_are_deleted(sandbox, api):
    sandbox.apply(resource_slice("gone", {"name": "gpu-0"}, driver="other.example.com"))

    assert Doctor(sandbox).advice("node-missing").startswith("delete the slices")
    api("DELETE", f"{RESOURCES}/resourceslices?fieldSelector=spec.nodeName=gone")

    Doctor(sandbox).wait_until_cured("node-missing")
    create_deployment(sandbox)
    wait_for_deployment(api)


def test_the_sockets_and_directory_of_an_uninstalled_driver_are_deleted(sandbox, api, start_driver):
    node = sandbox.node(NODE)
    directories = (f"--kubelet-root={node.kubelet_root}", f"--cdi-dir={node.cdi}")

    def findings():
        return dra("doctor", "--node", "-o", "json", *directories).json()["findings"]

    other = start_driver(
        f"--node-name={NODE}",
        f"--kubeconfig={sandbox.kubeconfig}",
        "--driver-name=other.example.com",
        "--profile=gpu",
        *directories,
    )
    other.wait_for("registered with the kubelet", timeout=TIMEOUT)
    other.kill()

    for finding in wait_for("the stale sockets", findings, TIMEOUT):
        assert "if it was uninstalled, delete the socket" in finding["fix"]
        Path(finding["object"]).unlink()
    shutil.rmtree(node.plugins / "other.example.com")

    assert not findings()
    create_deployment(sandbox)
    wait_for_deployment(api)
