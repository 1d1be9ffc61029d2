"""The CEL functions that read timestamps and durations, such as ``getMonth`` and ``getHours``.

A time zone is an offset such as ``+02:00`` or a name such as ``Europe/Berlin``. Names need the time
zone database of the machine, the only file that dra_core reads. ``Local`` always means UTC, as it
does for Kubernetes in a container.
"""

from __future__ import annotations

import zoneinfo
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from typing import Final

from dra_core.cel.celtypes import DURATION, INT, STRING, TIMESTAMP
from dra_core.cel.errors import EvalError
from dra_core.cel.library.arithmetic import FIRST_SECOND, LAST_SECOND, SECOND
from dra_core.cel.library.signatures import Overload, member
from dra_core.cel.library.strconv import parse_int, wrapped
from dra_core.cel.library.time_formats import CYCLE_DAYS, DAY, Civil, amount, civil
from dra_core.cel.values import Duration, Timestamp

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001  # local time; the zone is given separately
_CYCLE: Final = CYCLE_DAYS * DAY
#: Between these seconds ``datetime`` can compute the local time of all zones.
_EARLY: Final = FIRST_SECOND + 2 * DAY
_LATE: Final = LAST_SECOND - 2 * DAY
_WITHOUT_FILE: Final = frozenset(("", "UTC", "Local"))

Part = Callable[[Civil], int]

#: Function name, the last part of the overload's identifier, and the function for the result.
_PARTS: Final[tuple[tuple[str, str, Part], ...]] = (
    ("getFullYear", "year", lambda parts: parts.year),
    ("getMonth", "month", lambda parts: parts.day.month - 1),
    ("getDayOfYear", "day_of_year", lambda parts: parts.day_of_year - 1),
    ("getDayOfMonth", "day_of_month", lambda parts: parts.day.day - 1),
    ("getDate", "day_of_month_1_based", lambda parts: parts.day.day),
    ("getDayOfWeek", "day_of_week", lambda parts: parts.day.isoweekday() % 7),
    ("getHours", "hours", lambda parts: parts.clock[0]),
    ("getMinutes", "minutes", lambda parts: parts.clock[1]),
    ("getSeconds", "seconds", lambda parts: parts.clock[2]),
)

#: Functions that also accept durations: the last part of the overload's identifier, and the unit.
#: The result is computed as a double, so it can be one too high for very long durations.
_UNITS: Final = {
    "getHours": ("hours", 3_600 * SECOND),
    "getMinutes": ("minutes", 60 * SECOND),
    "getSeconds": ("seconds", SECOND),
}


def local_seconds(time: Timestamp, zone: str) -> int:
    """Returns the local time in seconds since 1970. Raises ``EvalError`` for an unknown zone."""
    seconds = time.nanos // SECOND
    if ":" in zone:
        return seconds + _fixed_offset(zone)
    return seconds if zone in _WITHOUT_FILE else seconds + _named_offset(zone, seconds)


def _fixed_offset(zone: str) -> int:
    """Returns the seconds east of UTC for a zone such as ``+02:00``, without a range check."""
    hours, minutes = (_number(part) for part in zone.split(":", 1))
    offset = wrapped(hours * 60 - minutes if zone.startswith("-") else hours * 60 + minutes)
    return int(amount(wrapped(offset * 60 * SECOND), SECOND))


def _number(text: str) -> int:
    number = parse_int(text)
    if number is None:
        raise EvalError(f"{text!r} in the time zone offset is not a number")
    return number


def _named_offset(zone: str, seconds: int) -> int:
    try:
        rules = zoneinfo.ZoneInfo(zone)  # refuses names that lead out of the database
    except (OSError, ValueError, zoneinfo.ZoneInfoNotFoundError):
        raise EvalError(f"unknown time zone {zone}") from None
    # ``datetime`` does not support such times, but the same day 400 years away has the same offset.
    if seconds < _EARLY:
        seconds += _CYCLE
    elif seconds > _LATE:
        seconds -= _CYCLE
    moment = (_EPOCH + timedelta(seconds=seconds)).replace(tzinfo=rules)
    offset = rules.fromutc(moment).utcoffset()
    return 0 if offset is None else offset.days * DAY + offset.seconds


def _accessors() -> Iterator[Overload]:
    for function, name, part in _PARTS:
        yield from _timestamp(function, name, _in_utc(part), _in_zone(part))
        if function in _UNITS:
            kind, unit = _UNITS[function]
            yield _duration(function, kind, _whole_units(unit))
    yield from _timestamp("getMilliseconds", "milliseconds", _milliseconds, _milliseconds_in)
    yield _duration("getMilliseconds", "milliseconds", _total_milliseconds)


def _timestamp(
    function: str,
    name: str,
    in_utc: Callable[[Timestamp], int],
    in_zone: Callable[[Timestamp, str], int],
) -> Iterator[Overload]:
    overload = f"timestamp_to_{name}"
    with_zone = f"{overload}_tz" if name == "seconds" else f"{overload}_with_tz"
    yield member(overload, function, (TIMESTAMP,), INT, in_utc)
    yield member(with_zone, function, (TIMESTAMP, STRING), INT, in_zone)


def _duration(function: str, name: str, call: Callable[[Duration], int]) -> Overload:
    return member(f"duration_to_{name}", function, (DURATION,), INT, call)


def _in_utc(part: Part) -> Callable[[Timestamp], int]:
    return lambda time: part(civil(time.nanos // SECOND))


def _in_zone(part: Part) -> Callable[[Timestamp, str], int]:
    return lambda time, zone: part(civil(local_seconds(time, zone)))


def _milliseconds(time: Timestamp) -> int:
    return time.nanos % SECOND // 1_000_000


def _milliseconds_in(time: Timestamp, zone: str) -> int:
    """Implements ``getMilliseconds(zone)``. The zone has no effect, but must be valid."""
    local_seconds(time, zone)
    return _milliseconds(time)


def _whole_units(unit: int) -> Callable[[Duration], int]:
    return lambda span: int(amount(span.nanos, unit))


def _total_milliseconds(span: Duration) -> int:
    millis = abs(span.nanos) // 1_000_000
    return -millis if span.nanos < 0 else millis


OVERLOADS: Final[tuple[Overload, ...]] = tuple(_accessors())
