"""Finds unknown and empty fields in a DeviceMaintenance or a DeviceRepairPolicy.

The API server keeps such fields, so that the operator can refuse the object. Without a field that
was misspelt or left empty, it could drain more devices than the user meant, or skip a test.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from dra_core.errors import InvalidField

#: ``kubectl apply`` drops nulls from a new object, but not from this annotation.
APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_BESIDE_SPEC: Final = ("apiVersion", "kind", "metadata", "status")


@dataclass(frozen=True, slots=True)
class Field:
    """What a CRD says of a field. :mod:`dra_core.control.crd_fields` has those of ours."""

    default: Any = None
    #: The most items or characters.
    limit: int = 0
    #: The fields of its value, or of its items.
    fields: Mapping[str, Field] = field(default_factory=dict)

    def __getitem__(self, name: str) -> Field:
        return self.fields[name]

    def with_defaults(self, value: Mapping[str, Any]) -> dict[str, Any]:
        defaults = {name: f.default for name, f in self.fields.items() if f.default is not None}
        return {**defaults, **value}


#: Path, name and value of a field, with the known fields beside it.
_Entry = tuple[str, str, Any, Mapping[str, Field]]


def mistakes(
    data: Mapping[str, Any], spec: Field, may_be_empty: Collection[str] = ()
) -> Iterator[InvalidField]:
    """Yields an error for each unknown or empty field, except at the paths ``may_be_empty``."""
    for path, name, value, known_fields in _to_check(data, spec, may_be_empty):
        if name not in known_fields:
            yield InvalidField(path, f"is not a known field; use one of: {', '.join(known_fields)}")
        elif value in (None, "", []):
            yield InvalidField(path, "is empty; give it a value, or leave it out")


def applied_nulls(
    data: Mapping[str, Any], spec: Field, may_be_empty: Collection[str] = ()
) -> Iterator[InvalidField]:
    """Yields an error for each null that ``kubectl apply`` has dropped."""
    try:
        applied = json.loads((data["metadata"].get("annotations") or {})[APPLIED])
    except (KeyError, ValueError, RecursionError):
        return
    for path, _, value, _ in _to_check(applied, spec, may_be_empty):
        if value is None:
            yield InvalidField(path, "was null; apply the object again with a value, or without it")


def _to_check(data: object, spec: Field, may_be_empty: Collection[str]) -> Iterator[_Entry]:
    known_fields = dict.fromkeys(_BESIDE_SPEC, Field()) | {"spec": spec}
    skipped = {*_BESIDE_SPEC, *may_be_empty}
    return (entry for entry in _walk("", data, known_fields) if entry[0] not in skipped)


def _walk(path: str, part: object, known_fields: Mapping[str, Field]) -> Iterator[_Entry]:
    if not (known_fields and isinstance(part, Mapping)):
        return
    for name, value in part.items():
        yield f"{path}{name}", name, value, known_fields
        inner = known_fields[name].fields if name in known_fields else {}
        if isinstance(value, list):
            for number, item in enumerate(value):
                yield from _walk(f"{path}{name}[{number}].", item, inner)
        else:
            yield from _walk(f"{path}{name}.", value, inner)
