"""Searches one node for a combination of devices that satisfies all claims of a pod.

The answer is the same as kube-scheduler's, which tries requests, alternatives and devices in order,
and takes the first combination that fits. The *plain* search does just that. If it takes too long,
a *pruned* search starts over and skips branches that can lead to neither an answer nor an error:
devices and states equivalent to ones that have failed (:mod:`symmetry`), and states that
:mod:`bounds` rules out.

:mod:`offers` defines the terms demand, offer, position and rule.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.allocation.allocator.bounds import Need, can_fit
from dra_core.allocation.allocator.devices import Devices, PublishedDevice
from dra_core.allocation.allocator.offers import FIRST_ONLY, Demand, KnownOptions, Offer, Problem
from dra_core.allocation.allocator.partial_allocation import PartialAllocation
from dra_core.allocation.allocator.requests import Option, refusals
from dra_core.allocation.allocator.symmetry import Symmetry
from dra_core.allocation.reasons import (
    Aborted,
    AllocatorFailed,
    Code,
    SearchStopped,
    Unschedulable,
)
from dra_core.cel import CelError
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.requests import DeviceClass
from dra_core.schema import behaviours
from dra_core.wire import JSON

#: The plain search gives up after this many checks of a device. The pruned search gives up after
#: ``CHECKS_MAX``, which takes a few seconds.
_PLAIN_CHECKS: Final = 500
CHECKS_MAX: Final = 500_000
#: What kube-scheduler reports when its own search takes longer than its ``filterTimeout``.
TIMED_OUT: Final = "timed out trying to allocate devices"

Choice = tuple[Option, PublishedDevice]


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of the search on one node.

    ``chosen`` is None if nothing fits. ``hard`` means that the plain search took too long.
    """

    problem: Problem
    chosen: list[tuple[Demand, Offer]] | None
    hard: bool

    @property
    def choices(self) -> list[Choice]:
        return [(demand.option, offer.published) for demand, offer in self.chosen or ()]


def allocate(
    claims: Sequence[Claim],
    classes: Mapping[str, DeviceClass],
    node: JSON,
    devices: Devices,
    limit: int = CHECKS_MAX,
    *,
    known: KnownOptions | None = None,
) -> Answer:
    """Chooses devices of one node for all claims of a pod.

    Raises AllocatorFailed where the scheduler's allocator fails: Aborted if that also rules out all
    other nodes, and SearchStopped after ``limit`` checks.
    """
    problem = Problem(claims, classes, node, devices, known)
    try:
        answer = Answer(problem, _Search(problem, _PLAIN_CHECKS).run(), hard=False)
    except SearchStopped:
        answer = Answer(problem, _PrunedSearch(problem, limit).run(), hard=True)
    # Older schedulers abort if their search gets as far as an invalid pool. Newer ones skip the
    # pool, and report it for this node only if nothing fits.
    for number, pool in enumerate(problem.pools):
        if not pool.invalid:
            continue
        text = f"invalid resource pools were encountered: pool {pool} is {pool.problem}"
        later = {other.id for other in problem.pools[number:]}
        reached = answer.chosen is None or any(d.id[:2] in later for _, d in answer.choices)
        if reached and not behaviours.SKIPS_INVALID_POOLS.applies_to(problem.features.minor):
            raise Aborted(text)
        if answer.chosen is None:
            raise AllocatorFailed(text)
    _check_node_selectors(answer, devices)
    return answer


def pins_to_node(option: Option, published: PublishedDevice) -> bool:
    """Returns whether a claim with this device can be used on one node alone."""
    name, _, _ = published.node_selection
    return bool(name or (published.device.binds_to_node and not option.features.stable))


def _check_node_selectors(answer: Answer, devices: Devices) -> None:
    """Raises Aborted if a chosen device has a node selector that the scheduler cannot use.

    The scheduler merges the selectors of a claim's devices, until one pins the claim to its node.
    """
    pinned = set()
    for demand, offer in answer.chosen or ():
        if demand.claim in pinned:
            continue
        if pins_to_node(demand.option, offer.published):
            pinned.add(demand.claim)
        elif problem := devices.node_selector_problem(offer.published):
            raise Aborted(problem)


def search(
    claims: Sequence[Claim],
    classes: Mapping[str, DeviceClass],
    node: JSON,
    devices: Devices,
    limit: int = CHECKS_MAX,
) -> list[Choice]:
    """Like :func:`allocate`, but raises Unschedulable with a reason if the claims do not fit."""
    answer = allocate(claims, classes, node, devices, limit)
    if answer.chosen is None:
        raise why_not(answer.problem, devices)
    return answer.choices


def why_not(problem: Problem, devices: Devices) -> Unschedulable:
    """Names the first request for which the node has too few devices, with their states."""
    empty = PartialAllocation(problem)
    for demands in problem.requests:
        reasons: Counter[str] = Counter()
        for demand in demands:
            free = sum(_is_free(demand, offer, empty) for offer in problem.offers(demand))
            if free >= max(demand.count, 1):
                break
            reasons |= Counter(_states(demand.option, problem, devices)) + Counter(free=free)
        else:
            needs = " or ".join(str(demand.option) for demand in demands)
            pools = [f"pool {pool.id[1]} {pool.problem}" for pool in problem.pools if pool.problem]
            claim = demands[0].option.claim.metadata.name
            return Unschedulable("; ".join([f"claim {claim}: request {needs}", *pools]), reasons)
    return Unschedulable(
        "no devices satisfy all requests and constraints of the pod's claims together"
    )


def _is_free(demand: Demand, offer: Offer, empty: PartialAllocation) -> bool:
    try:
        return empty.allows(demand, offer)
    except Aborted:
        return False


def _states(option: Option, problem: Problem, devices: Devices) -> Iterator[str]:
    """Yields the first reason against each device of the request's class, such as "in use"."""
    for _, published in problem.devices:
        try:
            reason = next(refusals(option, published, devices), None)
        except (CelError, Aborted):
            continue
        # Devices of other classes are too numerous to be worth reporting.
        if reason and reason.code is not Code.CLASS_SELECTOR:
            yield reason.summary


class _End(enum.Enum):
    """How a branch of the search has ended."""

    FOUND = enum.auto()
    NONE = enum.auto()
    #: The claim would have too many devices, whichever the earlier requests get.
    TOO_MANY = enum.auto()


class _Search:
    """A backtracking search in the order of kube-scheduler."""

    def __init__(self, problem: Problem, limit: int) -> None:
        self._problem = problem
        self._requests = problem.requests
        self._chosen = PartialAllocation(problem)
        self._limit = limit

    def run(self) -> list[tuple[Demand, Offer]] | None:
        """Returns the first combination of devices that fits, or None."""
        try:
            return self._chosen.choices if self._satisfy(0) is _End.FOUND else None
        except RecursionError as error:
            raise SearchStopped(f"{TIMED_OUT}: the pod has too many requests") from error

    def _satisfy(self, index: int) -> _End:
        """Chooses devices for the request at ``index`` and for all later requests."""
        if index == len(self._requests):
            return _End.FOUND
        demands = self._requests[index]
        result = _End.TOO_MANY
        already_chosen = self._chosen.counts.get(demands[0].claim, 0)
        for demand in demands:
            if demand.needs_all and not demand.count:
                end = _End.NONE
            elif already_chosen + demand.count > DEVICES_MAX:
                end = _End.TOO_MANY
            elif demand.needs_all:
                end = self._choose_all(index, demand)
            else:
                end = self._choose(index, demand, 0, demand.count, frozenset())
            if end is _End.FOUND:
                return end
            if end is not _End.TOO_MANY:
                result = end
        # The limit is per claim, so TOO_MANY is not passed on to the requests of earlier claims.
        return result if already_chosen else _End.NONE

    def _choose_all(self, index: int, demand: Demand) -> _End:
        """Adds all devices for ``allocationMode: All``, and continues with the next request."""
        chosen = self._chosen
        initial_count = len(self._chosen.choices)
        end = _End.NONE
        for offer in self._problem.offers(demand):
            if not chosen.allows(demand, offer):
                break
            chosen.add(demand, offer)
        else:
            end = self._satisfy(index + 1)
        while end is not _End.FOUND and len(chosen.choices) > initial_count:
            chosen.remove_last()
        return end

    def _choose(
        self, index: int, demand: Demand, start: int, missing: int, failed: frozenset[Hashable]
    ) -> _End:
        """Adds ``missing`` more devices for a request, and continues with the next request.

        It tries the devices from position ``start`` on, except those whose kind is in ``failed``.
        """
        chosen = self._chosen
        problem = self._problem
        if chosen.checks > self._limit:
            raise SearchStopped(f"{TIMED_OUT}: no combination found in {self._limit} attempts")
        if self._is_hopeless(index, demand, start, missing, failed):
            return _End.NONE
        for position in range(start, len(problem.devices)):
            offer = problem.offer(demand, position)
            if offer is None or not chosen.allows(demand, offer):
                continue
            kind = self._kind(demand, position)
            if kind in failed:
                continue
            chosen.add(demand, offer)
            if missing > 1:
                end = self._choose(index, demand, position + 1, missing - 1, failed)
            else:
                end = self._satisfy(index + 1)
            if end is _End.FOUND:
                return end
            chosen.remove_last()
            if end is _End.TOO_MANY:
                return end
            failed |= {kind}
        return _End.NONE

    def _kind(self, _demand: Demand, position: int) -> Hashable:
        """Returns a key that is equal for interchangeable devices. The plain search has none."""
        return position

    def _is_hopeless(
        self, _index: int, _demand: Demand, _start: int, _missing: int, _failed: frozenset[Hashable]
    ) -> bool:
        """Returns whether the branch can be skipped. The plain search skips none."""
        return False


class _PrunedSearch(_Search):
    """Gives the same answer as the plain search, but skips branches that cannot succeed."""

    def __init__(self, problem: Problem, limit: int) -> None:
        super().__init__(problem, limit)
        demands = [demand for demands in self._requests for demand in demands]
        self._offers = {demand: problem.offers(demand) for demand in demands}
        self._ordered = any(map(self._depends_on_order, demands))
        self._symmetry = Symmetry(problem, ordered=self._ordered)
        #: By request: the constraints of its claim that apply to it or to a later one.
        self._rules = []
        for number, alternatives in enumerate(self._requests):
            remaining = (demand for later in self._requests[number:] for demand in later)
            same_claim = (demand for demand in remaining if demand.claim == alternatives[0].claim)
            rules = (rule for demand in same_claim for rule in demand.rules)
            self._rules.append(list(dict.fromkeys(rules)))
        #: How the search has ended from each state that it has already been in.
        self._dead_ends: dict[Hashable, _End] = {}
        # An error aborts the search when it is reached, so bounds must not prune a request that can
        # raise one.
        self._may_fail = [any(map(self._can_fail, demands)) for demands in self._requests]
        if any(self._may_fail):
            # Nor may they prune a request that can exceed the claim's device limit: TOO_MANY ends
            # the search sooner than NONE, which decides whether an error is reached.
            most_devices: Counter[int] = Counter()
            for number, alternatives in enumerate(self._requests):
                most_devices[alternatives[0].claim] += max(demand.count for demand in alternatives)
                self._may_fail[number] |= most_devices[alternatives[0].claim] > DEVICES_MAX

    def _depends_on_order(self, demand: Demand) -> bool:
        """Returns whether the order in which devices are chosen can change the result."""
        return (demand.needs_all and bool(demand.rules)) or any(
            FIRST_ONLY in offer.values or any(amount < 0 for _, amount in offer.counters)
            for offer in self._offers[demand]
        )

    def _can_fail(self, demand: Demand) -> bool:
        """Returns whether the request can raise an error, or depends on the order of devices."""
        return self._depends_on_order(demand) or any(
            offer.error or any(isinstance(value, Aborted) for value in offer.values)
            for offer in self._offers[demand]
        )

    def _kind(self, demand: Demand, position: int) -> Hashable:
        return self._symmetry.kinds[position], self._chosen.use_of(position, demand.claim)

    def _choose(
        self, index: int, demand: Demand, start: int, missing: int, failed: frozenset[Hashable]
    ) -> _End:
        # Computing the state takes time for each chosen device, so it counts towards the limit.
        self._chosen.checks += len(self._chosen.holders)
        state = self._symmetry.state(self._chosen, demand, self._rules[index])
        # The key usually omits `start`: choices with earlier devices have already failed.
        key = demand, missing, state, start if self._ordered else 0
        if key not in self._dead_ends:
            self._dead_ends[key] = super()._choose(index, demand, start, missing, failed)
        return self._dead_ends[key]

    def _is_hopeless(
        self, index: int, demand: Demand, start: int, missing: int, failed: frozenset[Hashable]
    ) -> bool:
        """Returns whether counting proves that the remaining requests cannot be satisfied."""
        if self._may_fail[index]:
            return False
        candidates = [offer for offer in self._usable(demand) if offer.position >= start]
        candidates = [
            offer for offer in candidates if self._kind(demand, offer.position) not in failed
        ]
        needs = [[Need(demand, missing, candidates)]]
        for number in range(index + 1, len(self._requests)):
            if self._may_fail[number]:
                break
            demands = self._requests[number]
            needs.append([Need(w, max(w.count, 1), self._usable(w)) for w in demands])
        return not can_fit(needs, self._chosen)

    def _usable(self, demand: Demand) -> list[Offer]:
        return [offer for offer in self._offers[demand] if self._chosen.allows(demand, offer)]
