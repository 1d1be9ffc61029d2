"""Counts the cards that are out of service, for ``maxUnavailable`` and ``maxFailed``.

Cards are grouped into *places*. All cards that wait for the reboot of one node have one place, and
every other card has its own.

A limit that is a plain number counts places. A percentage (a *share*) counts cards, except that the
largest place counts as one. So one node may exceed a percentage, and does not block all other
repairs while it waits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dra_core.repair.repair_policy import Spec
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Mode, Phase
from dra_core.repair.repair_waits import is_broken


class Count(NamedTuple):
    """How much of each limit the cards that are out of service use up."""

    #: The number that is compared with ``maxUnavailable``.
    unavailable: int
    #: The number of Failed cards or places that ``maxFailed`` exempts from ``maxUnavailable``.
    set_aside: int


@dataclass(frozen=True, slots=True)
class Brake:
    """A policy's limits on the number of cards that are out of service."""

    #: ``maxUnavailable`` and ``maxFailed`` as numbers.
    limit: int = 0
    failed_limit: int = 0
    limit_is_share: bool = False
    failed_limit_is_share: bool = False

    @classmethod
    def of(cls, spec: Spec, total: int) -> Brake:
        return cls(
            limit=spec.limit(total),
            failed_limit=spec.failed_limit(total),
            limit_is_share=spec.max_unavailable.endswith("%"),
            failed_limit_is_share=spec.max_failed.endswith("%"),
        )

    def count(self, out: Sequence[Repair]) -> Count:
        """Splits the cards that are out of service between the two limits."""
        cards = places(out)
        for largest, _ in cards.most_common(1):
            cards[largest] = 1
        failed = failed_places(out)
        allowance = self.failed_limit
        for place in sorted(failed, key=cards.__getitem__):
            if self.failed_limit_is_share:
                covered = min(allowance, failed[place], cards[place])
                cards[place] -= covered
                allowance -= covered
            elif allowance:
                cards[place] = 0
                allowance -= 1
        # The unary plus drops the places that maxFailed covers completely.
        unavailable = cards.total() if self.limit_is_share else len(+cards)
        return Count(unavailable, set_aside=self.failed_limit - allowance)

    def has_place_for(self, out: Sequence[Repair], node: str) -> bool:
        """Returns whether another card can wait for the node's reboot without raising the count."""
        cards = places(out)
        on_node = cards[_place_of_node(node)]
        if not (self.limit and on_node):
            return False
        return not self.limit_is_share or on_node == max(cards.values())


def places(out: Sequence[Repair]) -> Counter[str]:
    """Returns the number of cards in each place."""
    return Counter(map(_place, out))


def failed_places(out: Sequence[Repair]) -> Counter[str]:
    return places([repair for repair in out if repair.phase is Phase.FAILED])


def _place(repair: Repair) -> str:
    """Returns the key under which a repair is counted: its node's, or its own name.

    A card stays in the place of its node for its test after the reboot.
    """
    is_retested = repair.reboot.has_happened and repair.mode is not Mode.RESET
    is_with_node = (repair.fault.is_of_node or is_retested) and not is_broken(repair)
    if repair.node and (repair.needs_reboot or is_with_node):
        return _place_of_node(repair.node)
    return repair.name


def _place_of_node(node: str) -> str:
    return f"node/{node}"
