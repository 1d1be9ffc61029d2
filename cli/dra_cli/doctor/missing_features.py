"""Finds drivers whose fields the API server drops. Only their Events say so."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import rejections
from dra_core.errors import listed

_GATE: Final = re.compile(r"feature gate (\w+) .*: the API server dropped")
_LISTS: Final = "DRAListTypeAttributes"
_WITHOUT_LISTS: Final = (
    f"its devices are published without their list attributes, because {_LISTS} is disabled"
)
#: In a rejection, the API server repeats its error for each further device.
_FURTHER_ERRORS: Final = re.compile(r", spec\.devices\[.*", re.DOTALL)


def of_drivers(view: View) -> Iterator[Finding]:
    """Reports each driver's dropped fields, unless their feature gate has been enabled since."""
    messages_by_driver = defaultdict(set)
    for event in view.cluster.objects.get("Event", {}).values():
        if event.get("reason") not in rejections.DROPPED_FIELDS:
            continue
        message = str(event.get("message"))
        gate = _GATE.match(message)
        is_on_by_now = gate and view.gates.get(gate[1])
        if not is_on_by_now:
            messages_by_driver[str(event.get("reportingComponent"))].add(_shortened(message, view))
    for driver, texts in messages_by_driver.items():
        parts = []
        if others := texts - {_WITHOUT_LISTS}:
            parts.append(f"cannot publish its devices as they are: {listed(sorted(others))}")
        if _WITHOUT_LISTS in texts:
            parts.append(_WITHOUT_LISTS)
        yield Finding(Code.FIELDS_DROPPED, f"driver {driver}", "; ".join(parts))


def _shortened(note: str, view: View) -> str:
    """Returns the message of a driver's Event without the API server's error for each device."""
    if note.startswith(f"feature gate {_LISTS} ") and not view.gates.get(_LISTS):
        return _WITHOUT_LISTS
    return _FURTHER_ERRORS.sub(", …]", note)
