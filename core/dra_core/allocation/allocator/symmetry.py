"""Recognises devices, and whole groups of them, that the claims of a pod cannot tell apart.

An island is a set of devices that are linked by values of constraints or by counter sets, such as
the CPUs of a NUMA node or the partitions of a GPU. Islands that differ only in these values and
names are interchangeable, so a dead end on one of them is one on all.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence

from dra_core.allocation.allocator.offers import Offer, Problem, Rule, Wish
from dra_core.allocation.allocator.partial_allocation import Chosen
from dra_core.allocation.reasons import Aborted


class Symmetry:
    """All offers must have been examined. If ``ordered``, no two devices count as equal."""

    def __init__(self, problem: Problem, *, ordered: bool) -> None:
        self._problem = problem
        self._wishes = [wish for wishes in problem.requests for wish in wishes]
        links = [list(dict.fromkeys(self._links(place))) for place in range(len(problem.devices))]
        self._islands = _islands(links)
        #: The island of each link, and its number there.
        self._names: dict[Hashable, tuple[int, int]] = {}
        sizes: Counter[int] = Counter()
        for island, own in zip(self._islands, links, strict=True):
            for link in (link for link in own if link not in self._names):
                self._names[link] = island, sizes[island]
                sizes[island] += 1
        known: dict[Hashable, int] = {}
        self._traits = [
            known.setdefault(place if ordered else self._describe(place), len(known))
            for place in range(len(links))
        ]
        members: dict[int, Counter[int]] = defaultdict(Counter)
        for island, traits in zip(self._islands, self._traits, strict=True):
            members[island][traits] += 1
        self._shapes = {
            island: known.setdefault(frozenset(found.items()), len(known))
            for island, found in members.items()
        }
        #: By place. Two devices of one kind can be swapped without a change to any other.
        self.kinds = [
            (island if own else -1, traits)
            for island, own, traits in zip(self._islands, links, self._traits, strict=True)
        ]

    def _links(self, place: int) -> Iterator[Hashable]:
        for wish in self._wishes:
            if offer := wish.offers[place]:
                yield from (budget[:2] for budget, _ in offer.counters)
                yield from (key for key, _ in offer.groups)
                for rule, values in zip(wish.rules, offer.values, strict=False):
                    found = () if isinstance(values, Aborted) else sorted(values, key=repr)
                    yield from ((rule.attribute, value) for value in found)

    def _describe(self, place: int) -> Hashable:
        """Returns all that the search can know of a device, with the numbers of its links."""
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
        """Returns the same for choices that leave the same to ``wish`` and the later requests.

        ``rules`` are the constraints that still apply to a request.
        """
        islands: dict[int, Counter[Hashable]] = defaultdict(Counter)
        own = {offer.place for user, offer in chosen.choices if user is wish and offer.shared}
        for place in chosen.holders:
            use = self._traits[place], chosen.use_of(place, wish.claim), place in own
            islands[self._islands[place]][use] += 1
        for number, rule in enumerate(rules):
            for value in chosen.values.get(rule) or ():
                island, name = self._names[rule.attribute, value]
                islands[island][number, name] += 1
        shapes = ((self._shapes[island], frozenset(use.items())) for island, use in islands.items())
        return chosen.counts.get(wish.claim, 0), frozenset(Counter(shapes).items())


def _islands(links: Sequence[Sequence[Hashable]]) -> list[int]:
    """Returns for each device the place of one device of its island."""
    parents = list(range(len(links)))

    def root(place: int) -> int:
        while parents[place] != place:
            parents[place] = parents[parents[place]]
            place = parents[place]
        return place

    first: dict[Hashable, int] = {}
    for place, own in enumerate(links):
        for link in own:
            parents[root(place)] = root(first.setdefault(link, place))
    return list(map(root, range(len(links))))
