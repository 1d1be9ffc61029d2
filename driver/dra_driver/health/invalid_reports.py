"""Turns whatever a driver returns for a device into a valid Health, so that no fault is hidden."""

from __future__ import annotations

import reprlib
from enum import Enum
from typing import Any

from dra_core.errors import printable, shorten
from dra_core.model.health import EFFECTS, HEALTHY, UNHEALTHY, UNKNOWN, DefaultEffect, Health
from dra_driver.publishing.rules.taint_repair import valid_value


def corrected(reported: object) -> tuple[Health, str]:
    """Returns a valid Health, and what was wrong with ``reported`` ("" if nothing was).

    No mistake evicts a pod: a fault whose state or effect is not known gets NoSchedule.
    """
    if not isinstance(reported, Health):
        problem = f"health() must return Health objects, not {printable(reprlib.repr(reported))}"
        return Health(UNKNOWN, problem), problem
    problems = []
    is_default = isinstance(reported.effect, DefaultEffect)
    effect = reported.effect if is_default else _match_name(reported.effect, EFFECTS)
    if reported.effect is not None and (effect is None or effect != reported.effect):
        effect = effect or "NoSchedule"
        problems.append(
            _describe_mistake("effect", reported.effect, effect, "NoSchedule, NoExecute or None")
        )
    state = _match_name(reported.state, (HEALTHY, UNHEALTHY, UNKNOWN))
    if state is None or state != reported.state:
        if state is None:
            state = UNHEALTHY if effect and not is_default else UNKNOWN
            if effect == "NoExecute":
                effect = "NoSchedule"
        problems.append(
            _describe_mistake("state", reported.state, state, "Healthy, Unhealthy or Unknown")
        )
    value = valid_value(reported.value)
    if value != reported.value:
        rule = "at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends"
        problems.append(_describe_mistake("value", reported.value, value, rule))
    return Health(state, printable(reported.message), effect, value), "; ".join(problems)


def _match_name(reported: object, allowed: tuple[str, ...]) -> Any:
    """Returns the allowed name that matches, ignoring case and surrounding spaces, or None."""
    text = printable(reported.value if isinstance(reported, Enum) else reported).strip().lower()
    return next((name for name in allowed if name.lower() == text), None)


def _describe_mistake(field: str, value: object, taken: str, rule: str) -> str:
    return f"{field} {shorten(printable(value))} is not valid, and taken as {taken!r}; use {rule}"
