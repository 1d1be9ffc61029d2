"""Proves by counting that the remaining requests cannot be satisfied.

Each test is a necessary condition, so it never rules out a solution. Sets of devices are bit masks,
with one bit for each position. :mod:`offers` defines demand, offer, position, rule and budget.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass

from dra_core.allocation.allocator.offers import Budget, Demand, Offer, Rule
from dra_core.allocation.allocator.partial_allocation import PartialAllocation


@dataclass(slots=True, eq=False)
class Need:
    """A request that needs ``count`` more devices. ``offers`` are those that it could get now."""

    demand: Demand
    count: int
    offers: list[Offer]

    def values(self, rule: Rule) -> Iterator[tuple[Offer, frozenset[Hashable]]]:
        """Yields each offer with its values of the constraint's attribute."""
        rule_index = self.demand.rules.index(rule)
        for offer in self.offers:
            values = offer.values[rule_index]
            assert isinstance(values, frozenset)  # noqa: S101 - for the type checker
            yield offer, values

    def by_value(self, rule: Rule) -> dict[Hashable, int]:
        """Returns the set of devices that have each value of the constraint's attribute."""
        masks: dict[Hashable, int] = defaultdict(int)
        for offer, values in self.values(rule):
            for value in values:
                masks[value] |= 1 << offer.position
        return masks


def _merged(needs: Sequence[Need]) -> Need | None:
    """Merges the alternatives of a request into one need that is no harder than any of them.

    Returns None if different constraints apply to them.
    """
    first = needs[0]
    if len(needs) == 1:
        return first
    if any(need.demand.rules != first.demand.rules for need in needs):
        return None
    offers = {(offer.position, offer.values): offer for need in needs for offer in need.offers}
    return Need(first.demand, min(need.count for need in needs), list(offers.values()))


def can_fit(requests: Sequence[Sequence[Need]], chosen: PartialAllocation) -> bool:
    """Returns False if the devices cannot suffice, whichever alternatives are chosen.

    True only means that counting does not rule out a solution. ``requests`` has the alternatives of
    each remaining request. Their ``offers`` may be narrowed in place.
    """
    possible = []
    for needs in requests:
        # Of several alternatives, keep those that could fit by themselves.
        viable = [n for n in needs if len(needs) == 1 or can_fit([[n]], chosen)]
        if not viable or len(viable[0].offers) < viable[0].count:
            return False
        possible.append(viable)
    groups: dict[Rule, list[Need]] = defaultdict(list)
    for need in filter(None, map(_merged, possible)):
        for rule in need.demand.rules:
            groups[rule].append(need)
    return (
        all(_narrow(rule, needs) for rule, needs in groups.items())
        and _groups_fit(groups)
        and _budgets_suffice(possible, chosen)
        and _can_assign_devices(possible, chosen)
    )


def _is_exclusive(need: Need) -> bool:
    """Returns whether a device that this request gets is unavailable to other requests."""
    return not need.demand.admin and not any(offer.shared for offer in need.offers)


def _narrow(rule: Rule, needs: Sequence[Need]) -> bool:
    """Returns whether the constraint can still be satisfied.

    For ``matchAttribute``, it also drops the offers whose value too few devices have.
    """
    values = [need.by_value(rule) for need in needs]
    if rule.distinct:
        # Each device needs a value of its own, so match the requests with the values.
        all_values = {value for available in values for value in available}
        numbers = {value: index for index, value in enumerate(all_values)}
        wanted = [
            (need.count, [numbers[value] for value in available])
            for need, available in zip(needs, values, strict=True)
        ]
        return _can_match(wanted, {})
    exclusive = [index for index, need in enumerate(needs) if _is_exclusive(need)]
    total = sum(needs[index].count for index in exclusive)
    # A value is viable if it has enough devices for each request, and for the exclusive requests
    # together.
    viable_values = set()
    for value in values[0]:
        masks = [available.get(value, 0) for available in values]
        together = 0
        for index in exclusive:
            together |= masks[index]
        each_has_enough = all(
            bits.bit_count() >= need.count for need, bits in zip(needs, masks, strict=True)
        )
        if each_has_enough and together.bit_count() >= total:
            viable_values.add(value)
    for need in needs:
        need.offers = [
            offer
            for offer, available in need.values(rule)
            if not viable_values.isdisjoint(available)
        ]
    return bool(viable_values)


def _groups_fit(groups: dict[Rule, list[Need]]) -> bool:
    """Returns whether there are enough devices for all equal groups of matched requests.

    A *group* is the requests to which one ``matchAttribute`` applies. For example, four pairs of a
    GPU and a NIC need room for four pairs, summed over all values.
    """
    # Counts the groups of each shape. A shape pairs each set of candidate devices, split by
    # attribute value, with the number of devices that the group needs from that set.
    shapes: Counter[frozenset[tuple[frozenset[tuple[Hashable, int]], int]]] = Counter()
    counted: set[tuple[str, Need]] = set()
    for rule, needs in groups.items():
        # If two constraints on one attribute share a request, only the first is counted.
        members = {(rule.attribute, need) for need in needs}
        if rule.distinct or members & counted or not all(map(_is_exclusive, needs)):
            continue
        counted |= members
        shape: Counter[frozenset[tuple[Hashable, int]]] = Counter()
        for need in needs:
            by_value = need.by_value(rule).items()
            shape[frozenset(((rule.attribute, v), bits) for v, bits in by_value)] += need.count
        shapes[frozenset(shape.items())] += 1
    for group_shape, group_count in shapes.items():
        parts = [(dict(devices), count) for devices, count in group_shape]
        first_masks, _ = parts[0]
        # For each value, the number of such groups that its devices can serve.
        room = (
            min(masks.get(value, 0).bit_count() // count for masks, count in parts)
            for value in first_masks
        )
        if sum(room) < group_count:
            return False
    return True


def _budgets_suffice(requests: Sequence[Sequence[Need]], chosen: PartialAllocation) -> bool:
    """Returns whether the remaining counters and capacities cover the least that is needed.

    Those of the same name are added up, over all counter sets or devices.
    """
    budgets: dict[Hashable, set[Budget]] = defaultdict(set)
    total: Counter[Hashable] = Counter()
    for needs in requests:
        least: Counter[Hashable] | None = None
        for need in needs:
            amounts: dict[Hashable, list[int]] = defaultdict(list)
            for offer in need.offers:
                consumed: Counter[Hashable] = Counter()
                costs = offer.amounts if offer.shared else offer.counters
                for budget, amount in costs:
                    _, _, budget_name = budget
                    consumed[offer.shared, budget_name] += amount
                    budgets[offer.shared, budget_name].add(budget)
                for name, amount in consumed.items():
                    amounts[name].append(amount)
            sums: Counter[Hashable] = Counter()
            for name, offer_amounts in amounts.items():
                # At best, the request gets the devices that need none of this budget, and then
                # those that need the least.
                not_consuming = len(need.offers) - len(offer_amounts)
                sums[name] = sum(sorted(offer_amounts)[: max(need.count - not_consuming, 0)])
            # For each budget, `&` keeps the lowest sum among the alternatives.
            least = sums if least is None else least & sums
        total.update(least)
    return all(amount <= sum(map(chosen.left, budgets[name])) for name, amount in total.items())


def _can_assign_devices(requests: Sequence[Sequence[Need]], chosen: PartialAllocation) -> bool:
    """Returns whether all requests can get devices without any device being overbooked."""
    wanted = []
    shares: dict[int, list[Offer]] = defaultdict(list)
    for needs in requests:
        if any(need.demand.admin for need in needs):
            continue
        offers = [offer for need in needs for offer in need.offers]
        wanted.append((min(need.count for need in needs), sorted({o.position for o in offers})))
        for offer in offers:
            if offer.shared:
                shares[offer.position].append(offer)
    return _can_match(
        wanted,
        {position: _room(device_shares, chosen) for position, device_shares in shares.items()},
    )


def _room(offers: Sequence[Offer], chosen: PartialAllocation) -> int:
    """Returns how many of these shares of one device fit at most."""
    amounts: dict[Budget, list[int]] = defaultdict(list)
    for offer in offers:
        for budget, amount in offer.amounts:
            amounts[budget].append(amount)
    room = len(offers)
    for budget, share_amounts in amounts.items():
        share_amounts.sort()
        while sum(share_amounts[:room]) > chosen.left(budget) and room:
            room -= 1
    return room


def _can_match(wanted: Sequence[tuple[int, Sequence[int]]], room: dict[int, int]) -> bool:
    """Returns whether a bipartite matching exists, using augmenting paths.

    Each entry of ``wanted`` needs a number of its candidates. ``room`` says how many entries a
    candidate can serve, by default one.
    """
    owners: dict[int, list[int]] = defaultdict(list)

    def extend(entry: int, visited: set[int]) -> bool:
        """Gives the entry one more candidate. Other entries may have to swap theirs for it."""
        candidates = [p for p in wanted[entry][1] if p not in visited and entry not in owners[p]]
        for candidate in candidates:
            if len(owners[candidate]) < room.get(candidate, 1):
                owners[candidate].append(entry)
                return True
        visited.update(candidates)
        for candidate in candidates:
            for slot, other in enumerate(owners[candidate]):
                if extend(other, visited):
                    owners[candidate][slot] = entry
                    return True
        return False

    return all(extend(n, set()) for n, (count, _) in enumerate(wanted) for _ in range(count))
