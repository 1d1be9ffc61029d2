"""Makes a driver's invalid taints valid, so that their effect holds.

A taint reports a fault, and often with a text from the hardware. If the device were rejected
because of that text, its pods would stay on a broken device.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from dra_core.model import taint_pairs
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.names import DriverName
from dra_core.validation import device_parts, names
from dra_core.validation.devices import TAINTS_MAX
from dra_core.validation.problems import Path

_LABEL_MAX: Final = 63
_NO_PATH: Final = Path("")


def repaired(taints: Sequence[DeviceTaint], driver: DriverName) -> tuple[DeviceTaint, ...] | None:
    """Returns valid taints with the same effects, or None if an effect is not known."""
    if not all(taint.effect in device_parts.EFFECTS for taint in taints):
        return None
    return strongest([_repaired(taint, driver) for taint in taints], TAINTS_MAX)


def strongest(taints: Sequence[DeviceTaint], count: int) -> tuple[DeviceTaint, ...]:
    """Drops taints until at most ``count`` are left: second halves of pairs, then the weakest."""

    def strength(position: int) -> int:
        if taint_pairs.is_second_half(taints[position], taints):
            return -1
        return list(Effect).index(taints[position].known_effect)

    order = sorted(range(len(taints)), key=strength)
    return tuple(taints[n] for n in sorted(order[max(0, len(taints) - count) :]))


def _repaired(taint: DeviceTaint, driver: DriverName) -> DeviceTaint:
    raw_value: object = taint.value
    key = str(taint.key)
    value = "" if raw_value is None else str(raw_value)
    if names.label_key(key, _NO_PATH):
        key = f"{driver.lower()}/{_label(key.rpartition('/')[2]) or 'taint'}"
    return replace(taint, key=key, value=valid_value(value))


def valid_value(value: str) -> str:
    return _label(value) if names.label_value(value, _NO_PATH) else value


def _label(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9_.]+", "-", text).strip("-_.")[:_LABEL_MAX].rstrip("-_.")
