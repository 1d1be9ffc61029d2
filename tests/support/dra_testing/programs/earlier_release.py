"""Runs the programs of an earlier commit with this environment's packages."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from testcluster.repository import REPOSITORY

#: The commit of each release, oldest first. The first four are known by their commits alone.
RELEASES = {
    "1037c30": "1037c30",
    "143b76f": "143b76f",
    "338e6bd": "338e6bd",
    "f5fa9a2": "f5fa9a2",
    "0.2.0": "9d686d99",
    "0.3.0": "7859325",
    "0.4.0": "e11b706e",
    "0.5.0": "fc87c479",
    "0.6.0": "4c61a8f9",
    "0.7.0": "367f2345",
    "0.8.0": "306b2611",
    "0.9.0": "9d7f3af3",
    "0.10.0": "97f4f445",
    "0.11.0": "b5ce384c",
    "0.12.0": "415275e2",
    "0.13.0": "061800f1",
    "0.14.0": "8bd2ce7f",
    "0.15.0": "c6d8c0bc",
    "0.16.0": "1838eb98",
}
FIRST = RELEASES["1037c30"]
#: The release to which users can roll back.
PREVIOUS = list(RELEASES)[-1]
#: The commit to compare with: `make bench AGAINST=…`.
COMMIT = os.environ.get("AGAINST", "")
_SOURCES = ("cli", "core", "driver", "operator", "protos", "sandbox", "service")
#: The image has no rich, which structlog would import.
_RUN = (
    "import runpy, sys; sys.modules['rich'] = None; sys.path[:0] = {paths!r}; "
    "runpy.run_module({module!r}, run_name='__main__')"
)


def since(release):
    """Returns a release and all later ones."""
    releases = list(RELEASES)
    return releases[releases.index(release) :]


def unpack(folder):
    """Returns the root of the earlier source tree, which is written into ``folder``."""
    archive = subprocess.check_output(["git", "-C", REPOSITORY, "archive", COMMIT, *_SOURCES])
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    subprocess.run([sys.executable, "-m", "compileall", "-q", folder], check=True)
    return Path(folder)


def is_in_history(commit):
    if not shutil.which("git"):
        return False
    command = ["git", "cat-file", "-e", commit]
    return subprocess.run(command, cwd=REPOSITORY, capture_output=True, check=False).returncode == 0


def unpack_or_skip(release, folder):
    """Writes the tree of a release or a commit into ``folder``. Without that, the test skips."""
    commit = RELEASES.get(release, release)
    if not is_in_history(commit):
        pytest.skip(f"needs commit {commit} in the history; run git fetch --unshallow")
    archive = subprocess.run(
        ["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=True
    )
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)


def program(root, module):
    """The command that runs a module of the source tree at ``root``."""
    paths = [str(root / name) for name in _SOURCES]
    return sys.executable, "-c", _RUN.format(paths=paths, module=module)
