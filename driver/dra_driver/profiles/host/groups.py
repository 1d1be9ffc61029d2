"""Builds and identifies devices that consist of several parts.

A device of a group has several parts, one for each path. It is named after one part, the "lead".
The other parts are its "partners".

``names.Identity`` defines the fields that identify a part: ``place`` (USB port or PCI address),
``role`` (which piece of that hardware, or else a path), ``mark`` (a stable ID that replaces the
role) and ``platform`` (position on a board). ``Identity.part`` is not a device, but the text by
which the history refers to a lead or a partner.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from glob import has_magic

from dra_driver.profiles.host import platform_devices
from dra_driver.profiles.host.fields import GroupPath
from dra_driver.profiles.host.host_device import HostDevice, KnownNames
from dra_driver.profiles.host.machine import COMMON_NODES
from dra_driver.profiles.host.names import Identity, Naming


def lead_first(path: GroupPath) -> tuple[bool, ...]:
    """A sort key that puts first the path after which a group's devices are named.

    The choice must not depend on what is plugged in.
    """
    is_common = bool(COMMON_NODES.fullmatch(path.path))
    is_shared = path.limit > 1
    is_literal = not has_magic(path.path)
    return path.optional, is_common, is_shared, is_literal


def mounted(device: HostDevice, path: GroupPath) -> HostDevice:
    """Returns the device with the permissions and the mountPath of a group's path applied."""
    nodes = tuple(replace(node, permissions=path.permissions) for node in device.nodes)
    paths = {
        name: replace(n, permissions=path.permissions) for name, n in device.extra_paths.items()
    }
    mount_path = path.mount_path
    if not mount_path:
        return replace(device, nodes=nodes, extra_paths=paths)
    if mount_path.endswith("/"):
        mount_path += device.path.rpartition("/")[2]
    # If the match is a folder, its links or nodes keep their relative paths below the mountPath.
    folder = f"{device.path}/"
    sources = {name: node for name, node in paths.items() if name.startswith(folder)}
    if not sources:
        sources = {node.path: node for node in nodes}
    for name, node in sources.items():
        if name.startswith(folder):
            paths[mount_path + name.removeprefix(device.path)] = node
        else:
            paths[mount_path] = node
    return replace(device, nodes=nodes, extra_paths=paths)


class PartnerChooser:
    """Chooses the partners of each lead in a group, one for each further path.

    It prefers a partner on the same hardware, then the previous partner, then any that is free.
    """

    def __init__(
        self, matches: Mapping[GroupPath, Sequence[HostDevice]], known: KnownNames
    ) -> None:
        self._matches = matches
        #: How many leads have each match as a partner, by the group's path and the matched path.
        self._uses: Counter[tuple[GroupPath, str]] = Counter()
        #: The partners of each device, the most recent last.
        self._previous_partners: dict[tuple[str, str], tuple[str, ...]] = {}
        for old in filter(None, known.values()):
            self._previous_partners.pop((old.set, old.part), None)
            self._previous_partners[old.set, old.part] = old.partners
        self._platforms = {
            platform_devices.normal_form(old.platform) for old in known.values() if old
        }

    def choose(
        self, leads: Sequence[HostDevice]
    ) -> Iterator[tuple[HostDevice, dict[GroupPath, HostDevice]]]:
        """Returns each lead for which all required partners exist, together with its partners."""
        chosen: dict[int, dict[GroupPath, HostDevice]] = {}
        # The lead that was seen last chooses first, because two may have had the same partner.
        recency = {key: rank for rank, key in enumerate(self._previous_partners, 1)}
        keys = [(lead.device_set.name, lead.naming.identity.part) for lead in leads]
        indexes = range(len(leads))
        recent_first = sorted(indexes, key=lambda index: -recency.get(keys[index], 0))
        # The strict round restores related and previous pairs. The second hands out the rest.
        for strict, order in ((True, recent_first), (False, indexes)):
            for index in order:
                if index in chosen:
                    continue
                previous = self._previous_partners.get(keys[index], ())
                partners = self._partners(leads[index], previous, strict=strict)
                if partners is not None:
                    chosen[index] = partners
                    self._uses.update((path, partner.path) for path, partner in partners.items())
        return ((leads[index], chosen[index]) for index in sorted(chosen))

    def _partners(
        self, lead: HostDevice, previous: Sequence[str], *, strict: bool
    ) -> dict[GroupPath, HostDevice] | None:
        """Returns a lead's partners, or None if they cannot be chosen in this round.

        A ``strict`` round accepts an unrelated partner only for an optional path without wildcards.
        """
        partners = {}
        for path, matches in self._matches.items():
            free = [d for d in matches if self._uses[path, d.path] < path.limit]
            free.sort(key=lambda d: self._uses[path, d.path])
            candidates = [
                *(d for d in free if _same_hardware(d, lead)),
                *(d for d in free if self._were_joined_on_board(lead, d)),
                *(d for d in free if d.naming.identity.part in previous),
            ]
            if not strict or (path.optional and not has_magic(path.path)):
                candidates += free
            if candidates:
                partners[path] = candidates[0]
            elif not path.optional or (strict and free and not previous):
                # A required partner is missing, or an optional path has only unrelated matches.
                # A lead without previous partners may take one of those in the second round.
                return None
        return partners

    def _were_joined_on_board(self, lead: HostDevice, partner: HostDevice) -> bool:
        """Returns whether the history has a platform device that consisted of both parts."""
        pair = [platform_devices.normal_form(text) for text in _platforms([lead, partner])]
        return bool(pair) and any(set(pair) <= set(old.split()) for old in self._platforms)


def joined(lead: HostDevice, partners: Mapping[GroupPath, HostDevice]) -> HostDevice:
    """Merges a group's lead and its partners into one device."""
    parts = [lead, *partners.values()]
    needed = [device for path, device in partners.items() if not path.optional]
    # Required partners on other hardware become part of the device's identity.
    on_other_hardware = [part for part in needed if not _same_hardware(part, lead)]
    identity = lead.naming.identity
    mark = identity.mark
    if partner_ids := _part_ids(on_other_hardware):
        mark = f"{identity.mark or identity.role} {partner_ids}"
    identity = replace(
        identity,
        partners=tuple(part.naming.identity.part for part in on_other_hardware),
        mark=mark,
        platform=" ".join(_platforms([lead, *needed])),
    )
    return replace(
        lead,
        naming=replace(lead.naming, identity=identity),
        nodes=tuple(dict.fromkeys(node for part in parts for node in part.nodes)),
        extra_paths={name: node for part in parts for name, node in part.extra_paths.items()},
        companions=frozenset(n for p, d in partners.items() if p.limit > 1 for n in d.nodes),
        needs=tuple(need for part in (lead, *needed) for need in part.needs),
    )


def swapped_identities(parts: Mapping[GroupPath, HostDevice]) -> tuple[Identity, ...]:
    """Returns the identity of a group with each part as its lead, if their order does not matter.

    It matters if a part gets another path in the container, or other permissions than the rest.
    """
    needed = {path: device for path, device in parts.items() if not path.optional}
    identified = [path for path, device in needed.items() if is_identified(device)]
    if len(identified) < 2 or len({path.permissions for path in identified}) > 1:
        return ()
    if any(path.mount_path or has_magic(path.path) for path in identified):
        return ()
    identities = []
    for first, lead in needed.items():
        partners = {path: device for path, device in needed.items() if path != first}
        identities.append(joined(lead, partners).naming.identity)
    return tuple(identities)


def identified_by(naming: Naming, parts: Sequence[HostDevice]) -> Naming:
    """Returns a copy that identifies the device by the hardware of its ``parts``."""
    return naming.with_mark(_part_ids(parts), " ".join(sorted(_platforms(parts))))


def is_identified(device: HostDevice) -> bool:
    """Returns whether more than its path identifies the device's hardware."""
    return bool(_part_id(device) or device.naming.identity.platform)


def _same_hardware(first: HostDevice, second: HostDevice) -> bool:
    place = first.naming.identity.place
    return bool(place) and place == second.naming.identity.place


def _platforms(parts: Sequence[HostDevice]) -> list[str]:
    """Returns each part's position on a board, or else its ID or path. Empty if none is on one."""
    if not any(part.naming.identity.platform for part in parts):
        return []
    return [part.naming.identity.platform or _part_id(part) or part.path for part in parts]


def _part_id(device: HostDevice) -> str:
    """Returns the ID of a lead's or partner's hardware, or "" if it has no place and no mark."""
    identity = device.naming.identity
    if not (identity.place or identity.mark):
        return ""
    serial_or_place = identity.serial if device.naming.follows_serial else identity.place
    return f"{identity.ids}/{serial_or_place}/{identity.mark or identity.role}"


def _part_ids(parts: Iterable[HostDevice]) -> str:
    return " ".join(sorted(filter(None, map(_part_id, parts))))
