"""Proves by counting that the remaining requests cannot be satisfied.

Each test is a necessary condition, so it never rules out a solution. Sets of devices are integers
with one bit for each place.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass

from dra_core.allocation.allocator.offers import Budget, Offer, Rule, Wish
from dra_core.allocation.allocator.partial_allocation import Chosen


@dataclass(slots=True, eq=False)
class Need:
    """``count`` more devices for a request or subrequest, and those that could be added now."""

    wish: Wish
    count: int
    offers: list[Offer]

    def values(self, rule: Rule) -> Iterator[tuple[Offer, frozenset[Hashable]]]:
        position = self.wish.rules.index(rule)
        for offer in self.offers:
            values = offer.values[position]
            assert isinstance(values, frozenset)  # noqa: S101 - for the type checker
            yield offer, values

    def by_value(self, rule: Rule) -> dict[Hashable, int]:
        found: dict[Hashable, int] = defaultdict(int)
        for offer, values in self.values(rule):
            for value in values:
                found[value] |= 1 << offer.place
        return found


def _merged(needs: Sequence[Need]) -> Need | None:
    """Returns the least that a request needs, if the same constraints bind all its alternatives."""
    first = needs[0]
    if len(needs) == 1:
        return first
    if any(need.wish.rules != first.wish.rules for need in needs):
        return None
    offers = {(offer.place, offer.values): offer for need in needs for offer in need.offers}
    return Need(first.wish, min(need.count for need in needs), list(offers.values()))


def can_fit(requests: Sequence[Sequence[Need]], chosen: Chosen) -> bool:
    """Returns False if no choice of an alternative for each request has enough devices."""
    possible = []
    for needs in requests:
        left = [n for n in needs if len(needs) == 1 or can_fit([[n]], chosen)]
        if not left or len(left[0].offers) < left[0].count:
            return False
        possible.append(left)
    groups: dict[Rule, list[Need]] = defaultdict(list)
    for need in filter(None, map(_merged, possible)):
        for rule in need.wish.rules:
            groups[rule].append(need)
    return (
        all(_narrow(rule, needs) for rule, needs in groups.items())
        and _groups_fit(groups)
        and _budgets_suffice(possible, chosen)
        and _each_has_own(possible, chosen)
    )


def _is_exclusive(need: Need) -> bool:
    return not need.wish.admin and not any(offer.shared for offer in need.offers)


def _narrow(rule: Rule, needs: Sequence[Need]) -> bool:
    """Drops the devices whose value of the constraint's attribute too few others have."""
    values = [need.by_value(rule) for need in needs]
    if rule.distinct:
        numbers = {value: n for n, value in enumerate({v for found in values for v in found})}
        wanted = [
            (need.count, [numbers[value] for value in found])
            for need, found in zip(needs, values, strict=True)
        ]
        return _can_match(wanted, {})
    own = [n for n, need in enumerate(needs) if _is_exclusive(need)]
    total, enough = sum(needs[n].count for n in own), set()
    for value in values[0]:
        sets = [found.get(value, 0) for found in values]
        together = 0
        for n in own:
            together |= sets[n]
        each = all(bits.bit_count() >= need.count for need, bits in zip(needs, sets, strict=True))
        if each and together.bit_count() >= total:
            enough.add(value)
    for need in needs:
        need.offers = [offer for offer, found in need.values(rule) if not enough.isdisjoint(found)]
    return bool(enough)


def _groups_fit(groups: dict[Rule, list[Need]]) -> bool:
    """Counts by value how many equal groups there are, such as pairs of a GPU and a NIC."""
    shapes: Counter[frozenset[tuple[frozenset[tuple[Hashable, int]], int]]] = Counter()
    counted: set[tuple[str, Need]] = set()
    for rule, needs in groups.items():
        members = {(rule.attribute, need) for need in needs}
        if rule.distinct or members & counted or not all(map(_is_exclusive, needs)):
            continue
        counted |= members
        shape: Counter[frozenset[tuple[Hashable, int]]] = Counter()
        for need in needs:
            by_value = need.by_value(rule).items()
            shape[frozenset(((rule.attribute, v), bits) for v, bits in by_value)] += need.count
        shapes[frozenset(shape.items())] += 1
    for kinds, number in shapes.items():
        parts = [(dict(devices), count) for devices, count in kinds]
        room = (min(d.get(v, 0).bit_count() // count for d, count in parts) for v in parts[0][0])
        if sum(room) < number:
            return False
    return True


def _budgets_suffice(requests: Sequence[Sequence[Need]], chosen: Chosen) -> bool:
    """Compares the least that the requests consume of each counter or capacity with what is left.

    Those of the same name are added up, over all counter sets or devices.
    """
    budgets: dict[Hashable, set[Budget]] = defaultdict(set)
    total: Counter[Hashable] = Counter()
    for needs in requests:
        least: Counter[Hashable] | None = None
        for need in needs:
            amounts: dict[Hashable, list[int]] = defaultdict(list)
            for offer in need.offers:
                own: Counter[Hashable] = Counter()
                for budget, amount in offer.amounts if offer.shared else offer.counters:
                    own[offer.shared, budget[2]] += amount
                    budgets[offer.shared, budget[2]].add(budget)
                for name, amount in own.items():
                    amounts[name].append(amount)
            sums: Counter[Hashable] = Counter()
            for name, found in amounts.items():
                without = len(need.offers) - len(found)
                sums[name] = sum(sorted(found)[: max(need.count - without, 0)])
            least = sums if least is None else least & sums
        total.update(least)
    return all(amount <= sum(map(chosen.left, budgets[name])) for name, amount in total.items())


def _each_has_own(requests: Sequence[Sequence[Need]], chosen: Chosen) -> bool:
    """Assigns devices to requests, each device to as many as it has room for."""
    wanted = []
    shares: dict[int, list[Offer]] = defaultdict(list)
    for needs in requests:
        if any(need.wish.admin for need in needs):
            continue
        offers = [offer for need in needs for offer in need.offers]
        wanted.append((min(need.count for need in needs), sorted({o.place for o in offers})))
        for offer in offers:
            if offer.shared:
                shares[offer.place].append(offer)
    return _can_match(wanted, {place: _room(found, chosen) for place, found in shares.items()})


def _room(offers: Sequence[Offer], chosen: Chosen) -> int:
    """Returns how many of these shares of one device fit at most."""
    amounts: dict[Budget, list[int]] = defaultdict(list)
    for offer in offers:
        for budget, amount in offer.amounts:
            amounts[budget].append(amount)
    room = len(offers)
    for budget, found in amounts.items():
        found.sort()
        while sum(found[:room]) > chosen.left(budget) and room:
            room -= 1
    return room


def _can_match(wanted: Sequence[tuple[int, Sequence[int]]], room: dict[int, int]) -> bool:
    """Returns whether each entry can have ``count`` of its places, by augmenting paths."""
    owners: dict[int, list[int]] = defaultdict(list)

    def extend(entry: int, visited: set[int]) -> bool:
        places = [p for p in wanted[entry][1] if p not in visited and entry not in owners[p]]
        for place in places:
            if len(owners[place]) < room.get(place, 1):
                owners[place].append(entry)
                return True
        visited.update(places)
        for place in places:
            for position, other in enumerate(owners[place]):
                if extend(other, visited):
                    owners[place][position] = entry
                    return True
        return False

    return all(extend(n, set()) for n, (count, _) in enumerate(wanted) for _ in range(count))
