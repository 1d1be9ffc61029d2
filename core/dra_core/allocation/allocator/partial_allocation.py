"""The devices that a search has chosen so far, and whether another one can be added to them."""

from __future__ import annotations

from collections.abc import Hashable

from dra_core.allocation.allocator.offers import (
    FIRST_ONLY,
    Budget,
    Offer,
    Problem,
    Rule,
    Values,
    Wish,
)
from dra_core.allocation.reasons import Aborted

_Undo = tuple[list[tuple[Budget, int]], list[tuple[Hashable, Values | None]]]


class Chosen:
    def __init__(self, problem: Problem) -> None:
        self._problem = problem
        self.choices: list[tuple[Wish, Offer]] = []
        #: By place: the claims for which the device is chosen.
        self.holders: dict[int, list[int]] = {}
        #: By place: how many of these choices consume the device. See ``Option.consumes``.
        self._consumers: dict[int, int] = {}
        #: By claim: the number of its devices.
        self.counts: dict[int, int] = {}
        #: By rule: the common values, or all values if they must be distinct. By counter set: the
        #: common compatibility groups.
        self.values: dict[Hashable, Values | None] = {}
        self._spent: dict[Budget, int] = {}
        self._undo: list[_Undo] = []
        #: How often :meth:`allows` was called: the measure of a search's work.
        self.checks = 0

    def left(self, budget: Budget) -> int:
        return self._problem.left[budget] - self._spent.get(budget, 0)

    def allows(self, wish: Wish, offer: Offer) -> bool:
        """Returns whether the device can be added. Raises Aborted where the scheduler fails."""
        self.checks += 1
        holders = self.holders.get(offer.place)
        is_taken = self._consumers.get(offer.place)
        if (
            holders
            and not offer.shared
            and (wish.claim in holders or (is_taken and not wish.admin))
        ):
            return False
        if offer.error:
            raise offer.error
        if offer.barred or (offer.amounts and not wish.needs_all and self._lacks(offer.amounts)):
            return False
        consumes = (offer.counters or offer.groups) and not (is_taken and offer.shared)
        if consumes and (self._lacks(offer.counters) or self._is_incompatible(offer)):
            return False
        for rule, values in zip(wish.rules, offer.values, strict=True):
            if not self._holds(rule, values):
                if wish.needs_all:
                    raise wish.fails(
                        f"cannot add device {offer.published.id} because a claim constraint would "
                        f"not be satisfied ({rule.attribute})"
                    )
                return False
        return not (wish.needs_all and self._lacks(offer.amounts))

    def _lacks(self, amounts: tuple[tuple[Budget, int], ...]) -> bool:
        left, spent = self._problem.left, self._spent
        return any(spent.get(budget, 0) + amount > left[budget] for budget, amount in amounts)

    def _groups(self, key: Hashable) -> Values | None:
        return self.values.get(key) or self._problem.groups.get(key)

    def _is_incompatible(self, offer: Offer) -> bool:
        return any(
            (common := self._groups(key)) is not None and common.isdisjoint(groups)
            for key, groups in offer.groups
        )

    def _holds(self, rule: Rule, values: Values | Aborted) -> bool:
        if isinstance(values, Aborted):
            raise values
        known = self.values.get(rule)
        if known is None or not values:
            return bool(values)
        return values is not FIRST_ONLY and known.isdisjoint(values) == rule.distinct

    def add(self, wish: Wish, offer: Offer) -> None:
        holders = self.holders.setdefault(offer.place, [])
        spent = list(offer.amounts) if offer.shared else []
        before: list[tuple[Hashable, Values | None]] = []
        consumers = self._consumers.get(offer.place, 0)
        if not (consumers and offer.shared):
            spent += offer.counters
            for key, groups in offer.groups:
                before.append((key, self.values.get(key)))
                self.values[key] = groups & (self._groups(key) or groups)
        for rule, values in zip(wish.rules, offer.values, strict=True):
            assert not isinstance(values, Aborted)  # noqa: S101 - for the type checker
            known = self.values.get(rule)
            before.append((rule, known))
            self.values[rule] = (
                values if known is None else known | values if rule.distinct else known & values
            )
        for budget, amount in spent:
            self._spent[budget] = self._spent.get(budget, 0) + amount
        holders.append(wish.claim)
        self._consumers[offer.place] = consumers + wish.option.consumes
        self.counts[wish.claim] = self.counts.get(wish.claim, 0) + 1
        self.choices.append((wish, offer))
        self._undo.append((spent, before))

    def remove_last(self) -> None:
        wish, offer = self.choices.pop()
        spent, before = self._undo.pop()
        for budget, amount in spent:
            self._spent[budget] -= amount
        self.values.update(reversed(before))
        self.counts[wish.claim] -= 1
        self._consumers[offer.place] -= wish.option.consumes
        self.holders[offer.place].pop()
        if not self.holders[offer.place]:
            del self.holders[offer.place]

    def use_of(self, place: int, claim: int) -> tuple[int, ...]:
        """Returns all that later requests can notice of a device's use. Empty if it is unused."""
        holders = self.holders.get(place)
        if not holders:
            return ()
        device = self._problem.devices[place][1].device
        consumers = self._consumers[place]
        if device.allow_multiple_allocations and self._problem.features.capacity:
            spent = (self._spent.get((place, "", name), 0) for name in sorted(device.capacity))
            return (consumers > 0, *spent)
        return consumers, claim in holders
