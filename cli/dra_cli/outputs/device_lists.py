"""Formats the result of ``dra devices`` as a table, CSV or JSON."""

from __future__ import annotations

import csv
import io
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from dra_core.cluster.inventory import ListedDevice, State, without_copies
from dra_core.model.devices import AttributeValue

JSON = dict[str, Any]


def lines(found: Sequence[ListedDevice], attributes: Sequence[str], output: str) -> Iterator[str]:
    if output == "json":
        yield json.dumps(to_json(found), indent=2)
        return
    found = found if output == "csv" else without_copies(found)
    rows = [header(attributes, output)]
    rows += [row(device, attributes, wide=output != "text") for device in found]
    if output == "csv":
        yield from csv_lines(rows)
        return
    columns = widths(rows)
    for cells in rows:
        yield aligned(cells, columns)
    totals = Counter(device.state for device in found)
    counts = ", ".join(f"{totals[state]} {state.value}" for state in State if totals[state])
    unhealthy = sum(device.unhealthy for device in found)
    counts += f"; {unhealthy} unhealthy" * bool(unhealthy)
    yield f"{len(found)} devices{': ' if counts else ''}{counts}"


def header(attributes: Sequence[str], output: str) -> list[str]:
    names = ["driver", "pool", "device", "state", "pods", "notes"]
    if output != "text":
        names += ["node", "claims"]
    names += attributes
    return names if output == "csv" else [name.upper() for name in names]


def csv_lines(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    if rows:
        text = io.StringIO()
        csv.writer(text, lineterminator="\n").writerows(rows)
        yield text.getvalue().removesuffix("\n")


def widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(len, column)) for column in zip(*rows, strict=True)]


def aligned(cells: Sequence[str], columns: Sequence[int]) -> str:
    return "  ".join(map(str.ljust, cells, columns)).rstrip()


def to_json(found: Sequence[ListedDevice]) -> JSON:
    totals = Counter(device.state for device in found)
    by_state = {state.value: totals[state] for state in State}
    return {"devices": [device_to_json(device) for device in found], "totals": by_state}


def row(found: ListedDevice, attributes: Sequence[str], *, wide: bool) -> list[str]:
    cells = [*found.published.id, found.state.value, ", ".join(found.pods), "; ".join(found.notes)]
    if wide:
        cells += [_node(found), ", ".join(found.claims)]
    return cells + [_value(found, name) for name in attributes]


def _node(found: ListedDevice) -> str:
    name, selector, _ = found.published.node_selection
    return name or ("(by node selector)" if selector else "(all)")


def _value(found: ListedDevice, name: str) -> str:
    device, driver = found.published.device, found.published.id.driver
    for key in (name, name.removeprefix(f"{driver}/"), f"{driver}/{name}"):
        if key in device.attributes:
            return _text(device.attributes[key])
        if key in device.capacity:
            return str(device.capacity[key].value)
    return ""


def _text(value: AttributeValue) -> str:
    if isinstance(value, tuple):
        return ", ".join(map(_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _json_value(value: AttributeValue) -> Any:
    if isinstance(value, tuple):
        return [_json_value(item) for item in value]
    return value if isinstance(value, (str, int)) else str(value)


def device_to_json(found: ListedDevice) -> JSON:
    device = found.published.device
    return {
        **found.published.id._asdict(),
        "node": found.published.node_selection[0],
        "state": found.state.value,
        "unhealthy": found.unhealthy,
        "pods": found.pods,
        "claims": found.claims,
        "notes": found.notes,
        "attributes": {name: _json_value(value) for name, value in device.attributes.items()},
        "capacity": {name: str(capacity.value) for name, capacity in device.capacity.items()},
    }
