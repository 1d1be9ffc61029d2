"""Suggests what a user has meant by a name that does not exist."""

from __future__ import annotations

import difflib
from collections.abc import Collection

from dra_core.errors import listed


def nearest(name: str, existing: Collection[str]) -> str:
    """Returns the end of a message: the name that was probably meant, or some that exist."""
    by_lower = {item.lower(): item for item in sorted(existing)}
    containing = sorted((item for item in by_lower if name and name.lower() in item), key=len)
    if close := containing or difflib.get_close_matches(name.lower(), by_lower, 1):
        return f"; did you mean {by_lower[close[0]]!r}?"
    return f"; there are: {listed(by_lower.values(), 10)}" if existing else ""
