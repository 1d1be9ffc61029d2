"""What the repair controller tells other controllers about the devices that it has in hand."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Self

from dra_core.model.devices import DeviceId


@dataclass(frozen=True, slots=True)
class InRepair:
    #: The devices whose repair runs, or waits for approval or for room.
    devices: frozenset[DeviceId] = frozenset()
    #: A pause stops the node's drivers, and so unpublishes its sound devices too.
    paused_nodes: frozenset[str] = frozenset()

    @classmethod
    def union(cls, parts: Collection[Self]) -> Self:
        return cls(
            devices=frozenset().union(*(part.devices for part in parts)),
            paused_nodes=frozenset().union(*(part.paused_nodes for part in parts)),
        )
