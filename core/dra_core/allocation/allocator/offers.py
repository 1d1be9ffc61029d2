"""Prepares the search on one node, by matching each request of a pod with each device.

A *demand* is a request or subrequest, and an *offer* is a device that it could get. A device's
*position* is its index in the order in which the scheduler tries devices. A *rule* is a constraint
of a claim. A *budget* is a shared counter, or a capacity of a shared device.

The checks here do not depend on which other devices a search has chosen. They are made in the order
of kube-scheduler, because that order decides which errors it meets.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from dra_core.allocation.allocator import capacity, gates
from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.node_selectors import declares
from dra_core.allocation.allocator.published import NodePool, PublishedDevice, is_for
from dra_core.allocation.allocator.requests import Option, options, taints
from dra_core.allocation.reasons import Aborted, AllocatorFailed, SelectorFailed
from dra_core.cel import CelError
from dra_core.errors import InvalidValue
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.devices import AttributeValue, RawAttribute, Scalar, Version
from dra_core.model.requests import DeviceClass, DeviceConstraint
from dra_core.schema import behaviours
from dra_core.wire import JSON

#: A device's values of one attribute (see :func:`items`), or its compatibility groups.
Values = frozenset[Hashable]
#: A cache of options, by the ``id()`` of claim and request. The options keep these objects alive.
KnownOptions = dict[tuple[int, int], list[Option]]
#: A shared counter (pool, counter set, name), or a shared device's capacity (position, "", name).
Budget = tuple[Hashable, str, str]

#: Stands for a list attribute before 1.38, while DRAListTypeAttributes is off. Such a device
#: satisfies a constraint only if it is the first one chosen.
FIRST_ONLY: Final[Values] = frozenset({"first only"})
#: Stands for an empty list of compatibility groups, so that two such devices are compatible.
_NO_GROUP: Final[Values] = frozenset({""})


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """A constraint of a claim."""

    attribute: str
    distinct: bool


@dataclass(slots=True, eq=False)
class Offer:
    """A device that a request selects, and what choosing it would consume."""

    position: int
    published: PublishedDevice
    shared: bool = False
    #: Raised if the search reaches the device.
    error: Aborted | None = None
    #: Only for ``allocationMode: All``: the device is in use, tainted or unsupported.
    barred: bool = False
    #: The device's attribute values for each rule of the request.
    values: tuple[Values | Aborted, ...] = ()
    #: What the request would consume of the device's capacities, and of the pool's counters.
    amounts: tuple[tuple[Budget, int], ...] = ()
    counters: tuple[tuple[Budget, int], ...] = ()
    #: The compatibility groups for each counter set.
    groups: tuple[tuple[Hashable, Values], ...] = ()


@dataclass(slots=True, eq=False)
class Demand:
    """A request or subrequest. ``claim`` is the index of its claim among those of the pod."""

    option: Option
    claim: int
    rules: tuple[Rule, ...]
    count: int
    needs_all: bool
    admin: bool
    expressions: tuple[str, ...]
    #: The offers of the devices examined so far, by position. None if the device is unsuitable.
    offers: dict[int, Offer | None] = field(default_factory=dict)

    def fails(self, text: object, kind: type[Aborted] = Aborted) -> Aborted:
        """Returns an error whose message names this claim and request."""
        return kind(f"claim {self.option.claim.metadata.name}: request {self.option.name}: {text}")


class Problem:
    """The requests of a pod, each with its alternatives, and the devices of a node.

    Raises AllocatorFailed for what the scheduler refuses before it searches. ``known`` saves work
    if the same claims are tried on many nodes.
    """

    def __init__(
        self,
        claims: Sequence[Claim],
        classes: Mapping[str, DeviceClass],
        node: JSON,
        devices: Devices,
        known: KnownOptions | None = None,
    ) -> None:
        self._option_cache = {} if known is None else known
        self._node = node
        self._devices = devices
        self.features = devices.features
        self.pools = devices.node_pools(node)
        #: The devices by position, each with its pool.
        self.devices = [(pool, device) for pool in self.pools for device in pool.devices]
        #: How much of each budget the claims that are already allocated have left.
        self.left: dict[Budget, int] = {}
        #: By counter set, the compatibility groups that its allocated devices have in common.
        self.groups: dict[Hashable, Values] = {}
        #: The requests of all claims in order, each as the list of its alternatives.
        self.requests: list[list[Demand]] = []
        for number, claim in enumerate(claims):
            self._add_claim(number, claim, classes)

    def _add_claim(self, number: int, claim: Claim, classes: Mapping[str, DeviceClass]) -> None:
        """Adds the requests of a claim. ``number`` is its index among the pod's claims."""
        name = f"claim {claim.metadata.name}"
        device_claim = claim.spec.devices
        total = 0
        rules = [
            (constraint, self._rule(name, constraint)) for constraint in device_claim.constraints
        ]
        for request in device_claim.requests:
            key = id(claim), id(request)
            try:
                alternatives = self._option_cache.get(key)
                if not alternatives:
                    alternatives = options(claim, request, classes, self.features)
            except Aborted as error:
                raise Aborted(f"{name}: {error}") from error
            self._option_cache[key] = alternatives
            self.requests.append([self._demand(number, option, rules) for option in alternatives])
            # The alternative with the fewest devices counts.
            total += min(demand.count for demand in self.requests[-1])
            if total > DEVICES_MAX:
                raise Aborted(
                    f"{name}: request {request.name}: the number of devices, {total}, exceeds the "
                    f"claim limit of {DEVICES_MAX}"
                )

    def _rule(self, name: str, constraint: DeviceConstraint) -> Rule:
        """Converts a constraint to a rule. ``name`` says in errors which claim it is from."""
        if constraint.match_attribute is not None:
            return Rule(constraint.match_attribute, distinct=False)
        if constraint.distinct_attribute is None:
            raise Aborted(f"{name}: empty constraint (unsupported constraint type?)")
        needs_gate = behaviours.DISTINCT_ATTRIBUTE_NEEDS_GATE.applies_to(self.features.minor)
        if self.features.stable or (needs_gate and not self.features.capacity):
            raise Aborted(
                f"{name}: distinctAttribute needs the feature gate {gates.CAPACITY}, which is off"
            )
        return Rule(constraint.distinct_attribute, distinct=True)

    def _demand(
        self, claim: int, option: Option, rules: Sequence[tuple[DeviceConstraint, Rule]]
    ) -> Demand:
        request = option.request
        applicable_rules = tuple(
            rule for constraint, rule in rules if option.is_in(constraint.requests)
        )
        selectors = (*option.device_class.spec.selectors, *request.selectors)
        expressions = tuple(selector.expression or "" for selector in selectors)
        admin = bool(request.admin_access)
        demand = Demand(
            option, claim, applicable_rules, request.device_count, False, admin, expressions
        )
        try:
            demand.needs_all = option.needs_all
        except InvalidValue as error:
            raise demand.fails(error) from error
        if demand.needs_all:
            self._select_all(demand)
        elif demand.count < 1:
            raise demand.fails(f"count is {demand.count}, but must be greater than zero")
        return demand

    def _select_all(self, demand: Demand) -> None:
        """Counts the devices for ``allocationMode: All``. Raises if a pool is not usable."""
        position = demand.count = 0
        for pool in self.pools:
            if pool.problem:
                state = "invalid" if pool.invalid else "being updated"
                text = f"asks for all devices, but resource pool {pool} is currently {state}"
                error = demand.fails(f"{text} ({pool.problem})")
                if behaviours.UNUSABLE_POOL_FAILS_ONLY_ITS_NODE.applies_to(self.features.minor):
                    raise AllocatorFailed(str(error))
                raise error
            for _ in pool.devices:
                offer = self.offer(demand, position)
                if offer and offer.error:
                    raise offer.error
                demand.count += offer is not None
                position += 1

    def offer(self, demand: Demand, position: int) -> Offer | None:
        """Returns the device's offer, or None if the search can skip it. The result is cached."""
        if position not in demand.offers:
            try:
                offer = self._examine(demand, position)
            except (CelError, Aborted) as error:
                published = self.devices[position][1]
                kind = SelectorFailed if isinstance(error, CelError) else Aborted
                failure = demand.fails(f"device {published.id}: {error}", kind)
                offer = Offer(position, published, self._is_shared(published), failure)
            demand.offers[position] = offer
        return demand.offers[position]

    def offers(self, demand: Demand) -> list[Offer]:
        return [
            offer
            for position in range(len(self.devices))
            if (offer := self.offer(demand, position))
        ]

    def _is_shared(self, published: PublishedDevice) -> bool:
        return self.features.capacity and bool(published.device.allow_multiple_allocations)

    def _examine(self, demand: Demand, position: int) -> Offer | None:
        """Builds the device's offer. Returns None if the request cannot get the device."""
        pool, published = self.devices[position]
        in_use = not demand.admin and self._devices.is_in_use(published.id)
        if (in_use and not demand.needs_all) or not self._selects(demand, published):
            return None
        amounts = self._amounts(demand, published)
        if amounts is None:
            return None
        offer = Offer(position, published, self._is_shared(published))
        offer.barred = in_use or self._is_barred(demand, published)
        if demand.option.consumes and self._devices.has_former_shares(published):
            offer.barred = True
        if published.device.consumes_counters and demand.option.consumes:
            self._add_counters(offer, pool)
        # With allocationMode: All, a barred device cannot be skipped: it makes the request fail.
        if offer.barred and not demand.needs_all:
            return None
        consumed = self._devices.consumed(published)
        if amounts and demand.option.consumes and (offer.shared or consumed):
            offer.amounts = tuple(
                ((position, "", name), amount) for name, amount in amounts.items()
            )
            for name, total in published.device.capacity.items():
                self.left[position, "", name] = total.value.nanos - consumed[name]
        if demand.rules:
            offer.values = tuple(
                self._attribute_values(demand, rule, published) for rule in demand.rules
            )
        return offer

    def _selects(self, demand: Demand, published: PublishedDevice) -> bool:
        """Returns whether the selectors match the device, and the scheduler can use it here."""
        device = published.device
        if device.binding_conditions and not self.features.binding:
            return False
        if not all(map(published.is_selected_by, demand.expressions)):
            return False
        return not published.slice.per_device_node_selection or is_for(device, self._node)

    def _amounts(self, demand: Demand, published: PublishedDevice) -> Mapping[str, int] | None:
        """Returns what the request consumes of each capacity, or None if the device lacks it."""
        capacities = published.device.capacity
        if not self.features.capacity or not (capacities or demand.option.request.capacity):
            return {}
        key = published.id.driver, capacities
        if key != demand.option.last_amounts[0]:
            request = demand.option.request_for(published)
            fitting = None
            if capacity.wanted(request).keys() <= capacities.keys():
                fractions = demand.option.counts_fractions
                device = demand.option.device_for(published)
                amounts = capacity.consumption(request, device, fractions=fractions)
                fitting = {
                    name: amount.nanos
                    for name, amount in amounts.items()
                    if amount and not capacities[name].value < amount
                }
            if fitting is not None and len(fitting) != len(capacities):
                fitting = None  # one capacity is too small, or its policy forbids the amount
            demand.option.last_amounts = key, fitting
        return demand.option.last_amounts[1]

    def _is_barred(self, demand: Demand, published: PublishedDevice) -> bool:
        """Returns whether a taint or an unsupported feature rules out the device."""
        gate = gates.NODE_OPERATIONS
        features = self.features
        if published.device.consumes_counters and not features.partitions:
            return True
        needs_gate = published.slice.skip_node_operations and features.experimental
        if needs_gate and (gate in features.off or not declares(self._node, gate)):
            return True
        return next(taints(demand.option.request, published, self._devices), None) is not None

    def _add_counters(self, offer: Offer, pool: NodePool) -> None:
        """Adds the counters and compatibility groups of a partitionable device to its offer."""
        if not self.features.partitions:
            return
        if offer.shared and self._devices.has_shares(offer.published):
            return  # the first share has consumed the counters
        counters = self._devices.counters(pool)
        left = counters.left
        consumers = counters.consumers
        # One counter that is overcommitted blocks all partitions of the pool.
        offer.barred = offer.barred or min(left.values(), default=0) < 0
        needed = offer.published.counters
        offer.counters = tuple(((pool.id, *key), amount) for key, amount in needed.items())
        self.left.update({(pool.id, *key): left[key] for key in needed})
        if gates.COMPATIBILITY in self.features.off:
            return
        for consumed in offer.published.device.consumes_counters:
            key = pool.id, consumed.counter_set
            offer.groups += ((key, frozenset(consumed.compatibility_groups) or _NO_GROUP),)
            # Find the groups that the allocated devices of this counter set have in common, unless
            # an earlier offer has done so.
            groups: list[Values] = [
                frozenset(consumption.compatibility_groups)
                for other in (() if key in self.groups else consumers)
                for consumption in other.consumes_counters
                if consumption.counter_set == consumed.counter_set
            ]
            if groups:
                common = groups[0].intersection(*filter(None, groups))
                self.groups[key] = common if groups[0] else _NO_GROUP

    def _attribute_values(
        self, demand: Demand, rule: Rule, published: PublishedDevice
    ) -> Values | Aborted:
        """Returns the device's values for a constraint, or the error to raise if it is tried."""
        try:
            value = demand.option.derived.find(rule.attribute, published.candidate)
        except CelError as error:
            return demand.fails(error, SelectorFailed)
        if isinstance(value, tuple | RawAttribute) and gates.LISTS in self.features.off:
            if not behaviours.LIST_CONSTRAINT_NEEDS_GATE.applies_to(self.features.minor):
                return FIRST_ONLY
            return demand.fails(
                f"device {published.id}: a constraint on the list {rule.attribute} needs the "
                f"feature gate {gates.LISTS}, which is off"
            )
        return items(value, self.features.minor)


def items(value: AttributeValue | None, minor: int) -> Values:
    """Converts an attribute to a set of (type, value) pairs, so that 1 and True are not equal.

    From Kubernetes 1.38 on, versions that differ only in their build metadata are equal.
    """
    if value is None or isinstance(value, RawAttribute):
        return frozenset()
    scalars: Sequence[Scalar] = value if isinstance(value, (tuple, list)) else (value,)
    if behaviours.CONSTRAINTS_IGNORE_BUILD_METADATA.applies_to(minor):
        scalars = tuple(map(_without_build, scalars))
    return frozenset((type(scalar), scalar) for scalar in scalars)


def _without_build(value: Scalar) -> Scalar:
    if isinstance(value, Version):
        return Version(value.text.partition("+")[0])
    return value
