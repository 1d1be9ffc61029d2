"""Leaves out what only a driver can read in claims, templates and classes. It can hold secrets."""

from __future__ import annotations

import hashlib
import json
from typing import Any, Final

#: The only key of what stands in place of omitted parameters or data.
_OMITTED: Final = "dragoman.internal/omitted"
#: What stands in place of a driver's data in a claim's status. Verdicts ask only whether it exists.
_STATUS_MARKS: Final = {"data": {_OMITTED: ""}, "networkData": {"interfaceName": "omitted"}}


def omitted(value: Any) -> Any:
    """Returns a copy of a spec or status without opaque parameters and drivers' data.

    Parameters become a digest, which shows that a manifest changes them. It has only 16 bits, so
    that it does not confirm a guess at a password. Applying this function again changes nothing.
    """
    if isinstance(value, list):
        return list(map(omitted, value))
    if not isinstance(value, dict):
        return value
    if "driver" in value and "parameters" in value:
        return value | {"parameters": _digest(value["parameters"])}
    if "driver" in value and "device" in value:
        return value | {name: mark for name, mark in _STATUS_MARKS.items() if value.get(name)}
    return {key: omitted(item) for key, item in value.items()}


def is_omitted(parameters: object) -> bool:
    return isinstance(parameters, dict) and parameters.keys() == {_OMITTED}


def has_omissions(value: Any) -> bool:
    """Returns whether the object has parameters that were omitted."""
    return _OMITTED in json.dumps(value, default=str)


def _digest(parameters: Any) -> Any:
    if is_omitted(parameters):
        return parameters
    # An API server stores 1.0 as 1.
    plain = json.loads(json.dumps(parameters, default=str), parse_float=_number)
    text = json.dumps(plain, sort_keys=True)
    return {_OMITTED: hashlib.sha256(text.encode()).hexdigest()[:4]}


def _number(text: str) -> float:
    number = float(text)
    return int(number) if number.is_integer() else number
