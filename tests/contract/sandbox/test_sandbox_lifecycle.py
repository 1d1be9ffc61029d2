"""Starting and stopping a sandbox."""

from __future__ import annotations

import os
import signal
import socket
import sys
import tempfile
from pathlib import Path

import pytest

from dra_core.errors import InvalidValue
from dra_sandbox import processes, sandbox
from dra_sandbox.sandbox import Sandbox, SandboxFailed, folder_of
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY


def test_a_second_start_leaves_the_running_sandbox_alone(
    short_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("twice", nodes=()) as first:
        with pytest.raises(InvalidValue, match="sandbox 'twice' is already running"):
            Sandbox.start("twice")
        found = Sandbox.find("twice")
        assert found is not None
        assert found.url == first.url
    assert Sandbox.find("twice") is None


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [["n"], []])
def test_down_tells_a_shell_that_names_the_sandbox_how_to_leave_it(nodes, short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("mine", nodes=nodes) as started:
        monkeypatch.setenv("KUBECONFIG", str(started.kubeconfig))
        done = dra("sandbox", "down", "--name=mine")
        assert done.status == 0
    assert "run: unset KUBECONFIG DRA_DRIVER_NODE_NAME " in done.err


def test_down_stops_the_programs_of_a_sandbox_that_was_killed(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start(nodes=(), keep=True) as killed:
        program = killed.run_program("program", ["sleep", "600"])
        os.kill(processes.running(killed.folder)["sandbox"], signal.SIGKILL)
        wait_for("it has ended", lambda: Sandbox.find() is None)

        assert dra("sandbox", "down").status == 0
        assert program.wait(5) == -signal.SIGTERM
        assert not killed.folder.exists()


@pytest.fixture
def starting(short_path, monkeypatch):
    """The process of a sandbox that is not ready yet."""
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    folder_of("main").mkdir(parents=True)
    with processes.launch(folder_of("main"), "sandbox", ["sleep", "600"]) as process:
        yield process
        process.kill()


def test_down_stops_a_sandbox_that_is_still_starting(starting):
    assert dra("sandbox", "down").out == "sandbox 'main' stopped\n"
    assert starting.wait(5) == -signal.SIGTERM


def test_down_signals_no_process_whose_pid_file_is_not_locked(starting):
    folder_of("old").mkdir()
    (folder_of("old") / "sandbox.pid").write_text(str(starting.pid))
    assert dra("sandbox", "down", "--name=old").status == 0
    assert starting.poll() is None
    assert not folder_of("old").exists()


def test_down_signals_nothing_that_another_users_folder_names(starting, monkeypatch):
    folder = folder_of("main")
    monkeypatch.setattr(sandbox, "folder_of", lambda _: folder)
    monkeypatch.setattr(os, "getuid", lambda: os.geteuid() + 1)
    assert "belongs to another user" in dra("sandbox", "down").err
    assert starting.poll() is None


def test_down_leaves_a_folder_that_no_sandbox_has_created(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    folder_of("main").mkdir(parents=True)
    assert dra("sandbox", "down").out == "sandbox 'main' is not running\n"
    assert folder_of("main").exists()


@pytest.mark.parametrize(("name", "flags"), [("main", ""), ("mine", " --name mine")])
def test_status_says_how_to_start_that_sandbox(name, flags, short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    done = dra("sandbox", "status", f"--name={name}")
    assert done.status == 1
    assert done.out.endswith(f"start it with: dra sandbox up{flags}\n")


def test_without_a_dependency_it_says_how_to_install_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "grpc", None)
    with pytest.raises(SandboxFailed, match=r"'grpc' is missing.*pip install \.$"):
        Sandbox.start("incomplete")


def test_a_node_that_could_not_register_is_refused() -> None:
    with (
        pytest.raises(InvalidValue, match="'Node_1' is not valid"),
        Sandbox.start("misnamed", nodes=["Node_1"]),
    ):
        pass


def test_a_failed_start_reports_its_cause_and_leaves_no_files() -> None:
    with socket.create_server(("127.0.0.1", 0)) as used:
        port = used.getsockname()[1]
        with pytest.raises(SandboxFailed, match=r"(?i)address already in use"):
            Sandbox.start(f"port{port}", port=port)
    assert not folder_of(f"port{port}").exists()


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("exec sleep 600", r"timed out after \d+ s"),
        ("while :; do :; done", r"timed out after [1-9]\d* s"),  # it got more time
        ("kill -9 $$", "it was killed by signal 9"),
        ("exit 3", "it exited with status 3"),
    ],
)
@pytest.mark.slow(keep=1)
def test_a_start_that_fails_silently_says_how(script, reason, short_path, monkeypatch) -> None:
    python = short_path / "python"
    python.write_text(f"#!/bin/sh\n{script}\n")
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    if "timed out" in reason:
        monkeypatch.setattr(sandbox, "_READY_TIMEOUT", 0.1)
    with pytest.raises(SandboxFailed, match=f"did not start: {reason}: no output"):
        Sandbox.start("silent")


@pytest.mark.parametrize(
    "name", ["devicemaintenance.yaml", "devicerepairpolicy.yaml", "devicerepair.yaml"]
)
def test_its_definitions_are_those_of_the_manifests(name) -> None:
    """It is a copy, since some checkouts turn a symbolic link into a file with its path."""
    root = REPOSITORY
    shipped = root / "manifests/chart/files" / name
    assert (root / "sandbox/dra_sandbox" / name).read_text() == shipped.read_text()
