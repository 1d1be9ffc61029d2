"""Demo, sandbox and test kit on an emulated macOS: no /proc, no unshare, and a long TMPDIR."""

import os
import shutil
import subprocess
import sys

import pytest

from dra_testing.programs.command_line import dra
from testcluster.repository import REPOSITORY

WITH_A_MOUNT = """
from dra_driver import api
from dra_sandbox.conformance import Conformance
from acme_driver import AcmeDriver

class Mounting(AcmeDriver):
    def edits(self, claim, result):
        return api.ContainerEdits(mounts=(api.Mount("/usr", "/acme"),))

class TestMounting(Conformance):
    PROFILE = Mounting
"""

WAIT = """
import subprocess, sys, time
from dra_sandbox.timeouts import IdleTimeout

with subprocess.Popen(["sh", "-c", "echo; " + sys.argv[1]], stdout=subprocess.PIPE) as program:
    try:
        program.stdout.readline()
        timeout = IdleTimeout(1, lambda: [program.pid])
        time.sleep(1.1)
        print("expired" if timeout.has_expired() else "waiting")
    finally:
        program.kill()
"""


@pytest.fixture
def on_macos(tmp_path):
    temporary = tmp_path / "var/folders/zz/zyxvpxvq6csfxvn_n0000000000000/T"
    temporary.mkdir(parents=True)
    variables = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    variables |= {"TMPDIR": str(temporary), "PYTHONPATH": str(REPOSITORY / "tests/support/macos")}

    def run(*words, folder=tmp_path, status=0, **more):
        command = [sys.executable, "-m", *words]
        done = subprocess.run(
            command, cwd=folder, env=variables | more, capture_output=True, text=True, check=False
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


@pytest.mark.slow
def test_the_demo_completes(on_macos):
    assert "Demo completed" in on_macos("dra_cli", "demo")


@pytest.mark.skipif(not shutil.which("ps"), reason="needs ps")
@pytest.mark.parametrize(
    ("script", "result"), [("while :; do :; done", "waiting"), ("exec sleep 60", "expired")]
)
def test_only_idle_time_counts_against_a_timeout(script, result, on_macos, tmp_path):
    (tmp_path / "wait.py").write_text(WAIT)
    assert on_macos("wait", script, PYTHONSAFEPATH="").strip() == result


@pytest.mark.slow
def test_a_program_that_exits_ends_the_demo_with_its_last_lines(on_macos):
    without = "--without=driver", "--without=fabric"
    printed = on_macos("dra_cli", "demo", *without, status=1, DRA_OPERATOR_LOG_LEVEL="loud")
    assert "operator has exited with status 2" in printed
    assert "'loud'" in printed


@pytest.mark.slow
def test_a_new_driver_passes_and_no_check_of_mounts_does(on_macos, tmp_path):
    project = tmp_path / "acme"
    assert dra("new-driver", "acme", f"--directory={project}").status == 0
    (project / "tests" / "test_variant.py").write_text(WITH_A_MOUNT)
    printed = on_macos("pytest", "-qrs", "-k", "not Mounting or leaves_nothing", folder=project)
    assert "26 passed, 5 skipped" in printed
    assert "unprepare does not apply: the mounts of a claim can be checked only on Linux" in printed
