"""First steps: ``make venv`` with and without ensurepip, and the documented ``pip install``."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from testcluster.repository import REPOSITORY

pytestmark = pytest.mark.slow

PYTHON = Path(sys.base_prefix) / "bin" / "python3"
#: Like Debian's python3 without the package python3-venv, which leaves an incomplete environment.
WITHOUT_ENSUREPIP = f"""#!/bin/sh
case "$*" in
  *ensurepip*) exit 1 ;;
  "-m venv "*) {PYTHON} "$@" --without-pip; exit 1 ;;
  *) exec {PYTHON} "$@" ;;
esac
"""
PROJECT = """\
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
[project]
name = "x"
version = "1"
"""
#: Builds an empty wheel, so that nothing is downloaded.
BACKEND = """\
import pathlib, zipfile

def build_editable(folder, config_settings=None, metadata_directory=None):
    with zipfile.ZipFile(pathlib.Path(folder) / "x-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("x-1.dist-info/METADATA", "Metadata-Version: 2.1\\nName: x\\nVersion: 1\\n")
        tag = "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n"
        wheel.writestr("x-1.dist-info/WHEEL", tag)
        wheel.writestr("x-1.dist-info/RECORD", "")
    return "x-1-py3-none-any.whl"
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "requirements").mkdir()
    (tmp_path / "requirements" / "dev.txt").write_text("")
    (tmp_path / "requirements" / "run.txt").write_text("")
    (tmp_path / "requirements" / "pip.txt").write_text("")
    (tmp_path / "tools").symlink_to(REPOSITORY / "tools")
    (tmp_path / "pyproject.toml").write_text(PROJECT)
    (tmp_path / "backend.py").write_text(BACKEND)
    return tmp_path


def make_venv(
    project: Path, python: Path, target: str = "venv"
) -> subprocess.CompletedProcess[str]:
    command = ["make", "-f", str(REPOSITORY / "Makefile"), target, f"PYTHON={python}"]
    environment = {**os.environ, "PIP_NO_INDEX": "1"}
    return subprocess.run(
        command, cwd=project, env=environment, capture_output=True, text=True, check=False
    )


def test_the_error_names_the_missing_package_and_no_environment_is_left(project: Path) -> None:
    debian = project / "python3"
    debian.write_text(WITHOUT_ENSUREPIP)
    debian.chmod(0o755)
    done = make_venv(project, debian)
    assert done.returncode != 0
    assert "apt install python3-venv" in done.stderr
    assert not (project / ".venv").exists()


@pytest.mark.parametrize("left", ["without pip", "without its Python", "of an older Python"])
def test_an_incomplete_environment_is_replaced(project: Path, left: str) -> None:
    venv = project / ".venv"
    subprocess.run([PYTHON, "-m", "venv", "--without-pip", venv], check=True)
    if left == "without its Python":  # as after an upgrade of the system
        for name in ("python", "python3"):
            (venv / "bin" / name).unlink()
            (venv / "bin" / name).symlink_to("/nowhere/python3")
    if left == "of an older Python":  # python3 is a newer version now, and finds no packages
        next(venv.glob("lib/python3.*")).rename(venv / "lib" / "python3.0")
    if left != "without pip":
        (venv / ".runs").touch()
        (venv / ".installed").touch()
    done = make_venv(project, PYTHON)
    assert done.returncode == 0, done.stderr
    subprocess.run([venv / "bin" / "python", "-m", "pip", "--version"], check=True)
    assert make_venv(project, PYTHON).stdout.count("setting up") == 0, "it is complete"


def test_the_package_is_installed_again_when_its_version_changes(project):
    version = project / "core" / "dra_core" / "__init__.py"
    version.parent.mkdir(parents=True)
    version.write_text('__version__ = "1"\n')
    assert make_venv(project, PYTHON).returncode == 0

    version.write_text('__version__ = "2"\n')
    backend = BACKEND.replace("x-1", "x-2").replace("x\\nVersion: 1", "x\\nVersion: 2")
    (project / "backend.py").write_text(backend)
    assert make_venv(project, PYTHON).returncode == 0
    installed = project.glob(".venv/lib/*/site-packages/x-*.dist-info")
    assert [path.name for path in installed] == ["x-2.dist-info"]


def test_a_missing_wheel_gives_one_line_whose_advice_works(project: Path) -> None:
    (project / "compiled-1.0.tar.gz").touch()
    pins = project / "requirements" / "dev.txt"
    pins.write_text(f"--find-links {project}\ncompiled==1.0 --hash=sha256:{'0' * 64}\n")
    assert make_venv(project, PYTHON, "venv-run").returncode == 0, "demos need no tools of tests"

    done = make_venv(project, PYTHON)
    assert done.returncode != 0
    (line,) = (line for line in done.stderr.splitlines() if not line.startswith("make"))
    assert re.match(r"pip finds no wheel of compiled==1.0 for Python 3.* PYTHON=", line)

    other = project / "python3.99"
    other.write_text("#!/bin/sh\necho 3.99 $*\n")
    other.chmod(0o755)
    assert "3.99 -m venv --clear" in make_venv(project, other).stdout


@pytest.mark.parametrize("pages", ["README.md", "docs/*/*.md"])
def test_the_documented_pip_commands_need_no_release(pages: str) -> None:
    text = "".join(page.read_text() for page in REPOSITORY.glob(pages))
    text = text.replace("pip install SOURCE", "pip install .")
    # With -e, a page installs the project that `dra new-driver` has written.
    wanted = re.findall(r"pip install (?!-e |pytest\b)'?([^'`\s]+)", text)
    offline = ["--no-index", "--no-deps", "--no-build-isolation", "--ignore-installed"]
    command = [sys.executable, "-m", "pip", "install", "--dry-run", *offline]
    assert wanted
    for name in wanted:
        done = subprocess.run(
            [*command, name], cwd=REPOSITORY, capture_output=True, text=True, check=False
        )
        assert "Would install dragoman" in done.stdout, done.stderr
