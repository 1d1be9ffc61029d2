"""Which DeviceMaintenances keep which devices out of service."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from dra_cli.inputs.named_devices import NamedDevices, stored_cards, tainted
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import Maintenance, Phase, Selector
from dra_core.model.devices import DeviceId


class Holdings:
    def __init__(self, maintenances: Sequence[Maintenance], snapshot: ClusterSnapshot) -> None:
        self.maintenances = {item.name: item for item in maintenances}
        self.devices = NamedDevices(snapshot, "", "")
        self._snapshot = snapshot
        #: By name of the maintenance, which may be deleted: what it has tainted, or is to taint.
        self.held: defaultdict[str, set[DeviceId]] = defaultdict(set)
        for device, name in tainted(snapshot):
            self.held[name].add(device)
        for item in maintenances:
            if not item.dry_run and item.status.get("phase") != Phase.REFUSED.value:
                self.held[item.name] |= self.devices.selected(item.selectors)

    def held_by(self, names: Collection[str]) -> set[DeviceId]:
        return {device for name in names for device in self.held.get(name, ())}

    def named(
        self, names: Sequence[str], node: str, driver: str
    ) -> tuple[set[Selector], list[str]]:
        """Returns the selectors that a user means, and the names of devices that are in service.

        Of several devices with a name, that under maintenance is meant. Raises InvalidValue.
        """
        known = NamedDevices(self._snapshot, node, driver)
        every = [selector for item in self.maintenances.values() for selector in item.selectors]
        stored = [selector for selector in every if driver in ("", selector.driver)]
        if not names:
            whole = Selector(driver, node=node)
            if not known.all and whole not in stored:
                raise known.unknown_flags()
            return {whole}, []
        # A card that was drained may not be published now.
        found, others = stored_cards(names, node, stored)
        out = known.among(self.held_by(self.held))
        in_service = []
        for name in others:
            if selectors := out.find(name):
                found.update(selectors)
            elif known.has(name):
                in_service.append(name)
            else:
                raise known.unknown_name(name)
        devices = known.selected(found)
        found.update(item for item in every if self._is_other_name(item, devices))
        return found, in_service

    def _is_other_name(self, selector: Selector, devices: set[DeviceId]) -> bool:
        """A selector of a node or an expression never is: it also stands for future devices."""
        if selector.expression or not (selector.device or selector.is_card):
            return False
        if not any(map(selector.has_names_of, devices)):
            return False
        selected = self.devices.selected([selector])
        return bool(selected) and selected <= devices
