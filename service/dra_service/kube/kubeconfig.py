"""Reads kubeconfig files and merges them as kubectl does: the first file that has a key wins.

The ``kubernetes`` package would take the current context of the last file.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import yaml

from dra_core.errors import InvalidValue

#: For each kind of entry, the fields with a path, which is relative to the file of the entry.
_PATHS: Final = {
    "cluster": ("certificate-authority",),
    "context": (),
    "user": ("client-certificate", "client-key", "tokenFile"),
}


@dataclass(slots=True)
class Kubeconfig:
    current_context: str = ""
    #: Clusters, contexts and users by kind and name, with absolute paths.
    entries: dict[str, dict[str, Any]] = field(default_factory=lambda: {k: {} for k in _PATHS})

    def context(self, name: str | None) -> dict[str, str]:
        """Returns a context, for None the current one. Raises LookupError."""
        known = self.entries["context"]
        if name is None and not self.current_context:
            raise LookupError("it has no current context (kubectl config use-context)")
        name = self.current_context if name is None else name
        if name not in known:
            raise LookupError(f"it has no context {name!r} (known: {', '.join(known) or 'none'})")
        return dict(known[name])

    def as_file(self) -> dict[str, Any]:
        """Returns the content of one file that is equal to all merged ones."""
        lists = {
            f"{kind}s": [{"name": name, kind: entry} for name, entry in entries.items()]
            for kind, entries in self.entries.items()
        }
        return {"current-context": self.current_context, **lists}


def load(explicit: Path | None) -> Kubeconfig:
    """Read ``explicit``, else the files of ``$KUBECONFIG``, else ``~/.kube/config``.

    Missing files are skipped, unless all are missing. Raises InvalidValue.
    """
    merged, paths = Kubeconfig(), _paths(explicit)
    for path in [path for path in paths if not _is_missing(path)] or paths:
        try:
            _merge(merged, yaml.safe_load(path.read_bytes()) or {}, path.absolute().parent)
        except OSError as error:
            raise refusal(path, error.strerror) from error
        except (yaml.YAMLError, RecursionError, ValueError) as error:
            raise refusal(path, str(error).strip().splitlines()[0]) from error
    return merged


def refusal(where: object, why: str | None) -> InvalidValue:
    return InvalidValue(
        f"cannot load credentials from {where}: {why}; set --kubeconfig to a valid kubeconfig file"
    )


def _paths(explicit: Path | None) -> list[Path]:
    if explicit is not None:
        return [explicit]
    if not (listed := os.environ.get("KUBECONFIG")):
        return [Path("~/.kube/config").expanduser()]
    if not (paths := [Path(path) for path in listed.split(os.pathsep) if path]):
        raise refusal(f"KUBECONFIG={listed}", "it names no file")
    return paths


def _is_missing(path: Path) -> bool:
    """A file that cannot be reached is not missing: the next one may name another cluster."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _merge(merged: Kubeconfig, content: object, folder: Path) -> None:
    if not isinstance(content, dict):
        raise ValueError("it is not a YAML mapping")  # noqa: TRY004
    merged.current_context = merged.current_context or str(content.get("current-context") or "")
    for kind, known in merged.entries.items():
        items = content.get(f"{kind}s") or []
        if not isinstance(items, list) or not all(
            isinstance(item, dict) and isinstance(item.get(kind) or {}, dict) for item in items
        ):
            raise ValueError(f"'{kind}s' is not a list of mappings with 'name' and {kind!r}")
        for item in items:
            known.setdefault(str(item.get("name")), _resolved(kind, item.get(kind) or {}, folder))


def _resolved(kind: str, entry: dict[str, Any], folder: Path) -> dict[str, Any]:
    paths = {key: str(folder / str(entry[key])) for key in _PATHS[kind] if entry.get(key)}
    plugin = entry.get("exec")
    if isinstance(plugin, dict) and os.sep in (command := str(plugin.get("command"))):
        return entry | paths | {"exec": plugin | {"command": str(folder / command)}}
    return entry | paths
