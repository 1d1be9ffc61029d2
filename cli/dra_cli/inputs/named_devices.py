"""Finds the devices that a user names for ``dra drain``: by name, UUID or PCI address."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import astuple
from typing import Final

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import TAINT_KEY, Selector
from dra_core.errors import InvalidValue, listed
from dra_core.model.devices import DeviceId
from dra_core.names import original_name
from dra_core.pools import cards
from dra_core.pools.taints import single_device

#: lspci leaves the domain out, and nvidia-smi prints it with eight digits.
_PCI: Final = re.compile(r"(?:([0-9a-f]{4,8}):)?([0-9a-f]{2}:[0-9a-f]{2}\.[0-7])")


class NamedDevices:
    """The devices of ``node`` and ``driver``; an empty one stands for all.

    Errors call what was looked for ``noun``.
    """

    def __init__(
        self,
        snapshot: ClusterSnapshot,
        node: str,
        driver: str,
        noun: str = "device",
    ) -> None:
        self._noun = noun
        self._pools = snapshot.devices.pools()
        self._node, self._driver = node, driver
        # The pool of a device that is no longer published is assumed to be named after its node.
        others = [*snapshot.devices.allocated(), *(device for device, _ in tainted(snapshot))]
        nodes = {device: str(device.pool) for device in others}
        nodes |= {d.id: d.node_selection[0] or "" for pool in self._pools for d in pool.devices}
        self.all = {d for d, on in nodes.items() if node in ("", on) and driver in ("", d.driver)}

    def cards(self, devices: Collection[DeviceId]) -> dict[DeviceId, cards.Card]:
        """Returns the card of each published device in the pools of these devices."""
        wanted = {device[:2] for device in devices}
        found: dict[DeviceId, cards.Card] = {}
        for pool in (pool for pool in self._pools if pool.id in wanted):
            found |= cards.cards({device.id: device.traits for device in pool.devices})
        return found

    def selected(self, selectors: Collection[Selector]) -> set[DeviceId]:
        found: set[DeviceId] = set()
        for item in selectors:
            named = {device for device in self.all if item.has_names_of(device)}
            found |= item.among(self.cards(named)) if item.is_card else named
        return found

    def selectors(self, names: Sequence[str]) -> list[Selector]:
        """A UUID or address selects a card. Raises InvalidValue for an unknown or ambiguous one."""
        found = {item for name in names for item in self._find(name)}
        return sorted(found, key=astuple) or [Selector(self._driver, node=self._node)]

    def _find(self, name: str) -> Collection[Selector]:
        # The table of dra devices shows a device and its copies under one name.
        forms = {
            device: shown
            for device in self.all
            for shown in (device, device._replace(device=original_name(device.device)))
            if f"/{shown}".endswith(f"/{name}")
        }
        matches = sorted(set(forms.values()))
        if len(matches) > 1:
            names = listed(map(str, matches), 8)
            raise InvalidValue(
                f"{len(matches)} devices are named {name!r}; use a full name: {names}"
            )
        if found := [Selector(*device) for device in forms] or self._find_hardware(name):
            return found
        where = f" on node {self._node}" if self._node else ""
        where += f" of driver {self._driver}" if self._driver else ""
        raise InvalidValue(f"there is no {self._noun} {name!r}{where}; see dra devices")

    def _find_hardware(self, text: str) -> set[Selector]:
        """Selects the cards with this UUID or PCI address. The UUID of a partition is its own."""
        places: dict[str, set[Selector]] = {}
        for pool in self._pools:
            for device in pool.devices:
                if device.id in self.all and _normal(text) in _identities(device):
                    place = device.node_selection[0] or device.id.pool
                    places.setdefault(place, set()).update(self._select_card(device, text))
        if len(places) > 1:
            raise InvalidValue(
                f"{len(places)} nodes have a device {text!r}; add --node, such as {min(places)}"
            )
        return set().union(*places.values())

    def _select_card(self, device: PublishedDevice, text: str) -> list[Selector]:
        card = self.cards([device.id])[device.id]
        names_card = is_card_of(Selector(uuid=device.traits.uuid), text)
        if device.traits.uuid and not (names_card or _PCI.fullmatch(text.lower())):
            return [Selector(*device.id)]
        whole = Selector.of_card(card)
        return [whole] if whole else [Selector(*part) for part in card.devices]


def is_card_of(selector: Selector, text: str) -> bool:
    """Returns whether a user's text is the UUID or the address in a selector."""
    own = (selector.uuid, selector.uuid.lower().removeprefix("gpu-"), selector.address)
    return _normal(text) in map(_normal, filter(None, own))


def tainted(snapshot: ClusterSnapshot) -> list[tuple[DeviceId, str]]:
    """Returns a pair (device, DeviceMaintenance name) for each device tainted for maintenance."""
    return [
        (device, rule.spec.taint.value)
        for rule in snapshot.devices.rules.by_key.values()
        if rule.spec.taint.key == TAINT_KEY and (device := single_device(rule.spec))
    ]


def _normal(text: str) -> str:
    address = _PCI.fullmatch(text.lower())
    return f"{int(address[1] or '0', 16)}:{address[2]}" if address else text.lower()


def _identities(device: PublishedDevice) -> Iterator[str]:
    """Yields the values that identify a device. Drivers name these attributes as they like."""
    for name, value in device.device.attributes.items():
        if isinstance(value, str) and value:
            if "uuid" in name.lower():
                yield from (value.lower(), value.lower().removeprefix("gpu-"))
            elif _PCI.fullmatch(value.lower()) and not re.search(
                "root|switch|bridge", name.lower()
            ):
                yield _normal(value)
