"""Derives the name of a drain without ``--name``, and tells such names from chosen ones.

Only a maintenance with a derived name is open to every ``dra undrain``. A derived name ends with a
digest of the items that the drain was given.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence

from dra_cli.commands.drain import added_devices
from dra_core.control.maintenance import Maintenance, Selector


def default_name(selectors: Sequence[Selector]) -> str:
    return f"{_stem_of(selectors[0])}-{digest(selectors)}"


def stem(words: str) -> str:
    return re.sub("[^a-z0-9]+", "-", words.lower())[:56].strip("-")


def digest(selectors: Sequence[Selector], salt: str = "") -> str:
    cards = "".join(item.uuid or item.address for item in selectors)
    return hashlib.sha256(f"{list(selectors)!r}{cards}{salt}".encode()).hexdigest()[:6]


def _stem_of(first: Selector) -> str:
    device = first.device or (first.uuid or first.device_uuid)[:12] or first.address
    return stem(f"{first.node or first.pool or first.driver}-{device}")


def is_derived(maintenance: Maintenance) -> bool:
    """Returns whether ``dra drain`` has named the maintenance, rather than a person or a repair."""
    if maintenance.policy:
        return False
    if maintenance.derived_name is not None:
        return maintenance.derived_name == maintenance.name  # a renamed copy has it too
    items = added_devices.given(maintenance)
    return bool(items) and maintenance.name == default_name(items)
