"""Converts a device's need for cpu, memory or hugepages between Kubernetes 1.36 and 1.37.

1.37 has the field ``nodeAllocatableResources``, with overhead and two multipliers: one for consumed
capacity and one for the number of devices. 1.36 has the field ``nodeAllocatableResourceMappings``,
with only one multiplier.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from dra_core.model.devices import (
    AllocatableMapping,
    Device,
    NodeAllocatable,
    NodeAllocatableMapping136,
)
from dra_core.model.slices import Pool
from dra_core.quantity import Quantity

_ONE: Final = Quantity.parse("1")
#: The minor version that introduced ``nodeAllocatableResourceMappings``.
_OLD_FIELD_SINCE: Final = 36
#: The minor version that introduced ``nodeAllocatableResources``.
_NEW_FIELD_SINCE: Final = 37


def to_137(mapping: NodeAllocatableMapping136) -> NodeAllocatable:
    """Converts a device's need for cpu or memory from the API of Kubernetes 1.36 to 1.37."""
    multiplier = mapping.allocation_multiplier or _ONE
    if mapping.capacity_key is None:
        return NodeAllocatable(AllocatableMapping(device_multiplier=multiplier))
    return NodeAllocatable(
        AllocatableMapping(capacity_key=mapping.capacity_key, capacity_multiplier=multiplier)
    )


def to_136(allocatable: NodeAllocatable) -> NodeAllocatableMapping136 | None:
    """Converts a device's need for cpu or memory from the API of Kubernetes 1.37 to 1.36.

    Returns None if only ``overhead`` is set, which 1.36 does not have.
    """
    mapping = allocatable.mapping
    if mapping is None:
        return None
    if mapping.capacity_key is None:
        return NodeAllocatableMapping136(None, mapping.device_multiplier)
    return NodeAllocatableMapping136(mapping.capacity_key, mapping.capacity_multiplier)


@dataclass(frozen=True, slots=True)
class ConvertedPool:
    """A pool for one Kubernetes version, with a message for each thing that was left out."""

    pool: Pool
    unsupported: tuple[str, ...] = ()


def convert(pool: Pool, minor: int) -> ConvertedPool:
    """Returns the pool with the node-allocatable field of Kubernetes 1.``minor``.

    The result also describes what that version cannot express.
    """
    if not any(d.node_allocatable or d.node_allocatable_136 for d in pool.devices):
        return ConvertedPool(pool)
    unsupported: dict[str, None] = {}
    devices = tuple(_convert_device(device, minor, unsupported) for device in pool.devices)
    return ConvertedPool(replace(pool, devices=devices), tuple(unsupported))


def _convert_device(device: Device, minor: int, unsupported: dict[str, None]) -> Device:
    resources = {name: to_137(mapping) for name, mapping in device.node_allocatable_136.items()}
    resources |= device.node_allocatable
    if not resources:
        return device
    if minor >= _NEW_FIELD_SINCE:
        return replace(device, node_allocatable=resources, node_allocatable_136={})
    if minor < _OLD_FIELD_SINCE:
        unsupported[f"Kubernetes 1.{minor} does not count node resources of devices"] = None
        return replace(device, node_allocatable={}, node_allocatable_136={})
    mappings_136 = {}
    for name, resource in resources.items():
        if resource.overhead is not None:
            unsupported[f"Kubernetes 1.{minor} has no overhead (resource {name!r})"] = None
        mapping = to_136(resource)
        if mapping is not None:
            mappings_136[name] = mapping
    return replace(device, node_allocatable={}, node_allocatable_136=mappings_136)


def describe_accounting(minor: int, inactive_reason: str = "") -> str:
    """Returns a text for ``/readyz`` that says who counts the node resources of devices."""
    if inactive_reason:
        return f"inactive: {inactive_reason}"
    if minor < _OLD_FIELD_SINCE:
        return f"inactive: not supported by Kubernetes 1.{minor}"
    if minor < _NEW_FIELD_SINCE:
        return f"scheduler only: in Kubernetes 1.{minor} the kubelet sets no cgroup"
    return "scheduler and kubelet"
