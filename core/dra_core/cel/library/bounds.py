"""Limits the size of the lists and strings that CEL functions create, to bound memory use.

The cost limit is not enough, because some functions create large values at little cost. These
limits reject only values that would exceed the cost limit as soon as the expression reads them.
"""

from __future__ import annotations

from typing import Final

from dra_core.cel.errors import CostExceeded

#: Maximum number of items in a list. Visiting an item costs at least one unit.
MAX_ITEMS: Final = 1_000_000
#: Maximum length of a string in code points, or of bytes. Reading ten of them costs one unit.
MAX_TEXT: Final = 10_000_000


def check_items(count: int) -> None:
    if count > MAX_ITEMS:
        raise CostExceeded(f"actual cost limit exceeded: a list would have {count} items")


def check_text(length: int) -> None:
    if length > MAX_TEXT:
        raise CostExceeded(f"actual cost limit exceeded: a string would have length {length}")


#: Maximum number of comparisons in one call. Each one costs one or two units.
MAX_COMPARISONS: Final = 1_000_000


def check_comparisons(count: int) -> None:
    if count > MAX_COMPARISONS:
        raise CostExceeded(f"actual cost limit exceeded: one call would need {count} comparisons")
