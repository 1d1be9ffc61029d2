"""Converts ``resource.k8s.io`` objects between JSON data and dataclasses.

:func:`read` accepts all versions in :mod:`dra_core.wire.versions`, :func:`write` returns v1.
Unknown fields are kept. Reading raises :class:`~dra_core.errors.InvalidObject` if a required field
is missing or a value has the wrong type.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from dra_core.errors import InvalidObject, InvalidValue
from dra_core.model.claims import Claim, ClaimReference, ClaimTemplate, DeviceStatus
from dra_core.model.devices import Device
from dra_core.model.nodes import NodeSelector
from dra_core.model.objects import Metadata
from dra_core.model.requests import DeviceClass
from dra_core.model.slices import Nodes, PublishedSlice, ResourcePool, ResourceSlice, SliceSpec
from dra_core.model.taints import DeviceTaintRule
from dra_core.names import DriverName, NodeName
from dra_core.wire import model_codecs
from dra_core.wire.codec import JSON, Record, dropped_fields
from dra_core.wire.versions import GROUP, V1, from_v1, to_v1

__all__ = [
    "API_VERSION",
    "GROUP",
    "JSON",
    "AnyObject",
    "claim_from_json",
    "device_conditions_patch",
    "device_from_json",
    "device_to_json",
    "dropped_fields",
    "from_v1",
    "published_slice",
    "read",
    "read_shared_slice",
    "slice_to_json",
    "to_v1",
    "write",
]

API_VERSION: Final = V1

AnyObject = ResourceSlice | Claim | ClaimTemplate | DeviceClass | DeviceTaintRule


def read(data: Mapping[str, Any]) -> AnyObject:
    """Reads an object of any known API version. Errors contain the object's kind and name."""
    v1 = to_v1(data)
    found: AnyObject = _read(model_codecs.OBJECTS[v1["kind"]], v1)
    return found


def read_shared_slice(data: Mapping[str, Any]) -> ResourceSlice:
    """Like :func:`read`, but equal parts of devices are one object, which nobody may change."""
    resource_slice: ResourceSlice = _read(model_codecs.shared_slice(), to_v1(data))
    return resource_slice


def write(value: AnyObject) -> JSON:
    kind = next(k for k, record in model_codecs.OBJECTS.items() if record.model is type(value))
    return {"apiVersion": V1, "kind": kind} | model_codecs.OBJECTS[kind].write(value)


def _read(record: Record[Any], data: Mapping[str, Any]) -> Any:
    body = {k: v for k, v in data.items() if k not in ("apiVersion", "kind")}
    try:
        return record.read(body, "")
    except InvalidObject as error:
        raise InvalidObject(f"{data.get('kind', 'object')} {_name_of(data)}: {error}") from error


def _name_of(data: Mapping[str, Any]) -> str:
    metadata = data.get("metadata")
    return repr(metadata.get("name")) if isinstance(metadata, Mapping) else "without metadata"


def device_to_json(device: Device) -> JSON:
    return model_codecs.DEVICE.write(device)


def device_from_json(data: Mapping[str, Any]) -> Device:
    return model_codecs.DEVICE.read(data, "device")


def claim_from_json(data: Mapping[str, Any]) -> Claim:
    """Converts a ResourceClaim from JSON. ``kind`` and ``apiVersion`` are optional."""
    found: Claim = _read(model_codecs.OBJECTS["ResourceClaim"], {"kind": "ResourceClaim", **data})
    return found


def device_conditions_patch(
    claim: ClaimReference, resource_version: str, entries: Iterable[DeviceStatus], version: str
) -> JSON:
    """Returns a server-side apply patch that sets ``entries`` in a claim's ``status.devices``.

    The API server answers 409 if the claim has changed since ``resource_version``.
    """
    return {
        "apiVersion": f"{GROUP}/{version}",
        "kind": "ResourceClaim",
        "metadata": {
            "name": claim.name,
            "namespace": claim.namespace,
            "uid": claim.uid,
            "resourceVersion": resource_version,
        },
        "status": {"devices": [model_codecs.DEVICE_STATUS.write(entry) for entry in entries]},
    }


def published_slice(data: Mapping[str, Any]) -> PublishedSlice:
    """Converts a ResourceSlice from JSON. ``kind`` and ``apiVersion`` are optional."""
    found = _read(model_codecs.OBJECTS["ResourceSlice"], {"kind": "ResourceSlice", **data})
    spec: SliceSpec = found.spec
    nodes: Nodes | NodeSelector = Nodes.THIS
    if spec.node_selector is not None:
        nodes = spec.node_selector
    elif spec.all_nodes:
        nodes = Nodes.ALL
    elif spec.per_device_node_selection:
        nodes = Nodes.EACH_DEVICE
    return PublishedSlice(
        name=found.metadata.name,
        pool=spec.pool.name,
        generation=spec.pool.generation,
        slice_count=spec.pool.slice_count,
        devices=spec.devices,
        shared_counters=spec.shared_counters,
        nodes=nodes,
        partition_type_attribute=spec.partition_type_attribute,
        skip_node_operations=spec.skip_node_operations,
    )


def slice_to_json(
    published: PublishedSlice,
    driver: DriverName,
    node: NodeName | None,
    owner: Mapping[str, Any] | None,
) -> JSON:
    """Converts a slice to JSON. If its devices are local (``Nodes.THIS``), sets ``nodeName``.

    Raises InvalidValue if the devices are local but ``node`` is None.
    """
    nodes = published.nodes
    if nodes is Nodes.THIS and node is None:
        raise InvalidValue(
            f"pool {published.pool!r} is node-local (Nodes.THIS), but the driver has no node name"
        )
    spec = SliceSpec(
        driver=driver,
        pool=ResourcePool(published.pool, published.generation, published.slice_count),
        node_name=node if nodes is Nodes.THIS else None,
        node_selector=nodes if isinstance(nodes, NodeSelector) else None,
        all_nodes=True if nodes is Nodes.ALL else None,
        per_device_node_selection=True if nodes is Nodes.EACH_DEVICE else None,
        devices=tuple(published.devices),
        shared_counters=tuple(published.shared_counters),
        partition_type_attribute=published.partition_type_attribute,
        skip_node_operations=tuple(published.skip_node_operations),
    )
    owners = {} if owner is None else {"ownerReferences": [dict(owner)]}
    return write(ResourceSlice(Metadata(name=published.name, unknown=owners), spec))
