"""After a failed ``eval "$(dra sandbox up)"``, the shell no longer points to the user's cluster."""

import os
import socket
import subprocess
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox, folder_of, remove
from dra_testing.programs.command_line import dra


@pytest.fixture
def shell_after(short_path, monkeypatch):
    """Runs a command that fails; returns KUBECONFIG and the node of a shell that evaluates it."""
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))

    def evaluate(command):
        printed = dra(*command.split())
        assert printed.status == 2
        assert printed.err.startswith("dra: ")
        script = printed.out + 'echo "$KUBECONFIG" "$DRA_DRIVER_NODE_NAME"'
        variables = {"KUBECONFIG": "production"}
        return subprocess.check_output(["/bin/sh", "-c", script], env=variables, text=True).split()

    return evaluate


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("sandbox up --evcit", "main"),
        ("sandbox up --evcit --name mine", "mine"),
        ("sandbox up --name=mine --port=http", "mine"),
        ("sandbox up --name=mine --node=Not_Valid", "mine"),
        ("sandbox up --feature-gates=Unknown=true", "main"),
        ("sandbox up --name=a --name=b", "b"),
        ("sandbox up --name", "main"),
        ("sandbox --name=mine up", "mine"),
        ("--name mine sandbox up", "mine"),
    ],
)
def test_after_a_wrong_flag_the_shell_points_to_the_sandbox(shell_after, command, name):
    assert shell_after(command) == [str(folder_of(name) / "kubeconfig")]


def test_after_an_invalid_name_it_points_to_no_cluster(shell_after):
    assert shell_after("sandbox up --name=$(Id)") == [os.devnull]


def test_it_never_points_into_the_folder_of_another_user(shell_after, monkeypatch):
    monkeypatch.setattr(os, "getuid", lambda: os.geteuid() + 1)
    try:
        assert shell_after("sandbox up") == [os.devnull]
    finally:
        folder_of("main").parent.rmdir()


def test_other_commands_print_no_settings(shell_after):
    assert shell_after("sandbox down --name up --wrong") == ["production"]


@pytest.mark.slow
def test_a_port_is_taken(shell_after):
    try:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            shell = shell_after(f"sandbox up --port={taken.getsockname()[1]}")
        assert shell == [str(folder_of("main") / "kubeconfig")]
    finally:
        remove(folder_of("main"))


def test_the_shell_gets_all_settings_of_a_sandbox_that_is_already_running(shell_after):
    with Sandbox.start(nodes=("first",)) as running:
        assert shell_after("sandbox up") == [str(running.kubeconfig), "first"]
