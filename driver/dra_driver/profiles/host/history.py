"""Remembers which hardware each published name stood for, also across restarts.

This keeps a name with its hardware. It also shows why a name has disappeared: either the device was
unplugged, or only the configuration has changed.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from glob import escape
from pathlib import Path
from typing import Any, Final

from dra_driver import api
from dra_driver.profiles.host import former_names, hardware_identity, platform_devices, state_files
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.devices import HostDevice, Known
from dra_driver.profiles.host.machine import Hardware, Machine, Node
from dra_driver.profiles.host.names import Identity

#: The file in the driver's folder.
FILE: Final = "host-devices.json"
#: In place of the hardware of a node: the path is a folder or a pattern, and any node will do.
_ANY: Final = "*"
_VERSION: Final = 1
#: Names that are remembered besides those of the present devices; the oldest are forgotten.
_ABSENT_MAX: Final = 1000


@dataclass(frozen=True, slots=True)
class _Place:
    """What the history stores for one device name. The field names are keys in the file.

    ``cdi`` is the CDI name, if any. ``nodes`` pairs each required path with the USB or PCI device
    behind it. A name without ``identity`` is retired, because its hardware has another name.

    ``owners`` identifies the hardware of each path more exactly; releases up to 338e6bd did not
    store it. ``platforms`` does the same for platform devices; releases up to f5fa9a2 did not store
    it.
    """

    cdi: str
    nodes: tuple[tuple[str, str], ...]
    identity: Identity | None = None
    owners: Mapping[str, str] | None = None
    platforms: Mapping[str, str] = field(default_factory=dict)

    @property
    def key(self) -> object:
        """A value that is equal for records with the same first path, hardware and partners.

        A CDI device uses its name instead, because the partitions of a GPU share their first node.
        """
        partners = self.identity.partners if self.identity else ()
        return self.cdi or (self.nodes[:1], partners)


class History:
    """The names that were found on this machine. One thread updates it, any thread may ask."""

    def __init__(self, path: Path, machine: Machine, specs: CdiSpecs) -> None:
        self._path = path
        self._machine = machine
        self._specs = specs
        self._stored = self._places = self._read()
        self._present: Mapping[object, str] = {}

    def known(self) -> Known:
        """Returns all names, the most recently seen last."""
        return {name: place.identity for name, place in self._merged(self._read()).items()}

    def _merged(self, stored: Mapping[str, _Place]) -> dict[str, _Place]:
        """Returns the records in memory, plus those that have changed in the file.

        During a rolling update, another instance writes the file, too.
        """
        theirs = {name: place for name, place in stored.items() if self._stored.get(name) != place}
        return {name: p for name, p in self._places.items() if name not in theirs} | theirs

    def adopt(
        self, found: Sequence[HostDevice], names: Mapping[str, Identity], paths: Mapping[str, str]
    ) -> None:
        """Keep the ``names`` that an earlier release has published. See ``former_names``."""
        places = dict(self._places)
        new = {n: old for n, old in names.items() if n not in places or not places[n].identity}
        noted = {name: places[name].nodes[0][0] for name in new if self.has_nodes(name)}
        paths = {**paths, **noted}
        matched = former_names.match(self._machine, found, names, paths)
        named = set(names.keys() - new.keys())
        for name in sorted(new, key=lambda name: name not in paths):
            if device := matched.get(name):
                place = self._place(device)
                if device.name in named:
                    place = replace(place, identity=None)
                elif device.name in places:  # its name before a rollback
                    places[device.name] = replace(place, identity=None)
                named.add(device.name)
                places[name] = place
            elif name in paths and not new[name].place:
                identity = replace(new[name], role=paths[name], path=paths[name])
                places[name] = _Place("", ((paths[name], _ANY),), identity)
            else:
                places.setdefault(name, _Place("", (), new[name]))
        self._places = places

    def follow_drivers(self, found: Sequence[HostDevice], drivers: Mapping[str, str]) -> None:
        """Correct names that were stored without a platform device, if a reboot has swapped nodes.

        ``drivers`` has the kernel driver with which each name was published last.
        """
        places = dict(self._places)
        in_place = {d.name for d in found if not self._has_moved(d, drivers)}
        moved = [device for device in found if device.name not in in_place]
        corrected = {}
        for name, old in self.known().items():
            if old is None or old.platform or old.place or name in in_place:
                continue
            wanted = (old.set, drivers.get(name))
            fitting = [d for d in moved if (d.origin.name, d.hardware.driver) == wanted]
            if len(fitting) != 1:
                continue
            device = fitting[0]
            moved.remove(device)
            corrected[name] = self._place(device)
            if displaced := places.get(device.name):  # its paths lead to other hardware now
                unknown = dict.fromkeys(corrected[name].platforms, "unknown")
                places[device.name] = replace(displaced, platforms=unknown)
        self._places = places | corrected

    def _has_moved(self, device: HostDevice, drivers: Mapping[str, str]) -> bool:
        """Returns whether a platform device is new, or has another driver than was published."""
        if not device.wish.identity.platform:
            return False
        if device.name in drivers:
            return drivers[device.name] != device.hardware.driver
        return device.name not in self._places

    def has_nodes(self, name: str) -> bool:
        return name in self._places and bool(self._places[name].nodes)

    def update(self, found: Sequence[HostDevice]) -> dict[str, str]:
        """Note the present devices. Returns a problem if they cannot be stored."""
        present = {device.name: self._place(device) for device in found}
        stored = self._read()
        absent = [(n, place) for n, place in self._merged(stored).items() if n not in present]
        self._places, self._stored = dict(absent[-_ABSENT_MAX:]) | present, stored
        self._present = {place.key: name for name, place in present.items()}
        try:
            state_files.read(self._path, _VERSION)  # raises NewerFile
            if list(self._places.items()) != list(stored.items()):
                self._write()
        except api.DraError as error:
            after = "after a restart, names can change and unplugged devices evict no pods"
            return {"device history": f"{error}; {after}"}
        self._stored = self._places
        return {}

    def _write(self) -> None:
        devices = {name: asdict(place) for name, place in self._places.items()}
        api.write_file(self._path, json.dumps({"version": _VERSION, "devices": devices}).encode())

    def current_name(self, name: str, found: Sequence[HostDevice] | None = None) -> str | None:
        """Returns the name that the hardware has now, in ``found`` or at the last update."""
        place = self._places.get(name)
        present = self._present if found is None else {self._place(d).key: d.name for d in found}
        current = present.get(place.key) if place and (place.cdi or place.nodes) else None
        return None if place and current not in (None, name) and self._is_other(place) else current

    def knows(self, name: str) -> bool:
        return name in self._places

    def is_unplugged(self, name: str) -> bool:
        """Returns whether the hardware is known to be gone."""
        place = self._places.get(name)
        if place is None:
            return False
        if place.cdi and not self._specs.find(escape(place.cdi)):
            return not self._specs.problems()
        return self._is_other(place) or not all(self._has(place, *node) for node in place.nodes)

    def _has(self, place: _Place, path: str, identity: str) -> bool:
        """Returns whether a recorded path still leads to a device node."""
        if identity != _ANY:
            return bool(self._nodes(path))
        # For earlier releases /dev/snd was a device also without a card. Its pods stay.
        kept = place.owners is None and path == "/dev/snd" and self._nodes("/dev/snd/timer")
        return bool(kept or self._machine.matches(path))

    def _nodes(self, path: str) -> list[Node]:
        return [node for _, nodes in self._machine.matches(escape(path)) for node in nodes]

    def _is_other(self, place: _Place) -> bool:
        """Returns whether a path or the CDI name leads to other hardware than it did."""
        old = place.identity
        if place.cdi and old and old.place and not old.serial:  # an index, not a UUID
            paths = [path for d in self._specs.find(escape(place.cdi)) for path in d.paths]
            cards = [self._machine.hardware(node) for path in paths for node in self._nodes(path)]
            return _lacks([card for card in cards if card.pci], old)
        group = self._machine.vfio_functions(place.nodes[0][0]) if place.nodes else []
        if old and old.place and _lacks(group, old):
            return True
        known = [(path, text, self._identity) for path, text in place.nodes if text != _ANY]
        known += [(path, text, self._owner) for path, text in (place.owners or {}).items()]
        for path, text in place.platforms.items():
            known.append((path, platform_devices.normal_form(text), self._normal_platform))
        return any(read(node) != text for path, text, read in known for node in self._nodes(path))

    def _place(self, device: HostDevice) -> _Place:
        nodes = tuple(
            (need, _ANY) if isinstance(need, str) else (need.path, self._identity(need))
            for need in device.needs
        )
        single = [node for node in (*device.needs, *device.pinned) if isinstance(node, Node)]
        found = {node.path: self._owner(node) for node in single}
        platforms = {}
        if device.wish.identity.platform:
            platforms = {node.path: self._platform(node) for node in single}
        return _Place(device.cdi, nodes, device.wish.identity, found, platforms)

    def _platform(self, node: Node) -> str:
        return hardware_identity.platform(self._machine, node, self._machine.hardware(node))

    def _normal_platform(self, node: Node) -> str:
        return platform_devices.normal_form(self._platform(node))

    def _owner(self, node: Node) -> str:
        owner = hardware_identity.of(self._machine, node)
        return "/".join(owner.stored) if owner else ""

    def _identity(self, node: Node) -> str:
        found = self._machine.hardware(node)
        return "/".join((found.vendor, found.product, found.serial, found.port, found.pci))

    def _read(self) -> dict[str, _Place]:
        """Returns the stored records, or none if the file is missing, damaged or too new.

        A damaged file is written again. Until then, no device counts as unplugged.
        """
        try:
            devices = state_files.read(self._path, _VERSION)["devices"]
            return {name: _place_of(item) for name, item in devices.items()}
        except (state_files.NewerFile, ValueError, LookupError, TypeError, AttributeError):
            return {}


def _lacks(functions: Sequence[Hardware], wanted: Identity) -> bool:
    """Returns whether there are PCI functions, but not the wanted one."""
    present = {(owner.ids, owner.place) for owner in map(hardware_identity.whole, functions)}
    return bool(present) and (wanted.ids, wanted.place) not in present


def _place_of(item: Mapping[str, Any]) -> _Place:
    identity = None
    if stored := item.get("identity"):
        texts = (str(stored[key]) for key in ("set", "serial", "place", "ids", "role", "path"))
        partners, mark = tuple(map(str, stored["partners"])), str(stored.get("mark", ""))
        identity = replace(Identity(*texts), partners=partners, mark=mark)  # type: ignore[arg-type]
        identity = replace(identity, platform=str(stored.get("platform", "")))
    nodes = tuple((str(a), str(b)) for a, b in item["nodes"])
    found = item.get("owners")
    by_path = None if found is None else dict(found)
    return _Place(str(item["cdi"]), nodes, identity, by_path, dict(item.get("platforms", {})))
