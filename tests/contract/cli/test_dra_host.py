"""``dra host``: what it prints for this machine, and that API servers accept its classes."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from dra_testing.programs.command_line import dra
from testcluster.cluster import Cluster
from testcluster.repository import REPOSITORY

PLUGINS = REPOSITORY / "tests/data/driver/generic-device-plugin.yaml"
#: Configurations of generic-device-plugin, each a document.
_, *CONFIGURATIONS = PLUGINS.read_text().split("---  # ")
CLASSES = "/apis/resource.k8s.io/v1/deviceclasses"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"


def test_it_lists_devices_of_this_machine_beside_a_mistake(tmp_path: Path) -> None:
    file = tmp_path / "sets.yaml"
    file.write_text("sets: {zero: {nodes: [/dev/zero], alias: /dev/nought}, wrong: {nodes: x}}")
    status, output, errors = dra("host", "list", "-f", str(file))
    rows = [line.split() for line in output.splitlines()]
    assert ["zero", "1", "/dev/zero", "/dev/nought"] in rows
    assert (status, errors) == (1, "dra: set wrong: nodes: 'x' must be a list; write [x]\n")


def test_it_lists_devices_of_cdi_specs(tmp_path: Path) -> None:
    file, specs = tmp_path / "sets.yaml", tmp_path / "cdi"
    file.write_text('sets: {gpu: {cdi: "nvidia.com/gpu=*", shares: 2}}')
    specs.mkdir()
    (specs / "damaged.json").write_text("{}")
    (specs / "nvidia.yaml").write_text(
        """
        cdiVersion: 0.5.0
        kind: nvidia.com/gpu
        devices:
        - {name: "0", containerEdits: {deviceNodes: [{path: /dev/nvidia0}]}}
        - {name: all, containerEdits: {deviceNodes: [{path: /dev/nvidia0}]}}
        """
    )
    sysfs = f"--sysfs={specs}"  # the machine's own could have NVIDIA's cards
    status, output, errors = dra("host", "list", "-f", str(file), "--cdi", str(specs), sysfs)
    assert ["gpu-0", "2", "nvidia.com/gpu=0"] in [line.split() for line in output.splitlines()]
    assert status == 1
    assert errors.startswith(f"dra: CDI spec {specs / 'damaged.json'}: not valid: it lacks the")


def test_classes_need_a_file() -> None:
    status, output, errors = dra("host", "classes")
    assert status == 2
    assert not output
    assert "--filename" in errors


def test_classes_for_another_domain_do_not_replace_the_usual_ones(tmp_path: Path) -> None:
    file, with_domain = tmp_path / "sets.yaml", tmp_path / "config.yaml"
    file.write_text("sets: {fuse: {enabled: true}}")
    with_domain.write_text("{domain: squat.ai, sets: {fuse: {enabled: true}}}")
    for options in (["-f", str(file), "--domain", "squat.ai"], ["-f", str(with_domain)]):
        _, output, _ = dra("host", "classes", *options)
        found = {c["metadata"]["name"]: c["spec"] for c in yaml.safe_load_all(output)}
        assert found["host-fuse"]["extendedResourceName"] == "devic.es/fuse"
        assert found["host-fuse.squat.ai"]["extendedResourceName"] == "squat.ai/fuse"
    status, output, errors = dra("host", "classes", "-f", str(file), "--domain", "squat.ai/")
    assert (status, output) == (2, "")
    assert "domain 'squat.ai/'" in errors


@pytest.mark.control_plane
@pytest.mark.any_cluster
@pytest.mark.parametrize("text", CONFIGURATIONS, ids=lambda text: text.partition("\n")[0])
def test_classes_for_generic_device_plugin_are_valid(
    control_plane: Cluster, tmp_path: Path, text: str
) -> None:
    file = tmp_path / "config.yaml"
    file.write_text(text.partition("\n")[2])
    content = yaml.safe_load(file.read_text())
    status, output, errors = dra("host", "classes", "-f", str(file))
    assert (status, errors) == (0, "")
    classes = {item["spec"]["extendedResourceName"]: item for item in yaml.safe_load_all(output)}
    domain = content.get("domain", "devic.es")
    strict = {"dryRun": "All", "fieldValidation": "Strict"}
    for device in content.get("devices") or content["device"]:
        made = classes[f"{domain}/{device['name']}"]
        control_plane.client.ok("POST", CLASSES, made, **strict)
        request = {"name": "a", "exactly": {"deviceClassName": made["metadata"]["name"]}}
        claim = {"metadata": {"name": "c"}, "spec": {"devices": {"requests": [request]}}}
        control_plane.client.ok("POST", CLAIMS, claim, **strict)
