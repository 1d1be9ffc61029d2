"""The fields of resource.k8s.io objects, as API servers know them.

Names, presence, defaults and order of the fields follow k8s.io/api/resource/v1. The versions and
gates that they need follow the strategies of the API server.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dra_core.validation.shapes import (
    JSON,
    STRINGS,
    Field,
    Leaf,
    ListOf,
    MapOf,
    Presence,
    Shape,
    Struct,
)

_V137: Final = 37


def _always(shape: Shape) -> Field:
    return Field(shape, Presence.ALWAYS)


def _pointer(shape: Shape, gate: str = "") -> Field:
    return Field(shape, Presence.POINTER, gate=gate)


def _quantities(*names: str) -> Field:
    return _pointer(Struct({name: _pointer(Leaf.QUANTITY) for name in names}))


def _fill_count(request: JSON) -> None:
    request.setdefault("allocationMode", "ExactCount")
    if request["allocationMode"] == "ExactCount":
        request.setdefault("count", 1)


_TEXT: Final = Field(Leaf.STRING)
_NAME: Final = _always(Leaf.STRING)

TOLERATION: Final = Struct(
    {
        "key": _TEXT,
        "operator": Field(Leaf.STRING, default="Equal"),
        "value": _TEXT,
        "effect": _TEXT,
        "tolerationSeconds": _pointer(Leaf.INTEGER),
    }
)
SELECTOR: Final = Struct({"cel": _pointer(Struct({"expression": _NAME}))})
OPAQUE: Final = _pointer(Struct({"driver": _NAME, "parameters": _always(Leaf.JSON)}))
CONDITION: Final = Struct(
    {
        "type": _NAME,
        "status": _NAME,
        "observedGeneration": Field(Leaf.INTEGER),
        "lastTransitionTime": _always(Leaf.TIME),
        "reason": _NAME,
        "message": _NAME,
    }
)
_EXACT: Final[Mapping[str, Field]] = {
    "deviceClassName": _NAME,
    "selectors": Field(ListOf(SELECTOR)),
    "allocationMode": _TEXT,
    "count": Field(Leaf.INTEGER),
    "tolerations": Field(ListOf(TOLERATION), gate="DRADeviceTaints"),
    "capacity": _pointer(
        Struct({"requests": Field(MapOf(Leaf.QUANTITY))}), gate="DRAConsumableCapacity"
    ),
    "derivedAttributes": Field(
        ListOf(Struct({"name": _NAME, "expression": _NAME})),
        since=_V137,
        gate="DRADerivedAttributes",
    ),
}
REQUEST: Final = Struct(
    {
        "name": _NAME,
        "exactly": _pointer(
            Struct(
                {**_EXACT, "adminAccess": _pointer(Leaf.BOOLEAN, gate="DRAAdminAccess")},
                _fill_count,
            )
        ),
        "firstAvailable": Field(
            ListOf(Struct({"name": _NAME, **_EXACT}, _fill_count)), gate="DRAPrioritizedList"
        ),
    }
)
CONSTRAINT: Final = Struct(
    {
        "requests": Field(STRINGS),
        "matchAttribute": _pointer(Leaf.STRING),
        "distinctAttribute": _pointer(Leaf.STRING, gate="DRAConsumableCapacity"),
    }
)
CLAIM_SPEC: Final = Struct(
    {
        "devices": Field(
            Struct(
                {
                    "requests": _always(ListOf(REQUEST)),
                    "constraints": Field(ListOf(CONSTRAINT)),
                    "config": Field(ListOf(Struct({"requests": Field(STRINGS), "opaque": OPAQUE}))),
                }
            )
        )
    }
)
_REQUIREMENT: Final = Struct({"key": _NAME, "operator": _NAME, "values": Field(STRINGS)})
NODE_SELECTOR: Final = Struct(
    {
        "nodeSelectorTerms": _always(
            ListOf(
                Struct(
                    {
                        "matchExpressions": Field(ListOf(_REQUIREMENT)),
                        "matchFields": Field(ListOf(_REQUIREMENT)),
                    }
                )
            )
        )
    }
)
RESULT: Final = Struct(
    {
        "request": _NAME,
        "driver": _NAME,
        "pool": _NAME,
        "device": _NAME,
        "adminAccess": _pointer(Leaf.BOOLEAN, gate="DRAAdminAccess"),
        "tolerations": Field(ListOf(TOLERATION)),
        "bindingConditions": Field(STRINGS, gate="DRADeviceBindingConditions"),
        "bindingFailureConditions": Field(STRINGS, gate="DRADeviceBindingConditions"),
        "shareID": _pointer(Leaf.STRING, gate="DRAConsumableCapacity"),
        "consumedCapacity": Field(MapOf(Leaf.QUANTITY), gate="DRAConsumableCapacity"),
        "skipNodeOperations": Field(STRINGS, since=_V137, gate="DRAOptionalNodeOperations"),
    }
)
ALLOCATION: Final = Struct(
    {
        "devices": Field(
            Struct(
                {
                    "results": Field(ListOf(RESULT)),
                    "config": Field(
                        ListOf(
                            Struct({"source": _NAME, "requests": Field(STRINGS), "opaque": OPAQUE})
                        )
                    ),
                }
            )
        ),
        "nodeSelector": _pointer(NODE_SELECTOR),
        "allocationTimestamp": _pointer(Leaf.TIME),
    }
)
DEVICE_STATUS: Final = Struct(
    {
        "driver": _NAME,
        "pool": _NAME,
        "device": _NAME,
        "shareID": _pointer(Leaf.STRING, gate="DRAConsumableCapacity"),
        "conditions": _always(ListOf(CONDITION)),
        "data": _pointer(Leaf.JSON),
        "networkData": _pointer(
            Struct({"interfaceName": _TEXT, "ips": Field(STRINGS), "hardwareAddress": _TEXT})
        ),
    }
)
_CONSUMER: Final = Struct({"apiGroup": _TEXT, "resource": _NAME, "name": _NAME, "uid": _NAME})
CLAIM_STATUS: Final = Struct(
    {
        "allocation": _pointer(ALLOCATION),
        "reservedFor": Field(ListOf(_CONSUMER)),
        "devices": Field(ListOf(DEVICE_STATUS), gate="DRAResourceClaimDeviceStatus"),
    }
)
CLASS_SPEC: Final = Struct(
    {
        "selectors": Field(ListOf(SELECTOR)),
        "config": Field(ListOf(Struct({"opaque": OPAQUE}))),
        "extendedResourceName": _pointer(Leaf.STRING, gate="DRAExtendedResource"),
    }
)
TAINT: Final = Struct(
    {"key": _NAME, "value": _TEXT, "effect": _NAME, "timeAdded": _pointer(Leaf.TIME)}
)
RULE_SPEC: Final = Struct(
    {
        "deviceSelector": _pointer(
            Struct(
                {
                    "driver": _pointer(Leaf.STRING),
                    "pool": _pointer(Leaf.STRING),
                    "device": _pointer(Leaf.STRING),
                }
            )
        ),
        "taint": Field(TAINT),
    }
)
_PARTITIONS: Final = "DRAPartitionableDevices"
_BINDING: Final = "DRADeviceBindingConditions + DRAResourceClaimDeviceStatus"
_COUNTERS: Final = Field(MapOf(Struct({"value": _always(Leaf.QUANTITY)})))
_NODES: Final[Mapping[str, Shape]] = {
    "nodeName": Leaf.STRING,
    "nodeSelector": NODE_SELECTOR,
    "allNodes": Leaf.BOOLEAN,
}
_TYPES: Final[Mapping[str, Leaf]] = {
    "int": Leaf.INTEGER,
    "bool": Leaf.BOOLEAN,
    "string": Leaf.STRING,
    "version": Leaf.STRING,
}
_ATTRIBUTE: Final = Struct(
    {
        **{name: _pointer(leaf) for name, leaf in _TYPES.items()},
        **{
            f"{name}s": _pointer(ListOf(leaf), gate="DRAListTypeAttributes")
            for name, leaf in _TYPES.items()
        },
    }
)
_POLICY: Final = Struct(
    {
        "default": Field(Leaf.QUANTITY, Presence.NULLABLE),
        "validValues": Field(ListOf(Leaf.QUANTITY)),
        "validRange": _quantities("min", "max", "step"),
    }
)
_NODE_RESOURCE: Final = Struct(
    {
        "mapping": _pointer(
            Struct(
                {
                    "capacityKey": _pointer(Leaf.STRING),
                    "capacityMultiplier": _pointer(Leaf.QUANTITY),
                    "deviceMultiplier": _pointer(Leaf.QUANTITY),
                }
            )
        ),
        "overhead": _quantities("perPod", "perContainer"),
    }
)
_NODE_RESOURCE_136: Final = Struct(
    {
        "capacityKey": _pointer(Leaf.STRING),
        "allocationMultiplier": Field(Leaf.QUANTITY, Presence.ALWAYS, default="1"),
    }
)
DEVICE: Final = Struct(
    {
        "name": _NAME,
        "attributes": Field(MapOf(_ATTRIBUTE)),
        "capacity": Field(
            MapOf(
                Struct(
                    {
                        "value": _always(Leaf.QUANTITY),
                        "requestPolicy": _pointer(_POLICY, gate="DRAConsumableCapacity"),
                    }
                )
            )
        ),
        "consumesCounters": Field(
            ListOf(
                Struct(
                    {
                        "counterSet": _NAME,
                        "counters": _COUNTERS,
                        "compatibilityGroups": Field(
                            STRINGS, since=_V137, gate="DRADeviceCompatibilityGroups"
                        ),
                    }
                )
            ),
            gate=_PARTITIONS,
        ),
        **{name: _pointer(shape, gate=_PARTITIONS) for name, shape in _NODES.items()},
        "taints": Field(ListOf(TAINT), gate="DRADeviceTaints"),
        "bindsToNode": _pointer(Leaf.BOOLEAN, gate=_BINDING),
        "bindingConditions": Field(STRINGS, gate=_BINDING),
        "bindingFailureConditions": Field(STRINGS, gate=_BINDING),
        "allowMultipleAllocations": _pointer(Leaf.BOOLEAN, gate="DRAConsumableCapacity"),
        "nodeAllocatableResources": Field(
            MapOf(_NODE_RESOURCE), since=_V137, gate="DRANodeAllocatableResources"
        ),
        "nodeAllocatableResourceMappings": Field(
            MapOf(_NODE_RESOURCE_136), until=36, gate="DRANodeAllocatableResources"
        ),
    }
)
SLICE_SPEC: Final = Struct(
    {
        "driver": _NAME,
        "pool": Field(
            Struct(
                {
                    "name": _NAME,
                    "generation": _always(Leaf.INTEGER),
                    "resourceSliceCount": _always(Leaf.INTEGER),
                }
            )
        ),
        **{name: _pointer(shape) for name, shape in _NODES.items()},
        "devices": Field(ListOf(DEVICE)),
        "perDeviceNodeSelection": _pointer(Leaf.BOOLEAN, gate=_PARTITIONS),
        "sharedCounters": Field(
            ListOf(Struct({"name": _NAME, "counters": _COUNTERS})), gate=_PARTITIONS
        ),
        "partitionTypeAttribute": Field(
            Leaf.STRING, Presence.POINTER, since=_V137, gate="DRAPartitionableDevicesType"
        ),
        "skipNodeOperations": Field(STRINGS, since=_V137, gate="DRAOptionalNodeOperations"),
    }
)
#: The fields of ObjectMeta.
METADATA: Final = Struct(
    {
        "name": _TEXT,
        "generateName": _TEXT,
        "namespace": _TEXT,
        "selfLink": _TEXT,
        "uid": _TEXT,
        "resourceVersion": _TEXT,
        "generation": Field(Leaf.INTEGER),
        "creationTimestamp": Field(Leaf.TIME),
        "deletionTimestamp": _pointer(Leaf.TIME),
        "deletionGracePeriodSeconds": _pointer(Leaf.INTEGER),
        "labels": Field(MapOf(Leaf.STRING)),
        "annotations": Field(MapOf(Leaf.STRING)),
        "ownerReferences": Field(
            ListOf(
                Struct(
                    {
                        "apiVersion": _NAME,
                        "kind": _NAME,
                        "name": _NAME,
                        "uid": _NAME,
                        "controller": _pointer(Leaf.BOOLEAN),
                        "blockOwnerDeletion": _pointer(Leaf.BOOLEAN),
                    }
                )
            )
        ),
        "finalizers": Field(STRINGS),
        "managedFields": Field(
            ListOf(
                Struct(
                    {
                        "manager": _TEXT,
                        "operation": _TEXT,
                        "apiVersion": _TEXT,
                        "time": _pointer(Leaf.TIME),
                        "fieldsType": _TEXT,
                        "fieldsV1": _pointer(Leaf.JSON),
                        "subresource": _TEXT,
                    }
                )
            )
        ),
    }
)

#: ObjectMeta in the spec of a template, where an empty list counts as set.
TEMPLATE_METADATA: Final = Struct(
    {
        **METADATA.fields,
        **{
            name: _pointer(METADATA.fields[name].shape)
            for name in ("ownerReferences", "finalizers", "managedFields")
        },
    }
)

#: Spec and status by kind.
KINDS: Final[Mapping[str, Struct]] = {
    "ResourceClaim": Struct({"spec": Field(CLAIM_SPEC), "status": Field(CLAIM_STATUS)}),
    "ResourceClaimTemplate": Struct(
        {"spec": Field(Struct({"metadata": Field(TEMPLATE_METADATA), "spec": Field(CLAIM_SPEC)}))}
    ),
    "DeviceClass": Struct({"spec": Field(CLASS_SPEC)}),
    "ResourceSlice": Struct({"spec": Field(SLICE_SPEC)}),
    "DeviceTaintRule": Struct(
        {
            "spec": Field(RULE_SPEC),
            "status": Field(Struct({"conditions": Field(ListOf(CONDITION))})),
        }
    ),
}
