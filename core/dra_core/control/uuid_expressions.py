"""Writes and recognizes the CEL expression that selects one device by its own UUID.

The field ``uuid`` of a DeviceMaintenance selects a whole card, so a partition needs an expression::

    "MIG-5e1f" in [device.attributes["gpu.nvidia.com"].?uuid.orValue("")]

It does not fail for a device without the attribute. Maintenances store it, so its form must stay.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Final

_STRING: Final = r'"(?:[^"\\]|\\.)*"'
_ATTRIBUTE: Final = r'device\.attributes\["[^"\\]+"\]\.\?(?=\w*(?i:uuid))\w+\.orValue\(""\)'
_EXPRESSION: Final = re.compile(rf"({_STRING}) in \[{_ATTRIBUTE}(?:, {_ATTRIBUTE})*\]")


def write(uuid: str, driver: str, attributes: Iterable[str]) -> str:
    """Returns the expression for the devices that have the UUID in one of these attributes."""
    values = []
    for attribute in attributes:
        domain, _, name = attribute.rpartition("/")
        values.append(f'device.attributes["{domain or driver}"].?{name}.orValue("")')
    # CEL has the escapes of JSON, except for surrogate pairs.
    return f"{json.dumps(uuid, ensure_ascii=False)} in [{', '.join(values)}]"


def uuid_in(expression: str) -> str:
    """Returns the UUID of an expression that :func:`write` has made, or "" for any other."""
    match = _EXPRESSION.fullmatch(expression)
    if not match:
        return ""
    try:
        return str(json.loads(match[1]))
    except ValueError:  # an escape that only CEL has
        return ""
