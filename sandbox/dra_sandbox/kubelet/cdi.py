"""The changes that CDI devices make to a container."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import yaml

from dra_core.errors import InvalidValue

#: Parsers by file suffix. The YAML parser could read JSON, too, but is a hundred times slower.
_READERS: Final[Mapping[str, Callable[[bytes], Any]]] = {
    ".json": json.loads,
    ".yaml": yaml.safe_load,
}


def edits(folders: Sequence[Path], ids: Iterable[str]) -> list[Mapping[str, Any]]:
    """Returns the ``containerEdits`` of the CDI devices in ``ids``, and those of their specs.

    If several folders define a device, the last one wins. Raises InvalidValue if none does.
    """
    specs = [spec for folder in folders for spec in _specs(folder)]
    changes: list[Mapping[str, Any]] = []
    used: list[Mapping[str, Any]] = []
    for wanted in ids:
        kind, _, name = wanted.partition("=")
        found = [
            (spec, device)
            for spec in specs
            for device in spec.get("devices") or []
            if spec.get("kind") == kind and device.get("name") == name
        ]
        if not found:
            places = ", ".join(map(str, folders))
            raise InvalidValue(f"unresolvable CDI devices {wanted}: not found in {places}")
        spec, device = found[-1]
        if spec not in used:
            used.append(spec)
            changes.append(spec.get("containerEdits") or {})
        changes.append(device.get("containerEdits") or {})
    return changes


def describe(changes: Iterable[Mapping[str, Any]]) -> list[str]:
    """Returns a line for each change to a container."""
    return list(dict.fromkeys(line for found in changes for line in _lines(found)))


def _specs(folder: Path) -> Iterator[Mapping[str, Any]]:
    for path in sorted(folder.glob("*")):  # empty if the folder is missing
        read = _READERS.get(path.suffix)
        if read is not None:
            try:
                spec = read(path.read_bytes())
            except (OSError, ValueError, yaml.YAMLError):
                continue  # container runtimes ignore unreadable files, too
            if isinstance(spec, dict):
                yield spec


def _lines(found: Mapping[str, Any]) -> Iterator[str]:
    for variable in found.get("env") or []:
        yield f"env {variable}"
    for node in found.get("deviceNodes") or []:
        numbers = f" ({node['type']} {node['major']}:{node['minor']})" if "major" in node else ""
        yield f"device {node['path']}{numbers}"
    for mount in found.get("mounts") or []:
        yield f"mount {mount['containerPath']} from {mount['hostPath']}"
    for hook in found.get("hooks") or []:
        yield f"hook {hook['hookName']} {' '.join(hook.get('args') or [hook['path']])}"
    for group in found.get("additionalGids") or []:
        yield f"group {group}"
