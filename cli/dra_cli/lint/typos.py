"""Tells a misspelt name from the name of something else."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection
from typing import Final

#: Comparing each missing name with all names of a large cluster would take minutes.
COMPARED_MAX: Final = 100


def meant(name: str, existing: Collection[str]) -> str | None:
    """Returns the name of which ``name`` is a misspelling.

    ``gpu.exmaple.com`` is one of ``gpu.example.com``; ``npu.example.com`` and ``gpu-2`` are not.
    """
    if len(existing) > COMPARED_MAX:
        return None
    return next((other for other in sorted(existing) if _is_typo(name.lower(), other)), None)


def _is_typo(name: str, other: str) -> bool:
    """Returns whether two names differ only in separators, or slightly in a single word."""
    words = re.split(r"[-._]", name)
    others = re.split(r"[-._]", other)
    if "".join(words) == "".join(others):
        return True
    differing = [pair for pair in zip(words, others, strict=False) if pair[0] != pair[1]]
    if len(words) != len(others) or len(differing) != 1:
        return False
    one, two = differing[0]
    if not (one + two).isalpha():
        return False
    similar = one[:1] == two[:1] and difflib.SequenceMatcher(None, one, two).ratio() >= 0.8
    return similar or sorted(one) == sorted(two)
