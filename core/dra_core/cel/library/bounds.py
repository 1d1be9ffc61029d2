"""Limits the size of the lists and strings that CEL functions create, to bound memory use.

The cost limit is not enough, because some functions create large values at little cost, and a call
is charged only after it has returned. Kubernetes has none of these limits on sizes.
"""

from __future__ import annotations

from typing import Final

from dra_core.cel.errors import CostExceeded, SizeExceeded

#: Maximum number of items in a list. Visiting an item costs at least one unit.
MAX_ITEMS: Final = 1_000_000
#: Maximum length of a string in code points, or of bytes. Reading ten of them costs one unit.
MAX_TEXT: Final = 10_000_000
#: Maximum length of a string that is parsed, as a URL or a version is. Parsing can take 100 bytes
#: for each character.
MAX_PARSED: Final = 1_000_000


def check_items(count: int) -> None:
    if count > MAX_ITEMS:
        raise SizeExceeded(f"a list would have {count} items", MAX_ITEMS)


def check_text(length: int) -> None:
    if length > MAX_TEXT:
        raise SizeExceeded(f"a string would have length {length}", MAX_TEXT)


def check_parsed(text: str) -> None:
    if len(text) > MAX_PARSED:
        raise SizeExceeded(f"a string of length {len(text)} would be parsed", MAX_PARSED)


#: Maximum number of comparisons in one call. Each one costs one or two units.
MAX_COMPARISONS: Final = 1_000_000


def check_comparisons(count: int) -> None:
    if count > MAX_COMPARISONS:
        raise CostExceeded(f"actual cost limit exceeded: one call would need {count} comparisons")
