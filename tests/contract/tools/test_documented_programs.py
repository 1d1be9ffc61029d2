"""The drivers and the attacher that readers copy, taken from the pages themselves."""

import json
import re
import subprocess
import sys

import pytest

from testcluster.repository import REPOSITORY

BINDING = "docs/build/binding.md"
DRIVERS = {
    "my_driver.py": "README.md",
    "card_driver.py": "docs/build/publishing.md",
    "core_driver.py": "docs/build/node-resources.md",
    "health_driver.py": "docs/build/health.md",
}


def save(page, name, folder):
    (code,) = re.findall(rf"(?s)```python\n(# {name}\n.*?)```", (REPOSITORY / page).read_text())
    (folder / name).write_text(code)


def edit(file, old, new):
    assert file.read_text().count(old) == 1
    file.write_text(file.read_text().replace(old, new))


def python(folder, *arguments):
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    for name, page in DRIVERS.items():
        save(page, name, tmp_path)
    return tmp_path


def add_second_device(folder):
    edit(folder / "my_driver.py", "(device,)", '(device, api.Device("dev-1"))')


def passed_checks(folder, name, *flags):
    flags = [*flags, "-o", "json", "--feature-gates=DRANodeAllocatableResources=true"]
    run = python(folder, "-m", "dra_cli", "conformance", *flags, "--", sys.executable, name)
    assert run.returncode == 0, run.stdout + run.stderr
    checks = json.loads(run.stdout)["checks"]
    return {check["check"] for check in checks if check["outcome"] == "passed"}


def test_the_driver_of_the_readme_gives_a_container_two_devices(folder):
    add_second_device(folder)
    passed = passed_checks(folder, "my_driver.py", "--only=two-devices,two-requests")
    assert passed == {"two-devices", "two-requests"}


def test_the_test_of_the_readme_passes(folder):
    save("README.md", "test_prepare.py", folder)
    run = python(folder, "-m", "pytest", "test_prepare.py")
    assert "1 passed" in run.stdout, run.stdout + run.stderr


@pytest.mark.slow
def test_the_sandboxs_example_of_a_test_passes_with_the_files_of_the_readme(folder):
    save("docs/build/sandbox.md", "test_my_driver.py", folder)
    (folder / "manifests").symlink_to(REPOSITORY / "manifests")
    run = python(folder, "-m", "pytest", "test_my_driver.py")
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.slow
@pytest.mark.parametrize("name", DRIVERS)
def test_a_driver_with_several_devices_passes_all_checks(folder, name):
    add_second_device(folder)
    assert "two-devices" in passed_checks(folder, name)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["my_driver.py", "health_driver.py"])
def test_a_driver_with_one_device_passes_all_checks(folder, name):
    assert "prepare" in passed_checks(folder, name)


LISTED = "list(self.fabric.values())"
RENAMED = f"[api.Attachment(a.device._replace(%s), a.node, a.owner) for a in {LISTED}]"
MISTAKES = {
    "wrong pool": (LISTED, RENAMED % "pool='other'"),
    "wrong name": (LISTED, RENAMED % "device='GPU0'"),
    "empty list": (LISTED, "[]"),
    "detaches nothing": ("del self.fabric[device]", "pass"),
    "detaches for anybody": (" and attachment.owner == owner", ""),
    "detaches only once": ("self.fabric.get(device)", "self.fabric[device]"),
}


@pytest.mark.slow
@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_tests_of_the_page_catch_a_wrong_attacher(folder, mistake):
    project = folder / "acme"
    python(folder, "-m", "dra_cli", "new-driver", "acme")
    for name in ("acme_driver/driver.py", "acme_driver/attacher.py", "tests/test_fabric.py"):
        save(BINDING, name, project)
    edit(project / "acme_driver/attacher.py", *MISTAKES[mistake])
    run = python(project, "-m", "pytest", "tests/test_fabric.py", "-k", "is_listed")
    assert run.returncode == pytest.ExitCode.TESTS_FAILED, run.stdout
