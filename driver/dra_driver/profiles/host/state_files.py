"""Reads the JSON files in which the profile keeps its state."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from dra_driver import api


class NewerFile(api.DraError):
    """A later release has written the file, so it must be neither used nor changed."""


def read(path: Path, known_version: int) -> Any:
    """Returns a file's JSON content, or None if it is missing or damaged. Raises NewerFile."""
    try:
        content = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return None
    version = content.get("version") if isinstance(content, dict) else None
    if isinstance(version, int) and version > known_version:
        raise NewerFile(
            f"{path} has version {version}, but this driver knows only version {known_version} and "
            "leaves it untouched; upgrade the driver again, or delete the file"
        )
    return content
