"""Prints devices again when they change, like ``kubectl get --watch``."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Sequence

from dra_cli import terminal
from dra_cli.outputs import device_lists
from dra_core.cluster.inventory import ListedDevice
from dra_core.model.devices import DeviceId

#: The state shown for a device that is no longer published.
_REMOVED = "removed"


class DeviceChanges:
    """Remembers the last printed row of each device, to print only what changes."""

    def __init__(self, attributes: Sequence[str], output: str, *, headers: bool) -> None:
        self._attributes = attributes
        self._output = output
        self._headers = headers
        self._last_rows: dict[DeviceId, list[str]] = {}
        self._widths: list[int] = []

    def lines(
        self, devices: Iterable[ListedDevice], listed: Callable[[ListedDevice], bool]
    ) -> Iterator[terminal.Line]:
        """Yields a line for each device that is new or has changed since the last call.

        A device that no longer passes the filter ``listed`` is printed one last time.
        """
        previous_rows = self._last_rows
        self._last_rows = {}
        rows = []
        for device in devices:
            identity = device.published.id
            is_listed = listed(device)
            if not is_listed and identity not in previous_rows:
                continue
            row = self._row(device)
            if row != previous_rows.pop(identity, None):
                rows.append(row)
            if is_listed:
                self._last_rows[identity] = row
        rows += [self._removed(identity) for identity in previous_rows]
        yield from self._text(rows)

    def _row(self, device: ListedDevice) -> list[str]:
        if self._output in ("json", "yaml"):
            return [json.dumps(device_lists.device_to_json(device))]
        return device_lists.row(device, self._attributes, self._output)

    def _removed(self, identity: DeviceId) -> list[str]:
        if self._output in ("json", "yaml"):
            return [json.dumps({**identity._asdict(), "state": _REMOVED})]
        return [*identity, _REMOVED]

    def _text(self, rows: list[list[str]]) -> Iterator[terminal.Line]:
        if self._output in ("json", "yaml"):
            for (row,) in rows:
                text = terminal.serialized(json.loads(row), self._output, indent=None)
                if self._output == "yaml":
                    yield "---"
                yield from text.splitlines()
            return
        if self._output == "name":
            yield from ("/".join(row[:3]) for row in rows)
            return
        if not self._widths:
            header = device_lists.header(self._attributes, self._output)
            self._widths = terminal.widths([header, *rows])
            if self._headers:
                rows = [header, *rows]
        if self._output == "csv":
            yield from map(terminal.csv_line, rows)
        else:
            yield from (terminal.aligned(row, self._widths) for row in rows)
