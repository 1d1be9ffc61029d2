"""Parses, formats and adds times, including those outside of the years 1 to 9999.

``datetime`` cannot hold such times, so the functions return the first or last possible ``datetime``
instead. The API server can return them: it stores ``9999-12-31T23:59:59-01:00`` as
``10000-01-01T00:59:59Z``.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

FIRST: Final = datetime(1, 1, 1, tzinfo=UTC)
LAST: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
_UNITS: Final = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_AGE_UNITS: Final = {"d": 86400, "h": 3600, "min": 60}
_PART: Final = r"(\d+(?:\.\d+)?)(ms|s|m|h)"
#: Seconds. A longer duration counts as this one, which ends after any ``datetime``.
_LONGEST: Final = 1e15
_OUTSIDE: Final = re.compile(r"(0000|[1-9]\d{4,})-\d\d-\d\dT\d\d:\d\d:\d\d", re.ASCII)


def parse(text: str) -> datetime:
    """Parses an RFC 3339 time and converts it to UTC. Raises ValueError if it has no time zone."""
    if outside := _OUTSIDE.match(text):
        return FIRST if outside[1] == "0000" else LAST
    moment = datetime.fromisoformat(text)
    if moment.tzinfo is None:
        raise ValueError(f"time {text!r} has no time zone; add Z or an offset such as +01:00")
    try:
        return moment.astimezone(UTC)
    except OverflowError:
        return FIRST if moment.year == FIRST.year else LAST


def add_seconds(moment: datetime, seconds: float) -> datetime:
    """Adds seconds to a time, clamping the result to the range of ``datetime``."""
    try:
        return moment + timedelta(seconds=seconds)
    except OverflowError:
        return LAST if seconds > 0 else FIRST


def text(moment: datetime) -> str:
    """Formats a time as the API does: in UTC, with whole seconds."""
    return _in_utc(moment, "seconds")


def micro_text(moment: datetime) -> str:
    """Formats a MicroTime, as Events and Leases have it."""
    return _in_utc(moment, "microseconds")


def _in_utc(moment: datetime, precision: str) -> str:
    return moment.astimezone(UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def ago(seconds: float) -> str:
    """Words an age, such as "9 min ago"."""
    for unit, length in _AGE_UNITS.items():
        if seconds >= length:
            return f"{int(seconds // length)} {unit} ago"
    return "just now"


def duration(text: str) -> float:
    """Converts a duration such as ``90s``, ``1h30m``, ``1.5h`` or ``500ms`` to seconds.

    Raises ValueError for any other text, including a number without a unit.
    """
    if not re.fullmatch(f"(?:{_PART})+", text):
        raise ValueError(f"{text!r} is not a duration such as 90s, 30m or 1h30m")
    return min(sum(float(n) * _UNITS[unit] for n, unit in re.findall(_PART, text)), _LONGEST)
