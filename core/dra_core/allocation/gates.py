"""Feature gates of kube-scheduler that decide which devices and requests it supports."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from dra_core.allocation.reasons import Code, Reason, Unschedulable
from dra_core.model.devices import Device
from dra_core.model.requests import ExactRequest
from dra_core.model.slices import SliceSpec
from dra_core.schema.servers import Server, nearest

BINDING: Final = "DRADeviceBindingConditions"
COMPATIBILITY: Final = "DRADeviceCompatibilityGroups"
DERIVED: Final = "DRADerivedAttributes"
FRACTIONS: Final = "DRAFractionalCapacityRange"
NODE_ALLOCATABLE: Final = "DRANodeAllocatableResources"
NODE_OPERATIONS: Final = "DRAOptionalNodeOperations"
PARTITIONS: Final = "DRAPartitionableDevices"

#: The gates that are off if nothing else is known. An API server drops the fields of other gates
#: while these are off, so a field that an object has is taken as a sign that its gate is on.
DEFAULT_OFF: Final = frozenset({FRACTIONS})


def default_off(minor: int) -> frozenset[str]:
    """Returns those gates of :data:`DEFAULT_OFF` that this version does not enable by default."""
    return frozenset(gate for gate in DEFAULT_OFF if not Server(nearest(minor)).has(gate))


#: The problem of a pool whose slices a scheduler without the gate ignores.
NO_COMPATIBILITY_GROUPS: Final = (
    f"has compatibilityGroups, which need the feature gate {COMPATIBILITY}; it is off"
)


def refusals(device: Device, spec: SliceSpec, off: Collection[str]) -> Iterator[Reason]:
    needed = {
        BINDING: bool(device.binding_conditions),
        NODE_OPERATIONS: bool(spec.skip_node_operations),
        PARTITIONS: bool(device.consumes_counters or spec.per_device_node_selection),
    }
    for gate, uses in needed.items():
        if uses and gate in off:
            text = f"needs the feature gate {gate}, which is off"
            yield Reason(Code.FEATURE_GATE, text, text, facts={"gate": gate})


def has_compatibility_groups(spec: SliceSpec) -> bool:
    return any(c.compatibility_groups for d in spec.devices for c in d.consumes_counters)


def check_request(name: str, request: ExactRequest, off: Collection[str]) -> None:
    """Raises Unschedulable if the request needs a feature gate that is disabled."""
    if request.derived_attributes and DERIVED in off:
        raise Unschedulable(
            f"request {name}: derivedAttributes need the feature gate {DERIVED}, which is off"
        )
