"""The commands that need no node use nothing of Linux. Windows is simulated."""

import subprocess
import sys

import pytest

from testcluster import kubeconfig
from testcluster.repository import MANIFESTS

EXAMPLES = MANIFESTS / "examples"
#: Libraries choose their ways by the platform when they are imported, so they come first.
PROGRAM = """
import os, signal, socket, sys
import click, kubernetes, re2, structlog, urllib3, yaml
for name in ("fcntl", "grp", "pwd", "resource", "termios"):
    sys.modules[name] = None
for module, names in {
    os: "fork geteuid getuid killpg major minor setsid O_CLOEXEC O_DIRECTORY O_NOFOLLOW",
    signal: "SIGHUP SIGKILL SIGPIPE",
    socket: "AF_NETLINK AF_UNIX TCP_KEEPIDLE TCP_USER_TIMEOUT",
}.items():
    for name in names.split():
        delattr(module, name)
platform, sys.platform = sys.platform, sys.argv[1]
from dra_cli import app
if sys.argv[2] not in ("demo", "state"):
    app.cli.get_command(None, "")  # imports all commands
    sys.platform = platform
sys.exit(app.main(sys.argv[2:]))
"""


def dra(platform, *arguments):
    command = [sys.executable, "-c", PROGRAM, platform, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    ("command", "printed"),
    [
        ("--help", "undrain"),
        ("cel 1+1==2", "type bool"),
        (f"lint {EXAMPLES}", "0 errors"),
        ("host classes -f sets.yaml", "host-fuse"),
        ("devices {}", "0 devices"),
        ("doctor {}", "Kubernetes 1.37"),
        ("explain pod/none {}", "does not exist"),
        ("undrain --node=n {}", "Using context"),
    ],
    ids=lambda value: value.split()[0],
)
def test_a_command_runs_without_linux(embedded_api, tmp_path, monkeypatch, command, printed):
    file = kubeconfig.write(tmp_path / "config", embedded_api.url)
    (tmp_path / "sets.yaml").write_text("sets: {fuse: {enabled: true}}")
    monkeypatch.chdir(tmp_path)
    done = dra("win32", *command.format(f"--kubeconfig={file}").split())
    assert printed in done.stdout + done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("platform", "command"), [("win32", "demo"), ("win32", "state")])
def test_a_command_for_nodes_says_so(platform, command):
    done = dra(platform, command, "x")
    assert (done.returncode, f"dra {command} needs Linux" in done.stderr) == (2, True)
