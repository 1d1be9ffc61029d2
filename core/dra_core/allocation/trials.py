"""Verifies suggested changes to a request by running the allocation search with them."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core import wire
from dra_core.allocation.changes import changes
from dra_core.allocation.devices import PublishedDevice
from dra_core.allocation.groups import Group
from dra_core.allocation.places import Places, Result
from dra_core.allocation.reasons import Code, Finding
from dra_core.model.claims import Claim
from dra_core.model.requests import DeviceClaim, DeviceRequest, ExactRequest
from dra_core.wire import JSON

#: On how many nodes a change is tried.
_TRIAL_NODES: Final = 10


class Trial:
    """Tests whether devices could be allocated for a request if the user changed the request.

    Ignores the other requests of the claim. ``exact`` is the part of the request to change: its
    field ``exactly``, or one subrequest in ``firstAvailable``.
    """

    def __init__(
        self, claim: Claim, request: DeviceRequest, exact: ExactRequest, places: Places
    ) -> None:
        self._claim = claim
        self._request = request
        self._exact = exact
        self._places = places
        #: Whether the pod requests an extended resource, of which only the amount can change.
        self._is_resource = "/" in request.name

    def search(self, changed: ExactRequest, nodes: Iterable[JSON]) -> Result:
        request = DeviceRequest(self._request.name, exactly=changed)
        claim = with_devices(self._claim, DeviceClaim((request,)))
        return self._places.find_node([claim], nodes)

    def fits(self, changed: ExactRequest, nodes: Iterable[JSON]) -> bool:
        return bool(self.search(changed, nodes).node)

    def ends(self, request: ExactRequest, nodes: Iterable[JSON]) -> bool:
        """Returns whether a selector error would abort the allocation on any of the nodes."""
        return any(self.search(request, [node]).failed for node in nodes)

    def error(self, request: ExactRequest, nodes: Iterable[JSON]) -> str:
        """Tries the request on each node, and returns why the last node was rejected."""
        prefix = f"claim {self._claim.metadata.name}: "
        return self.search(request, nodes).error.removeprefix(prefix)

    def nodes(self, devices: Iterable[PublishedDevice]) -> Iterator[JSON]:
        known = set()
        for published in devices:
            for node in self._places.of(published):
                name = node["metadata"]["name"]
                if name not in known:
                    known.add(name)
                    yield node

    def most_on_one_node(self, devices: Iterable[PublishedDevice]) -> int:
        nodes = (node["metadata"]["name"] for item in devices for node in self._places.of(item))
        return max(Counter(nodes).values())

    def waiting(self, in_use: Group) -> tuple[Finding, ...]:
        """Advises the user to wait, if enough matching devices exist but are in use."""
        count = self._exact.device_count
        if count > 1 and self.most_on_one_node(in_use.devices) < count:
            return ()
        return (Finding(Code.ADVICE, "wait, or delete a pod or claim that uses such a device"),)

    def exact_count(self, most: int, nodes: Sequence[JSON]) -> tuple[Finding, ...]:
        """Suggests replacing ``allocationMode: All`` by a fixed number of devices.

        First tries the number ``most``, the most matching devices on any node, and then tries 1.
        """
        for count in (most, 1):
            changed = replace(self._exact, allocation_mode="ExactCount", count=count)
            text = f"with allocationMode: ExactCount and count: {count}"
            if found := self._tried(text, changed, nodes):
                return found
        return ()

    def fewer_devices(self, count: int, nodes: Iterable[JSON]) -> tuple[Finding, ...]:
        name = self._request.name if self._is_resource else "count"
        return self._tried(f"with {name}: {count}", replace(self._exact, count=count), nodes)

    def _tried(
        self, text: str, changed: ExactRequest, nodes: Iterable[JSON]
    ) -> tuple[Finding, ...]:
        return (self._finding(text, changed),) if self.fits(changed, nodes) else ()

    def change(self, group: Group, fitting: Iterable[PublishedDevice]) -> tuple[Finding, ...]:
        """Returns the smallest change to the request that makes a device in ``group`` allocatable.

        The result is empty if no change helps. ``fitting`` lists the devices that already fit the
        request. A corrected selector must not fail with an error on those devices.
        """
        if self._is_resource:
            return ()
        free_first = sorted(group.devices, key=lambda d: self._places.devices.is_in_use(d.id))
        nodes = list(itertools.islice(self.nodes(free_first), _TRIAL_NODES))
        failed = Code.SELECTOR_ERROR in group.codes
        if failed:
            nodes += itertools.islice(self.nodes(fitting), _TRIAL_NODES)
        for change in changes(group.reasons):
            changed = change.apply(self._exact)
            if self.fits(changed, nodes) and not (failed and self.ends(changed, nodes)):
                return (self._finding(change.text, changed),)
        return self.other_class(self._places.classes) if failed else ()

    def other_class(self, names: Iterable[str]) -> tuple[Finding, ...]:
        """Suggests the first DeviceClass in ``names`` with which the request can be allocated."""
        for name in names:
            if name == self._exact.device_class_name:
                continue
            changed = replace(self._exact, device_class_name=name)
            if self.fits(changed, self._places.nodes.values()):
                return (self._finding(f"with deviceClassName: {name}", changed),)
        return ()

    def _finding(self, text: str, changed: ExactRequest) -> Finding:
        request = replace(self._request, exactly=changed)
        if self._request.first_available:
            options = (changed if o.name == changed.name else o for o in request.first_available)
            request = replace(self._request, first_available=tuple(options))
        devices = self._claim.spec.devices
        requests = (request if r is self._request else r for r in devices.requests)
        claim = with_devices(self._claim, replace(devices, requests=tuple(requests)))
        return change_finding(text, claim)


def change_finding(text: str, changed: Claim) -> Finding:
    """Returns a ``dra explain`` finding that suggests changing a claim to ``changed``."""
    facts = {"claim": changed.metadata.name, "devices": wire.write(changed)["spec"]["devices"]}
    return Finding(Code.CHANGE, f"would fit {text} (tried)", facts)


def with_devices(claim: Claim, devices: DeviceClaim) -> Claim:
    return replace(claim, spec=replace(claim.spec, devices=devices))
