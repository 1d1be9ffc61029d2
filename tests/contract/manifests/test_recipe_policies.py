"""What the controllers do with the policies of the recipes for NVIDIA, and with their overlays."""

import re
import shutil
import subprocess

import pytest
import yaml

from dra_operator.repair.prometheus import Alert
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.nvidia_simulation import RECIPES
from dra_testing.repair.xids import FALLEN_OFF_THE_BUS, NVLINK_NETIR_ERROR, RECOVERY_ACTION_CHANGED
from testcluster import build
from testcluster.errors import Unavailable
from testcluster.progress import Progress
from testcluster.repository import REPOSITORY

POLICIES = ["nvidia-taints", "nvidia-alerts"]


def kustomize(folder):
    try:
        kubectl = build.ensure("kube-1.37", Progress()) / "kubectl"
    except Unavailable as reason:
        pytest.skip(str(reason))
    text = subprocess.check_output([kubectl, "kustomize", folder], text=True)
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text)}


def test_a_changed_recovery_action_gets_a_reset():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], NVLINK_NETIR_ERROR, RECOVERY_ACTION_CHANGED)
    cluster.run_until_outcomes("Returned")
    assert len(cluster.resets) == 1


@pytest.mark.parametrize("recipe", POLICIES)
def test_a_card_that_is_lost_again_and_again_gets_two_reboots(recipe):
    cluster = FleetSimulation(recipe=recipe)

    def lose_card():
        cluster.seconds += 7200
        if recipe == "nvidia-alerts":
            cluster.alert(cluster.cards[0], needs="reboot")
        else:
            cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)

    for _ in range(2):
        lose_card()
        cluster.until(cluster.nodes_needing_reboot)
        cluster.alerts.clear()
        cluster.reboot("node")
        cluster.until(lambda: not cluster.drains)
        cluster.run(8)
    lose_card()
    cluster.run_until_outcomes("Returned", "Returned", "Failed RepeatedFaults")
    assert len(cluster.reboot_requests) == 2


@pytest.mark.slow
@pytest.mark.parametrize("names_the_card", [False, True])
def test_a_missing_metric_is_in_the_status_and_keeps_no_card_out(names_the_card):
    cluster = FleetSimulation(recipe="nvidia-alerts")
    labels = {"blind_to": "smoke"}
    if names_the_card:
        labels["UUID"] = cluster.cards[0].uuid
    cluster.alerts = [Alert("NvidiaGpuUnmonitored", labels, "no sensor", False, cluster.now())]
    cluster.alert(cluster.cards[0])
    cluster.until(lambda: cluster.stopped)
    cluster.alerts.pop()
    cluster.run_until_outcomes("Returned")
    message = "the policy cannot see smoke: alert NvidiaGpuUnmonitored: no sensor"
    assert cluster.status["message"] == message
    assert cluster.status["conditions"][0]["status"] == "True"


@pytest.mark.go
@pytest.mark.parametrize("recipe", POLICIES)
def test_the_overlay_of_the_page_asks_for_one_reboot_of_a_node_with_gpu_lost(recipe, tmp_path):
    page = (REPOSITORY / "docs/operate/repair-nvidia.md").read_text()
    (overlay,) = re.findall(r"```yaml\n(resources:.*?)```", page, re.DOTALL)
    shutil.copytree(RECIPES, tmp_path / "dragoman" / "manifests" / "repair")
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "kustomization.yaml").write_text(overlay.replace("nvidia-alerts", recipe))
    spec = kustomize(tmp_path / "mine")["DeviceRepairPolicy", recipe]["spec"]
    cluster = FleetSimulation(8, recipe=recipe, when=spec["when"], dryRun=spec["dryRun"])
    for card in cluster.cards:
        cluster.fail(card, key="gpu.nvidia.com/gpu-lost", value="")
    cluster.until(cluster.nodes_needing_reboot)
    cluster.run(30)
    cluster.reboot("node")
    cluster.run_until_outcomes(*["Returned"] * 8)
    assert len(cluster.reboot_requests) == 1
    assert not cluster.resets


@pytest.mark.go
def test_the_recipe_for_the_gpu_operator_needs_no_edit():
    objects = kustomize(RECIPES / "nvidia-alerts-paused-gpu-operator")
    spec = objects["DeviceRepairPolicy", "nvidia-alerts"]["spec"]
    assert (spec["dryRun"], spec["pauseClients"]) == (True, True)
    volumes = objects["PodTemplate", "nvidia-reset"]["template"]["spec"]["volumes"]
    assert volumes[0]["hostPath"]["path"] == "/run/nvidia/driver"
    assert ("MutatingAdmissionPolicy", "dragoman-monitors-tolerate") in objects
