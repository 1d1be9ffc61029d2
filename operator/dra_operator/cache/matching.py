"""Finds the devices of a slice that the selectors of a maintenance or a policy match."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from weakref import WeakKeyDictionary

from dra_core.cel import CelError
from dra_core.control.maintenance import Selector
from dra_core.model import vendors
from dra_core.model.devices import DeviceId
from dra_operator.cache.pools import StoredSlice


class Match(NamedTuple):
    """The devices of one slice that the selectors match."""

    devices: frozenset[DeviceId]
    by_selector: Mapping[Selector, Sequence[DeviceId]]
    #: Why an expression failed for a device that nothing else matches.
    error: str = ""


class Matcher:
    """Matches selectors against slices, and caches each result until the store drops the slice."""

    def __init__(self, selectors: Sequence[Selector]) -> None:
        self._selectors = selectors
        self._matches: WeakKeyDictionary[StoredSlice, Match] = WeakKeyDictionary()

    def match(self, stored: StoredSlice) -> Match:
        if stored not in self._matches:
            selectors = [item for item in self._selectors if _may_match(item, stored)]
            self._matches[stored] = _match(selectors, stored)
        return self._matches[stored]


def _may_match(selector: Selector, stored: StoredSlice) -> bool:
    summary = stored.summary
    if summary.node and selector.node not in ("", summary.node):
        return False
    return selector.driver in ("", summary.driver) and selector.pool in ("", summary.pool)


def _match(selectors: Sequence[Selector], stored: StoredSlice) -> Match:
    if any(selector.expression for selector in selectors):
        return _evaluate(selectors, stored)
    by_selector = {
        selector: [
            device
            for device, traits in stored.traits.items()
            if selector.has_names_of(device) and selector.node in ("", traits.node)
        ]
        for selector in selectors
    }
    return Match(frozenset().union(*by_selector.values()), by_selector)


def _evaluate(selectors: Sequence[Selector], stored: StoredSlice) -> Match:
    by_selector: dict[Selector, list[DeviceId]] = {}
    errors: dict[DeviceId, str] = {}
    # A drain can have a selector for the UUID of each device. Only those with that UUID need CEL.
    by_uuid = defaultdict(list)
    for selector in selectors:
        by_uuid[selector.device_uuid].append(selector)
    others = by_uuid.pop("", [])
    for device in stored.devices():
        texts = {value for value in device.device.attributes.values() if isinstance(value, str)}
        with_uuid = (selector for text in texts for selector in by_uuid.get(text, ()))
        for selector in (*others, *with_uuid):
            try:
                if selector.selects(device):
                    by_selector.setdefault(selector, []).append(device.id)
            except CelError as error:
                if not vendors.is_hardware(device.id.driver, device.id.device):
                    continue  # it has none of the attributes of a card
                text = f"the expression fails for {device.id}: {error}; set driver or use has()"
                errors[device.id] = text
    devices: frozenset[DeviceId] = frozenset().union(*by_selector.values())
    return Match(devices, by_selector, next((errors[d] for d in errors if d not in devices), ""))
