"""The recipes' reset script against a stand-in for nvidia-smi. A real node runs it in a chroot."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from dra_testing.nvidia_world import RECIPES

SMI = Path(__file__).parents[2] / "data" / "nvidia-smi"
LAYOUT = "19 0 1g.10gb\n19 6 1g.10gb\n9 2 1g.10gb\n"


class Host:
    def __init__(self, root):
        self.root = root
        self.gpu = root / "gpus" / "GPU-1"
        for name in ("gpus/GPU-1", "gpus/clients", "sys/bus", "state"):
            (root / name).mkdir(parents=True)
        (root / "gpus" / "log").touch()
        (root / "chroot").write_text(f'#!/bin/sh\nshift 2\nexec sh "{SMI}" "$@"\n')
        (root / "chroot").chmod(0o755)

    def reset(self, uuid="GPU-1"):
        return self.run(0, "containers", uuid)

    def run(self, number, part, uuid="GPU-1"):
        text = (RECIPES / "nvidia-pods" / "templates.yaml").read_text()
        text = text.replace("/var/lib/dragoman-repair", str(self.root / "state"))
        command = list(yaml.safe_load_all(text))[number]["template"]["spec"][part][0]["command"]
        path = f"{self.root}:{SMI.parent}:{os.environ['PATH']}"
        variables = {"PATH": path, "REPAIR_UUID": uuid, "ROOT": self.root}
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    def log(self):
        return (self.root / "gpus" / "log").read_text().splitlines()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.mark.parametrize("has_client", [False, True])
@pytest.mark.parametrize("is_persistent", [False, True])
def test_one_gpu_is_reset_and_keeps_its_mode_and_its_layout(host, is_persistent, has_client):
    (host.gpu / "mig").write_text(LAYOUT)
    if is_persistent:
        (host.gpu / "persistence").touch()
    if has_client:
        (host.root / "gpus/clients/exporter").touch()
    done = host.reset()
    assert done.returncode == (255 if has_client else 0), done
    assert done.stdout.endswith("In use by another client\n") is has_client
    assert host.log() == ["refused GPU-1" if has_client else "reset GPU-1"]
    assert (host.gpu / "persistence").exists() is is_persistent
    assert (host.gpu / "mig").read_text() == LAYOUT
    assert not list((host.root / "state").iterdir())


@pytest.mark.parametrize(
    ("cure", "code", "resets"),
    [("reset", 0, 1), ("reboot", 75, 1), ("lost", 75, 0), ("vm", 75, 0), ("nothing", 76, 0)],
)
def test_the_exit_code_says_what_the_card_needs(host, cure, code, resets):
    (host.gpu / "cure").write_text(f"{cure}\n")
    assert (host.reset().returncode, len(host.log())) == (code, resets)
    assert not (host.gpu / "mig").exists()
    assert host.run(1, "initContainers").returncode == (cure == "nothing")


@pytest.mark.parametrize("mistake", ["no UUID", "other UUID", "no nvidia-smi", "no /sys"])
def test_a_mistake_of_the_setup_asks_for_no_reboot(host, mistake):
    if mistake == "no nvidia-smi":
        (host.root / "chroot").write_text("#!/bin/sh\nexit 127\n")
    if mistake == "no /sys":
        (host.root / "sys/bus").rmdir()
    uuid = {"no UUID": "", "other UUID": "GPU-2"}.get(mistake, "GPU-1")
    assert host.reset(uuid).returncode not in (0, 75, 76)
    assert not host.log()


@pytest.mark.parametrize("restored", [0, 1])
def test_a_second_attempt_restores_the_layout(host, restored):
    (host.gpu / "mig").write_text(LAYOUT)
    (host.gpu / "mig-room").write_text(str(restored))
    assert host.reset().returncode == 255
    (host.gpu / "mig-room").unlink()
    assert host.reset().returncode == 0
    assert (host.gpu / "mig").read_text() == LAYOUT


def test_mig_without_instances_stays_on(host):
    (host.gpu / "mig").touch()
    assert (host.reset().returncode, (host.gpu / "mig").read_text()) == (0, "")


def test_a_layout_that_cannot_be_restored_is_not_reset(host):
    (host.gpu / "mig").write_text("9 0 1c.3g.40gb\n")
    assert "not reset: only a MIG layout" in host.reset().stdout
    assert not host.log()
