"""Requests, constraints and configuration of claims, templates and device classes."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from dra_core.errors import InvalidValue
from dra_core.model.objects import Metadata, empty_map
from dra_core.model.taints import DeviceToleration
from dra_core.quantity import Quantity


class AllocationMode(enum.Enum):
    EXACT_COUNT = "ExactCount"
    ALL = "All"


@dataclass(frozen=True, slots=True)
class DeviceSelector:
    """A condition that a requested device must meet.

    ``expression`` is None if the selector is not a CEL expression.
    """

    expression: str | None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class DerivedAttribute:
    """An attribute that a CEL expression computes for each device, for use in constraints."""

    name: str
    expression: str
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class CapacityRequirements:
    requests: Mapping[str, Quantity] = empty_map()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class ExactRequest:
    """The field ``exactly`` of a request, or an item of ``firstAvailable``.

    Only items of ``firstAvailable`` have a name.
    """

    device_class_name: str
    name: str = ""
    selectors: tuple[DeviceSelector, ...] = ()
    allocation_mode: str = ""
    count: int | None = None
    admin_access: bool | None = None
    tolerations: tuple[DeviceToleration, ...] = ()
    capacity: CapacityRequirements | None = None
    derived_attributes: tuple[DerivedAttribute, ...] = ()
    unknown: Mapping[str, Any] = empty_map()

    @property
    def mode(self) -> AllocationMode:
        """Returns ``allocationMode``, which defaults to ExactCount.

        Raises InvalidValue for an unknown mode, because the API requires clients to refuse it.
        """
        if not self.allocation_mode:
            return AllocationMode.EXACT_COUNT
        try:
            return AllocationMode(self.allocation_mode)
        except ValueError as error:
            known = ", ".join(mode.value for mode in AllocationMode)
            raise InvalidValue(
                f"allocation mode {self.allocation_mode!r} is unknown; this version of dragoman "
                f"supports: {known}"
            ) from error

    @property
    def device_count(self) -> int:
        return self.count or 1


@dataclass(frozen=True, slots=True)
class DeviceRequest:
    name: str
    exactly: ExactRequest | None = None
    first_available: tuple[ExactRequest, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class DeviceConstraint:
    """Requires equal or distinct values of an attribute among the devices of a claim.

    Applies to the devices for ``requests``, or for all requests if the tuple is empty.
    """

    requests: tuple[str, ...] = ()
    match_attribute: str | None = None
    distinct_attribute: str | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class OpaqueConfiguration:
    driver: str
    parameters: Any
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class DeviceConfiguration:
    """Driver configuration for the named ``requests``, or for all requests if none is named.

    ``source`` is FromClass or FromClaim in an allocation, and empty elsewhere.
    """

    requests: tuple[str, ...] = ()
    opaque: OpaqueConfiguration | None = None
    source: str = ""
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class DeviceClaim:
    requests: tuple[DeviceRequest, ...] = ()
    constraints: tuple[DeviceConstraint, ...] = ()
    config: tuple[DeviceConfiguration, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class ClaimSpec:
    devices: DeviceClaim = DeviceClaim()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class ClassSpec:
    selectors: tuple[DeviceSelector, ...] = ()
    config: tuple[DeviceConfiguration, ...] = ()
    extended_resource_name: str | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class DeviceClass:
    metadata: Metadata
    spec: ClassSpec = ClassSpec()
    unknown: Mapping[str, Any] = empty_map()
