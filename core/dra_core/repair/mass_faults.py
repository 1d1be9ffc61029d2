"""Decides when so many cards have failed that a person must look before repairs go on.

Such faults have one cause, for example a new driver. Repairs would evict every pod, and not help.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Literal, Self

from dra_core import times
from dra_core.wire import JSON

#: Faults that begin within this many seconds are counted together.
WINDOW: Final = 3600
#: Up to this many failed cards are never a mass fault.
FEW: Final = 2
#: This value of the annotation confirms mass fault number 1.
_CONFIRMS_FIRST: Final = "true"


def mass_fault_size(
    failure_times: Collection[datetime], card_count: int, threshold_percent: int
) -> int:
    """Returns the most cards that failed within one window, or 0 if that is no mass fault.

    A mass fault affects more than :data:`FEW` cards, and more than ``threshold_percent`` of all.
    """
    ordered = sorted(failure_times)
    window_ends = (bisect_right(ordered, times.add_seconds(first, WINDOW)) for first in ordered)
    most_failures = max((end - start for start, end in enumerate(window_ends)), default=0)
    if most_failures <= FEW:
        return 0
    total_cards = max(card_count, most_failures)
    if most_failures * 100 <= total_cards * threshold_percent:
        return 0
    return most_failures


@dataclass(frozen=True, slots=True)
class MassFault:
    """The latest mass fault of a policy, as stored in ``status.massFault``.

    It is Held until a person confirms it, and Over once its faults have ended. Each mass fault has
    a new ``number``, so that a confirmation counts only once.
    """

    number: int = 0
    state: Literal["Held", "Confirmed", "Over"] = "Over"
    drivers: tuple[str, ...] = ()
    message: str = ""

    @classmethod
    def read(cls, data: Mapping[str, Any]) -> Self:
        return cls(data["number"], data["state"], tuple(data["drivers"]), data["message"])

    def to_json(self) -> JSON:
        fields = {"number": self.number, "state": self.state, "message": self.message}
        return fields | {"drivers": list(self.drivers)}

    @property
    def holds(self) -> bool:
        """Whether repairs wait for a person's confirmation."""
        return self.state == "Held"

    def concerns(self, driver: str) -> bool:
        return self.state != "Over" and driver in self.drivers

    def next(
        self, over_threshold: Mapping[str, str], faulty_drivers: Collection[str], annotation: str
    ) -> Self:
        """Returns the next state: a new mass fault, the end of this one, or its confirmation.

        ``over_threshold`` has a message for each driver with too many faults. ``faulty_drivers``
        are those whose cards have a fault now. ``annotation`` is the value of the policy's
        confirmation.
        """
        affected = () if self.state == "Over" else self.drivers
        newly_affected = sorted(
            name for name in over_threshold if name in faulty_drivers and name not in affected
        )
        if newly_affected:
            still_affected = [name for name in affected if self.holds or name in over_threshold]
            drivers = (*still_affected, *newly_affected)
            # A policy restored from a backup has its annotation, but no status. The new number must
            # exceed the annotation's, or an old confirmation would count again.
            number = max(self.number, _confirmed_number(annotation)) + 1
            return type(self)(number, "Held", drivers, over_threshold[newly_affected[0]])
        is_over_threshold = any(name in over_threshold for name in affected)
        has_held_faults = self.holds and any(name in faulty_drivers for name in affected)
        if not (is_over_threshold or has_held_faults):
            return replace(self, state="Over")
        if _confirmed_number(annotation) == self.number:
            return replace(self, state="Confirmed")
        return self


def _confirmed_number(annotation: str) -> int:
    """Returns the number of the mass fault that an annotation confirms, or 0."""
    if annotation == _CONFIRMS_FIRST:
        return 1
    return int(annotation) if re.fullmatch("[0-9]{1,15}", annotation) else 0
