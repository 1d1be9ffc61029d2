"""Estimates whether kube-scheduler's own search ends within its time limit.

That search visits every combination that comes before the answer. Their number is estimated from
random paths through them (Knuth's method), with a fixed seed.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final

from dra_core.allocation.allocator.offers import Offer, Wish
from dra_core.allocation.allocator.partial_allocation import Chosen
from dra_core.allocation.allocator.search import Answer
from dra_core.allocation.reasons import Aborted
from dra_core.schema import behaviours

#: The default of the scheduler's ``filterTimeout``, in seconds.
_TIMEOUT, _VISIT, _DEVICE = 10.0, 1e-6, 1e-7
_PATHS: Final = 8


def is_slow(answer: Answer) -> bool:
    """Returns whether kube-scheduler is likely to time out before it finds this answer."""
    if not answer.hard:
        return False
    try:
        visits = _Estimate(answer).visits()
    except Aborted:
        return False
    return visits * (_VISIT + _DEVICE * len(answer.problem.devices)) > _TIMEOUT


class _Estimate:
    """Estimates the size of the scheduler's search tree by sampling it."""

    def __init__(self, answer: Answer) -> None:
        self._answer, self._problem = answer, answer.problem
        self._chosen = Chosen(answer.problem)
        self._dice = random.Random(0)  # noqa: S311 - for sampling
        features = answer.problem.features
        #: Older allocators try the devices of a request in every order.
        self._permutes = features.stable or not behaviours.SKIPS_PERMUTATIONS.applies_to(
            features.minor
        )

    def visits(self) -> float:
        """Estimates how many combinations the scheduler visits before it has the answer."""
        if self._answer.chosen is None:
            return sum(self._from_request(0) for _ in range(4 * _PATHS)) / (4 * _PATHS)
        total = 0.0
        for index, wishes in enumerate(self._problem.requests):
            choices = [choice for choice in self._answer.chosen if choice[0] in wishes]
            wish, start = choices[0][0], 0
            for other in wishes[: wishes.index(wish)]:
                total += (
                    sum(self._path(index, other, 0, other.count) for _ in range(_PATHS)) / _PATHS
                )
            for number, (_, offer) in enumerate(choices):
                earlier = [o for o in self._usable(wish, start) if o.place < offer.place]
                total += self._below(index, wish, earlier, wish.count - number - 1)
                self._chosen.add(wish, offer)
                start = offer.place + 1
        return total

    def _usable(self, wish: Wish, start: int) -> list[Offer]:
        offers = (o for o in self._problem.offers(wish) if o.place >= start or self._permutes)
        return [offer for offer in offers if self._chosen.allows(wish, offer)]

    def _below(self, index: int, wish: Wish, offers: Sequence[Offer], missing: int) -> float:
        """Estimates the visits in the subtrees that start with choosing one of ``offers``."""
        total, sample = 0.0, offers[:: len(offers) // _PATHS + 1]
        for offer in sample:
            self._chosen.add(wish, offer)
            total += (1 + self._path(index, wish, offer.place + 1, missing)) / len(sample)
            self._chosen.remove_last()
        return total * len(offers)

    def _from_request(self, index: int) -> float:
        """Estimates the visits for the request at ``index`` and all later ones."""
        if index == len(self._problem.requests):
            return 0.0
        wishes = self._problem.requests[index]
        wish = self._dice.choice(wishes)
        return len(wishes) * self._path(index, wish, 0, wish.count)

    def _path(self, index: int, wish: Wish, start: int, missing: int) -> float:
        """Estimates the visits in a subtree, by following one random path through it."""
        initial_count, weight, total, taken = len(self._chosen.choices), 1.0, 0.0, set[int]()
        for number in range(1, missing + 1):
            usable = [offer for offer in self._usable(wish, start) if offer.place not in taken]
            if not usable:
                break
            if not wish.needs_all:
                weight *= len(usable) / (1 if self._permutes else number)
            total += weight
            offer = self._dice.choice(usable)
            taken.add(offer.place)
            self._chosen.add(wish, offer)
        else:
            total += weight * self._from_request(index + 1)
        while len(self._chosen.choices) > initial_count:
            self._chosen.remove_last()
        return total
