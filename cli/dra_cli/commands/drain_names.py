"""Chooses the DeviceMaintenances of ``dra drain``, so that the same command finds them again."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence

from dra_core.control.maintenance import Maintenance, Selector
from dra_core.errors import ApiConflict

#: The items of ``spec.devices``, by the name of their maintenance.
Parts = Mapping[str, Sequence[Selector]]


def assign(
    selectors: Sequence[Selector], requested_name: str | None, existing: Sequence[Maintenance]
) -> Parts:
    """Assigns the selectors of a drain to DeviceMaintenances.

    Usually one maintenance has them all. If ``dra undrain`` has removed some from it, those go into
    another one.

    ``requested_name`` is the value of ``--name``. Raises ApiConflict if the maintenance has other
    devices.
    """
    by_name = {item.name: item for item in existing}
    name = requested_name or _name_for(selectors, by_name)
    stored = by_name.get(name)
    if stored is None or set(stored.selectors) == set(selectors):
        return {name: selectors}
    if not (_may_have_shrunk(stored) and set(stored.selectors) < set(selectors)):
        raise ApiConflict(
            f"DeviceMaintenance {name} has other devices, and dra drain does not change them; "
            "use another --name, or return devices with dra undrain"
        )
    rest = [item for item in selectors if item not in stored.selectors]
    next_name = _with_digest(requested_name, rest) if requested_name else None
    return {name: stored.selectors, **assign(rest, next_name, existing)}


def is_part_of(maintenance: Maintenance, name: str) -> bool:
    """Returns whether a repetition of the drain ``name`` has put devices into this maintenance."""
    if maintenance.part_of == name:
        return True
    # dragoman 0.6.0 wrote no annotation, so only the derived name tells.
    if not re.fullmatch(_stem(name) + "(-[0-9a-f]{6})+", maintenance.name):
        return False
    if maintenance.policy or maintenance.name == _default_name(maintenance.selectors):
        return False
    if _may_have_shrunk(maintenance):
        return True
    return maintenance.name.endswith(_digest(maintenance.selectors))


def _name_for(selectors: Sequence[Selector], existing: Mapping[str, Maintenance]) -> str:
    """Returns the name for a drain without ``--name``.

    If the selectors are what is left of a larger drain, that drain's name is reused.
    """
    name = _default_name(selectors)
    if name in existing:
        return name
    for item in existing.values():
        has_derived_name = re.search("-[0-9a-f]{6}$", item.name) and not item.policy
        if has_derived_name and _may_have_shrunk(item) and set(item.selectors) == set(selectors):
            return item.name
    return name


def _may_have_shrunk(maintenance: Maintenance) -> bool:
    """Returns whether the spec was ever changed, which may have removed items."""
    return maintenance.generation > 1


def _default_name(selectors: Sequence[Selector]) -> str:
    first = selectors[0]
    device = first.device or first.uuid[:12] or first.address
    return _with_digest(f"{first.node or first.pool or first.driver}-{device}", selectors)


def _with_digest(words: str, selectors: Sequence[Selector]) -> str:
    return f"{_stem(words)}-{_digest(selectors)}"


def _stem(words: str) -> str:
    return re.sub("[^a-z0-9]+", "-", words.lower())[:56].strip("-")


def _digest(selectors: Sequence[Selector]) -> str:
    cards = "".join(item.uuid or item.address for item in selectors)
    return hashlib.sha256(f"{list(selectors)!r}{cards}".encode()).hexdigest()[:6]
