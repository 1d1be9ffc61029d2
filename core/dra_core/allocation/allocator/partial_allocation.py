"""The devices that a search has chosen so far, and whether another one can be added to them.

:mod:`offers` defines the terms demand, offer, position, rule and budget.
"""

from __future__ import annotations

from collections.abc import Hashable

from dra_core.allocation.allocator.offers import (
    FIRST_ONLY,
    Budget,
    Demand,
    Offer,
    Problem,
    Rule,
    Values,
)
from dra_core.allocation.reasons import Aborted

#: What undoes one choice: the amounts that it spent, and the previous entries of ``values``.
_Undo = tuple[list[tuple[Budget, int]], list[tuple[Hashable, Values | None]]]


class PartialAllocation:
    """A stack of chosen devices, with what they consume. A search adds and removes at its top."""

    def __init__(self, problem: Problem) -> None:
        self._problem = problem
        self.choices: list[tuple[Demand, Offer]] = []
        #: By device position: the claims for which the device is chosen.
        self.holders: dict[int, list[int]] = {}
        #: By device position: how many choices consume the device. See ``Option.consumes``.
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
        """Returns how much of a counter or capacity remains after the choices so far."""
        return self._problem.left[budget] - self._spent.get(budget, 0)

    def allows(self, demand: Demand, offer: Offer) -> bool:
        """Returns whether the device can be added. Raises Aborted where the scheduler fails."""
        self.checks += 1
        holders = self.holders.get(offer.position)
        is_taken = self._consumers.get(offer.position)
        # A device that is not shared can be chosen again only for another claim, and only with
        # admin access or if no earlier choice consumes it.
        if (
            holders
            and not offer.shared
            and (demand.claim in holders or (is_taken and not demand.admin))
        ):
            return False
        if offer.error:
            raise offer.error
        if offer.barred or (offer.amounts and not demand.needs_all and self._lacks(offer.amounts)):
            return False
        # A shared device consumes its counters only once, with its first share.
        needs_counters = (offer.counters or offer.groups) and not (is_taken and offer.shared)
        if needs_counters and (self._lacks(offer.counters) or self._is_incompatible(offer)):
            return False
        for rule, values in zip(demand.rules, offer.values, strict=True):
            if not self._satisfies(rule, values):
                if demand.needs_all:
                    raise demand.fails(
                        f"cannot add device {offer.published.id} because a claim constraint would "
                        f"not be satisfied ({rule.attribute})"
                    )
                return False
        # With allocationMode: All, capacity is checked last, so a violated constraint raises first.
        return not (demand.needs_all and self._lacks(offer.amounts))

    def _lacks(self, amounts: tuple[tuple[Budget, int], ...]) -> bool:
        """Returns whether any of the amounts exceeds what remains of its budget."""
        left = self._problem.left
        spent = self._spent
        return any(spent.get(budget, 0) + amount > left[budget] for budget, amount in amounts)

    def _common_groups(self, key: Hashable) -> Values | None:
        """Returns the compatibility groups that all devices in use of a counter set share."""
        return self.values.get(key) or self._problem.groups.get(key)

    def _is_incompatible(self, offer: Offer) -> bool:
        for key, groups in offer.groups:
            common = self._common_groups(key)
            if common is not None and common.isdisjoint(groups):
                return True
        return False

    def _satisfies(self, rule: Rule, values: Values | Aborted) -> bool:
        """Returns whether a device with these attribute values satisfies the constraint."""
        if isinstance(values, Aborted):
            raise values
        chosen_values = self.values.get(rule)
        if chosen_values is None or not values:
            return bool(values)
        # matchAttribute needs a value in common with the earlier devices, distinctAttribute none.
        return values is not FIRST_ONLY and chosen_values.isdisjoint(values) == rule.distinct

    def add(self, demand: Demand, offer: Offer) -> None:
        """Chooses a device that :meth:`allows` has accepted."""
        holders = self.holders.setdefault(offer.position, [])
        spent = list(offer.amounts) if offer.shared else []
        previous_values: list[tuple[Hashable, Values | None]] = []
        consumers = self._consumers.get(offer.position, 0)
        if not (consumers and offer.shared):
            spent += offer.counters
            for key, groups in offer.groups:
                previous_values.append((key, self.values.get(key)))
                self.values[key] = groups & (self._common_groups(key) or groups)
        for rule, values in zip(demand.rules, offer.values, strict=True):
            assert not isinstance(values, Aborted)  # noqa: S101 - for the type checker
            chosen_values = self.values.get(rule)
            previous_values.append((rule, chosen_values))
            if chosen_values is None:
                self.values[rule] = values
            elif rule.distinct:
                self.values[rule] = chosen_values | values
            else:
                self.values[rule] = chosen_values & values
        for budget, amount in spent:
            self._spent[budget] = self._spent.get(budget, 0) + amount
        holders.append(demand.claim)
        self._consumers[offer.position] = consumers + demand.option.consumes
        self.counts[demand.claim] = self.counts.get(demand.claim, 0) + 1
        self.choices.append((demand, offer))
        self._undo.append((spent, previous_values))

    def remove_last(self) -> None:
        """Undoes the last :meth:`add`."""
        demand, offer = self.choices.pop()
        spent, previous_values = self._undo.pop()
        for budget, amount in spent:
            self._spent[budget] -= amount
        self.values.update(reversed(previous_values))
        self.counts[demand.claim] -= 1
        self._consumers[offer.position] -= demand.option.consumes
        self.holders[offer.position].pop()
        if not self.holders[offer.position]:
            del self.holders[offer.position]

    def use_of(self, position: int, claim: int) -> tuple[int, ...]:
        """Describes a device's use, as far as it affects later requests. Empty if it is unused."""
        holders = self.holders.get(position)
        if not holders:
            return ()
        device = self._problem.devices[position][1].device
        consumers = self._consumers[position]
        if device.allow_multiple_allocations and self._problem.features.capacity:
            spent = (self._spent.get((position, "", name), 0) for name in sorted(device.capacity))
            return (consumers > 0, *spent)
        return consumers, claim in holders
