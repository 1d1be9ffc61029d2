"""Finds the devices that a ``matchAttribute`` constraint lacks because a selector excludes them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.allocator.offers import items
from dra_core.allocation.allocator.requests import Option
from dra_core.allocation.explaining.obstacles import Examined, attribute_value
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.reasons import Code, Finding
from dra_core.errors import listed
from dra_core.model.claims import Claim
from dra_core.model.requests import DeviceConstraint

#: A device's ``nodeName`` or "", and a value of its attribute.
_Place = tuple[str, object]


def find(
    claim: Claim, group: Sequence[DeviceConstraint], examined: Examined, context: SchedulingContext
) -> Iterator[Finding]:
    """Yields a finding for the excluded devices of each request of these constraints.

    Such a device has the driver of the request's devices, and the value of a device that another
    request could get, but for which this one has too few partners.
    """
    attribute = group[0].match_attribute
    if not attribute:
        return
    unselected = _unselected(examined, context)
    requests_by_devices: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for constraint in group:
        bound = [o for o in examined if o.claim is claim and o.is_in(constraint.requests)]
        places = {option: _by_place(attribute, option, examined[option][0]) for option in bound}
        for option in bound:
            request = option.name.partition("/")[0]
            others = (other for other in bound if other.name.partition("/")[0] != request)
            wanted = dict.fromkeys(place for other in others for place in places[other])
            drivers = {device.id.driver for device in examined[option][0]}
            of_kind = (device for device in unselected if device.id.driver in drivers)
            excluded = _by_place(attribute, option, of_kind)
            names = dict.fromkeys(
                str(device.id)
                for place in wanted
                if len(places[option].get(place, ())) < option.request.device_count
                for device in excluded.get(place, ())
            )
            if names:
                requests_by_devices[tuple(names)].append(option.name)
    for devices, requests in requests_by_devices.items():
        text = (
            f"{listed(devices)}: would have the right {attribute} for {listed(requests)}, but a "
            "selector of the class or the request is false"
        )
        yield Finding(Code.SELECTOR, text, {"devices": len(devices), "examples": list(devices[:3])})


def _unselected(examined: Examined, context: SchedulingContext) -> list[PublishedDevice]:
    """Returns the devices that the selectors of none of the pod's requests accept."""
    selected: set[PublishedDevice] = set()
    for fitting, groups in examined.values():
        selected.update(fitting, *(g.devices for g in groups if Code.SELECTOR not in g.codes))
    devices = (device for pool in context.devices.pools() for device in pool.devices)
    return [device for device in devices if device not in selected]


def _by_place(
    attribute: str, option: Option, devices: Iterable[PublishedDevice]
) -> dict[_Place, list[PublishedDevice]]:
    by_place = defaultdict(list)
    for device in devices:
        for value in items(attribute_value(attribute, option, device), option.features.minor):
            by_place[device.node_selection[0] or "", value].append(device)
    return dict(by_place)
