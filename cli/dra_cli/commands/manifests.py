"""``dra manifests``: writes what puts dragoman into a cluster, without a checkout."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from dra_cli import terminal
from dra_cli.outputs import new_folder, own_source
from dra_core import __version__


@click.command()
@click.argument("directory", type=click.Path(path_type=Path), default="dragoman")
def manifests(directory: Path) -> None:
    """Write the chart, examples and Dockerfile to a folder.

    DIRECTORY must be new or empty; the default is dragoman. It also gets the overlays, the recipes
    for repair, the files for kind, three example drivers, the source from which the image is built,
    and the manual. Its commands work there as in a checkout.
    """
    new_folder.write(directory, own_source.files(), option="DIRECTORY")
    terminal.lines(
        [
            f"Wrote the manifests and the source of dragoman {__version__} to {directory}. Next:",
            "",
            f"    cd {shlex.quote(str(directory))}",
            "    make kind-up",
            "",
            "That gives you a cluster in kind, with simulated devices. For your own cluster, run",
            "make install REGISTRY=… instead. The manual begins with README.md.",
            "Without Docker, follow docs/start/getting-started.md.",
        ]
    )
