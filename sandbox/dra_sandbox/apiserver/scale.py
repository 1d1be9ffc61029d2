"""The subresource ``scale``: the number of replicas of a workload, as an object of its own."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from dra_core.wire import label_selectors
from dra_sandbox.apiserver import patching, statuses
from dra_sandbox.apiserver.canonical import WrongType
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.registry import Registry, Target
from dra_sandbox.apiserver.requests import Request
from dra_sandbox.apiserver.schema import JSON, value_at

_METADATA: Final = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")


def handle(registry: Registry, types: Types, target: Target, request: Request) -> JSON:
    """Returns the Scale after a GET, PUT or PATCH. Raises StatusError."""
    parent = replace(target, subresource="")
    if request.method == "GET":
        return _scale_of(registry.get(parent).decode())

    def change(workload: JSON) -> JSON:
        scale = _requested(types, target, request, _scale_of(workload))
        workload["spec"]["replicas"] = value_at(scale, "spec.replicas", 0)
        for name in scale["metadata"].keys() & {"name", "uid", "resourceVersion"}:
            workload["metadata"][name] = scale["metadata"][name]  # the registry checks them
        return workload

    return _scale_of(registry.update(parent, change, request.write_options()).decode())


def _requested(types: Types, target: Target, request: Request, old: JSON) -> JSON:
    resource = replace(target.resource, group="autoscaling", version="v1", kind="Scale")
    is_patch = request.method == "PATCH"
    if is_patch:
        own = replace(target, resource=resource)
        new = patching.patched(types, own, old, request.body, request.content_type)
    else:
        new = request.decode(types)
    try:
        scale = types.canonical(resource.gvk, new)
    except WrongType as error:
        raise statuses.undecodable("Scale", "v1", str(error), patched=is_patch) from error
    if (replicas := value_at(scale, "spec.replicas", 0)) < 0:
        detail = f"spec.replicas: Invalid value: {replicas}: must be greater than or equal to 0"
        raise statuses.StatusError(422, "Invalid", f'Scale "{target.name}" is invalid: {detail}')
    return scale


def _scale_of(workload: JSON) -> JSON:
    replicas = value_at(workload, "spec.replicas", 1)
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {name: workload["metadata"][name] for name in _METADATA},
        "spec": {"replicas": replicas} if replicas else {},
        "status": {
            "replicas": value_at(workload, "status.replicas", 0),
            "selector": _selector(workload),
        },
    }


def _selector(workload: JSON) -> str:
    selector = value_at(workload, "spec.selector", {})
    if workload.get("kind") == "ReplicationController":
        selector = {"matchLabels": selector}
    return label_selectors.text(selector)
