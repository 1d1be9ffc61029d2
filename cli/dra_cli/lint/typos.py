"""Tells a misspelt name from the name of something else."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection
from typing import Final

#: With more existing names than this, no typo is looked for. Comparing each missing name with all
#: names of a large cluster would take minutes.
COMPARED_MAX: Final = 100


def meant(name: str, existing: Collection[str]) -> str | None:
    """Returns the name of which ``name`` is a misspelling.

    ``gpu.exmaple.com`` misspells ``gpu.example.com``, but ``npu.example.com`` and ``gpu-2`` do not.
    """
    if len(existing) > COMPARED_MAX:
        return None
    return next((other for other in sorted(existing) if _is_typo(name.lower(), other)), None)


def _is_typo(name: str, other: str) -> bool:
    """Returns whether two names differ only in separators, or slightly in a single word."""
    words = re.split(r"[-._]", name)
    other_words = re.split(r"[-._]", other)
    if "".join(words) == "".join(other_words):
        return True
    differing = [pair for pair in zip(words, other_words, strict=False) if pair[0] != pair[1]]
    if len(words) != len(other_words) or len(differing) != 1:
        return False
    word, other_word = differing[0]
    if not (word + other_word).isalpha():
        return False
    similar = (
        word[:1] == other_word[:1]
        and difflib.SequenceMatcher(None, word, other_word).ratio() >= 0.8
    )
    return similar or sorted(word) == sorted(other_word)
