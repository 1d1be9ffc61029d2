"""Limits for the size of values and for the work of a single call.

cel-go shares memory between lists, and does not charge for some strings that it creates. Here a few
nested calls could use up all memory. So no function creates a value that costs more than
``MAX_COST`` to read: the cost limit would end every evaluation that reads it.
"""

from __future__ import annotations

from typing import Final

from dra_core.cel.errors import CostExceeded

#: Maximum number of items in a list. Visiting an item costs at least one unit.
MAX_ITEMS: Final = 1_000_000
#: Maximum length of a string in code points, or of bytes. Reading ten of them costs one unit.
MAX_TEXT: Final = 10_000_000


def check_items(count: int) -> None:
    """Raises ``CostExceeded`` for a list with more than ``MAX_ITEMS`` items."""
    if count > MAX_ITEMS:
        raise CostExceeded(f"actual cost limit exceeded: a list of {count} items")


def check_text(length: int) -> None:
    """Raises ``CostExceeded`` for a string longer than ``MAX_TEXT``."""
    if length > MAX_TEXT:
        raise CostExceeded(f"actual cost limit exceeded: a string of length {length}")


#: Maximum number of comparisons in one call. Each one costs one or two units.
MAX_COMPARISONS: Final = 1_000_000


def check_comparisons(count: int) -> None:
    """Raises ``CostExceeded`` if a function is about to compare too many items."""
    if count > MAX_COMPARISONS:
        raise CostExceeded(f"actual cost limit exceeded: {count} comparisons of items")
