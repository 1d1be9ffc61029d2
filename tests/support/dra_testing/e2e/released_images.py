"""Builds the container image of an earlier release with that release's own tool."""

import os
import subprocess
import sys
from pathlib import Path

from testcluster import paths


def released_image(source, release, tool="tools:dra_image"):
    """Returns the OCI archive for the tree in ``source``. ``tool`` is its FOLDER:MODULE."""
    # A cache of its own, since the tool removes what it finds outdated.
    cache = paths.cache() / "releases" / release
    (cache / "images").mkdir(parents=True, exist_ok=True)
    for base in paths.cache().glob("images/base-*.tar"):
        if not (link := cache / "images" / base.name).exists():
            link.hardlink_to(base)
    folder, _, module = tool.partition(":")
    variables = {"PYTHONPATH": str(source / folder), "DRAGOMAN_CACHE": str(cache)}
    command = [sys.executable, "-m", module, "build"]
    return Path(subprocess.check_output(command, env=os.environ | variables, text=True).strip())
