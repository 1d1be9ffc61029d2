"""Remembers which hardware each published name stood for, also across restarts.

A name also disappears when the configuration changes, or when a device with the same serial number
is plugged in. Only the hardware can tell whether a device was unplugged.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from glob import escape
from pathlib import Path
from typing import Any, Final

from dra_driver import api
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.machine import Machine, Node

_VERSION: Final = 1
#: Names that are remembered besides those of the present devices; the oldest are forgotten.
_ABSENT_MAX: Final = 1000


@dataclass(frozen=True, slots=True)
class _Place:
    """A CDI name, and device nodes: the path of each, and what identifies its hardware."""

    cdi: str
    nodes: tuple[tuple[str, str], ...]

    @property
    def key(self) -> object:
        """Equal for the same hardware. Partitions of a GPU have the same first node."""
        return self.cdi or self.nodes[:1]


class History:
    """The names that were found on this machine. One thread updates it, any thread may ask."""

    def __init__(self, path: Path, machine: Machine, specs: CdiSpecs) -> None:
        self._path = path
        self._machine = machine
        self._specs = specs
        self._places = self._read()
        self._present: Mapping[object, str] = {}

    def update(self, found: Sequence[HostDevice]) -> dict[str, str]:
        """Note the present devices. Returns a problem if they cannot be stored."""
        present = {device.name: self._place(device) for device in found}
        stored = self._read()  # during a rolling update another instance writes it, too
        absent = [(n, place) for n, place in (self._places | stored).items() if n not in present]
        self._places = dict(absent[-_ABSENT_MAX:]) | present
        self._present = {place.key: name for name, place in present.items()}
        if self._places == stored:
            return {}
        devices = {name: {"cdi": p.cdi, "nodes": p.nodes} for name, p in self._places.items()}
        try:
            api.write_file(
                self._path, json.dumps({"version": _VERSION, "devices": devices}).encode()
            )
        except api.DraError as error:
            return {"device history": f"{error}; after a restart, unplugged devices evict no pods"}
        return {}

    def current_name(self, name: str, found: Sequence[HostDevice] | None = None) -> str | None:
        """Returns the name that the hardware has now, in ``found`` or at the last update."""
        place = self._places.get(name)
        present = self._present if found is None else {self._place(d).key: d.name for d in found}
        return present.get(place.key) if place else None

    def knows(self, name: str) -> bool:
        return name in self._places

    def is_unplugged(self, name: str) -> bool:
        """Returns whether the hardware is known to be gone."""
        place = self._places.get(name)
        if place is None:
            return False
        if place.cdi:
            return not (self._specs.find(escape(place.cdi)) or self._specs.problems())
        return not all(self._has(path, identity) for path, identity in place.nodes)

    def _has(self, path: str, identity: str) -> bool:
        matches = self._machine.matches(escape(path))
        return any(self._identity(node) == identity for _, nodes in matches for node in nodes)

    def _place(self, device: HostDevice) -> _Place:
        return _Place(device.cdi, tuple((n.path, self._identity(n)) for n in device.nodes))

    def _identity(self, node: Node) -> str:
        found = self._machine.hardware(node)
        return "/".join((found.vendor, found.product, found.serial, found.port, found.pci))

    def _read(self) -> dict[str, _Place]:
        """A file that cannot be read is written anew. Until then, no device is known as gone."""
        try:
            devices: Any = json.loads(self._path.read_bytes())["devices"]
            return {
                name: _Place(str(item["cdi"]), tuple((str(a), str(b)) for a, b in item["nodes"]))
                for name, item in devices.items()
            }
        except (OSError, ValueError, LookupError, TypeError, AttributeError):
            return {}
