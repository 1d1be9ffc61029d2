"""Fixtures that leave out waits which are not the subject of a test."""

import os
import subprocess
import types
from unittest import mock

import pytest

from dra_testing.programs import forks


@pytest.fixture
def doctor_without_pause(monkeypatch):
    """``dra doctor`` repeats its checks at once, which is enough for a cluster that is at rest."""
    monkeypatch.setattr("dra_cli.commands.doctor._PAUSE", 0)


@pytest.fixture(scope="session", autouse=True)
def forked_sandboxes():
    """Forks each sandbox instead of starting an interpreter, except in the sandbox's own tests."""

    def popen(command, **options):
        tests_the_sandbox = "contract/sandbox/" in os.environ.get("PYTEST_CURRENT_TEST", "")
        if command[1:3] == ["-m", "dra_sandbox"] and not tests_the_sandbox:
            return forks.popen(command, **options)
        return subprocess.Popen(command, **options)

    replacement = types.SimpleNamespace(Popen=popen, STDOUT=subprocess.STDOUT)
    with mock.patch("dra_sandbox.processes.subprocess", replacement):
        yield
