"""Limits for the size of values and for the work of a single call.

The cost limit alone does not limit memory: lists that cel-go shares are copied here, and some new
strings cost nothing. Functions therefore refuse to create a value that costs more than ``MAX_COST``
to read. An evaluation that read such a value would exceed the cost limit anyway.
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
        raise CostExceeded(f"actual cost limit exceeded: a list of {count} items")


def check_text(length: int) -> None:
    if length > MAX_TEXT:
        raise CostExceeded(f"actual cost limit exceeded: a string of length {length}")


#: Maximum number of comparisons in one call. Each one costs one or two units.
MAX_COMPARISONS: Final = 1_000_000


def check_comparisons(count: int) -> None:
    if count > MAX_COMPARISONS:
        raise CostExceeded(f"actual cost limit exceeded: {count} comparisons of items")
