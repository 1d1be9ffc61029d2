"""``dra new-driver``: writes the project of a driver, from the files in ``outputs``."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import click

from dra_cli import terminal
from dra_cli.outputs import install_origin, new_folder, source_files
from dra_core import __version__, names
from dra_core.errors import InvalidValue
from dra_service import help_pages

_TEMPLATES: Final = Path(__file__).parents[1] / "outputs" / "driver_project"
#: The longest project name. It leaves room for the suffixes that Helm and the chart add.
_NAME_MAX: Final = 32
#: Reserved project names. For example, "dra" would clash with the package dra_driver, and the chart
#: treats the profile "host" specially.
_TAKEN: Final = ("dra", "dragoman", "host")


@click.command("new-driver", cls=help_pages.Command)
@click.argument("name")
@click.option(
    "--driver-name",
    metavar="DOMAIN",
    help="Give the driver this name in Kubernetes. Use a domain that you own.  [default: "
    "NAME.example.com]",
)
@click.option(
    "--directory",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Create the project in this directory, which must be new or empty.  [default: NAME]",
)
def new_driver(name: str, driver_name: str | None, directory: Path | None) -> None:
    """Create a new driver project.

    The project contains a Python driver with simulated devices, tests that need no cluster, a
    Dockerfile, and values for dragoman's Helm chart. Its README.md explains the next steps. NAME
    consists of lower-case letters, digits and hyphens, and starts with a letter.

    Examples:
      # Create a project in ./acme, and run its driver in a kind cluster
      dra new-driver acme
      make -C acme kind

      # Choose the driver's name in Kubernetes and the project's directory
      dra new-driver fpga --driver-name fpga.example.org --directory fpga-driver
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
    placeholders = {
        "NAME": name,
        "DRIVER": driver,
        "PACKAGE": f"{name.replace('-', '_')}_driver",
        "CLASS": f"{name.title().replace('-', '')}Driver",
        "VARIABLE": name.upper().replace("-", "_"),
        "VERSION": __version__,
        "ORIGIN": install_origin.origin(),
    }
    files = _render_project(placeholders)
    if source_files.is_available():  # otherwise the project's Makefile fetches it
        files |= {f"dragoman/{path}": content for path, content in source_files.files().items()}
    new_folder.write(folder, files, option="--directory")
    terminal.lines(
        [
            f"Wrote the driver {driver} to {folder}. Next:",
            "",
            f"    cd {shlex.quote(str(folder))}",
            "    make kind",
            "",
            "This runs the driver in a kind cluster. Run it again after each edit.",
            "The tests need neither Docker nor a cluster. Where dragoman is installed, run:",
            "",
            "    pip install -e '.[test]' && python -m pytest",
            "",
            "To use another environment, for example after uv tool install, see README.md.",
            "",
            *_about_origin(placeholders["ORIGIN"]),
        ]
    )


def _about_origin(origin: str) -> list[str]:
    """Returns lines that say from where others will install dragoman.

    The URL is shown because its path may contain an access token, which only the user can
    recognize.
    """
    if not urlsplit(origin).netloc:
        return [
            "dragoman was not installed from a URL that others can reach. Before you share",
            "the project, set origin in its pyproject.toml to the URL of a wheel, or to git+URL.",
        ]
    return [
        f"pyproject.toml tells others to install dragoman from {origin}",
        "If that path has a token, remove it there before you commit.",
    ]


def _render_project(placeholders: dict[str, str]) -> dict[str, bytes]:
    """Fills in the templates, and returns the content of each file by its path."""
    files = {}
    for template in sorted(_TEMPLATES.rglob("*.in")):
        path = template.relative_to(_TEMPLATES).as_posix().removesuffix(".in")
        path = path.replace("dot-", ".").replace("package/", f"{placeholders['PACKAGE']}/")
        text = re.sub(
            r"@([A-Z]+)@", lambda match: placeholders[match[1]], template.read_text("utf-8")
        )
        files[path] = text.encode()
    return files
