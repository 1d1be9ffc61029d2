"""Formats the result of ``dra devices`` as a table, CSV or JSON."""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

from dra_cli import terminal
from dra_cli.outputs import partition_rows
from dra_cli.terminal import Colored, Line
from dra_core.cluster.inventory import ListedDevice, State, without_copies
from dra_core.cluster.totals import Total
from dra_core.errors import counted
from dra_core.model.devices import AttributeValue, RawAttribute, Version

JSON = dict[str, Any]
_COLORS: Final = {State.FREE: "green", State.TAINTED: "red", State.MAINTENANCE: "yellow"}


def lines(
    devices: Sequence[ListedDevice], attributes: Sequence[str], output: str, *, headers: bool
) -> Iterator[Line]:
    """Yields the device list for ``-o`` text, wide, csv or name.

    ``attributes`` are the extra columns of ``-L``. CSV has a row for each published device, while
    the other formats merge the copies of a shared device.
    """
    if output != "csv":
        devices = without_copies(devices)
    if output == "name":
        yield from (str(device.published.id) for device in devices)
        return
    rows = [header(attributes, output)] if headers else []
    # Only the default table on a terminal folds the many partitions of a card into fewer rows.
    fold = output == "text" and not attributes and terminal.is_terminal(sys.stdout)
    shown = devices if output == "csv" else partition_rows.arranged(devices, fold=fold)
    rows += [row(device, attributes, output) for device in shown]
    yield from map(terminal.csv_line, rows) if output == "csv" else terminal.table(rows)
    if headers and output != "csv":
        yield _summary(devices)


def _summary(devices: Sequence[ListedDevice]) -> str:
    devices = [device for device in devices if device.is_hardware]
    totals = Counter(state for device in devices for state in device.states)
    counts = ", ".join(f"{totals[state]} {state.value}" for state in State if totals[state])
    several = sum(len(device.states) > 1 for device in devices)
    if several:
        counts += f" ({several} in more than one state)"
    if unhealthy := sum(device.unhealthy for device in devices):
        counts += f"; {unhealthy} unhealthy"
    return f"{counted(len(devices), 'device')}{': ' if counts else ''}{counts}"


def header(attributes: Sequence[str], output: str) -> list[str]:
    names = ["driver", "pool", "device", "state", "pods", "notes"]
    if output != "text":
        names += ["node", "claims"]
    if output == "wide":
        names += ["since"]
    names += attributes
    return names if output == "csv" else [name.upper() for name in names]


def row(device: ListedDevice, attributes: Sequence[str], output: str) -> list[str]:
    states = device.states[:1] if output == "csv" else device.states
    state = Colored(",".join(item.value for item in states), _COLORS.get(states[-1]))
    cells = [*device.published.id, state, ", ".join(device.pods), "; ".join(device.notes)]
    if output != "text":
        cells += [_node(device), ", ".join(device.claims)]
    if output == "wide":
        cells += [device.in_use_since or ("<unknown>" if device.claims else "")]
    return cells + [value(device, name) or "" for name in attributes]


def _node(device: ListedDevice) -> str:
    name, selector, _ = device.published.node_selection
    return name or ("(by node selector)" if selector else "(all)")


def value(listed: ListedDevice, name: str) -> str | None:
    """Returns an attribute or capacity as text, or None if the device lacks it.

    A name without a domain is looked up in the driver's domain first, and then in any other.
    """
    device = listed.published.device
    driver = listed.published.id.driver
    qualified = (key for key in (*device.attributes, *device.capacity) if key.endswith(f"/{name}"))
    for key in (name, name.removeprefix(f"{driver}/"), f"{driver}/{name}", *qualified):
        if key in device.attributes:
            return _text(device.attributes[key])
        if key in device.capacity:
            return str(device.capacity[key].value)
    return None


def _text(item: AttributeValue) -> str:
    if isinstance(item, tuple):
        return ", ".join(map(_text, item))
    data = _json_value(item)
    return data if isinstance(data, str) else json.dumps(data)


def _json_value(item: AttributeValue) -> Any:
    if isinstance(item, tuple):
        return [_json_value(part) for part in item]
    if isinstance(item, Version):
        return item.text
    return dict(item.data) if isinstance(item, RawAttribute) else item


def to_json(devices: Sequence[ListedDevice], notices: Sequence[str]) -> JSON:
    # "totals" counts each device once, by its main state. "states" counts it in each of its states,
    # such as used and tainted.
    hardware = [device for device in devices if device.is_hardware]
    by_state = Counter(device.state for device in hardware)
    in_any = Counter(state for device in hardware for state in device.states)
    states = [state for state in State if state is not State.UNKNOWN or by_state[state]]
    return {
        "devices": [device_to_json(device) for device in devices],
        "totals": {state.value: by_state[state] for state in states},
        "states": {state.value: in_any[state] for state in states},
        "notRead": list(notices),
    }


def device_to_json(listed: ListedDevice) -> JSON:
    device = listed.published.device
    return {
        **listed.published.id._asdict(),
        "node": listed.published.node_selection[0],
        "model": listed.model,
        "state": listed.state.value,
        "states": [state.value for state in listed.states],
        "unhealthy": listed.unhealthy,
        "taints": [{"key": t.key, "value": t.value, "effect": t.effect} for t in listed.taints],
        "repairPhase": listed.repair_phase or None,
        "pods": listed.pods,
        "claims": listed.claims,
        "inUseSince": listed.in_use_since or None,
        "notes": listed.notes,
        "attributes": {name: _json_value(item) for name, item in device.attributes.items()},
        "capacity": {name: str(capacity.value) for name, capacity in device.capacity.items()},
    }


def totals_to_json(totals: Sequence[Total], by: str) -> list[JSON]:
    return [
        {by: total.key or None, "driver": total.driver, "devices": total.devices}
        | {state.value: total.states[state] for state in State if state is not State.DETACHING}
        | {"unhealthy": total.unhealthy, "partitions": total.partitions}
        | ({"cards": round(total.cards, 3)} if by == "namespace" else {})
        # It comes last, because scripts read the columns of the CSV by position.
        | {State.DETACHING.value: total.states[State.DETACHING]}
        for total in totals
    ]


def total_lines(totals: Sequence[Total], by: str, output: str, *, headers: bool) -> Iterator[Line]:
    """Returns the table or CSV for ``--by``. The default table omits rare columns of zeros."""
    rows = totals_to_json(totals, by)
    # The column names come from an empty Total, so that they are known even without rows.
    columns = [
        name
        for name in totals_to_json([Total("", "")], by)[0]
        if output != "text"
        or name in (by, "driver", "devices", "free", "used", "tainted")
        or any(item[name] for item in rows)
    ]
    if by == "namespace" and output == "text" and "partitions" in columns:
        columns.remove("partitions")  # they would include those of other namespaces
    missing = "" if output == "csv" else "<none>"
    cells = [[missing if item[n] is None else str(item[n]) for n in columns] for item in rows]
    if headers:
        cells.insert(0, [name if output == "csv" else name.upper() for name in columns])
    return map(terminal.csv_line, cells) if output == "csv" else terminal.table(cells)
