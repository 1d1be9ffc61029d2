"""Estimates whether kube-scheduler's own search ends within its time limit.

That search visits every combination that comes before the answer. Their number is estimated from
random paths through them (Knuth's method), with a fixed seed.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final

from dra_core.allocation.allocator.offers import Demand, Offer
from dra_core.allocation.allocator.partial_allocation import PartialAllocation
from dra_core.allocation.allocator.search import Answer
from dra_core.allocation.reasons import Aborted
from dra_core.schema import behaviours

#: The default of the scheduler's ``filterTimeout``, in seconds.
_TIMEOUT = 10.0
#: The scheduler's time for visiting one combination, and what each device of the node adds to it.
_SECONDS_PER_VISIT = 1e-6
_SECONDS_PER_DEVICE = 1e-7
_SAMPLED_PATHS: Final = 8


def is_slow(answer: Answer) -> bool:
    """Returns whether kube-scheduler is likely to time out before it finds this answer."""
    if not answer.hard:
        return False
    try:
        visits = _Estimate(answer).visits()
    except Aborted:
        return False
    return (
        visits * (_SECONDS_PER_VISIT + _SECONDS_PER_DEVICE * len(answer.problem.devices)) > _TIMEOUT
    )


class _Estimate:
    """Estimates the size of the scheduler's search tree by sampling it."""

    def __init__(self, answer: Answer) -> None:
        self._answer = answer
        self._problem = answer.problem
        self._chosen = PartialAllocation(answer.problem)
        self._random = random.Random(0)  # noqa: S311 - for sampling
        features = answer.problem.features
        #: Older allocators try the devices of a request in every order.
        self._permutes = features.stable or not behaviours.SKIPS_PERMUTATIONS.applies_to(
            features.minor
        )

    def visits(self) -> float:
        """Estimates how many combinations the scheduler visits before it has the answer."""
        if self._answer.chosen is None:
            return sum(self._from_request(0) for _ in range(4 * _SAMPLED_PATHS)) / (
                4 * _SAMPLED_PATHS
            )
        total = 0.0
        for index, demands in enumerate(self._problem.requests):
            choices = [choice for choice in self._answer.chosen if choice[0] in demands]
            demand = choices[0][0]
            start = 0
            for other in demands[: demands.index(demand)]:
                total += (
                    sum(self._path(index, other, 0, other.count) for _ in range(_SAMPLED_PATHS))
                    / _SAMPLED_PATHS
                )
            for number, (_, offer) in enumerate(choices):
                earlier = [o for o in self._usable(demand, start) if o.position < offer.position]
                total += self._below(index, demand, earlier, demand.count - number - 1)
                self._chosen.add(demand, offer)
                start = offer.position + 1
        return total

    def _usable(self, demand: Demand, start: int) -> list[Offer]:
        offers = (o for o in self._problem.offers(demand) if o.position >= start or self._permutes)
        return [offer for offer in offers if self._chosen.allows(demand, offer)]

    def _below(self, index: int, demand: Demand, offers: Sequence[Offer], missing: int) -> float:
        """Estimates the visits in the subtrees that start with choosing one of ``offers``."""
        total = 0.0
        sample = offers[:: len(offers) // _SAMPLED_PATHS + 1]
        for offer in sample:
            self._chosen.add(demand, offer)
            total += (1 + self._path(index, demand, offer.position + 1, missing)) / len(sample)
            self._chosen.remove_last()
        return total * len(offers)

    def _from_request(self, index: int) -> float:
        """Estimates the visits for the request at ``index`` and all later ones."""
        if index == len(self._problem.requests):
            return 0.0
        demands = self._problem.requests[index]
        demand = self._random.choice(demands)
        return len(demands) * self._path(index, demand, 0, demand.count)

    def _path(self, index: int, demand: Demand, start: int, missing: int) -> float:
        """Estimates the visits in a subtree, by following one random path through it."""
        initial_count = len(self._chosen.choices)
        weight = 1.0
        total = 0.0
        taken = set[int]()
        for number in range(1, missing + 1):
            usable = [offer for offer in self._usable(demand, start) if offer.position not in taken]
            if not usable:
                break
            if not demand.needs_all:
                weight *= len(usable) / (1 if self._permutes else number)
            total += weight
            offer = self._random.choice(usable)
            taken.add(offer.position)
            self._chosen.add(demand, offer)
        else:
            total += weight * self._from_request(index + 1)
        while len(self._chosen.choices) > initial_count:
            self._chosen.remove_last()
        return total
