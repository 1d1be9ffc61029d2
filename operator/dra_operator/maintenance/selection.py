"""Finds the published devices that a DeviceMaintenance selects.

The CEL selectors are evaluated as soon as a ResourceSlice arrives, because they need the device
attributes and the operator does not cache those.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError, compile_selector
from dra_core.control.maintenance import Selector
from dra_core.errors import InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.pools.cards import Card, Traits, cards
from dra_operator.cache.cluster import ClusterCache, Pool
from dra_operator.cache.pool_members import PoolMembers


class Selection:
    """The devices that match a DeviceMaintenance. Raises InvalidValue for invalid CEL."""

    def __init__(self, selectors: Sequence[Selector]) -> None:
        for number, selector in enumerate(selectors):
            try:
                if selector.expression:
                    compile_selector(selector.expression)
            except CelError as error:
                raise InvalidValue(f"spec.devices[{number}].expression: {error}") from error
        self._all = selectors
        #: Pairs of a driver and a pool, where "" stands for all.
        self.pools = {(item.driver, item.pool) for item in selectors}
        #: Whether each selector names its pool, and none depends on the pods of a node.
        self.is_by_pool = all(item.driver and item.pool and not item.node for item in selectors)
        #: Grows with each update.
        self.version = 0
        self._of_cards = [item for item in selectors if item.is_card]
        self._selectors = selectors = [item for item in selectors if not item.is_card]
        #: Selectors for devices that are allocated, but not published any more. A node stands for
        #: the pools that it publishes, and for those that are named after it.
        self.by_name = {
            Selector(item.driver, item.node or item.pool, item.device)
            for item in selectors
            if not item.expression and (not item.node or item.pool in ("", item.node))
        }
        #: Selectors that can be evaluated only for a device that is published.
        self._by_slice = [item for item in selectors if item.expression or item.node]
        self._by_slice += self._of_cards
        self._traits: PoolMembers[Traits] = PoolMembers()
        #: Computed when they are needed after a change: the cards of a pool, and the selected ones.
        self._cards: dict[Pool, dict[DeviceId, Card]] = {}
        self._held: dict[Pool, frozenset[DeviceId]] = {}
        #: The keys of the following mappings are UIDs of slices.
        self._devices: dict[str, set[DeviceId]] = {}
        self._judged: dict[str, list[DeviceId]] = {}
        self._errors: dict[str, str] = {}

    @property
    def devices(self) -> frozenset[DeviceId]:
        for pool in self._traits.pools - self._held.keys() if self._of_cards else ():
            found = (item.among(self._cards_of(pool)) for item in self._of_cards)
            self._held[pool] = frozenset().union(*found)
        return frozenset().union(*self._devices.values(), *self._held.values())

    def concerns(self, pool: tuple[str, str]) -> bool:
        driver, name = pool
        return not self.pools.isdisjoint((pool, (driver, ""), ("", name), ("", "")))

    def slice_names(self, cache: ClusterCache) -> set[str]:
        """Returns the cached slices in which a device can match."""
        return {
            item.name
            for selector in self._all
            for item in cache.slices_of((selector.driver or None, selector.pool or None, None))
            if not item.node or selector.node in ("", item.node)
        }

    def may_have(self, device: DeviceId) -> bool:
        """Returns whether a device that is not published could be selected once it is."""
        if device in self._cards_of(device.pool_id):
            return False
        return any(
            item.has_names_of(device) and device.pool in (item.pool, item.node)
            for item in self._all
        )

    def _cards_of(self, pool: Pool) -> dict[DeviceId, Card]:
        if pool not in self._cards:
            self._cards[pool] = cards(self._traits.of(pool))
        return self._cards[pool]

    def still_held(self, tainted: Collection[DeviceId]) -> list[DeviceId]:
        """A tainted name stays selected, until the name of a card is published for another one."""
        return [
            device
            for device in tainted
            if not self._of_cards
            or device not in self._cards_of(device[:2])
            or any(item.has_names_of(device) for item in self._selectors)
        ]

    @property
    def error(self) -> str:
        """Returns an error message if a CEL selector failed for any device, otherwise ""."""
        return min(self._errors.values(), default="")

    def warning(self, selected: frozenset[DeviceId]) -> str:
        """Returns a warning if only some devices of a card are selected, or ""."""
        found = {self._cards_of(device[:2]).get(device) for device in selected}
        if others := {device for card in found if card for device in card.devices} - selected:
            return f"other partitions of the same hardware stay in service, such as {min(others)}"
        if others := {device for card in found if card for device in card.uncertain} - selected:
            return (
                f"{min(others)} stays in service, and may be the same hardware: its driver does "
                "not name the parent of a virtual function; drain it too before a reset"
            )
        return ""

    def unjudged(self, cache: ClusterCache) -> set[DeviceId]:
        """Returns the allocated devices that may match, but whose ResourceSlice is missing."""
        found = {
            device
            for item in self._by_slice
            for device in (
                cache.devices_used_on(item.node)
                if item.node
                else cache.allocated_devices(item.driver, item.pool)
            )
            if item.has_names_of(device)
        }
        return found.difference(*self._judged.values())

    def update(self, uid: str, devices: Sequence[PublishedDevice]) -> None:
        self.version += 1
        for known in (self._devices, self._judged, self._errors):
            known.pop(uid, None)
        if judged := [device.id for device in devices if self._needs_slice(device)]:
            self._judged[uid] = judged
        if selected := {device.id for device in devices if self._selects(uid, device)}:
            self._devices[uid] = selected
        is_near = devices and any(_may_select(item, devices[0]) for item in self._all)
        if pool := self._traits.update(uid, devices if is_near else (), lambda d: d.traits):
            self._cards.pop(pool, None)
            self._held.pop(pool, None)

    def _needs_slice(self, device: PublishedDevice) -> bool:
        node = device.node_selection[0]
        return any(
            item.has_names_of(device.id) and (not node or item.node in ("", node))
            for item in self._by_slice
        )

    def _selects(self, uid: str, device: PublishedDevice) -> bool:
        error = ""
        for selector in self._selectors:
            try:
                if selector.selects(device):
                    if selector.node == device.slice.node_name and not selector.expression:
                        self.by_name.add(Selector(*device.id[:2], selector.device))
                    return True
            except CelError as failure:
                error = f"the expression fails for {device.id}: {failure}; set driver or use has()"
        if error:
            self._errors.setdefault(uid, error)
        return False


def _may_select(selector: Selector, device: PublishedDevice) -> bool:
    """Returns whether the selector can match anything in the slice of this device."""
    driver, pool, _ = device.id
    on_node = not device.slice.node_name or selector.node in ("", device.slice.node_name)
    return selector.driver in ("", driver) and selector.pool in ("", pool) and on_node
