"""``dra new-driver``: writes the project of a driver, from the files in ``outputs``."""

from __future__ import annotations

import contextlib
import importlib.metadata
import json
import re
import shlex
import shutil
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit
from urllib.request import url2pathname

import click

from dra_cli import terminal
from dra_core import names
from dra_core.errors import InvalidValue, StorageError

_TEMPLATES: Final = Path(__file__).parents[1] / "outputs" / "driver_project"
#: Leaves room for the endings of the names that Helm and the chart make of it.
_NAME_MAX: Final = 32
#: The package dra_driver exists, and the chart treats the profile host in its own way.
_TAKEN: Final = ("dra", "dragoman", "host")


@click.command("new-driver")
@click.argument("name")
@click.option(
    "--driver-name",
    metavar="DOMAIN",
    help="Name of the driver in Kubernetes, in a domain of yours.  [default: NAME.example.com]",
)
@click.option(
    "--directory",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Folder of the project; it must be new or empty.  [default: NAME]",
)
def new_driver(name: str, driver_name: str | None, directory: Path | None) -> None:
    """Write the project of a new DRA driver.

    It has a driver with simulated devices, tests that need no cluster, a Dockerfile, and values for
    the Helm chart of dragoman.
    """
    if len(name) > _NAME_MAX or not re.fullmatch(r"[a-z][a-z0-9]*(-[a-z0-9]+)*", name):
        raise InvalidValue(
            f"name {name!r} is not valid: use at most {_NAME_MAX} of a-z, 0-9 and '-', with a "
            "letter first, e.g. 'acme'; set a domain with --driver-name"
        )
    if name in _TAKEN:
        raise InvalidValue(f"name {name!r} is taken by dragoman; choose another one")
    driver = names.check_driver_name(f"{name}.example.com" if driver_name is None else driver_name)
    if "." not in driver:
        raise InvalidValue(f"--driver-name {driver!r} has no domain; use e.g. {driver}.example.com")
    folder = directory or Path(name)
    words = {
        "NAME": name,
        "DRIVER": driver,
        "PACKAGE": f"{name.replace('-', '_')}_driver",
        "CLASS": f"{name.title().replace('-', '')}Driver",
        "VARIABLE": name.upper().replace("-", "_"),
    }
    try:
        if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise InvalidValue(f"{folder} exists and is not empty; choose another --directory")
        _write(folder, words)
        has_wheel = _copy_wheel(folder / "wheels")
    except OSError as error:
        raise StorageError(f"cannot write {error.filename or folder}: {error.strerror}") from error
    terminal.lines([f"Wrote the driver {driver} to {folder}. Next:", ""])
    terminal.line(f"    cd {shlex.quote(str(folder))} && pip install -e '.[test]' && pytest")
    if not has_wheel:
        wheels = folder / "wheels"
        terminal.lines(["", f"To build its image, put the wheel of dragoman into {wheels}."])


def _write(folder: Path, words: dict[str, str]) -> None:
    for template in sorted(_TEMPLATES.rglob("*.in")):
        path = template.relative_to(_TEMPLATES).as_posix().removesuffix(".in")
        target = folder / path.replace("dot-", ".").replace("package/", f"{words['PACKAGE']}/")
        target.parent.mkdir(parents=True, exist_ok=True)
        text = re.sub(r"@([A-Z]+)@", lambda found: words[found[1]], template.read_text("utf-8"))
        target.write_text(text, "utf-8", newline="\n")


def _copy_wheel(folder: Path) -> bool:
    """Copy the wheel from which dragoman was installed, if that file still exists."""
    folder.mkdir()
    with contextlib.suppress(importlib.metadata.PackageNotFoundError, ValueError):
        origin = importlib.metadata.distribution("dragoman").read_text("direct_url.json")
        url = urlsplit(json.loads(origin or "{}").get("url", ""))
        wheel = Path(url2pathname(url.path))
        if url.scheme == "file" and wheel.suffix == ".whl" and wheel.is_file():
            shutil.copyfile(wheel, folder / wheel.name)
            return True
    return False
