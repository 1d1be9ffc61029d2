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


def of_drivers(view: View) -> Iterator[Finding]:
    notes = defaultdict(set)
    for event in view.cluster.objects.get("Event", {}).values():
        if event.get("reason") not in rejections.DROPPED_FIELDS:
            continue
        note = str(event.get("message"))
        gate = _GATE.match(note)
        is_on_by_now = gate and view.gates.get(gate[1])
        if not is_on_by_now:
            notes[str(event.get("reportingComponent"))].add(note)
    for driver, texts in notes.items():
        text = f"cannot publish its devices as they are: {listed(sorted(texts))}"
        yield Finding(Code.FIELDS_DROPPED, f"driver {driver}", text)
