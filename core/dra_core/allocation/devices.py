"""Tracks the devices in ResourceSlices, their taints, and the claims that use them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from dra_core import wire
from dra_core.allocation import gates
from dra_core.allocation.counters import Counters, consumed_counters
from dra_core.allocation.nodes import declares, matches_node
from dra_core.cel import Candidate, DeviceField, compile_selector
from dra_core.model.devices import Device, DeviceId
from dra_core.model.nodes import NodeSelector
from dra_core.model.slices import ResourceSlice, SliceSpec
from dra_core.model.taints import DeviceTaint, DeviceTaintRule
from dra_core.names import DriverName, PoolName
from dra_core.pools import pool_state, taints
from dra_core.quantity import Quantity
from dra_core.wire import JSON

PoolId = tuple[DriverName, PoolName]
#: For the many devices that are not shared; never changed.
_NOTHING: Final[Counter[str]] = Counter()


@dataclass(slots=True, eq=False)
class PublishedDevice:
    id: DeviceId
    candidate: Candidate
    slice: SliceSpec
    #: What the device consumes of the pool's shared counters.
    counters: Counters
    _selected: dict[str, bool] = field(default_factory=dict)

    @property
    def device(self) -> Device:
        return self.candidate.device

    def is_selected_by(self, expression: str) -> bool:
        """Returns whether the CEL expression selects the device. Raises CelError if it fails."""
        known = self._selected.get(expression)
        if known is None:
            known = compile_selector(expression).matches(self.candidate.input)
            self._selected[expression] = known
        return known

    @property
    def node_selection(self) -> tuple[str | None, NodeSelector | None, bool | None]:
        """Returns ``nodeName``, ``nodeSelector`` and ``allNodes`` of the device or its slice."""
        where = self.device if self.slice.per_device_node_selection else self.slice
        return where.node_name, where.node_selector, where.all_nodes

    def is_available_on(self, node: Mapping[str, Any]) -> bool:
        if self.slice.skip_node_operations and not declares(node, gates.NODE_OPERATIONS):
            return False
        name, selector, all_nodes = self.node_selection
        if name:
            return bool(name == node["metadata"]["name"])
        return bool(all_nodes) or (selector is not None and matches_node(selector, node))


@dataclass(frozen=True, slots=True)
class PublishedPool:
    """A pool's newest generation. If the pool has ``problems``, its devices are not allocated."""

    id: PoolId
    devices: tuple[PublishedDevice, ...]
    problems: tuple[str, ...]
    slices: tuple[ResourceSlice, ...]
    invalid: bool = False

    @property
    def order(self) -> tuple[bool, PoolId]:
        """Returns a sort key. Like kube-scheduler, it puts pools with binding conditions last."""
        return any(found.device.binding_conditions for found in self.devices), self.id


class Devices:
    """Tracks the published devices of a cluster, their taints, and the claims that use them.

    ``gates_off`` names the feature gates that are off in kube-scheduler.
    """

    def __init__(self, gates_off: frozenset[str] = gates.DEFAULT_OFF) -> None:
        self.gates_off = gates_off
        self._slices: dict[PoolId, dict[str, ResourceSlice]] = {}
        self._pool_of_slice: dict[str, PoolId] = {}
        self._pools: dict[PoolId, PublishedPool] = {}
        #: Pools by the ``nodeName`` of their slices; "" for slices without one.
        self._node_pools: dict[str, set[PoolId]] = {}
        self.rules = taints.Rules()
        self._allocations: dict[str, list[tuple[DeviceId, Counter[str] | None]]] = {}
        #: The claims that use a whole device, and those that use shares, with their number.
        self._in_use: dict[DeviceId, str] = {}
        self._shares: dict[DeviceId, Counter[str]] = {}
        self._users: dict[str, str] = {}
        self._consumed: dict[DeviceId, Counter[str]] = {}
        self._counters_left: dict[PoolId, Counters] = {}
        self._consumers: dict[PoolId, list[Device]] = {}
        self._fields: dict[DeviceField, bool] = {}

    def slice_changed(self, kind: str, item: JSON) -> None:
        """Applies a watch event (``kind`` is ADDED, MODIFIED or DELETED) of a ResourceSlice.

        If the slice is invalid, forgets its earlier version and raises InvalidObject.
        """
        name = item["metadata"]["name"]
        before = self._pool_of_slice.pop(name, None)
        if before is not None:
            slices = self._slices[before]
            node = slices.pop(name).spec.node_name or ""
            self._forget(before)
            if not slices:
                del self._slices[before]
            if all((other.spec.node_name or "") != node for other in slices.values()):
                self._node_pools[node].remove(before)
                if not self._node_pools[node]:
                    del self._node_pools[node]
        if kind == "DELETED":
            return
        found = wire.read(item)
        assert isinstance(found, ResourceSlice)  # noqa: S101 - for the type checker
        pool = found.spec.driver, found.spec.pool.name
        self._pool_of_slice[name] = pool
        self._slices.setdefault(pool, {})[name] = found
        self._forget(pool)
        self._node_pools.setdefault(found.spec.node_name or "", set()).add(pool)

    def node_names(self) -> list[str]:
        """Returns the names of the nodes that have slices."""
        return sorted(filter(None, self._node_pools))

    def _forget(self, pool: PoolId) -> None:
        self._fields.clear()
        self._pools.pop(pool, None)
        self._use_changed(pool)

    def _use_changed(self, pool: PoolId) -> None:
        self._counters_left.pop(pool, None)
        self._consumers.pop(pool, None)

    def rule_changed(self, kind: str, item: JSON) -> None:
        """Applies a watch event (``kind`` is ADDED, MODIFIED or DELETED) of a DeviceTaintRule.

        If the rule is invalid, forgets its earlier version and raises InvalidObject.
        """
        self.rules.pop(item["metadata"]["name"])
        if kind != "DELETED":
            rule = wire.read(item)
            assert isinstance(rule, DeviceTaintRule)  # noqa: S101 - for the type checker
            self.rules.add(rule.metadata.name, rule)

    def set_allocation(self, claim: str, allocation: JSON, user: str = "") -> bool:
        """Replaces the allocation of a claim. Returns whether this may have freed a device.

        ``claim`` is any text that identifies the claim. ``user`` is the name that :meth:`users`
        returns for the claim; the default is ``claim``.
        """
        self._users.pop(claim, None)
        before = self._allocations.pop(claim, [])
        for device, amounts in before:
            self._use_changed(device[:2])
            if amounts is not None:
                self._consumed[device].subtract(amounts)
                self._shares[device] -= Counter({claim: 1})
                if not self._shares[device]:
                    del self._shares[device], self._consumed[device]
            elif self._in_use.get(device) == claim:
                del self._in_use[device]
        current = [(device, _consumed(result)) for device, result in pool_state.in_use(allocation)]
        for device, amounts in current:
            self._use_changed(device[:2])
            if amounts is None:
                self._in_use[device] = claim
            else:
                self._consumed.setdefault(device, Counter()).update(amounts)
                self._shares.setdefault(device, Counter())[claim] += 1
        if current:
            self._allocations[claim] = current
            self._users[claim] = user or claim
        return bool(before) and before != current

    def allocated(self) -> set[DeviceId]:
        return {*self._in_use, *self._shares}

    def is_in_use(self, device: DeviceId) -> bool:
        """Returns whether a claim uses the whole device. A share of its capacity does not count."""
        return device in self._in_use

    def has_shares(self, published: PublishedDevice) -> bool:
        """Returns whether the device allows multiple allocations and a claim uses it."""
        return published.device.allow_multiple_allocations is True and bool(
            self._shares.get(published.id)
        )

    def claims(self, device: DeviceId) -> list[str]:
        whole = self._in_use.get(device)
        return sorted(self._shares.get(device, ())) if whole is None else [whole]

    def users(self, device: DeviceId) -> list[str]:
        return [self._users[claim] for claim in self.claims(device)]

    def consumed(self, device: DeviceId) -> Counter[str]:
        """Returns the consumed capacity of a shared device, in units of 10^-9."""
        return self._consumed.get(device) or _NOTHING

    def counters_left(self, pool: PoolId) -> Counters:
        """Returns the pool's shared counters minus the amounts that allocated devices consume."""
        found = self._counters_left.get(pool)
        if found is None:
            whole = self.pool(pool)
            found = Counter(
                {
                    (counters.name, name): counter.value.nanos
                    for item in whole.slices
                    for counters in item.spec.shared_counters
                    for name, counter in counters.counters.items()
                }
            )
            for device in self.consumers(pool):
                found.subtract(consumed_counters(device))
            self._counters_left[pool] = found
        return found

    def consumers(self, pool: PoolId) -> list[Device]:
        """Returns the devices in use that consume shared counters of a pool."""
        found = self._consumers.get(pool)
        if found is None:
            found = self._consumers[pool] = [
                other.device
                for other in self.pool(pool).devices
                if other.counters and (self.is_in_use(other.id) or self._shares.get(other.id))
            ]
        return found

    def counter_users(self, pool: PoolId, counter_set: str) -> list[str]:
        """Returns the pods or claims whose devices consume from the counter set."""
        found = {
            user: None
            for other in self.pool(pool).devices
            if any(name == counter_set for name, _ in other.counters)
            for user in self.users(other.id)
        }
        return list(found)

    def taints_of(self, published: PublishedDevice) -> Iterator[tuple[DeviceTaint, str]]:
        """Yields each taint with the name of its DeviceTaintRule, or "" if it is from a slice."""
        for taint in published.device.taints:
            yield taint, ""
        for name in self.rules.selecting(published.id):
            yield self.rules.by_key[name].spec.taint, name

    def pool(self, pool: PoolId) -> PublishedPool:
        found = self._pools.get(pool)
        if found is None:
            found = self._pools[pool] = _published_pool(pool, self._slices[pool], self.gates_off)
        return found

    def slices(self, pool: PoolId) -> list[ResourceSlice]:
        """Returns the slices of all generations of a pool."""
        return list(self._slices[pool].values())

    def pools(self) -> list[PublishedPool]:
        return [self.pool(pool) for pool in sorted(self._slices)]

    def uncertain(self) -> Iterator[str]:
        """Yields a message if pools use fields that affect allocation, but are not evaluated."""
        if pools := sorted({p for p, s in self._slices.items() if any(map(_varies, s.values()))}):
            yield (
                f"{len(pools)} pool(s), e.g. {'/'.join(pools[0])}, have counters with valueFrom or "
                "consumptionPolicy (DRASharedConsumableCapacity), which dra does not evaluate: "
                "devices that seem free may lack counters"
            )

    def find(self, device: DeviceId) -> PublishedDevice | None:
        if not self._slices.get(device[:2]):
            return None
        return next((item for item in self.pool(device[:2]).devices if item.id == device), None)

    def have(self, named: DeviceField) -> bool:
        """Returns whether any published device has the attribute or capacity ``named``."""
        if named not in self._fields:
            inputs = (item.candidate.input for pool in self.pools() for item in pool.devices)
            self._fields[named] = any(
                named.identifier in found.identifiers(named.map).get(named.domain, ())
                for found in inputs
            )
        return self._fields[named]

    def removed_devices(self, pool: PoolId) -> Iterator[tuple[PublishedDevice, int]]:
        """Yields each device that was removed from the pool, with the last generation it was in."""
        if len(self._slices[pool]) == len(self.pool(pool).slices):
            return
        known = {item.id.device for item in self.pool(pool).devices}
        for item in sorted(
            self._slices[pool].values(), key=lambda item: -item.spec.pool.generation
        ):
            for device in item.spec.devices:
                if device.name not in known:
                    known.add(device.name)
                    yield _published(pool, device, item.spec), item.spec.pool.generation

    def pools_for(self, node: JSON) -> list[PublishedPool]:
        """Returns the pools with devices for the node. The scheduler tries them in this order."""
        found = []
        local = self._node_pools.get(node["metadata"]["name"], set())
        for pool in local | self._node_pools.get("", set()):
            whole = self.pool(pool)
            if devices := tuple(item for item in whole.devices if item.is_available_on(node)):
                found.append(PublishedPool(pool, devices, whole.problems, whole.slices))
        return sorted(found, key=lambda item: item.order)


def _varies(item: ResourceSlice) -> bool:
    sets = [s.counters for s in item.spec.shared_counters]
    sets += [c.counters for device in item.spec.devices for c in device.consumes_counters]
    return any(
        name in counter.unknown
        for counters in sets
        for counter in counters.values()
        for name in ("valueFrom", "consumptionPolicy")
    )


def _consumed(result: JSON) -> Counter[str] | None:
    if "shareID" not in result:
        return None
    amounts = result.get("consumedCapacity") or {}
    return Counter({name: Quantity.parse(amount).nanos for name, amount in amounts.items()})


def _published_pool(
    pool: PoolId, slices: Mapping[str, ResourceSlice], gates_off: frozenset[str]
) -> PublishedPool:
    (state,) = pool_state.pool_states(slices.values())
    devices = tuple(
        _published(pool, device, item.spec) for item in state.slices for device in item.spec.devices
    )
    problems = () if state.usable else state.problems
    if gates.COMPATIBILITY in gates_off and any(
        gates.has_compatibility_groups(item.spec) for item in state.slices
    ):
        problems = (*problems, gates.NO_COMPATIBILITY_GROUPS)
    return PublishedPool(pool, devices, problems, state.slices, state.invalid)


def _published(pool: PoolId, device: Device, spec: SliceSpec) -> PublishedDevice:
    identity = DeviceId(*pool, device.name)
    return PublishedDevice(identity, Candidate(*pool, device), spec, consumed_counters(device))
