"""Builds Kubernetes objects as plain JSON: slices, classes, claims, rules, nodes and pods.

A function for a whole object takes further fields of the metadata, such as ``namespace`` or
``uid``, and the ``status`` as keywords. For a field that no function offers, edit the result.
:mod:`.small_clusters` has functions of the same names, and each refuses the other's arguments.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

JSON = dict[str, Any]
GPU = "gpu.example.com"
_ATTRIBUTE_TYPES = {str: "string", int: "int", bool: "bool"}
#: The fields of an object's ``metadata``.
METADATA_FIELDS = {
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "uid",
}


def resource(kind: str, name: str, spec: Any, api: str = "resource.k8s.io/v1", **more: Any) -> JSON:
    """An object of any kind. ``more`` are fields of the metadata, or ``status``."""
    status = {"status": more.pop("status")} if "status" in more else {}
    if not isinstance(name, str):
        raise TypeError(f"the name of a {kind} must be a string, not {name!r}")
    if unknown := sorted(more.keys() - METADATA_FIELDS):
        raise TypeError(f"{kind} {name}: the metadata has no {unknown}; edit the result instead")
    metadata = {"name": name, **more}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec, **status}


# -- slices and classes ----------------------------------------------------------------------------


def device(name: str, attributes: Mapping[str, Any] | None = None, **fields: Any) -> JSON:
    """A device of a slice. ``attributes`` are plain strings, integers and booleans."""
    built: JSON = {"name": name}
    if attributes is not None:
        built["attributes"] = {
            key: {_ATTRIBUTE_TYPES[type(value)]: value} for key, value in attributes.items()
        }
    return built | fields


def resource_slice(
    node: str | None,
    *devices: Any,
    driver: str = GPU,
    name: str = "",
    pool: str = "",
    generation: int = 1,
    count: int = 1,
    **metadata: Any,
) -> JSON:
    """One of the ``count`` slices of a pool, which is named after the node unless you name it.

    If ``node`` is ``None``, all nodes can use the devices.
    """
    pool_name = pool or node
    spec = {
        "driver": driver,
        **({"allNodes": True} if node is None else {"nodeName": node}),
        "pool": {"name": pool_name, "generation": generation, "resourceSliceCount": count},
        "devices": list(devices),
    }
    return resource("ResourceSlice", name or f"{pool_name}-{driver}", spec, **metadata)


def selectors(*expressions: str) -> list[JSON]:
    """The ``selectors`` of a class or a request, from CEL expressions."""
    return [{"cel": {"expression": expression}} for expression in expressions]


def device_class(name: str, driver: str, **metadata: Any) -> JSON:
    """A class of all devices of one driver."""
    return class_selecting(name, f"device.driver == '{driver}'", **metadata)


def class_selecting(name: str, *expressions: str, **metadata: Any) -> JSON:
    """A class of the devices that match all CEL expressions."""
    return resource("DeviceClass", name, {"selectors": selectors(*expressions)}, **metadata)


# -- claims ----------------------------------------------------------------------------------------


def request(name: str, device_class: str = GPU, **exactly: Any) -> JSON:
    """One request of a claim."""
    return {"name": name, "exactly": {"deviceClassName": device_class, **exactly}}


def claim(
    name: str,
    *requests: JSON,
    constraints: Sequence[JSON] = (),
    config: Sequence[JSON] = (),
    **metadata: Any,
) -> JSON:
    """A ResourceClaim. To allocate it, pass ``status=allocated(...)``."""
    return resource("ResourceClaim", name, _claim_spec(requests, constraints, config), **metadata)


def template(
    name: str,
    *requests: JSON,
    constraints: Sequence[JSON] = (),
    config: Sequence[JSON] = (),
    **metadata: Any,
) -> JSON:
    """A ResourceClaimTemplate."""
    spec = {"spec": _claim_spec(requests, constraints, config)}
    return resource("ResourceClaimTemplate", name, spec, **metadata)


def _claim_spec(
    requests: Sequence[JSON], constraints: Sequence[JSON], config: Sequence[JSON]
) -> JSON:
    devices = {"requests": list(requests)}
    if constraints:
        devices["constraints"] = list(constraints)
    if config:
        devices["config"] = list(config)
    return {"devices": devices}


def result(driver: str, pool: str, device: str, request: str = "r", **fields: Any) -> JSON:
    """One allocated device of a claim."""
    return {"request": request, "driver": driver, "pool": pool, "device": device, **fields}


def allocated(*results: JSON, node: str = "", pods: Mapping[str, str] | None = None) -> JSON:
    """The status of an allocated claim.

    ``node`` is the only node that can use the devices. ``pods`` has the names and the UIDs of the
    pods for which the claim is reserved.
    """
    status: JSON = {"allocation": {"devices": {"results": list(results)}}}
    if node:
        field = {"key": "metadata.name", "operator": "In", "values": [node]}
        status["allocation"]["nodeSelector"] = {"nodeSelectorTerms": [{"matchFields": [field]}]}
    if pods:
        status["reservedFor"] = [
            {"resource": "pods", "name": name, "uid": uid} for name, uid in pods.items()
        ]
    return status


def claim_of(device: str, name: str = "c", namespace: str = "ml") -> JSON:
    """A claim that has the device ``driver/pool/name``."""
    driver, pool, device_name = device.split("/")
    status = allocated(result(driver, pool, device_name))
    return claim(name, request("r", "gpu"), namespace=namespace, status=status)


# -- taints ----------------------------------------------------------------------------------------


def taint(key: str = "example.com/broken", effect: str = "NoExecute", **fields: Any) -> JSON:
    """A taint of a device or a rule."""
    return {"key": key, "effect": effect, **fields}


def taint_rule(name: str, selector: Any, taint: JSON, **metadata: Any) -> JSON:
    """A DeviceTaintRule. ``selector`` has any of ``driver``, ``pool`` and ``device``."""
    spec = {"deviceSelector": selector, "taint": taint}
    return resource("DeviceTaintRule", name, spec, **metadata)


# -- nodes and pods --------------------------------------------------------------------------------


def node(name: str, **metadata: Any) -> JSON:
    return resource("Node", name, {}, "v1", **metadata)


def from_claim(claim: str, name: str = "gpu") -> dict[str, str]:
    """An entry of a pod's ``resourceClaims`` that names a claim."""
    return {"name": name, "resourceClaimName": claim}


def from_template(template: str, name: str = "gpu") -> dict[str, str]:
    """An entry of a pod's ``resourceClaims`` that names a template."""
    return {"name": name, "resourceClaimTemplateName": template}


def pod_spec(*claims: dict[str, str], **fields: Any) -> JSON:
    """The spec of a pod whose one container uses all claims.

    Its image does not exist. For a real node, use :func:`dra_testing.objects.pods.sleeping_pod`.
    """
    if "image" in fields or any(isinstance(claim, str) for claim in claims):
        raise TypeError("builders.pod_spec takes claims; for an image, use small_clusters.pod_spec")
    container = {
        "name": "main",
        "image": "example.com/none",
        "resources": {"claims": [{"name": claim["name"]} for claim in claims]},
    }
    return {"containers": [container], "resourceClaims": list(claims), **fields}


def pod(name: str, spec: JSON, **metadata: Any) -> JSON:
    return resource("Pod", name, spec, "v1", **metadata)
