"""Variables of the user's shell do not choose what make deletes."""

import subprocess

import pytest

from testcluster.repository import REPOSITORY


def make(folder, *words, **variables):
    command = ["make", "-f", REPOSITORY / "Makefile", "-I", REPOSITORY, *words]
    environment = {"PATH": "/usr/bin:/bin", **variables}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True)


def test_clean_deletes_another_environment_only_if_the_command_line_names_it(tmp_path):
    (tmp_path / ".venv").mkdir()
    (tmp_path / "mine").mkdir()
    make(tmp_path, "clean", VENV="mine")
    assert [path.name for path in tmp_path.iterdir()] == ["mine"]

    make(tmp_path, "clean", "VENV=mine")
    assert not (tmp_path / "mine").exists()


@pytest.mark.parametrize("target", ["demo", "kind-demo"])
def test_a_demo_does_not_use_the_environment_of_the_shell(target):
    assert "/mine" not in make(REPOSITORY, "--dry-run", target, VENV="/mine")


def test_only_the_command_line_removes_all_test_clusters():
    assert "--all" not in make(REPOSITORY, "--dry-run", "cluster-down", ALL="1")
    assert "--all" in make(REPOSITORY, "--dry-run", "cluster-down", "ALL=1")
