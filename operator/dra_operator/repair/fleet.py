"""The devices that a DeviceRepairPolicy looks after, and which of them have failed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError, compile_selector
from dra_core.control.repair import Spec
from dra_core.errors import InvalidValue, printable
from dra_core.model.devices import DeviceId
from dra_core.pools import hardware
from dra_operator.cache.cluster import ClusterCache, Pool

#: Characters of a driver's message that are kept in the status.
_MESSAGE_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class _Member:
    #: "" if the device does not belong to one node.
    node: str
    selected: bool
    links: tuple[str, ...]

    @property
    def has_attribute(self) -> bool:
        """Whether it has one of ``spec.together.attributes``."""
        return any(link.startswith("=") for link in self.links)


@dataclass(frozen=True, slots=True)
class Fault:
    device: DeviceId
    node: str
    #: The device, and those that are drained with it.
    group: frozenset[DeviceId]
    text: str
    from_pods: bool


class Fleet:
    """Keeps of each slice what a policy needs. Raises InvalidValue for invalid CEL."""

    def __init__(self, spec: Spec) -> None:
        for number, selector in enumerate(spec.selectors):
            try:
                if selector.expression:
                    compile_selector(selector.expression)
            except CelError as error:
                raise InvalidValue(f"spec.devices[{number}].expression: {error}") from error
        self._spec = spec
        #: The inner keys are UIDs of slices.
        self._slices: dict[Pool, dict[str, dict[DeviceId, _Member]]] = {}
        self._pools: dict[str, Pool] = {}
        self._errors: dict[str, str] = {}
        self._sizes: dict[Pool, int] = {}
        #: When each fault in the status of a pod was first seen; that has no time.
        self._unhealthy_since: dict[DeviceId, datetime] = {}

    def warnings(self) -> Iterator[str]:
        """Yields signs of a mistake in the policy, such as a misspelt name."""
        parts = (part for pool in self._slices.values() for part in pool.values())
        names = self._spec.attributes
        if self._errors:
            yield min(self._errors.values())
        elif not self.size():
            yield "no published device matches spec.devices"
        elif names and not any(m.has_attribute for part in parts for m in part.values()):
            yield f"spec.together.attributes: no device has the attribute {' or '.join(names)}"

    def update(self, uid: str, devices: Sequence[PublishedDevice]) -> None:
        self._errors.pop(uid, None)
        if pool := self._pools.pop(uid, None):
            self._sizes.pop(pool, None)
            del self._slices[pool][uid]
            if not self._slices[pool]:
                del self._slices[pool]
        drivers = {selector.driver for selector in self._spec.selectors}
        if devices and not drivers.isdisjoint(("", devices[0].id.driver)):
            self._pools[uid] = pool = devices[0].id[:2]
            self._sizes.pop(pool, None)
            members = {device.id: self._member(uid, device) for device in devices}
            self._slices.setdefault(pool, {})[uid] = members

    def _member(self, uid: str, device: PublishedDevice) -> _Member:
        spec, selected = self._spec, False
        for selector in spec.selectors:
            try:
                selected = selected or selector.selects(device)
            except CelError as error:
                text = f"the expression fails for {device.id}: {error}; set driver or use has()"
                self._errors.setdefault(uid, text)
        links = hardware.links(
            device.id.driver, device.device, spec.attributes, counter_sets=spec.counter_sets
        )
        return _Member(device.node_selection[0] or "", selected, tuple(links))

    def _members(self, pool: Pool) -> dict[DeviceId, _Member]:
        return {d: m for item in self._slices.get(pool, {}).values() for d, m in item.items()}

    def _groups(self, pool: Pool) -> Mapping[DeviceId, frozenset[DeviceId]]:
        return hardware.together({d: member.links for d, member in self._members(pool).items()})

    def size(self) -> int:
        """Counts the selected devices; those that are drained together count as one."""
        for pool in self._slices.keys() - self._sizes.keys():
            groups = self._groups(pool)
            selected = (device for device, item in self._members(pool).items() if item.selected)
            self._sizes[pool] = len({groups[device] for device in selected})
        return sum(self._sizes.values())

    def faults(self, cache: ClusterCache, now: datetime) -> list[Fault]:
        """Returns the faults that have lasted long enough: one for each group, the oldest first."""
        before = times.add_seconds(now, -self._spec.patience)
        found: dict[frozenset[DeviceId], Fault] = {}
        pools: dict[Pool, tuple[Mapping[DeviceId, _Member], Mapping[DeviceId, frozenset[DeviceId]]]]
        pools = {}
        for since, device, text, from_pods in sorted(self._symptoms(cache, now)):
            pool = device[:2]
            if since > before:
                break
            if pool not in pools:
                pools[pool] = self._members(pool), self._groups(pool)
            members, groups = pools[pool]
            if device in members and members[device].selected:
                fault = Fault(device, members[device].node, groups[device], text, from_pods)
                if fault.group not in found or found[fault.group].from_pods > from_pods:
                    found[fault.group] = fault
        return list(found.values())

    def _symptoms(
        self, cache: ClusterCache, now: datetime
    ) -> Iterator[tuple[datetime, DeviceId, str, bool]]:
        spec = self._spec
        for device in cache.tainted_devices(spec.taints):
            for item in cache.taints_of(device):
                if spec.is_fault(item.taint):
                    yield item.since, device, f"taint {item.taint}", False
        unhealthy = cache.unhealthy_devices() if spec.unhealthy else {}
        known = self._unhealthy_since
        self._unhealthy_since = {device: known.get(device, now) for device in unhealthy}
        for device, message in unhealthy.items():
            text = f"Unhealthy: {printable(message)[:_MESSAGE_MAX]}" if message else "Unhealthy"
            yield self._unhealthy_since[device], device, text, True
