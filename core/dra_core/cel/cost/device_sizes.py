"""The maximum sizes of a device's fields, from which the cost of an expression is estimated.

The API group resource.k8s.io defines these limits. Without them, reading a string, list or map of a
device would have an unlimited estimated cost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from dra_core.cel.cost.ranges import SizeEstimate

#: Maximum number of characters in a domain, in the identifier after it, and in a driver name.
MAX_DOMAIN: Final = 63
MAX_ID: Final = 32
MAX_DRIVER_NAME: Final = 63
#: Maximum number of characters in an attribute's string or version, and of values in its list.
MAX_ATTRIBUTE_LENGTH: Final = 64
MAX_LIST_VALUES: Final = 48
#: Maximum number of a device's attributes and capacities together.
MAX_ATTRIBUTES_AND_CAPACITIES: Final = 32


@dataclass(frozen=True, slots=True)
class _Part:
    size: SizeEstimate
    keys: _Part | None = None
    items: _Part | None = None
    fields: Mapping[str, _Part] = field(default_factory=dict)


def _up_to(size: int) -> SizeEstimate:
    return SizeEstimate(0, size)


def _domains(item: _Part) -> _Part:
    most = _up_to(MAX_ATTRIBUTES_AND_CAPACITIES)
    names = _Part(most, keys=_Part(_up_to(MAX_ID)), items=item)
    return _Part(most, keys=_Part(_up_to(MAX_DOMAIN)), items=names)


#: An attribute is a string or a list; the larger limit counts.
_ATTRIBUTE: Final = _Part(_up_to(max(MAX_ATTRIBUTE_LENGTH, MAX_LIST_VALUES)))
#: Kubernetes declares no size for quantities and for the device itself. They count as 0.
_QUANTITY: Final = _Part(_up_to(0))
_DEVICE: Final = _Part(
    _up_to(0),
    fields={
        "driver": _Part(_up_to(MAX_DRIVER_NAME)),
        "allowMultipleAllocations": _Part(_up_to(1)),
        "attributes": _domains(_ATTRIBUTE),
        "capacity": _domains(_QUANTITY),
    },
)


def estimate_size(path: Sequence[str]) -> SizeEstimate | None:
    """Returns the size range of a field such as ``("device", "driver")``, or None if unlimited."""
    if not path or path[0] != "device":
        return None
    part: _Part | None = _DEVICE
    for name in path[1:]:
        if part is None:
            return None
        if name in {"@items", "@values"}:
            part = part.items
        elif name == "@keys":
            part = part.keys
        elif part.items is _ATTRIBUTE:  # m.name has the same limit as m["name"]
            part = _ATTRIBUTE
        else:
            part = part.fields.get(name)
    return None if part is None else part.size
