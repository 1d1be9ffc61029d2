"""Reads and writes the entries of ``metadata.managedFields``."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from dra_sandbox.apiserver.schema import JSON

from .fields import Fields, decode, encode

#: Maximum number of entries with operation Update. If there are more, the oldest are merged.
_MAX_UPDATERS: Final = 10
_OLD_UPDATERS: Final = "ancient-changes"


class Manager(NamedTuple):
    """Identifies an entry of ``managedFields``: who wrote the fields, and with which operation."""

    operation: str
    name: str
    #: Empty for ``Apply``: a manager has one such entry for all versions that it applies.
    api_version: str
    subresource: str


@dataclass(frozen=True, slots=True)
class Owned:
    fields: Fields
    api_version: str
    time: str | None = None

    def without(self, fields: Fields) -> Owned:
        return (
            self if self.fields.isdisjoint(fields) else replace(self, fields=self.fields - fields)
        )


Managers = dict[Manager, Owned]


def manager(name: str, operation: str, api_version: str, subresource: str) -> Manager:
    version = "" if operation == "Apply" else api_version
    return Manager(operation, name or "unknown", version, subresource)


def read(entries: list[JSON] | None) -> Managers:
    """Parse ``managedFields``. Returns no managers at all if any entry is malformed."""
    found: Managers = {}
    for entry in entries or ():
        operation, version = entry.get("operation"), entry.get("apiVersion")
        if (
            operation not in {"Apply", "Update"}
            or not version
            or entry.get("fieldsType") != "FieldsV1"
        ):
            return {}
        owner = manager(entry.get("manager", ""), operation, version, entry.get("subresource", ""))
        found[owner] = Owned(set(decode(entry.get("fieldsV1") or {})), version, entry.get("time"))
    return found


def write(managers: Managers) -> list[JSON]:
    order = sorted(
        managers.items(), key=lambda item: (item[0].operation, item[1].time or "", *item[0])
    )
    return [
        {
            "manager": owner.name,
            "operation": owner.operation,
            "apiVersion": owned.api_version,
            **({"time": owned.time} if owned.time else {}),
            "fieldsType": "FieldsV1",
            "fieldsV1": encode(owned.fields),
            **({"subresource": owner.subresource} if owner.subresource else {}),
        }
        for owner, owned in order
    ]


def merge_oldest(managers: Managers) -> Managers:
    """Limit ``managedFields`` to ten Update entries by merging the oldest ones."""
    updaters = sorted(
        (owner for owner in managers if owner.operation == "Update"),
        key=lambda owner: (managers[owner].time or "", owner),
    )
    excess = len(updaters) - _MAX_UPDATERS
    merged, first = dict(managers), dict[str, Manager]()
    for owner in updaters:
        if excess <= 0:
            break
        bucket = manager(_OLD_UPDATERS, "Update", owner.api_version, "")
        if owner.api_version not in first:
            first[owner.api_version] = owner
            continue
        if bucket not in merged:
            merged[bucket] = merged.pop(first[owner.api_version])
        owned = merged.pop(owner)
        merged[bucket] = replace(owned, fields=owned.fields | merged[bucket].fields)
        excess -= 1
    return merged
