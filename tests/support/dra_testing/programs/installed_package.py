"""Installs dragoman outside its checkout, as a user does, with the dependencies of the tests."""

import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

from testcluster.repository import REPOSITORY


def _run(*command, cwd=None):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"


def _build(target: str, folder: Path) -> Path:
    _run(sys.executable, "-m", "hatchling", "build", "-t", target, "-d", folder, cwd=REPOSITORY)
    (built,) = folder.iterdir()
    return built


def wheel(folder: Path) -> str:
    return str(_build("wheel", folder))


def git_url(folder: Path) -> str:
    """Of a new repository with the files of this checkout, also those that are not committed."""
    _run("tar", "--strip-components=1", "-xf", _build("sdist", folder), cwd=folder)
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@example.com")
    for words in (("init",), ("add", "."), ("commit", "--no-gpg-sign", "--message=all")):
        _run(*git, *words, cwd=folder)
    return f"git+{folder.as_uri()}"


def install(origin: str, folder: Path) -> Path:
    """Makes a virtual environment in ``folder``, and returns its ``dra``."""
    venv.create(folder, symlinks=True)
    (packages,) = folder.glob("lib/*/site-packages")
    # Python does not read the .pth files in there, so it does not find the checkout.
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    offline = ("--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir")
    pip = (folder / "bin" / "python", "-m", "pip", "install", "--no-compile", "--ignore-installed")
    _run(*pip, *offline, origin)
    return folder / "bin" / "dra"
