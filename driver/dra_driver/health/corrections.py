"""Turns whatever a driver returns for a device into a valid Health, so that no fault is hidden."""

from __future__ import annotations

import reprlib
from enum import Enum
from typing import Any

from dra_core.errors import printable, shorten
from dra_core.model.health import EFFECTS, HEALTHY, UNHEALTHY, UNKNOWN, Health
from dra_driver.publishing.rules.taint_repair import valid_value


def corrected(given: object) -> tuple[Health, str]:
    """Returns a valid Health, and what was wrong with ``given`` ("" if nothing was).

    No mistake evicts a pod: a fault whose state or effect is not known gets NoSchedule.
    """
    if not isinstance(given, Health):
        problem = f"health() must return Health objects, not {printable(reprlib.repr(given))}"
        return Health(UNKNOWN, problem), problem
    problems = []
    effect = _among(given.effect, EFFECTS)
    if given.effect is not None and (effect is None or effect != given.effect):
        effect = effect or "NoSchedule"
        problems.append(_wrong("effect", given.effect, effect, "NoSchedule, NoExecute or None"))
    state = _among(given.state, (HEALTHY, UNHEALTHY, UNKNOWN))
    if state is None or state != given.state:
        if state is None:
            state = UNHEALTHY if effect else UNKNOWN
            effect = "NoSchedule" if effect == "NoExecute" else effect
        problems.append(_wrong("state", given.state, state, "Healthy, Unhealthy or Unknown"))
    value = valid_value(given.value)
    if value != given.value:
        rule = "at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends"
        problems.append(_wrong("value", given.value, value, rule))
    return Health(state, printable(given.message), effect, value), "; ".join(problems)


def _among(given: object, known: tuple[str, ...]) -> Any:
    """Returns the allowed name that matches, ignoring case and surrounding spaces, or None."""
    text = printable(given.value if isinstance(given, Enum) else given).strip().lower()
    return next((name for name in known if name.lower() == text), None)


def _wrong(field: str, given: object, taken: str, rule: str) -> str:
    return f"{field} {shorten(printable(given))} is not valid, and taken as {taken!r}; use {rule}"
