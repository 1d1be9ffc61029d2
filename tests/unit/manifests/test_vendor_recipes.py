"""The recipe for simulated GPUs, and the manual's items for other vendors, work as written."""

import os
import re
import subprocess

import pytest
import yaml

from dra_testing.repair.card_simulation import CardSimulation
from testcluster.repository import MANIFESTS, REPOSITORY


@pytest.mark.parametrize("device", ["gpu-2", "gpu-2-full", "gpu-2-partition-3"])
def test_the_simulated_reset_removes_the_fault_of_its_gpu(tmp_path, device):
    _, reset, _ = yaml.safe_load_all((MANIFESTS / "repair/simulated-gpu/policy.yaml").read_text())
    (container,) = reset["template"]["spec"]["containers"]
    for name in ("gpu-2", "gpu-21"):
        (tmp_path / name).touch()
    command = [word.replace("/faults", str(tmp_path)) for word in container["command"]]
    subprocess.run(command, env=os.environ | {"REPAIR_DEVICE": device}, check=True)
    assert [path.name for path in tmp_path.iterdir()] == ["gpu-21"]


INTEL_TAINTS = {
    "HealthIssues-memory": "Repairing",
    "health-xpumd-gpu.wedged": "Repairing",
    "health-Survivability": "Failed",
    "health-xpumd-gpu.survivability": "Failed",
}


@pytest.mark.parametrize(("key", "phase"), INTEL_TAINTS.items(), ids=INTEL_TAINTS)
def test_an_intel_gpu_is_reset_unless_it_needs_firmware(key, phase):
    page = (REPOSITORY / "docs/operate/repair.md").read_text()
    rows = " ".join(re.findall(r"^\| Intel GPU.*", page, re.MULTILINE))
    items = list(map(yaml.safe_load, re.findall(r"`(\{.*?\})`", rows)))
    cluster = CardSimulation("plain", when={"taints": items, "for": "0s"})
    cluster.fail(cluster.cards[0], key=key, effect="NoExecute")
    cluster.run(12, lambda _: None)
    assert cluster.phases() == {"gpu-0": phase}
