"""Keeps what a drain or a policy needs of each device, since the store keeps no attributes."""

from __future__ import annotations

from collections.abc import Callable, KeysView, Sequence
from typing import Generic, TypeVar

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.model.devices import DeviceId
from dra_operator.cache.cluster import Pool

T = TypeVar("T")


class PoolMembers(Generic[T]):
    def __init__(self) -> None:
        #: For each pool, by the UID of a slice: its generation and its devices.
        self._slices: dict[Pool, dict[str, tuple[int, dict[DeviceId, T]]]] = {}
        self._pools: dict[str, Pool] = {}

    @property
    def pools(self) -> KeysView[Pool]:
        return self._slices.keys()

    def update(
        self, uid: str, devices: Sequence[PublishedDevice], keep: Callable[[PublishedDevice], T]
    ) -> Pool | None:
        """Replace the devices of a slice. Returns its pool, if anything of it is or was kept."""
        if pool := self._pools.pop(uid, None):
            del self._slices[pool][uid]
            if not self._slices[pool]:
                del self._slices[pool]
        if devices:
            self._pools[uid] = pool = devices[0].id[:2]
            members = {device.id: keep(device) for device in devices}
            self._slices.setdefault(pool, {})[uid] = devices[0].slice.pool.generation, members
        return pool

    def of(self, pool: Pool) -> dict[DeviceId, T]:
        """Only the newest generation counts: in an older one, a name can be of another card."""
        slices = self._slices.get(pool, {}).values()
        newest = max((generation for generation, _ in slices), default=0)
        return {d: m for at, members in slices if at == newest for d, m in members.items()}
