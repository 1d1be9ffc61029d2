"""The devices of a cluster as they would be if some of them became available."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator

from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.published import NodePool, PoolId, PublishedDevice
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.wire import JSON


class FreedDevices(Devices):
    """A read-only view of ``devices`` for the allocator. It copies neither slices nor claims.

    No claim uses the ``released`` devices, the ``untainted`` ones have no taints, and the
    ``completed`` pools count as usable with the slices that they have.
    """

    def __init__(
        self,
        devices: Devices,
        *,
        released: Collection[DeviceId],
        untainted: Collection[DeviceId],
        completed: Collection[PoolId],
    ) -> None:
        vars(self).update(vars(devices))
        self._counters = {}  # the only cache that depends on which devices are in use
        self._released = released
        self._untainted = untainted
        self._completed = completed

    def claims(self, device: DeviceId) -> list[str]:
        return [] if device in self._released else super().claims(device)

    def is_in_use(self, device: DeviceId) -> bool:
        return device not in self._released and super().is_in_use(device)

    def has_shares(self, published: PublishedDevice) -> bool:
        return published.id not in self._released and super().has_shares(published)

    def has_former_shares(self, published: PublishedDevice) -> bool:
        return published.id not in self._released and super().has_former_shares(published)

    def consumed(self, published: PublishedDevice) -> Counter[str]:
        return Counter() if published.id in self._released else super().consumed(published)

    def taints_of(self, published: PublishedDevice) -> Iterator[tuple[DeviceTaint, str]]:
        if published.id not in self._untainted:
            yield from super().taints_of(published)

    def node_pools(self, node: JSON) -> list[NodePool]:
        views = []
        for view in super().node_pools(node):
            if view.id in self._completed:
                pool = self.pool(view.id)
                # An invalid pool can have several devices of one name.
                reachable = {item.id: item for item in pool.devices if item.is_available_on(node)}
                views.append(NodePool(view.id, tuple(reachable.values()), pool.slices))
            else:
                views.append(view)
        return views
