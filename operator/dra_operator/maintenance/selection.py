"""Finds the published devices that a DeviceMaintenance selects.

The CEL selectors are evaluated as soon as a ResourceSlice arrives, because they need the device
attributes and the operator does not cache those.
"""

from __future__ import annotations

from collections.abc import Sequence

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError, compile_selector
from dra_core.control.maintenance import Selector
from dra_core.errors import InvalidValue
from dra_core.model.devices import DeviceId
from dra_operator.cache.cluster import ClusterCache


class Selection:
    """The devices that match a DeviceMaintenance. Raises InvalidValue for invalid CEL."""

    def __init__(self, selectors: Sequence[Selector]) -> None:
        for number, selector in enumerate(selectors):
            try:
                if selector.expression:
                    compile_selector(selector.expression)
            except CelError as error:
                raise InvalidValue(f"spec.devices[{number}].expression: {error}") from error
        self._selectors = selectors
        #: Selectors for devices that are allocated, but not published any more. A node stands for
        #: the pools that it publishes, and for those that are named after it.
        self.by_name = {
            Selector(item.driver, item.node or item.pool, item.device)
            for item in selectors
            if not item.expression and (not item.node or item.pool in ("", item.node))
        }
        #: Selectors that can be evaluated only for a device that is published.
        self._by_slice = [item for item in selectors if item.expression or item.node]
        #: The keys of the following mappings are UIDs of slices.
        self._devices: dict[str, set[DeviceId]] = {}
        self._judged: dict[str, list[DeviceId]] = {}
        self._errors: dict[str, str] = {}
        self._warnings: dict[str, str] = {}

    @property
    def devices(self) -> frozenset[DeviceId]:
        return frozenset().union(*self._devices.values())

    @property
    def error(self) -> str:
        """Returns an error message if a CEL selector failed for any device, otherwise ""."""
        return min(self._errors.values(), default="")

    @property
    def warning(self) -> str:
        """A warning if an unselected device shares hardware with a selected device, or ""."""
        return min(self._warnings.values(), default="")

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
        for known in (self._devices, self._judged, self._errors, self._warnings):
            known.pop(uid, None)
        if judged := [device.id for device in devices if self._needs_slice(device)]:
            self._judged[uid] = judged
        selected = {device for device in devices if self._selects(uid, device)}
        if selected:
            self._devices[uid] = {device.id for device in selected}
        counters = {counter for device in selected for counter in device.counters}
        for other in devices:
            if other not in selected and not counters.isdisjoint(other.counters):
                text = f"other partitions of the same hardware stay in service, such as {other.id}"
                self._warnings.setdefault(uid, text)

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
