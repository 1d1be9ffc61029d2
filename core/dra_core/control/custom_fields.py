"""Finds unknown and empty fields in a DeviceMaintenance or a DeviceRepairPolicy.

The API server keeps such fields, so that the operator can refuse the object. Without a field that
was misspelt or left empty, it could drain more devices than the user meant, or skip a test.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from dra_core.errors import InvalidField

#: The known fields by name. Each has None, MAY_BE_EMPTY, or the fields of its value or its items.
Fields = Mapping[str, Any]
MAY_BE_EMPTY: Final = object()
#: ``kubectl apply`` drops nulls from a new object, but not from this annotation.
APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_BESIDE_SPEC: Final = dict.fromkeys(("apiVersion", "kind", "metadata", "status"), MAY_BE_EMPTY)


def mistakes(data: Mapping[str, Any], spec: Fields) -> Iterator[InvalidField]:
    """``spec`` has the known fields of the object's spec."""
    for path, name, value, known in _walk("", data, {**_BESIDE_SPEC, "spec": spec}):
        if name not in known:
            yield InvalidField(path, f"is not a known field; use one of: {', '.join(known)}")
        elif value in (None, "", []):
            yield InvalidField(path, "is empty; give it a value, or leave it out")


def applied_nulls(data: Mapping[str, Any], spec: Fields) -> Iterator[InvalidField]:
    """Yields an error for each null that ``kubectl apply`` has dropped."""
    try:
        applied = json.loads((data["metadata"].get("annotations") or {})[APPLIED])
    except (KeyError, ValueError, RecursionError):
        return
    for path, _, value, _ in _walk("", applied, {**_BESIDE_SPEC, "spec": spec}):
        if value is None:
            yield InvalidField(path, "was null; apply the object again with a value, or without it")


def _walk(path: str, part: Any, known: Fields) -> Iterator[tuple[str, str, Any, Fields]]:
    """Yields path, name and value of each field to check, with the known fields beside it."""
    for name, value in part.items() if isinstance(part, Mapping) else ():
        inner = known.get(name)
        if inner is not MAY_BE_EMPTY:
            yield f"{path}{name}", name, value, known
        if isinstance(inner, Mapping) and isinstance(value, list):
            for number, item in enumerate(value):
                yield from _walk(f"{path}{name}[{number}].", item, inner)
        elif isinstance(inner, Mapping):
            yield from _walk(f"{path}{name}.", value, inner)
