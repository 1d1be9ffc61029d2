"""Recognises devices, and whole groups of them, that the claims of a pod cannot tell apart.

An island is a set of devices that are linked by values of constraints or by counter sets, such as
the CPUs of a NUMA node or the partitions of a GPU. Islands that differ only in these values and
names are interchangeable, so a dead end on one of them is one on all.

A *link* is one such value or counter set. A device's *traits* are all that the search can observe
of it, and an island's *shape* is the traits of its devices. Both are numbered, so that they compare
quickly. :mod:`offers` defines the other terms.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence

from dra_core.allocation.allocator.offers import Offer, Problem, Rule, Wish
from dra_core.allocation.allocator.partial_allocation import Chosen
from dra_core.allocation.reasons import Aborted


class Symmetry:
    """Classifies the devices of a problem, so that the search tries equal ones only once.

    All offers must have been examined. If ``ordered``, no two devices count as equal.
    """

    def __init__(self, problem: Problem, *, ordered: bool) -> None:
        self._problem = problem
        self._wishes = [wish for wishes in problem.requests for wish in wishes]
        links = [list(dict.fromkeys(self._links(place))) for place in range(len(problem.devices))]
        self._islands = _islands(links)
        #: The island of each link, and its number there.
        self._names: dict[Hashable, tuple[int, int]] = {}
        sizes: Counter[int] = Counter()
        for island, device_links in zip(self._islands, links, strict=True):
            for link in (link for link in device_links if link not in self._names):
                self._names[link] = island, sizes[island]
                sizes[island] += 1
        numbers: dict[Hashable, int] = {}
        self._traits = [
            numbers.setdefault(place if ordered else self._describe(place), len(numbers))
            for place in range(len(links))
        ]
        members: dict[int, Counter[int]] = defaultdict(Counter)
        for island, traits in zip(self._islands, self._traits, strict=True):
            members[island][traits] += 1
        self._shapes = {
            island: numbers.setdefault(frozenset(trait_counts.items()), len(numbers))
            for island, trait_counts in members.items()
        }
        #: The kind of each device, by position. Devices of one kind are interchangeable.
        self.kinds = [
            (island if device_links else -1, traits)
            for island, device_links, traits in zip(self._islands, links, self._traits, strict=True)
        ]

    def _links(self, place: int) -> Iterator[Hashable]:
        """Yields the counter sets and constraint values that link a device to others."""
        for wish in self._wishes:
            if offer := wish.offers[place]:
                yield from (budget[:2] for budget, _ in offer.counters)
                yield from (key for key, _ in offer.groups)
                for rule, values in zip(wish.rules, offer.values, strict=False):
                    sorted_values = () if isinstance(values, Aborted) else sorted(values, key=repr)
                    yield from ((rule.attribute, value) for value in sorted_values)

    def _describe(self, place: int) -> Hashable:
        """Returns a device's traits. Links appear as their numbers within the island."""
        offers = ((wish, wish.offers[place]) for wish in self._wishes)
        return tuple(offer and self._describe_offer(wish, offer) for wish, offer in offers)

    def _describe_offer(self, wish: Wish, offer: Offer) -> Hashable:
        names, left, groups = self._names, self._problem.left, self._problem.groups
        return (
            (offer.shared, offer.error, offer.barred),
            tuple(
                values
                if isinstance(values, Aborted)
                else frozenset(names[rule.attribute, value][1] for value in values)
                for rule, values in zip(wish.rules, offer.values, strict=False)
            ),
            frozenset((names[b[:2]][1], b[2], amount, left[b]) for b, amount in offer.counters),
            frozenset((names[key][1], own, groups.get(key)) for key, own in offer.groups),
            frozenset((budget[2], amount, left[budget]) for budget, amount in offer.amounts),
        )

    def state(self, chosen: Chosen, wish: Wish, rules: Sequence[Rule]) -> Hashable:
        """Returns a key that is equal for choices after which the remaining search is the same.

        ``rules`` are the constraints that still apply to a request.
        """
        islands: dict[int, Counter[Hashable]] = defaultdict(Counter)
        shared_positions = {
            offer.place for user, offer in chosen.choices if user is wish and offer.shared
        }
        for place in chosen.holders:
            use = self._traits[place], chosen.use_of(place, wish.claim), place in shared_positions
            islands[self._islands[place]][use] += 1
        for number, rule in enumerate(rules):
            for value in chosen.values.get(rule) or ():
                island, name = self._names[rule.attribute, value]
                islands[island][number, name] += 1
        shapes = ((self._shapes[island], frozenset(use.items())) for island, use in islands.items())
        return chosen.counts.get(wish.claim, 0), frozenset(Counter(shapes).items())


def _islands(links: Sequence[Sequence[Hashable]]) -> list[int]:
    """Returns each device's island, as the position of one member. This is a union-find."""
    parents = list(range(len(links)))

    def root(place: int) -> int:
        while parents[place] != place:
            parents[place] = parents[parents[place]]
            place = parents[place]
        return place

    first_with_link: dict[Hashable, int] = {}
    for place, device_links in enumerate(links):
        for link in device_links:
            parents[root(place)] = root(first_with_link.setdefault(link, place))
    return list(map(root, range(len(links))))
