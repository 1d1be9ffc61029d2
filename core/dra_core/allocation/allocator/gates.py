"""Feature gates of kube-scheduler that decide which devices and requests it supports."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from dra_core.allocation.reasons import Code, InvalidRequest, Reason
from dra_core.model.devices import Device
from dra_core.model.requests import ExactRequest
from dra_core.model.slices import SliceSpec
from dra_core.schema import behaviours
from dra_core.schema.servers import DEFAULT_MINOR, GATES, Server, nearest

ADMIN: Final = "DRAAdminAccess"
BINDING: Final = "DRADeviceBindingConditions"
CAPACITY: Final = "DRAConsumableCapacity"
COMPATIBILITY: Final = "DRADeviceCompatibilityGroups"
DERIVED: Final = "DRADerivedAttributes"
EXTENDED: Final = "DRAExtendedResource"
FRACTIONS: Final = "DRAFractionalCapacityRange"
LISTS: Final = "DRAListTypeAttributes"
NODE_ALLOCATABLE: Final = "DRANodeAllocatableResources"
NODE_OPERATIONS: Final = "DRAOptionalNodeOperations"
PARTITIONS: Final = "DRAPartitionableDevices"
PREEMPTION: Final = "DRAPreemption"
PRIORITIZED: Final = "DRAPrioritizedList"
RULES: Final = "DRADeviceTaintRules"
STATUS: Final = "DRAResourceClaimDeviceStatus"
TAINTS: Final = "DRADeviceTaints"
KNOWN: Final = frozenset(gate for states in GATES.values() for gate in states)

#: The gates that are off if nothing else is known. An API server drops the fields of other gates
#: while these are off, so a field that an object has is taken as a sign that its gate is on.
DEFAULT_OFF: Final = frozenset({FRACTIONS, PREEMPTION})


def default_off(minor: int) -> frozenset[str]:
    """Returns those gates of :data:`DEFAULT_OFF` that this version does not enable by default."""
    return frozenset(gate for gate in DEFAULT_OFF if not Server(nearest(minor)).has(gate))


def off_in(minor: int, flags: Mapping[str, bool]) -> frozenset[str]:
    """Returns the gates that are off in a scheduler of this version with these flags."""
    server = Server(nearest(minor), flags)
    enabled = {gate: server.has(gate) for gate in KNOWN}
    if not behaviours.TAINT_RULES_HAVE_OWN_GATE.applies_to(minor):
        enabled[RULES] = True
    return frozenset(gate for gate, on in enabled.items() if not on)


@dataclass(frozen=True, slots=True)
class Features:
    """What the allocator of a scheduler supports.

    kube-scheduler has three allocators, and runs the oldest that supports all enabled gates. An
    older one ignores some fields that a newer one refuses while their gate is off. In 1.38, all
    three treat such fields as the newest does.
    """

    off: frozenset[str]
    minor: int
    binding: bool
    capacity: bool
    partitions: bool
    #: Whether the scheduler runs its oldest allocator.
    stable: bool
    #: Whether it runs its newest allocator, or one that treats gated fields in the same way.
    experimental: bool


@functools.lru_cache(maxsize=64)
def features(off: frozenset[str] = DEFAULT_OFF, minor: int = DEFAULT_MINOR) -> Features:
    """Returns what a scheduler of this version supports if the gates in ``off`` are disabled."""
    binding = off.isdisjoint({BINDING, STATUS})
    capacity = CAPACITY not in off
    experimental = not off >= {LISTS, NODE_OPERATIONS, DERIVED, COMPATIBILITY}
    if behaviours.ALL_ALLOCATORS_CHECK_GATES.applies_to(minor):
        experimental = True
    stable = not (experimental or binding or capacity or FRACTIONS not in off)
    return Features(off, minor, binding, capacity, PARTITIONS not in off, stable, experimental)


#: The message for a pool whose slices are ignored because the COMPATIBILITY gate is off.
NO_COMPATIBILITY_GROUPS: Final = (
    f"has compatibilityGroups, which need the feature gate {COMPATIBILITY}; it is off"
)


def refusals(device: Device, spec: SliceSpec, supported: Features) -> Iterator[Reason]:
    """Yields a reason for each disabled feature gate that the device needs."""
    needed = {
        BINDING: bool(device.binding_conditions),
        STATUS: bool(device.binding_conditions),
        NODE_OPERATIONS: bool(spec.skip_node_operations) and supported.experimental,
        PARTITIONS: bool(device.consumes_counters or spec.per_device_node_selection),
    }
    for gate, uses in needed.items():
        if uses and gate in supported.off:
            text = f"needs the feature gate {gate}, which is off"
            yield Reason(Code.FEATURE_GATE, text, text, facts={"gate": gate})


def has_compatibility_groups(spec: SliceSpec) -> bool:
    return any(c.compatibility_groups for d in spec.devices for c in d.consumes_counters)


def check_request(name: str, request: ExactRequest, supported: Features) -> None:
    """Raises Aborted if the request needs a feature gate that is disabled."""
    if not supported.off:
        return
    for gate, uses, field in (
        (PRIORITIZED, bool(request.name), "subrequests"),
        (CAPACITY, request.capacity is not None and not supported.stable, "capacity requests"),
        (DERIVED, bool(request.derived_attributes), "derivedAttributes"),
        (ADMIN, request.admin_access is not None, "adminAccess"),
    ):
        if uses and gate in supported.off:
            raise InvalidRequest(
                name, f"has {field}, and needs the feature gate {gate}, which is off"
            )
