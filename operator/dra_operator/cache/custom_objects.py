"""The DeviceMaintenances and DeviceRepairPolicies of the store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Self

from dra_core.repair.repair_policy import Policy
from dra_core.wire import JSON
from dra_core.wire.pods import is_deleting
from dra_operator.cache.discovery import resource_version


@dataclass(frozen=True)
class CustomObject:
    """A DeviceMaintenance or DeviceRepairPolicy. Its ``data`` is shared, so never change it."""

    name: str
    uid: str
    data: JSON

    @classmethod
    def of(cls, data: Mapping[str, Any]) -> Self:
        metadata = {key: value for key, value in data["metadata"].items() if key != "managedFields"}
        return cls(metadata["name"], metadata["uid"], {**data, "metadata": metadata})

    @cached_property
    def policy(self) -> Policy | None:
        """The parsed policy, or None if it is being deleted or its status is damaged."""
        if is_deleting(self.data):
            return None
        try:
            return Policy.read(self.data)
        except (LookupError, TypeError, ValueError):
            return None


def policies_of(objects: Iterable[CustomObject]) -> list[Policy]:
    return [item.policy for item in objects if item.policy]


class CustomObjects:
    """The objects of one kind. The lock of the store guards them.

    They are kept by UID, since the events of a deleted object can come after those of a new object
    with the same name.
    """

    def __init__(self) -> None:
        self.by_uid: dict[str, CustomObject] = {}
        self._by_name: dict[str, dict[str, CustomObject]] = {}

    def update(self, item: CustomObject) -> None:
        self.by_uid[item.uid] = item
        self._by_name.setdefault(item.name, {})[item.uid] = item

    def remove(self, uid: str) -> None:
        if item := self.by_uid.pop(uid, None):
            del self._by_name[item.name][uid]
            if not self._by_name[item.name]:
                del self._by_name[item.name]

    def get(self, name: str) -> CustomObject | None:
        namesakes = self._by_name.get(name)
        return _newest(namesakes) if namesakes else None

    def all(self) -> list[CustomObject]:
        return [_newest(namesakes) for namesakes in self._by_name.values()]


def _newest(namesakes: Mapping[str, CustomObject]) -> CustomObject:
    return max(namesakes.values(), key=lambda item: resource_version(item.data["metadata"]))
