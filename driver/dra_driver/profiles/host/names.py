"""Assigns device names, so that the same hardware always keeps its name.

A new device is named after its set and its own identity, never after its neighbours or its position
in a list. From then on the name is reserved for that hardware, also while it is unplugged.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from dra_driver.profiles.host import platform_devices
from dra_driver.profiles.host.machine import Hardware

#: The longest name. It leaves room for a copy's suffix, ``-share-N``, within 63 characters.
_NAME_MAX: Final = 52
#: Up to this length, the name of a set survives when that of its device is shortened.
_SHORT_SET: Final = 24
#: Serial numbers that manufacturers leave at a default have fewer different characters than this.
_CHARACTERS_MIN: Final = 3
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Identity:
    """What tells a device from all others of its set. It is stored with the name.

    ``place`` is a USB port or PCI address, ``ids`` is ``vendor:product``. ``role`` says which part
    of that hardware the device is, and is empty for all of it; without such hardware it is a path.
    ``path`` decides between equal roles. ``partners`` are the other pieces of hardware of a group.
    ``mark`` takes the place of a ``role`` that other hardware could get, such as /dev/vfio/12.
    ``platform`` takes the place of all three for the devices of a board; see ``boards``.
    """

    set: str
    serial: str = ""
    place: str = ""
    ids: str = ""
    role: str = ""
    path: str = ""
    partners: tuple[str, ...] = ()
    mark: str = ""
    platform: str = field(default="", repr=False)

    @classmethod
    def of(cls, origin: str, hardware: Hardware, role: str = "", path: str = "") -> Identity:
        serial = hardware.serial if is_real_serial(hardware.serial) else ""
        ids = f"{hardware.vendor}:{hardware.product}" if hardware.vendor else ""
        return cls(origin, serial, hardware.port or hardware.pci, ids, role, path)

    @property
    def key(self) -> str:
        """The most stable value that distinguishes it from others at its port or address."""
        return self.platform or self.mark or self.role

    @property
    def part(self) -> str:
        """The text by which another identity's ``partners`` refers to this one."""
        return f"{self.place}/{self.serial}/{self.role}"


@dataclass(frozen=True, slots=True)
class Wish:
    """A device that needs a name. ``label`` follows the name of the set in its first choice.

    It ``moves`` if its serial number identifies it in another port. ``other_ids`` are those that
    its set lists: a device may change from one to another when its firmware is loaded.
    ``swapped`` is for a group whose nodes may change places: its identity with each of them first.
    """

    identity: Identity
    label: str
    moves: bool = False
    other_ids: frozenset[str] = frozenset()
    swapped: tuple[Identity, ...] = ()


def is_real_serial(serial: str) -> bool:
    """Returns whether a serial number looks unique, unlike a default such as 0001."""
    return len(set(serial)) >= _CHARACTERS_MIN


def name_of(prefix: str, label: str) -> str:
    """Joins a set's name and a label to a valid device name. A long one ends in a hash."""
    text = re.sub(r"[^a-z0-9]+", "-", label.lower()).strip("-")
    name = f"{prefix}-{text}" if text else prefix
    if len(name) <= _NAME_MAX:
        return name
    hashed = label if len(prefix) <= _SHORT_SET else name
    return f"{name[: _NAME_MAX - 9].rstrip('-')}-{_digest(hashed)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def assign(wishes: Sequence[Wish], known: Mapping[str, Identity | None]) -> list[str]:
    """Returns a name for each device, in order: the one that it had before, or else a new one.

    ``known`` maps each name in the history to its hardware, or to None if it is retired.
    """
    known = _with_normal_forms(_with_swaps(wishes, known))
    wishes = [replace(wish, identity=_normal_form(wish.identity)) for wish in wishes]
    known = _with_platforms(wishes, _with_marks(wishes, known))
    alike: defaultdict[Identity, list[int]] = defaultdict(list)
    for index, wish in enumerate(wishes):
        new = wish.identity
        alike[replace(new, role=new.key, path="")].append(index)
    by_role: defaultdict[tuple[str, str, str], dict[str, Identity]] = defaultdict(dict)
    for name, old in known.items():
        if old:
            by_role[old.set, old.serial, old.key][name] = old
    names: dict[int, str] = {}
    for identity, indexes in alike.items():
        wish = wishes[indexes[0]]
        same_role = by_role[identity.set, identity.serial, identity.role]
        former = _former(wish, {n: i for n, i in same_role.items() if n not in names.values()})
        paths = {index: wishes[index].identity.path for index in indexes}
        if len(former) == len(indexes):  # the kernel may have renumbered them all
            in_order = _sorted(former, lambda name: former[name].path)  # noqa: B023
            names.update(zip(_sorted(paths, paths.__getitem__), in_order, strict=True))
        else:
            at = {old.path: name for name, old in former.items()}
            names.update({index: at.pop(path) for index, path in paths.items() if path in at})
    taken = set(names.values())
    for index, wish in enumerate(wishes):
        if index not in names:
            free = (n for n in _choices(wish) if n not in taken)
            names[index] = next(n for n in free if n not in known or _is_whole(known[n], wish))
            taken.add(names[index])
    return [names[index] for index in range(len(wishes))]


def _normal_form(identity: Identity) -> Identity:
    return replace(identity, platform=platform_devices.normal_form(identity.platform))


def _with_normal_forms(known: Mapping[str, Identity | None]) -> Mapping[str, Identity | None]:
    """Returns the history with platform positions in their kernel-independent form.

    0.2.0 renamed a serial port after a kernel update. Of its two names, the one that was seen last
    is kept, and the other is retired.
    """
    result = dict(known)
    last_was_normal: dict[tuple[str, str], bool] = {}
    for name, old in reversed(list(known.items())):
        if old is None or not old.platform:
            continue
        normal = _normal_form(old)
        is_normal = normal == old
        last_was_normal.setdefault((old.set, normal.platform), is_normal)
        result[name] = normal if is_normal == last_was_normal[old.set, normal.platform] else None
    return result


def _with_swaps(
    wishes: Sequence[Wish], known: Mapping[str, Identity | None]
) -> Mapping[str, Identity | None]:
    """Returns the history, updated for groups whose nodes have changed places.

    Such a group keeps the name that its hardware had last. Its other names are retired.
    """
    result = dict(known)
    for wish in wishes:
        if not wish.swapped:
            continue
        own = {_unordered(identity) for identity in wish.swapped}
        own -= {_unordered(other.identity) for other in wishes if other is not wish}
        former = [name for name, old in known.items() if old and _unordered(old) in own]
        if former:
            result.update(dict.fromkeys(former))
            result[former[-1]] = wish.identity
    return result


def _unordered(identity: Identity) -> tuple[str, ...]:
    """Returns a key for a group's identity that ignores the order of the parts in its ``key``."""
    parts = sorted(_normal_form(identity).key.split())
    return identity.set, identity.ids, identity.serial, identity.place, *parts


def _with_marks(
    wishes: Sequence[Wish], known: Mapping[str, Identity | None]
) -> Mapping[str, Identity | None]:
    """Returns the history with the ``mark`` filled in, which earlier releases did not store.

    A name without a mark goes to the hardware that has its role now.
    """
    result = dict(known)
    plain = {name: old for name, old in known.items() if old and not old.mark}
    marked = [old for old in known.values() if old and old.mark]
    for same_path in (True, False):
        for wish in (wish for wish in wishes if wish.identity.mark):
            new = wish.identity
            candidates = {
                name: old
                for name, old in plain.items()
                if (old.set, old.serial, old.role) == (new.set, new.serial, new.role)
                and (old.path == new.path or not same_path)
            }
            name = next(iter(_former(wish, candidates)), None)
            if name and new not in marked:
                result[name] = replace(plain.pop(name), mark=new.mark)
                marked.append(new)
    return result


def _with_platforms(
    wishes: Sequence[Wish], known: Mapping[str, Identity | None]
) -> Mapping[str, Identity | None]:
    """Returns the history with the ``platform`` filled in, which earlier releases did not store.

    They knew a platform device by its path, so the name goes to the hardware that is there now.
    """
    result = dict(known)
    plain = {name: old for name, old in known.items() if old and not old.platform}
    placed = {(old.set, old.platform) for old in known.values() if old}
    for wish in wishes:
        new = wish.identity
        if not new.platform or (new.set, new.platform) in placed:
            continue
        wanted = (new.set, new.serial, new.mark or new.role)
        candidates = {
            n: old for n, old in plain.items() if (old.set, old.serial, old.key) == wanted
        }
        if former := _former(wish, candidates):
            latest = list(former)[-1]
            result[latest] = replace(plain.pop(latest), platform=new.platform)
    return result


def _sorted(items: Mapping[_T, object], path: Callable[[_T], str]) -> list[_T]:
    return sorted(items, key=lambda item: (len(path(item)), path(item)))


def _former(wish: Wish, candidates: Mapping[str, Identity]) -> dict[str, Identity]:
    """Returns this hardware's former names: at this port or address, or at its only other one."""
    new = wish.identity
    same = {
        n: i
        for n, i in candidates.items()
        if _same_ids(i, wish) and (i.platform or i.partners == new.partners)
    }
    here = {name: old for name, old in same.items() if old.place == new.place}
    # A serial number that was seen in two places at once identifies nothing.
    moved = wish.moves and len({old.place for old in same.values()}) == 1
    return here or (same if moved else {})


def _same_ids(old: Identity, wish: Wish) -> bool:
    return old.ids == wish.identity.ids or {old.ids, wish.identity.ids} <= wish.other_ids


def _is_whole(old: Identity | None, wish: Wish) -> bool:
    """Returns whether a reserved name can pass between a whole device and one of its parts.

    That happens, for example, when a set changes from ``nodes`` to ``usb``.
    """
    new = wish.identity
    if old is None or (old.role and new.role) or (old.set, old.serial) != (new.set, new.serial):
        return False
    return _same_ids(old, wish) and (old.place == new.place or wish.moves)


def _choices(wish: Wish) -> Iterator[str]:
    """Yields possible names for a new device, the most readable first, without end."""
    identity = wish.identity
    yield name_of(identity.set, wish.label)
    yield name_of(identity.set, identity.place or identity.path.rpartition("/")[2])
    salted = repr(identity)
    while True:
        salted = _digest(salted)
        yield name_of(identity.set, f"{wish.label or identity.place}-{salted[:4]}")
