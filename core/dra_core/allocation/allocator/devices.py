"""Tracks the devices in ResourceSlices, their taints, and the claims that use them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core import wire
from dra_core.allocation.allocator import capacity, gates
from dra_core.allocation.allocator.counters import PoolCounters
from dra_core.allocation.allocator.published import (
    NodePool,
    PoolId,
    PublishedDevice,
    PublishedPool,
    PublishedSlice,
    node_pool,
    whole_pool,
)
from dra_core.cel import DeviceField
from dra_core.errors import counted
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import CounterConsumption, DeviceId
from dra_core.model.slices import CounterSet, ResourceSlice
from dra_core.model.taints import DeviceTaint, DeviceTaintRule
from dra_core.pools import pool_state, taints
from dra_core.quantity import stored_quantity
from dra_core.schema import behaviours
from dra_core.schema.servers import DEFAULT_MINOR
from dra_core.wire import JSON
from dra_core.wire.decode_cache import once_for_each

__all__ = ["Devices", "PoolId", "PublishedDevice", "PublishedPool"]

#: The consumed capacity of any device that is not shared. It must not be modified.
_NOTHING: Final[Counter[str]] = Counter()


class Devices:
    """Tracks the published devices of a cluster, their taints, and the claims that use them.

    ``gates_off`` names the feature gates that are off in kube-scheduler, and ``minor`` is its
    version.
    """

    def __init__(
        self, gates_off: frozenset[str] = gates.DEFAULT_OFF, minor: int = DEFAULT_MINOR
    ) -> None:
        self.gates_off = gates_off
        self.minor = minor
        #: False if only one namespace's claims are known. Devices that other namespaces use then
        #: look unused, so a message gives what is left as an upper bound, and calls nothing free.
        self.has_all_claims = True
        #: Describes who holds a claim, such as "pod team/train-7", for :meth:`users`.
        self.describe_user: Callable[[str], str] = str
        #: Returns why a claim keeps its devices although no pod uses them, or "".
        self.left_over: Callable[[str], str] = lambda _: ""
        #: Returns what the pods of a claim wait for if all are being deleted, or "".
        self.terminating: Callable[[str], str] = lambda _: ""
        self._slices: dict[PoolId, dict[str, PublishedSlice]] = {}
        #: Caches each pool as nodes see it, by the visible slices and the scheduler's features.
        self._views: dict[PoolId, dict[object, NodePool | None]] = {}
        #: The pools in which a slice has had shared counters.
        self._with_counters: set[PoolId] = set()
        self._pool_of_slice: dict[str, PoolId] = {}
        self._pools: dict[PoolId, PublishedPool] = {}
        #: Pools by the ``nodeName`` of their slices; "" for slices without one.
        self._node_pools: dict[str, set[PoolId]] = {}
        self.rules = taints.Rules()
        #: By claim, its devices in the form that :meth:`_set_use` takes.
        self._allocations: dict[str, list[tuple[DeviceId, Counter[str] | None]]] = {}
        #: The claims that use each device as a whole.
        self._in_use: dict[DeviceId, list[str]] = {}
        #: For each shared device, the number of shares that each claim has.
        self._shares: dict[DeviceId, Counter[str]] = {}
        self._consumed: dict[DeviceId, Counter[str]] = {}
        #: Caches the results of :meth:`counters`, for each view of a pool.
        self._counters: dict[PoolId, dict[object, PoolCounters]] = {}
        #: Caches the results of :meth:`have`.
        self._fields: dict[DeviceField, bool] = {}

    @property
    def features(self) -> gates.Features:
        return gates.features(self.gates_off, self.minor)

    @property
    def free_word(self) -> str:
        """Returns how a message calls a device or an amount that no known claim uses."""
        return "free" if self.has_all_claims else "left"

    def amount_left(self, amount: object) -> str:
        """Words an amount that the known claims leave: "5Gi", or "at most 5Gi"."""
        return str(amount) if self.has_all_claims else f"at most {amount}"

    def slice_changed(self, kind: str, item: JSON) -> None:
        """Applies a watch event (``kind`` is ADDED, MODIFIED or DELETED) of a ResourceSlice.

        If the slice is invalid, forgets its earlier version and raises InvalidObject.
        """
        name = item["metadata"]["name"]
        old_pool = self._pool_of_slice.pop(name, None)
        if old_pool is not None:
            slices = self._slices[old_pool]
            node = slices.pop(name).spec.node_name or ""
            self._invalidate_pool(old_pool)
            if not slices:
                del self._slices[old_pool]
                self._with_counters.discard(old_pool)
            if all((other.spec.node_name or "") != node for other in slices.values()):
                self._node_pools[node].remove(old_pool)
                if not self._node_pools[node]:
                    del self._node_pools[node]
        if kind == "DELETED":
            return
        self.add_slice(wire.read_shared_slice(item))

    def add_slice(self, resource_slice: ResourceSlice) -> None:
        """Adds a slice whose name is not known yet."""
        name = resource_slice.metadata.name
        pool = (resource_slice.spec.driver, resource_slice.spec.pool.name)
        self._pool_of_slice[name] = pool
        self._slices.setdefault(pool, {})[name] = PublishedSlice(resource_slice)
        if resource_slice.spec.shared_counters:
            self._with_counters.add(pool)
        self._invalidate_pool(pool)
        self._node_pools.setdefault(resource_slice.spec.node_name or "", set()).add(pool)

    def node_selector_problem(self, published: PublishedDevice) -> str:
        """Returns a message if the device's node selector has several terms, or "".

        An API server stores such a selector, but no scheduler can use it.
        """
        _, selector, _ = published.node_selection
        if selector is None or len(selector.terms) <= 1:
            return ""
        slices = self.slices(published.id.pool_id)
        names = (item.metadata.name for item in slices if item.spec is published.slice)
        return (
            f"the nodeSelector of device {published.id.device} in ResourceSlice {next(names, '')} "
            f"has {len(selector.terms)} terms, and its driver must publish exactly one"
        )

    def node_names(self) -> list[str]:
        """Returns the names of the nodes that have slices."""
        return sorted(filter(None, self._node_pools))

    def _invalidate_pool(self, pool: PoolId) -> None:
        """Drops what is cached about a pool whose slices have changed."""
        self._fields.clear()
        self._pools.pop(pool, None)
        self._views.pop(pool, None)
        self._invalidate_counters(pool)

    def _invalidate_counters(self, pool: PoolId) -> None:
        self._counters.pop(pool, None)

    def rule_changed(self, kind: str, item: JSON) -> None:
        """Applies a watch event (``kind`` is ADDED, MODIFIED or DELETED) of a DeviceTaintRule.

        If the rule is invalid, forgets its earlier version and raises InvalidObject.
        """
        self.rules.pop(item["metadata"]["name"])
        if kind != "DELETED":
            rule = wire.read(item)
            assert isinstance(rule, DeviceTaintRule)  # noqa: S101 - for the type checker
            self.rules.add(rule.metadata.name, rule)

    def set_allocation(self, claim: str, allocation: JSON) -> bool:
        """Replaces the allocation of a claim. Returns whether this may have freed a device.

        ``claim`` is any text that identifies the claim.
        """
        used = pool_state.in_use(allocation)
        return self._set_use(claim, [(device, _consumed(result)) for device, result in used])

    def set_results(self, claim: str, results: Iterable[AllocationResult]) -> None:
        """Like :meth:`set_allocation`, for results that are already decoded."""
        used = (result for result in results if not result.admin_access)
        self._set_use(claim, [(result.device_id, _share(result)) for result in used])

    def _set_use(self, claim: str, current: list[tuple[DeviceId, Counter[str] | None]]) -> bool:
        """Replaces the devices of a claim. Returns whether this may have freed a device.

        Each device comes with the capacity that its share consumes, or None if it is not shared.
        """
        previous = self._allocations.pop(claim, [])
        for device, amounts in previous:
            self._invalidate_counters(device[:2])
            if amounts is not None:
                self._consumed[device].subtract(amounts)
                self._shares[device] -= Counter({claim: 1})
                if not self._shares[device]:
                    del self._shares[device], self._consumed[device]
            else:
                self._in_use[device].remove(claim)
                if not self._in_use[device]:
                    del self._in_use[device]
        for device, amounts in current:
            self._invalidate_counters(device[:2])
            if amounts is None:
                self._in_use.setdefault(device, []).append(claim)
            else:
                self._consumed.setdefault(device, Counter()).update(amounts)
                self._shares.setdefault(device, Counter())[claim] += 1
        if current:
            self._allocations[claim] = current
        return bool(previous) and previous != current

    def allocated(self) -> set[DeviceId]:
        return {*self._in_use, *self._shares}

    def unpublished(self) -> list[DeviceId]:
        """Returns the devices that are in use, but missing from their complete pool."""
        pools = (
            self.pool(name) for name in {d[:2] for d in self.allocated()} & self._slices.keys()
        )
        complete = {pool.id: pool.devices for pool in pools if not pool.problems}
        published = {item.id for devices in complete.values() for item in devices}
        return sorted(device for device in self.allocated() - published if device[:2] in complete)

    def is_in_use(self, device: DeviceId) -> bool:
        """Returns whether a claim uses the whole device. A share of its capacity does not count.

        Without DRAConsumableCapacity it does count: the scheduler then treats a share as the whole
        device.
        """
        return device in self._in_use or (
            device in self._shares and gates.CAPACITY in self.gates_off
        )

    def has_shares(self, published: PublishedDevice) -> bool:
        """Returns whether the device allows multiple allocations and a claim uses it."""
        return published.device.allow_multiple_allocations is True and bool(
            self._shares.get(published.id)
        )

    def has_former_shares(self, published: PublishedDevice) -> bool:
        """Returns whether shares block a device that no longer allows multiple allocations."""
        if not behaviours.FORMER_SHARES_BLOCK_DEVICE.applies_to(self.minor):
            return False
        if published.device.allow_multiple_allocations:
            return False
        return published.id in self._shares

    def claims(self, device: DeviceId) -> list[str]:
        """Returns the claims that use the device or a share of it."""
        if device not in self._in_use and device not in self._shares:
            return []
        return sorted({*self._in_use.get(device, ()), *self._shares.get(device, ())})

    def allocated_twice(self) -> list[DeviceId]:
        """Returns the devices that one claim has as a whole, and another claim has, too."""
        return sorted(device for device in self._in_use if len(self.claims(device)) > 1)

    def users(self, device: DeviceId) -> list[str]:
        """Describes who holds the device, such as "pod team/train-7", for each of its claims."""
        return [self.describe_user(claim) for claim in self.claims(device)]

    def consumed(self, published: PublishedDevice) -> Counter[str]:
        """Returns the consumed capacity of a shared device, in units of 10^-9.

        From 1.38 on, a capacity name in a share matches the device's with or without the driver's
        domain.
        """
        amounts = self._consumed.get(published.id) or _NOTHING
        if not amounts or not behaviours.QUALIFIES_CAPACITY_NAMES.applies_to(self.minor):
            return amounts
        renamed: Counter[str] = Counter()
        for name, amount in amounts.items():
            own_name = capacity.name_in(published.device.capacity, name, published.id.driver)
            renamed[own_name] += amount
        return renamed

    def counters(self, pool: PublishedPool | NodePool) -> PoolCounters:
        """Returns what remains of the pool's shared counters."""
        cache = self._counters.setdefault(pool.id, {})
        if pool not in cache:
            stored = self._slices[pool.id]
            consumers = [
                published.device
                for resource_slice in pool.slices
                for published in stored[resource_slice.metadata.name].devices
                if published.device.consumes_counters and self.claims(published.id)
            ]
            counter_sets = (
                s for resource_slice in pool.slices for s in resource_slice.spec.shared_counters
            )
            cache[pool] = PoolCounters(counter_sets, consumers)
        return cache[pool]

    def counter_users(self, pool: PoolId, counter_set: str, counter: str = "") -> list[str]:
        """Returns the pods or claims whose devices consume the counter, or any of its set."""
        consumers = self.counters(self.pool(pool)).consumers_of(counter_set, counter)
        users = (user for item in consumers for user in self.users(DeviceId(*pool, item.name)))
        return list(dict.fromkeys(users))

    def taints_of(self, published: PublishedDevice) -> Iterator[tuple[DeviceTaint, str]]:
        """Yields each taint with the name of its DeviceTaintRule, or "" if it is from a slice."""
        for taint in published.device.taints:
            yield taint, ""
        for name in self.rules.selecting(published.id):
            yield self.rules.by_key[name].spec.taint, name

    def has_pool(self, pool: PoolId) -> bool:
        return pool in self._slices

    def pool(self, pool: PoolId) -> PublishedPool:
        """Returns the newest generation of a pool."""
        newest = self._pools.get(pool)
        if newest is None:
            newest = self._pools[pool] = whole_pool(pool, self._slices[pool], self.features)
        return newest

    def slices(self, pool: PoolId) -> list[ResourceSlice]:
        """Returns the slices of all generations of a pool."""
        return [item.whole for item in self._slices[pool].values()]

    def pools(self) -> list[PublishedPool]:
        return [self.pool(pool) for pool in sorted(self._slices)]

    def uncertain(self) -> Iterator[str]:
        """Yields a message if pools use fields that affect allocation, but are not evaluated."""
        if pools := sorted(
            p for p in self._slices if any(map(_uses_variable_counters, self.slices(p)))
        ):
            yield (
                f"{counted(len(pools), 'pool')}, e.g. {'/'.join(pools[0])}, "
                f"{'has' if len(pools) == 1 else 'have'} counters with valueFrom or "
                "consumptionPolicy (DRASharedConsumableCapacity), which dra does not evaluate: "
                "the answer can be wrong either way, since devices that seem free may lack "
                "counters, and a request that seems not to fit may fit"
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
                named.identifier in device_input.identifiers(named.map).get(named.domain, ())
                for device_input in inputs
            )
        return self._fields[named]

    def removed_devices(self, pool: PoolId) -> Iterator[tuple[PublishedDevice, int]]:
        """Yields each device that was removed from the pool, with the last generation it was in."""
        if len(self._slices[pool]) == len(self.pool(pool).slices):
            return  # no slice of an older generation is left
        seen_names = {entry.id.device for entry in self.pool(pool).devices}
        for entry in sorted(
            self._slices[pool].values(), key=lambda entry: -entry.spec.pool.generation
        ):
            for published in entry.devices:
                if published.id.device not in seen_names:
                    seen_names.add(published.id.device)
                    yield published, entry.spec.pool.generation

    def node_pools(self, node: JSON) -> list[NodePool]:
        """Returns the pools that the scheduler sees for the node, in the order that it tries."""
        features = self.features
        names = [*self._node_pools.get(node["metadata"]["name"], ()), *self._node_pools.get("", ())]
        visible_pools = []
        # The oldest allocator (`stable`) also sees the counter slices of other nodes.
        for pool in {*names, *(self._with_counters if features.stable else ())}:
            slices = self._slices[pool]
            seen = tuple(name for name, item in slices.items() if item.is_seen(node, features))
            views = self._views.setdefault(pool, {})
            key = (seen, features)
            if key not in views:
                views[key] = node_pool(pool, [slices[n] for n in seen], slices.values(), features)
            if view := views[key]:
                visible_pools.append(view)
        return sorted(visible_pools, key=lambda item: (item.is_last, item.id))

    def pools_for(self, node: JSON) -> list[PublishedPool]:
        """Returns the newest generation of each pool, reduced to the devices for the node."""
        local = self._node_pools.get(node["metadata"]["name"], set())
        pools = map(self.pool, sorted(local | self._node_pools.get("", set())))
        reduced_pools = []
        for pool in pools:
            devices = tuple(device for device in pool.devices if device.is_available_on(node))
            if devices:
                reduced_pools.append(replace(pool, devices=devices))
        return reduced_pools


def _uses_variable_counters(resource_slice: ResourceSlice) -> bool:
    """Returns whether a counter of the slice has ``valueFrom`` or ``consumptionPolicy``."""
    if _has_variable_counter(resource_slice.spec.shared_counters):
        return True
    return any(
        _has_variable_counter(device.consumes_counters) for device in resource_slice.spec.devices
    )


@once_for_each
def _has_variable_counter(sets: Sequence[CounterSet | CounterConsumption]) -> bool:
    return any(
        name in counter.unknown
        for item in sets
        for counter in item.counters.values()
        for name in ("valueFrom", "consumptionPolicy")
    )


def _share(result: AllocationResult) -> Counter[str] | None:
    """Returns the capacity that a share consumes, or None if the result is not a share."""
    if result.share_id is None:
        return None
    return Counter({name: amount.nanos for name, amount in result.consumed_capacity.items()})


def _consumed(result: JSON) -> Counter[str] | None:
    """Like :func:`_share`, for a result in JSON."""
    if "shareID" not in result:
        return None
    amounts = result.get("consumedCapacity") or {}
    return Counter({name: stored_quantity(amount).nanos for name, amount in amounts.items()})
