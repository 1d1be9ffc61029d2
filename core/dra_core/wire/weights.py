"""Estimates how much memory JSON takes once it is parsed, without parsing it.

The length of the text says little, because tiny objects need 40 times their text. A weight is in
bytes. It is about right for the worst text, and two to four times too high for ordinary objects.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from dra_core.errors import DraError

#: Real pods and claims weigh less. Other objects are handled a few at a time.
ORDINARY: Final = 2**20
#: One emoji makes Python store each character of its string in 4 bytes.
_PER_BYTE: Final = 4
_PER_CONTAINER: Final = 150
_PER_ITEM: Final = 50
#: The first byte of such a character in UTF-8.
_EMOJI: Final = re.compile(rb"[\xf0-\xf4]")


class TooHeavy(DraError):
    """Raised if a text weighs more than its reader allows."""


def of_text(content: bytes) -> int:
    """Returns the weight of JSON text. The weights of its parts add up to that of the whole."""
    containers = content.count(b"{") + content.count(b"[")
    items = content.count(b",")
    return _PER_BYTE * len(content) + _PER_CONTAINER * containers + _PER_ITEM * items


def of_value(value: Any) -> int:
    """Returns the weight of a value that is parsed already."""
    return of_text(json.dumps(value, separators=(",", ":")).encode())


class WeighedText:
    """Collects a text as it arrives. :meth:`add` raises TooHeavy above ``max_weight``."""

    def __init__(self, max_weight: int | None = None) -> None:
        self._max_weight = max_weight
        self._parts: list[bytes] = []
        self._size = 0
        self._parsed_weight = 0
        self._has_emoji = False

    @property
    def weight(self) -> int:
        """An emoji also widens the decoded copy of the whole text, from which it is parsed."""
        if self._has_emoji:
            return self._parsed_weight + _PER_BYTE * self._size
        return self._parsed_weight

    def add(self, part: bytes) -> None:
        self._size += len(part)
        self._parsed_weight += of_text(part)
        if not part.isascii() and _EMOJI.search(part):
            self._has_emoji = True
        if self._max_weight is not None and self.weight > self._max_weight:
            raise TooHeavy(f"parsing it would take more than {self._max_weight >> 20} MiB")
        self._parts.append(part)

    def take(self) -> bytes:
        """Returns the whole text, and keeps no copy."""
        content = b"".join(self._parts)
        self._parts.clear()
        return content
