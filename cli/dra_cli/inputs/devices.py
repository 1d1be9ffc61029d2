"""Reads the devices for ``dra cel`` from ResourceSlices, a file with one device, or JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from dra_cli.inputs import mistakes
from dra_cli.inputs.documents import ErrorHandler, load
from dra_core import wire
from dra_core.cel import DeviceInput, device_input
from dra_core.errors import DraError, InvalidObject, InvalidValue
from dra_core.model.devices import AttributeValue, Device
from dra_core.model.slices import ResourceSlice
from dra_core.wire import model_codecs

#: Fields that input devices have in addition to those in ``spec.devices`` of a ResourceSlice.
_IDENTITY: Final = ("driver", "pool")
_FIELDS: Final = "driver, attributes, capacity, allowMultipleAllocations"
_INT64: Final = 2**63


@dataclass(frozen=True, slots=True)
class InputDevice:
    """A device, and in ``input`` the form in which CEL expressions see it."""

    driver: str
    pool: str
    device: Device
    input: DeviceInput


def from_slices(files: Sequence[str], report: ErrorHandler) -> Iterator[InputDevice]:
    """Yields the devices of all ResourceSlices. Invalid input is reported and skipped."""
    for name in files:
        for document in load(name, report):
            if document.data.get("kind") != "ResourceSlice":
                continue
            try:
                value = wire.read(document.data)
            except InvalidObject as error:
                text = mistakes.with_place(str(error), [document])
                report(InvalidObject(f"{document.source}: {text}"))
                continue
            assert isinstance(value, ResourceSlice)  # noqa: S101 - for the type checker
            spec = value.spec
            for device in spec.devices:
                yield _input_device(spec.driver, spec.pool.name, device)


def from_file(name: str) -> InputDevice:
    """Reads a file with one device. Raises InvalidValue, for example for an unknown field."""
    documents = list(load(name))
    where = "standard input" if name == "-" else name
    if len(documents) != 1:
        raise InvalidValue(f"{where}: contains {len(documents)} documents, expected one device")
    data = documents[0].data
    if "kind" in data:
        kind = data["kind"]
        raise InvalidValue(
            f"{where}: contains a {kind}, expected a device; use -f for ResourceSlices"
        )
    try:
        parsed = from_data(data)
    except DraError as error:
        raise InvalidValue(f"{where}: {error}") from error
    if parsed.device.unknown:
        unknown = ", ".join(sorted(parsed.device.unknown))
        raise InvalidValue(f"{where}: unknown field {unknown}; a device can have {_FIELDS}")
    return parsed


def from_data(data: object) -> InputDevice:
    """Converts parsed JSON to a device, with the same fields as in a ResourceSlice.

    It can also have the fields ``driver`` and ``pool``. A capacity can be ``"1Gi"`` instead of
    ``{"value": "1Gi"}``. Raises InvalidObject.
    """
    if not isinstance(data, Mapping):
        raise InvalidObject(f"a device must be an object, not {_kind_of_json(data)}")
    fields = {key: value for key, value in data.items() if key not in _IDENTITY}
    driver, pool = (data.get(key, "") for key in _IDENTITY)
    if not isinstance(driver, str) or not isinstance(pool, str):
        raise InvalidObject("driver and pool of a device must be strings")
    capacity = fields.get("capacity")
    if isinstance(capacity, Mapping):
        fields["capacity"] = {name: _normalized_capacity(value) for name, value in capacity.items()}
    device = wire.device_from_json({"name": "device", **fields})
    _check_numbers(device)
    return _input_device(driver, pool, device)


def _normalized_capacity(value: object) -> Mapping[str, Any]:
    """Returns a capacity as ``{"value": …}``, with a float converted to a string."""
    capacity = value if isinstance(value, Mapping) else {"value": value}
    amount = capacity.get("value")
    return {**capacity, "value": repr(amount)} if isinstance(amount, float) else capacity


def _check_numbers(device: Device) -> None:
    for name, value in device.attributes.items():
        for number in value if isinstance(value, tuple) else (value,):
            if type(number) is int and not -_INT64 <= number < _INT64:
                raise InvalidObject(f"attribute {name}: a number does not fit into 64 bits")


def _kind_of_json(data: object) -> str:
    if isinstance(data, list):
        return "a list"
    return f"{data!r:.60}" if isinstance(data, str) else json.dumps(data)


def _input_device(driver: str, pool: str, device: Device) -> InputDevice:
    return InputDevice(driver, pool, device, device_input(driver, device))


def attribute_to_json(value: AttributeValue) -> dict[str, Any]:
    """Converts an attribute value to its JSON form in a ResourceSlice, e.g. ``{"int": 1}``."""
    return {"strings": []} if value == () else model_codecs.ATTRIBUTE.write(value)
