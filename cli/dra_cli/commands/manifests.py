"""``dra manifests``: copies out the files needed to install dragoman without a git checkout."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from dra_cli import terminal
from dra_cli.outputs import new_folder, source_files
from dra_core import __version__
from dra_service import help_pages


@click.command(cls=help_pages.Command)
@click.argument("directory", type=click.Path(path_type=Path), default="dragoman")
def manifests(directory: Path) -> None:
    """Copy the Helm chart, the examples and the Dockerfile to a directory.

    Use this command to install dragoman without a git checkout. DIRECTORY defaults to "dragoman",
    and must be new or empty. It also receives the Kustomize overlays, the repair recipes, the files
    for kind, four example drivers, the source of the image, and the manual. The manual's commands
    work there as they do in a checkout.

    Examples:
      # Create a kind cluster with simulated devices
      dra manifests
      make -C dragoman kind-up

      # Copy the files to another directory
      dra manifests vendor/dragoman
    """
    new_folder.write(directory, source_files.files(), option="DIRECTORY")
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
