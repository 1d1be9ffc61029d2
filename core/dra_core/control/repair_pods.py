"""Makes the pod that repairs or tests a device from an admin's PodTemplate, and its claim."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import deepcopy
from typing import Any, Final

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.control import maintenance
from dra_core.control.repair import LABEL, Job, Repair
from dra_core.errors import InvalidValue, printable
from dra_core.model.devices import AttributeValue, RawAttribute, Version
from dra_core.wire import JSON

#: The name of the claim in a test pod, and of its request.
_CLAIM: Final = "tested-device"


def pod(
    template: Mapping[str, Any],
    job: Job,
    policy: str,
    repair: Repair,
    attributes: Mapping[str, AttributeValue],
) -> JSON:
    """A policy adds only the node, variables, a time limit and the claim to the ``template``."""
    spec, given = deepcopy(template["spec"]), template.get("metadata") or {}
    variables = {
        "DRIVER": repair.device.driver,
        "POOL": repair.device.pool,
        "DEVICE": repair.device.device,
        "DEVICES": " ".join(repair.devices),
        "NODE": repair.node,
        "FAULT": " ".join(printable(repair.fault).split()),
        "ATTEMPT": str(repair.attempt),
        "ATTRIBUTES": json.dumps({name: _plain(value) for name, value in attributes.items()}),
    }
    # The kubelet would replace $(NAME) in a value.
    env = [{"name": f"REPAIR_{k}", "value": v.replace("$", "$$")} for k, v in variables.items()]
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        container["env"] = [*env, *container.get("env", ())]
        if job.device_class:
            container.setdefault("resources", {}).setdefault("claims", []).append({"name": _CLAIM})
    if job.device_class:
        used = {"name": _CLAIM, "resourceClaimName": repair.pod_name}
        spec.setdefault("resourceClaims", []).append(used)
    spec |= {"restartPolicy": "Never", "activeDeadlineSeconds": job.timeout}
    if repair.node:
        _bind(spec, repair.node)
    metadata = _metadata(policy, repair)
    metadata["labels"] = (given.get("labels") or {}) | metadata["labels"]
    metadata["annotations"] = given.get("annotations") or {}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _bind(spec: JSON, node: str) -> None:
    """As for the pod of a DaemonSet: with ``nodeName``, nobody would allocate its claims."""
    spec.pop("nodeName", None)
    affinity = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    required = affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", {})
    for term in required.setdefault("nodeSelectorTerms", [{}]):
        named = {"key": "metadata.name", "operator": "In", "values": [node]}
        term.setdefault("matchFields", []).append(named)
    spec.setdefault("tolerations", []).append({"operator": "Exists", "effect": "NoSchedule"})


def _metadata(policy: str, repair: Repair) -> JSON:
    owner = {**maintenance.KIND, "name": repair.name, "uid": repair.maintenance_uid}
    owners = [owner] if repair.maintenance_uid else []
    return {"name": repair.pod_name, "labels": {LABEL: policy}, "ownerReferences": owners}


def _plain(value: AttributeValue) -> object:
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    if isinstance(value, RawAttribute):
        return dict(value.data)
    return value.text if isinstance(value, Version) else value


def claim(
    job: Job,
    policy: str,
    repair: Repair,
    neighbours: Sequence[PublishedDevice],
    fault_keys: Collection[str],
) -> JSON:
    """Returns a claim that only the repaired device fits. Raises InvalidValue.

    ``neighbours`` are the devices of its driver that its node can use, itself among them.
    """
    device = next((item for item in neighbours if item.id == repair.device), None)
    if device is None:
        raise InvalidValue("the driver does not publish the device; check that it is running")
    keys = {maintenance.TAINT_KEY, *fault_keys, *(taint.key for taint in device.device.taints)}
    others = [item for item in neighbours if item.id != repair.device]
    terms = [f"device.driver == {json.dumps(device.id.driver)}", *_terms(device, others, repair)]
    request = {
        "deviceClassName": job.device_class,
        "selectors": [{"cel": {"expression": " && ".join(terms)}}],
        # kube-controller-manager does not take a toleration without an effect for NoExecute.
        "tolerations": [
            {"key": key, "operator": "Exists", "effect": effect}
            for key in sorted(keys)
            for effect in ("NoSchedule", "NoExecute")
        ],
    }
    spec = {"devices": {"requests": [{"name": _CLAIM, "exactly": request}]}}
    kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim"}
    return {**kind, "metadata": _metadata(policy, repair), "spec": spec}


def _terms(
    device: PublishedDevice, others: Sequence[PublishedDevice], repair: Repair
) -> Iterator[str]:
    """A selector cannot see the name of a device, so its attributes must rule out all others."""
    own = _scalars(device)
    left = {other.id: _scalars(other) for other in others}
    while left and own:
        name = min(own, key=lambda n: sum(found.get(n) == own[n] for found in left.values()))
        value = own.pop(name)
        same = {other: found for other, found in left.items() if found.get(name) == value}
        if len(same) < len(left):
            domain, key = map(json.dumps, name.split("/"))
            attributes = f"device.attributes[{domain}]"
            yield f"{key} in {attributes} && {attributes}[{key}] == {value}"
        left = same
    if twins := sorted(left.keys() - repair.device_ids):
        raise InvalidValue(
            f"no attribute tells the device from {twins[0]}, so no claim can ask for it; remove "
            "spec.test.deviceClassName, and let the test find the device by its name"
        )


def _scalars(device: PublishedDevice) -> dict[str, str]:
    """The attributes by their full names, as literals of CEL."""
    return {
        name if "/" in name else f"{device.id.driver}/{name}": json.dumps(value, ensure_ascii=False)
        for name, value in sorted(device.device.attributes.items())
        if isinstance(value, str | int | bool)
    }
