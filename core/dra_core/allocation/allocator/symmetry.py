"""Recognises devices, and whole groups of them, that the claims of a pod cannot tell apart.

An island is a set of devices that are linked by values of constraints or by counter sets, such as
the CPUs of a NUMA node or the partitions of a GPU. Islands that differ only in these values and
names are interchangeable, so a search that fails on one of them fails on all.

A *link* is one such value or counter set. A device's *traits* are all that the search can observe
of it, and an island's *shape* is the traits of its devices. Both are numbered, so that they compare
quickly. :mod:`offers` defines the other terms.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence

from dra_core.allocation.allocator.offers import Demand, Offer, Problem, Rule
from dra_core.allocation.allocator.partial_allocation import PartialAllocation
from dra_core.allocation.reasons import Aborted


class Symmetry:
    """Classifies the devices of a problem, so that the search tries equal ones only once.

    All offers must have been examined. If ``ordered``, no two devices count as equal.
    """

    def __init__(self, problem: Problem, *, ordered: bool) -> None:
        self._problem = problem
        self._demands = [demand for demands in problem.requests for demand in demands]
        links = [
            list(dict.fromkeys(self._links(position))) for position in range(len(problem.devices))
        ]
        self._islands = _islands(links)
        #: The island of each link, and its number there.
        self._link_ids: dict[Hashable, tuple[int, int]] = {}
        link_counts: Counter[int] = Counter()
        for island, device_links in zip(self._islands, links, strict=True):
            for link in (link for link in device_links if link not in self._link_ids):
                self._link_ids[link] = island, link_counts[island]
                link_counts[island] += 1
        numbers: dict[Hashable, int] = {}
        #: The traits of each device, by position. Equal traits get the same number.
        self._traits = [
            numbers.setdefault(position if ordered else self._describe(position), len(numbers))
            for position in range(len(links))
        ]
        members: dict[int, Counter[int]] = defaultdict(Counter)
        for island, traits in zip(self._islands, self._traits, strict=True):
            members[island][traits] += 1
        #: The shape of each island. Equal shapes get the same number.
        self._shapes = {
            island: numbers.setdefault(frozenset(trait_counts.items()), len(numbers))
            for island, trait_counts in members.items()
        }
        #: The kind of each device, by position. Devices of one kind are interchangeable.
        #: Devices without links share the island -1, so only their traits tell them apart.
        self.kinds = [
            (island if device_links else -1, traits)
            for island, device_links, traits in zip(self._islands, links, self._traits, strict=True)
        ]

    def _links(self, position: int) -> Iterator[Hashable]:
        """Yields the counter sets and constraint values that link a device to others."""
        for demand in self._demands:
            if offer := demand.offers[position]:
                yield from (budget[:2] for budget, _ in offer.counters)  # pool and counter set
                yield from (key for key, _ in offer.groups)
                for rule, values in zip(demand.rules, offer.values, strict=False):
                    sorted_values = () if isinstance(values, Aborted) else sorted(values, key=repr)
                    yield from ((rule.attribute, value) for value in sorted_values)

    def _describe(self, position: int) -> Hashable:
        """Returns a device's traits. Links appear as their numbers within the island."""
        offers = ((demand, demand.offers[position]) for demand in self._demands)
        return tuple(offer and self._describe_offer(demand, offer) for demand, offer in offers)

    def _describe_offer(self, demand: Demand, offer: Offer) -> Hashable:
        def number_of(link: Hashable) -> int:
            return self._link_ids[link][1]

        constraints: list[Hashable] = []
        for rule, values in zip(demand.rules, offer.values, strict=False):
            if isinstance(values, Aborted):
                constraints.append(values)
            else:
                constraints.append(frozenset(number_of((rule.attribute, v)) for v in values))
        left = self._problem.left
        counters = frozenset(
            (number_of((pool, counter_set)), name, amount, left[pool, counter_set, name])
            for (pool, counter_set, name), amount in offer.counters
        )
        groups = frozenset(
            (number_of(key), device_groups, self._problem.groups.get(key))
            for key, device_groups in offer.groups
        )
        capacities = frozenset(
            (budget[2], amount, left[budget]) for budget, amount in offer.amounts
        )
        flags = offer.shared, offer.error, offer.barred
        return flags, tuple(constraints), counters, groups, capacities

    def state(self, chosen: PartialAllocation, demand: Demand, rules: Sequence[Rule]) -> Hashable:
        """Returns a key that is equal for choices after which the remaining search is the same.

        ``rules`` are the constraints that still apply to a request.
        """
        islands: dict[int, Counter[Hashable]] = defaultdict(Counter)
        shared_positions = {
            offer.position for user, offer in chosen.choices if user is demand and offer.shared
        }
        for position in chosen.holders:
            use = (
                self._traits[position],
                chosen.use_of(position, demand.claim),
                position in shared_positions,
            )
            islands[self._islands[position]][use] += 1
        for rule_number, rule in enumerate(rules):
            for value in chosen.values.get(rule) or ():
                island, link_number = self._link_ids[rule.attribute, value]
                islands[island][rule_number, link_number] += 1
        shapes = ((self._shapes[island], frozenset(use.items())) for island, use in islands.items())
        return chosen.counts.get(demand.claim, 0), frozenset(Counter(shapes).items())


def _islands(links: Sequence[Sequence[Hashable]]) -> list[int]:
    """Returns each device's island, as the position of one member. This is a union-find."""
    parents = list(range(len(links)))

    def root(position: int) -> int:
        while parents[position] != position:
            parents[position] = parents[parents[position]]
            position = parents[position]
        return position

    first_with_link: dict[Hashable, int] = {}
    for position, device_links in enumerate(links):
        for link in device_links:
            parents[root(position)] = root(first_with_link.setdefault(link, position))
    return list(map(root, range(len(links))))
