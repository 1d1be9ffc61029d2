"""Rules for ``devices[].capacity[].requestPolicy`` (consumable capacity, KEP-5075)."""

from __future__ import annotations

import re
from typing import Final

from dra_core.quantity import Quantity
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON
from dra_core.validation.problems import (
    ErrorType,
    Path,
    Problem,
    Problems,
    duplicate,
    forbidden,
    invalid,
    required,
    too_many,
)

VALUES_MAX: Final = 10
_FRACTIONS: Final = "DRAFractionalCapacityRange"
_NANO: Final = 10**9
_MILLI_NANOS: Final = 10**6
_INT64_MAX: Final = 2**63 - 1
_NUMBER: Final = re.compile(
    r"(?P<sign>[+-]?)(?P<whole>[0-9]*)\.?(?P<fraction>[0-9]*)(?P<suffix>.*)"
)
_EXPONENTS: Final = {"n": -9, "u": -6, "m": -3, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}


def capacity(value: JSON, path: Path, *, shared: bool, server: Server) -> Problems:
    given = value.get("requestPolicy")
    if given is None:
        return
    where = path.child("requestPolicy")
    if shared:
        yield from policy(Quantity.parse(value["value"]), given, where, server)
    else:
        detail = "needs allowMultipleAllocations on the device: set it or remove the policy"
        yield forbidden(where, detail)


def policy(total: Quantity, given: JSON, path: Path, server: Server) -> Problems:
    values, limits, default = (given.get(k) for k in ("validValues", "validRange", "default"))
    if values and limits is not None:
        yield forbidden(path, "has both validValues and validRange: remove one")
    elif values or limits is not None:
        name = "validValues" if values else "validRange"
        if default is None:
            yield required(path.child("default"), f"must be set along with {name}")
        elif values:
            yield from _values(Quantity.parse(default), total, values, path.child(name), server)
        else:
            limit = _Range(Quantity.parse(default), total, limits or {}, path.child(name), server)
            yield from limit.problems()


def _values(
    default: Quantity, total: Quantity, texts: list[str], path: Path, server: Server
) -> Problems:
    values = [Quantity.parse(text) for text in texts]
    for i in range(len(values) - 1):
        if values[i] > values[i + 1]:
            detail = f"is less than {texts[i]} before it: sort the values"
            yield invalid(path.index(i + 1), texts[i + 1], detail)
    if len(values) > VALUES_MAX:
        yield too_many(path, len(values), VALUES_MAX)
        values = []  # the API server then reports the default as missing, too
    exact = server.has(_FRACTIONS)
    seen: set[object] = set()
    for i, value in enumerate(values):
        key: object = _decimal_text(texts[i]) if exact else _units(value, _NANO)
        key = value.nanos if exact and server.minor >= 38 else key
        if value > total:
            yield invalid(path.index(i), texts[i], f"is more than the capacity ({total})")
        if key in seen:
            yield duplicate(path.index(i), texts[i])
        seen.add(key)
    if default not in values:
        detail = f"default {default} is not one of the values: add it or choose another default"
        yield Problem(str(path), ErrorType.INVALID, detail)


class _Range:
    def __init__(
        self, default: Quantity, total: Quantity, limits: JSON, path: Path, server: Server
    ) -> None:
        self.total, self.path, self.server = total, path, server
        self.named = {"default": default}
        self.named |= {k: Quantity.parse(limits[k]) for k in ("min", "max", "step") if k in limits}

    def problems(self) -> Problems:
        """Validates ``validRange``.

        Quantities are compared as whole numbers, or in thousandths if the feature gate
        DRAFractionalCapacityRange is on.
        """
        if "min" not in self.named:
            yield required(self.path.child("min"), "must be set in a validRange")
            return
        yield from self._bounds()
        quantities = self.named.values()
        milli = self.server.has(_FRACTIONS) and any(q.nanos % _NANO for q in quantities)
        if milli:
            unsafe = [
                self._invalid(name, q, "has more than three decimal places: round it")
                for name, q in self.named.items()
                if q.nanos % _MILLI_NANOS or abs(q.nanos // _MILLI_NANOS) > _INT64_MAX
            ]
            if unsafe:
                yield from unsafe
                return
        if "step" in self.named:
            yield from self._steps(milli=milli)

    def _bounds(self) -> Problems:
        default, low, high = self.named["default"], self.named["min"], self.named.get("max")
        # If the default is out of range, 1.36 reports min or max, 1.37 the default.
        reports_default = self.server.minor >= 37
        if low > self.total:
            yield self._invalid("min", low, f"is more than the capacity ({self.total})")
        if default < low:
            name = "default" if reports_default else "min"
            yield self._invalid(name, default, f"is the default, but less than min ({low})")
        if high is None:
            return
        if low > high:
            yield self._invalid("max", high, f"is less than min ({low})")
        if high > self.total:
            yield self._invalid("max", high, f"is more than the capacity ({self.total})")
        if default > high:
            name = "default" if reports_default else "max"
            yield self._invalid(name, default, f"is the default, but more than max ({high})")

    def _invalid(self, name: str, value: Quantity, detail: str) -> Problem:
        return invalid(self.path.child(name), str(value), detail)

    def _steps(self, *, milli: bool) -> Problems:
        low, step, declarative = self.named["min"], self.named["step"], self.server.minor >= 37
        if step.nanos == 0 or (step.nanos < 0 and declarative):
            yield self._invalid("step", step, "must be more than 0")
            return
        if low.nanos + step.nanos > self.total.nanos:
            detail = f"and min ({low}) add up to more than the capacity ({self.total})"
            yield self._invalid("step", step, detail)
        if not milli and declarative:
            outside = [
                self._invalid(name, q, f"must be from 0 to {_INT64_MAX}")
                for name, q in self.named.items()
                if not 0 <= q.nanos <= _INT64_MAX * _NANO
            ]
            if outside:
                yield from outside
                return
        unit = _MILLI_NANOS if milli else _NANO
        start, width = _units(low, unit), _units(step, unit)
        if width == 0:  # 1.36 panics here, and for a step of 0, as it divides by 0
            yield self._invalid("step", step, f"must be at most {_INT64_MAX}")
            return
        for name in ("default", "max"):
            value = self.named.get(name)
            if value is not None and (_units(value, unit) - start) % width:
                detail = (
                    f"does not divide the distance from min ({low}) to {name} ({value}): "
                    "choose another step"
                )
                yield self._invalid("step", step, detail)


def _units(quantity: Quantity, unit: int) -> int:
    size = -(-abs(quantity.nanos) // unit)
    size = size if size <= _INT64_MAX else 0
    return size if quantity.nanos >= 0 else -size


def _decimal_text(text: str) -> tuple[int, int]:
    """Returns a key for comparing quantities: the value in units of 10^-9, and the decimal places.

    With the feature gate DRAFractionalCapacityRange, the API server treats 1 and 1.0 as different.
    """
    match = _NUMBER.fullmatch(text)
    suffix = match["suffix"] if match else ""
    places = len(match["fraction"]) if match else 0
    if suffix[:1] in {"e", "E"} and len(suffix) > 1 and suffix[1] != "i":
        places -= int(suffix[1:])
    else:
        places -= _EXPONENTS.get(suffix, 0)
    return Quantity.parse(text).nanos, max(0, min(9, places))
