"""``dra manifests``. ``test_dist.py`` and ``test_kind.py`` run it from a wheel and a git URL."""

import errno
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from dra_docs import links
from dra_testing.programs import installed_package
from dra_testing.programs.command_line import dra
from testcluster.repository import REPOSITORY


def content(folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return {
        str(file.relative_to(folder)): (file.read_bytes(), os.access(file, os.X_OK))
        for file in files
    }


@pytest.mark.slow
def test_the_commands_of_the_manual_find_their_files_in_the_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert dra("manifests").status == 0
    folder = tmp_path / "dragoman"
    assert content(folder / "manifests") == content(REPOSITORY / "manifests")
    assert not list(folder.rglob("__pycache__"))
    assert (folder / "driver/dra_driver/profiles/gpu/driver.py").is_file()
    targets = ("kind-up", "kind-demo", "install", "wheels", "image", "demo")
    planned = subprocess.run(
        ["make", "--dry-run", *targets], cwd=folder, capture_output=True, text=True, check=False
    )
    assert planned.returncode == 0, planned.stderr
    scripts = {word for word in planned.stdout.split() if word.endswith(".sh")}
    assert len(scripts) == 3
    assert all(os.access(folder / script, os.X_OK) for script in scripts)


@pytest.mark.slow
def test_the_folder_offers_nothing_that_needs_a_checkout(tmp_path):
    assert dra("manifests", str(tmp_path)).status == 0
    assert [link for page in tmp_path.rglob("*.md") for link in links.broken(page, tmp_path)] == []
    assert "](docs/build/kopf.md" in (tmp_path / "README.md").read_text()
    offered = subprocess.check_output(["make", "help"], cwd=tmp_path, text=True)
    assert " ".join(re.findall(r"^  make (\S+)", offered, re.MULTILINE)) == (
        "help venv venv-run clean demo wheels image install kind-up kind-demo kind-down"
    )
    (tmp_path / "test_mine.py").write_text("def test_mine(): pass")
    command = [sys.executable, "-m", "pytest", "-p", "no:timeout", "test_mine.py"]
    assert "1 passed" in subprocess.check_output(command, cwd=tmp_path, text=True)


@pytest.mark.parametrize("target", ["mine", "mine/Dockerfile"])
def test_it_overwrites_nothing(target, tmp_path):
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "Dockerfile").write_text("mine")
    done = dra("manifests", str(tmp_path / target))
    assert done.status == 2
    assert "exists and is not empty; choose another DIRECTORY" in done.err
    assert content(tmp_path) == {"mine/Dockerfile": (b"mine", False)}


@pytest.mark.parametrize("command", ["manifests", "new-driver acme --directory"])
@pytest.mark.parametrize("target", ["new/../mine", "mine/new/..", "new/newer/../../link"])
def test_a_path_through_a_missing_folder_is_checked_too(command, target, tmp_path):
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "README.md").write_text("mine")
    (tmp_path / "link").symlink_to("mine")
    done = dra(*command.split(), tmp_path / target)
    assert "exists and is not empty" in done.err
    assert (tmp_path / "mine" / "README.md").read_text() == "mine"
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["README.md", "link", "mine"]


def test_a_path_through_a_missing_folder_can_name_a_new_one(tmp_path):
    assert dra("manifests", tmp_path / "new/../newer").status == 0
    assert (tmp_path / "new/../newer/Makefile").exists()


def test_a_failure_removes_nothing_that_another_program_has_written(tmp_path, monkeypatch):
    def write_bytes(path, _):
        if path.name == "values.yaml":
            (tmp_path / "manifests" / "mine").write_text("mine")
            raise OSError(errno.ENOSPC, "No space left on device", str(path))

    monkeypatch.setattr(Path, "write_bytes", write_bytes)
    assert dra("manifests", tmp_path).status == 2
    assert content(tmp_path) == {"manifests/mine": (b"mine", False)}


def test_a_full_disk_leaves_no_half_folder(tmp_path, monkeypatch):
    def write_bytes(path, _):
        if path.name == "values.yaml":
            raise OSError(errno.ENOSPC, "No space left on device", str(path))

    monkeypatch.setattr(Path, "write_bytes", write_bytes)
    done = dra("manifests", str(tmp_path))
    assert done.status == 2
    assert "values.yaml: No space left on device" in done.err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_wheel_writes_the_same_as_the_checkout_and_the_folder_can_be_installed(tmp_path):
    assert dra("manifests", str(tmp_path / "first")).status == 0
    expected = content(tmp_path / "first")
    for name in ("cpus_driver/nri_pb2.py", ".gitignore", "Makefile", "tests/test_cpus.py"):
        assert f"examples/cpus/{name}" in expected
    for left_by_a_run in (".venv", "dragoman"):
        (tmp_path / "first/examples/cpus" / left_by_a_run).mkdir()
        (tmp_path / "first/examples/cpus" / left_by_a_run / "README.md").touch()
    installed = installed_package.install(str(tmp_path / "first"), tmp_path / "venv")
    subprocess.run([installed, "manifests", tmp_path / "second"], check=True, capture_output=True)
    assert content(tmp_path / "second") == expected
