"""Finds the host devices that match the device sets.

Each key of a set (``nodes``, ``usb``, ``pci``, ``together``, ``cdi``) has a search method that
yields unnamed devices. :func:`find` adds companion nodes, drops duplicates, and assigns names.

A device of a group has several parts, one for each path. It is named after one part, the "lead".
The other parts are its "partners".
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from glob import escape, has_magic
from typing import Final

from dra_driver.profiles.host import hardware_identity, names, platform_devices, udev
from dra_driver.profiles.host.cdi_specs import CdiSpecs
from dra_driver.profiles.host.fields import GroupPath
from dra_driver.profiles.host.machine import (
    COMMON,
    Hardware,
    Machine,
    Node,
    Number,
    disk_id,
    role,
    subsystem,
)
from dra_driver.profiles.host.names import Identity, Wish
from dra_driver.profiles.host.sets import DeviceSet

_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", re.IGNORECASE)
_DIGITS: Final = re.compile(r"\d+")
_VFIO: Final = "/dev/vfio/vfio"
#: ALSA needs this node in addition to those of a sound card.
_TIMER: Final = "/dev/snd/timer"
#: Drivers that leave an IOMMU group usable for VFIO, besides those of VFIO.
_HARMLESS: Final = ("", "pci-stub", "pcieport")
#: Kinds of node with the host's data or keystrokes. A PCI pattern must be exact to get them.
_PRIVATE: Final = {"block", "scsi_generic", "bsg", "nvme", "nvme-generic", "mtd", "input", "hidraw"}
#: Behind one PCI function, these can be separate pieces of hardware: ports and disks.
_SEPARATE: Final = ("tty", "block")
#: The kinds of node that an alias stands for, if a device has several.
_MAIN_KINDS: Final = ("tty", "video4linux", "block")

#: The hardware behind each name in the history. None marks a name that must not be used again.
Known = Mapping[str, Identity | None]


@dataclass(frozen=True, slots=True)
class HostDevice:
    """A device of the host that the driver offers.

    ``names`` gives device nodes additional paths in the container: it maps each path to its device
    node. ``cdi`` is the fully qualified CDI name, if the device comes from a CDI spec.
    ``companions`` are those of ``nodes`` that other devices get as well. ``needs`` are the nodes
    and folders without which it is unplugged. ``addresses`` are those of its PCI functions.
    """

    name: str
    origin: DeviceSet
    wish: Wish
    hardware: Hardware
    nodes: tuple[Node, ...]
    names: Mapping[str, Node] = field(default_factory=dict)
    cdi: str = ""
    companions: frozenset[Node] = frozenset()
    needs: tuple[Node | str, ...] = ()
    addresses: tuple[str, ...] = ()
    #: The path that matched, if any.
    path: str = ""
    #: Further names and PCI addresses of a CDI device's hardware.
    aliases: tuple[str, ...] = ()
    #: Nodes that it can do without, but whose hardware is part of its identity.
    pinned: tuple[Node, ...] = ()
    #: Why no container could use it, if there is a reason.
    obstacle: str = ""
    #: The further names that udev has given to its nodes on the host.
    links: Mapping[str, Node] = field(default_factory=dict)

    @property
    def hardware_names(self) -> set[str]:
        """The possible UUIDs and PCI addresses under which another driver may publish it."""
        return {self.hardware.pci, *self.addresses, *self.aliases}

    @property
    def own(self) -> frozenset[Number]:
        """The device numbers of its nodes, without the companions."""
        return frozenset(node.number for node in self.nodes if node not in self.companions)


def find(
    machine: Machine, sets: Sequence[DeviceSet], specs: CdiSpecs, known: Known | None = None
) -> list[HostDevice]:
    """Returns the devices of all sets. Hardware that is in ``known`` keeps its name."""
    search = _Search(machine, sets, known or {})
    by_set: defaultdict[str, list[HostDevice]] = defaultdict(list)
    for origin in sets:
        matches = [
            *search.by_path(origin, origin.nodes),
            *search.by_group(origin),
            *search.by_usb(origin),
            *search.by_pci(origin),
            *search.together(origin),
            *search.by_cdi(origin, specs),
        ]
        by_set[origin.name] += filter(None, map(search.completed, matches))
    found = [device for devices in by_set.values() for device in _numbered(_distinct(devices))]
    given = names.assign([device.wish for device in found], known or {})
    return [replace(device, name=name) for device, name in zip(found, given, strict=True)]


class _Search:
    """Searches the machine for the devices of each set, during one scan."""

    def __init__(self, machine: Machine, sets: Sequence[DeviceSet], known: Known) -> None:
        self._machine = machine
        self._known = known
        self._links = udev.links(machine.dev)
        self._usb = machine.usb_devices()
        self._serials = Counter((h.vendor, h.product, h.serial) for h, nodes in self._usb if nodes)
        self._sources: Counter[str] = Counter()
        self._ids: defaultdict[str, set[str]] = defaultdict(set)
        for item in sets:
            self._sources[item.name] += len(item.nodes) + bool(item.group) + bool(item.together)
            self._ids[item.name] |= {f"{p.vendor}:{p.product}".lower() for p in item.usb}

    def _wish(self, origin: DeviceSet, hardware: Hardware, part: str, path: str) -> Wish:
        """Describes a device for naming: by a unique serial number, or else by port or address."""
        identity = Identity.of(origin.name, hardware, part, path)
        alone = self._serials[hardware.vendor, hardware.product, hardware.serial] < 2
        moves = alone and bool(identity.serial)
        label = identity.serial if moves else identity.place
        return Wish(identity, label, moves, frozenset(self._ids[origin.name]))

    def _label(self, origin: DeviceSet, path: str, *, literal: bool) -> str:
        """Returns the suffix of a device's name, which is the last component of ``path``.

        It is empty if the set can only ever find one device, which then has the set's name.
        """
        return "" if literal and self._sources[origin.name] == 1 else path.rpartition("/")[2]

    def by_path(self, origin: DeviceSet, patterns: Iterable[str]) -> Iterator[HostDevice]:
        """Yields a device for each matching path. Links to the same device node count once."""
        seen: dict[tuple[Node, ...], list[str]] = {}
        literal = set()
        for pattern in patterns:
            for path, nodes in self._machine.matches(pattern):
                seen.setdefault(nodes, []).append(path)
                if not has_magic(pattern):
                    literal.add(nodes)
        for nodes, paths in seen.items():
            path, first, fixed = paths[0], nodes[0], nodes in literal
            if self._machine.is_folder(path):
                wish = Wish(
                    Identity(origin.name, role=path, path=path),
                    self._label(origin, path, literal=fixed),
                )
                hardware = self._common_hardware(nodes)
                links = self._machine.links(path)
                yield HostDevice("", origin, wish, hardware, nodes, links, needs=(path,), path=path)
                continue
            hardware, mark = (
                self._machine.hardware(first),
                hardware_identity.mark(self._machine, first),
            )
            if hardware.port or (hardware.pci and subsystem(first) not in _SEPARATE):
                wish = self._wish(origin, hardware, role(first), first.path)
            else:
                wish = self._wish(origin, hardware, disk_id(first) or path, first.path)
                label = self._label(origin, first.path, literal=fixed)
                wish = replace(wish, label="-".join(filter(None, (wish.label, label))))
                mark = mark if path == first.path else ""  # a link has no number of the kernel
            if functions := self._machine.vfio_functions(first.path):
                hardware = functions[0]
                wish = replace(wish, label=hardware.pci or hardware.serial)
            wish = _marked(wish, mark, hardware_identity.platform(self._machine, first, hardware))
            links = dict.fromkeys((p for p in paths if p != first.path), first)
            yield HostDevice("", origin, wish, hardware, nodes, links, needs=nodes, path=path)

    def _common_hardware(self, nodes: Iterable[Node]) -> Hardware:
        """Returns the hardware that all nodes belong to, or an empty Hardware if they differ."""
        first, *others = map(self._machine.hardware, nodes)
        same = all((h.port, h.pci) == (first.port, first.pci) for h in others)
        return first if same else Hardware()

    def by_group(self, origin: DeviceSet) -> Iterator[HostDevice]:
        """Yields devices that consist of one match of each path of the group."""
        matches = {
            p: [_mounted(d, p) for d in self.by_path(origin, [p.path])] for p in origin.group
        }
        if not any(matches.values()) or not all(matches[p] for p in matches if not p.optional):
            return
        # The path that the devices are named after must not depend on what is plugged in.
        lead, *others = sorted(
            matches,
            key=lambda p: (
                p.optional,
                bool(COMMON.fullmatch(p.path)),
                p.limit > 1,
                not has_magic(p.path),
            ),
        )
        if lead.optional and others:
            yield from self._all_optional(origin, matches)
            return
        pairs = _Pairs({p: matches[p] for p in others}, self._known)
        for device, partners in pairs.of(matches[lead]):
            joined = _joined(device, partners)
            swapped = _swapped({lead: device, **partners})
            yield replace(joined, wish=replace(joined.wish, swapped=swapped))

    def _all_optional(
        self, origin: DeviceSet, matches: Mapping[GroupPath, Sequence[HostDevice]]
    ) -> Iterator[HostDevice]:
        """Yields the devices of a group in which every path is optional.

        With wildcards, each match is a device. Otherwise all matches form one device.
        """
        if any(has_magic(path.path) for path in matches):
            yield from (device for found in matches.values() for device in found)
            return
        first, *others = [(path, found[0]) for path, found in matches.items() if found]
        path = origin.group[0].path
        identity = Identity(origin.name, role=path, path=path)
        wish = Wish(identity, self._label(origin, path, literal=True))
        exact = [device for _, device in (first, *others) if _is_identified(device)]
        pinned = tuple(node for device in exact for node in device.nodes)
        lead = replace(first[1], wish=_made_of(wish, exact), pinned=pinned)
        yield _joined(lead, dict(others))

    def together(self, origin: DeviceSet) -> Iterator[HostDevice]:
        """Yields one device with all nodes of the key ``together``, if each pattern matches."""
        parts = [list(self.by_path(origin, [pattern])) for pattern in origin.together]
        if parts and all(parts):
            every = [device for found in parts for device in found]
            nodes = tuple(dict.fromkeys(node for device in every for node in device.nodes))
            wish = Wish(
                Identity(origin.name, role="together"),
                self._label(origin, "together", literal=True),
            )
            links = {path: node for device in every for path, node in device.names.items()}
            hardware = self._common_hardware(nodes)
            # A wildcard or a folder stands for whatever is there, a path for its hardware.
            exact = [d for d in every if d.path in origin.together and _is_identified(d)]
            needs = origin.together + tuple(node for device in exact for node in device.nodes)
            wish = _made_of(wish, exact)
            yield HostDevice("", origin, wish, hardware, nodes, links, needs=needs)

    def by_usb(self, origin: DeviceSet) -> Iterator[HostDevice]:
        for hardware, nodes in self._usb:
            pattern = next((p for p in origin.usb if p.selects(hardware)), None)
            given = tuple(n for n in nodes if not origin.give or subsystem(n) in origin.give)
            if pattern is None or not given:
                continue
            wish = self._wish(origin, hardware, "", given[0].path)
            if pattern.port != "*":
                wish = replace(wish, label=hardware.port, moves=False)
            yield HostDevice("", origin, wish, hardware, self._with_timer(given), needs=given)

    def _with_timer(self, nodes: Sequence[Node]) -> tuple[Node, ...]:
        """Returns ``nodes``, plus ALSA's timer if any of them belongs to a sound card."""
        return (*nodes, *self._nodes([_TIMER] if "sound" in map(subsystem, nodes) else []))

    def by_pci(self, origin: DeviceSet) -> Iterator[HostDevice]:
        """Yields a device for each matching PCI function.

        The functions of one VFIO group cannot be isolated from each other, so they are one device.
        """
        groups: defaultdict[Node, list[tuple[Hardware, tuple[Node, ...]]]] = defaultdict(list)
        for hardware, nodes in self._machine.pci_devices() if origin.pci else ():
            patterns = [pattern for pattern in origin.pci if pattern.selects(hardware)]
            if patterns and (given := _of_function(nodes, exact=any(p.is_exact for p in patterns))):
                groups[given[0]].append((hardware, given))
        for first, functions in groups.items():
            hardware = functions[0][0]
            nodes = tuple(dict.fromkeys(node for _, more in functions for node in more))
            control = self._nodes([_VFIO] if "vfio" in hardware.driver else [])
            wish = self._wish(origin, hardware, "", first.path)
            addresses = tuple(h.pci for h, _ in functions)
            given = (*self._with_timer(nodes), *control)
            yield HostDevice("", origin, wish, hardware, given, needs=nodes, addresses=addresses)

    def by_cdi(self, origin: DeviceSet, specs: CdiSpecs) -> Iterator[HostDevice]:
        for device in specs.find(origin.cdi) if origin.cdi else ():
            nodes = self._nodes(escape(path) for path in device.paths if path.startswith("/dev/"))
            # Sysfs has the hardware of only some nodes: of /dev/dri/card0, not of /dev/nvidia0.
            cards = [h for node in nodes if (h := self._machine.hardware(node)).pci]
            hardware = cards[0] if cards else Hardware()
            aliases = (*device.names, *device.contains, *(card.pci for card in cards))
            name, full_name = device.names[0], f"{device.kind}={device.names[0]}"
            if uuid := _UUID.search(name):
                hardware = replace(hardware, serial=name)
                wish = Wish(Identity(origin.name, name, path=full_name), uuid[0])
            else:  # an index changes with the other devices; digits after a colon are a partition
                part = re.sub(r"^\d+", "", name) if hardware.pci else full_name
                wish = Wish(
                    Identity.of(origin.name, hardware, part, full_name), hardware.pci or name
                )
            yield HostDevice("", origin, wish, hardware, nodes, cdi=full_name, aliases=aliases)

    def _nodes(self, patterns: Iterable[str]) -> tuple[Node, ...]:
        return tuple(n for p in patterns for _, nodes in self._machine.matches(p) for n in nodes)

    def completed(self, device: HostDevice) -> HostDevice | None:
        """Returns the device with its set's companion nodes and alias, and with udev's links.

        Returns None if a required companion is missing.
        """
        origin = device.origin
        if not all(map(self._machine.matches, origin.companions)):
            return None
        more = self._nodes((*origin.companions, *origin.optional))
        common = {node for node in device.nodes if COMMON.fullmatch(node.path)}
        companions = device.companions | (set(more) - set(device.nodes))
        if set(device.nodes) - companions - common:
            companions |= common
        paths = {**device.names, origin.alias: main_node(device)} if origin.alias else device.names
        nodes = tuple(dict.fromkeys((*device.nodes, *more)))
        return replace(
            device,
            nodes=nodes,
            names=paths,
            links={link: node for node in nodes for link in self._links.get(node.path, ())},
            companions=companions,
            needs=(*device.needs, *origin.companions),
            obstacle=next(filter(None, map(self._obstacle, device.nodes)), ""),
        )

    def _obstacle(self, node: Node) -> str:
        """Returns why the kernel would refuse to use a VFIO group, or "" if it would not."""
        for function in self._machine.vfio_functions(node.path):
            if function.driver not in _HARMLESS and "vfio" not in function.driver:
                return (
                    f"{function.pci} is in the same IOMMU group and has the driver "
                    f"{function.driver}, so the kernel refuses {node.path}; bind that function to "
                    "vfio-pci, too"
                )
        return ""


def _of_function(nodes: Sequence[Node], *, exact: bool) -> tuple[Node, ...]:
    """Returns the nodes of a PCI function that a container gets.

    A GPU's framebuffer is the host's console. It is included only if an exact pattern selects a
    function without other nodes.
    """
    if exact:
        return tuple(n for n in nodes if subsystem(n) != "graphics") or tuple(nodes)
    return tuple(n for n in nodes if subsystem(n) not in {*_PRIVATE, "graphics"})


def _marked(wish: Wish, mark: str, platform: str) -> Wish:
    return replace(wish, identity=replace(wish.identity, mark=mark, platform=platform))


def _made_of(wish: Wish, parts: Sequence[HostDevice]) -> Wish:
    """Returns a copy that identifies the device by the hardware of its ``parts``."""
    return _marked(wish, _parts(parts), " ".join(sorted(_platforms(parts))))


def _is_identified(device: HostDevice) -> bool:
    """Returns whether more than its path identifies the device's hardware."""
    return bool(_part(device) or device.wish.identity.platform)


def _platforms(parts: Sequence[HostDevice]) -> list[str]:
    """Returns what identifies each part, if any of them is on a board."""
    if not any(part.wish.identity.platform for part in parts):
        return []
    return [part.wish.identity.platform or _part(part) or part.path for part in parts]


def _part(device: HostDevice) -> str:
    """Returns what identifies a part of a device; empty if only its path does."""
    own = device.wish.identity
    if not (own.place or own.mark):
        return ""
    return f"{own.ids}/{own.serial if device.wish.moves else own.place}/{own.mark or own.role}"


def _parts(parts: Iterable[HostDevice]) -> str:
    return " ".join(sorted(filter(None, map(_part, parts))))


def main_node(device: HostDevice) -> Node:
    """Returns the node that an alias and ``${path}`` refer to, such as a camera's video node.

    An alias that is named like one kind of node, such as /dev/dri/renderD128, selects that kind.
    """
    wanted = _DIGITS.sub("", device.origin.alias)
    for node in device.nodes:
        if node not in device.companions and _DIGITS.sub("", node.path) == wanted:
            return node
    kinds = () if device.path or device.origin.together else _MAIN_KINDS
    return next(
        (n for kind in kinds for n in device.nodes if subsystem(n) == kind), device.nodes[0]
    )


class _Pairs:
    """Chooses the partners of each lead in a group, one for each further path.

    It prefers a partner on the same hardware, then the previous partner, then any that is free.
    """

    def __init__(self, matches: Mapping[GroupPath, Sequence[HostDevice]], known: Known) -> None:
        self._matches = matches
        self._uses: Counter[tuple[GroupPath, str]] = Counter()
        #: The partners of each device, the most recent last.
        self._before: dict[tuple[str, str], tuple[str, ...]] = {}
        for old in filter(None, known.values()):
            self._before.pop((old.set, old.part), None)
            self._before[old.set, old.part] = old.partners
        self._platforms = {
            platform_devices.normal_form(old.platform) for old in known.values() if old
        }

    def of(
        self, leads: Sequence[HostDevice]
    ) -> Iterator[tuple[HostDevice, dict[GroupPath, HostDevice]]]:
        """Returns each lead for which all required partners exist, together with its partners."""
        chosen: dict[int, dict[GroupPath, HostDevice]] = {}
        recency = {key: rank for rank, key in enumerate(self._before, 1)}
        keys = [(lead.origin.name, lead.wish.identity.part) for lead in leads]
        order = sorted(range(len(leads)), key=lambda index: -recency.get(keys[index], 0))
        for strict in (True, False):
            for index in order if strict else range(len(leads)):
                if index not in chosen:
                    before = self._before.get(keys[index], ())
                    partners = self._partners(leads[index], before, strict=strict)
                    if partners is not None:
                        chosen[index] = partners
                        self._uses.update((path, d.path) for path, d in partners.items())
        return ((leads[index], chosen[index]) for index in sorted(chosen))

    def _partners(
        self, lead: HostDevice, before: Sequence[str], *, strict: bool
    ) -> dict[GroupPath, HostDevice] | None:
        """Returns a lead's partners, or None if they cannot be chosen in this round.

        A ``strict`` round accepts an unrelated partner only for an optional path without wildcards.
        """
        found = {}
        for path, matches in self._matches.items():
            free = [d for d in matches if self._uses[path, d.path] < path.limit]
            free.sort(key=lambda d: self._uses[path, d.path])
            fitting = [
                *(d for d in free if _same_hardware(d, lead)),
                *(d for d in free if self._were_joined_on_board(lead, d)),
                *(d for d in free if d.wish.identity.part in before),
                *(free if not strict or (path.optional and not has_magic(path.path)) else ()),
            ]
            if fitting:
                found[path] = fitting[0]
            elif not path.optional or (strict and free and not before):
                return None
        return found

    def _were_joined_on_board(self, lead: HostDevice, partner: HostDevice) -> bool:
        """Returns whether the history has a platform device that consisted of both parts."""
        parts = [platform_devices.normal_form(part) for part in _platforms([lead, partner])]
        return bool(parts) and any(set(parts) <= set(old.split()) for old in self._platforms)


def _same_hardware(first: HostDevice, second: HostDevice) -> bool:
    place = first.wish.identity.place
    return bool(place) and place == second.wish.identity.place


def _joined(lead: HostDevice, partners: Mapping[GroupPath, HostDevice]) -> HostDevice:
    """Merges a group's lead and its partners into one device."""
    parts = [lead, *partners.values()]
    needed = [device for path, device in partners.items() if not path.optional]
    others = tuple(d.wish.identity.part for d in needed if not _same_hardware(d, lead))
    own, theirs = lead.wish.identity, _parts(d for d in needed if not _same_hardware(d, lead))
    mark = f"{own.mark or own.role} {theirs}" if theirs else own.mark
    platform = " ".join(_platforms([lead, *needed]))
    return replace(
        lead,
        wish=replace(
            lead.wish, identity=replace(own, partners=others, mark=mark, platform=platform)
        ),
        nodes=tuple(dict.fromkeys(node for part in parts for node in part.nodes)),
        names={name: node for part in parts for name, node in part.names.items()},
        companions=frozenset(n for p, d in partners.items() if p.limit > 1 for n in d.nodes),
        needs=tuple(need for part in (lead, *needed) for need in part.needs),
    )


def _swapped(parts: Mapping[GroupPath, HostDevice]) -> tuple[Identity, ...]:
    """Returns the identity of a group with each part as its lead, if their order does not matter.

    It matters if a part gets another path in the container, or other permissions than the rest.
    """
    needed = {path: device for path, device in parts.items() if not path.optional}
    identified = [path for path, device in needed.items() if _is_identified(device)]
    if len(identified) < 2 or len({path.permissions for path in identified}) > 1:
        return ()
    if any(path.mount_path or has_magic(path.path) for path in identified):
        return ()
    identities = []
    for first, lead in needed.items():
        partners = {path: device for path, device in needed.items() if path != first}
        identities.append(_joined(lead, partners).wish.identity)
    return tuple(identities)


def _mounted(found: HostDevice, path: GroupPath) -> HostDevice:
    """Returns the device with the permissions and the mountPath of a group's path applied."""
    nodes = tuple(replace(node, permissions=path.permissions) for node in found.nodes)
    paths = {name: replace(n, permissions=path.permissions) for name, n in found.names.items()}
    place = path.mount_path
    if place.endswith("/"):
        place += found.path.rpartition("/")[2]
    inside = {name: node for name, node in paths.items() if name.startswith(f"{found.path}/")}
    for name, node in (inside or {node.path: node for node in nodes}).items() if place else ():
        in_folder = name.startswith(f"{found.path}/")
        paths[place + name.removeprefix(found.path) if in_folder else place] = node
    return replace(found, nodes=nodes, names=paths)


def _distinct(found: Sequence[HostDevice]) -> list[HostDevice]:
    """Drops each device whose nodes all belong to another one, which inherits its extra paths."""
    kept = dict(enumerate(found))
    own = [device.own for device in found]
    for index in reversed(range(len(found))):
        if found[index].cdi:
            continue
        whole = next((i for i in kept if i != index and own[index] <= own[i]), None)
        if whole is not None:
            kept[whole] = replace(kept[whole], names={**kept.pop(index).names, **kept[whole].names})
    return list(kept.values())


def _numbered(found: Sequence[HostDevice]) -> Iterator[HostDevice]:
    """Numbers the devices that are parts of one piece of hardware, as the nodes of a camera are."""
    keys = [(device.wish.identity.place, device.wish.label) for device in found]
    count, seen = Counter(keys), Counter[tuple[str, str]]()
    for key, device in zip(keys, found, strict=True):
        seen[key] += 1
        label = f"{device.wish.label}-{seen[key]}"
        several = key[0] and count[key] > 1
        yield replace(device, wish=replace(device.wish, label=label)) if several else device
