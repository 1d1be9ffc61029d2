"""Rules of the API server for pods: which fields it sets, and what an update may change."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from dra_core.schema import behaviours
from dra_core.schema.servers import Server
from dra_core.validation.problems import Path, Problem, forbidden, required
from dra_core.workloads import pod_level
from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.defaults import now
from dra_sandbox.apiserver.schema import JSON
from dra_sandbox.apiserver.store import Store

#: Keys and seconds of the tolerations that every pod gets.
_TOLERATED: Final = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
_TOLERATION_SECONDS: Final = 300
_GATED: Final = {
    "type": "PodScheduled",
    "status": "False",
    "reason": "SchedulingGated",
    "message": "Scheduling is blocked due to non-empty scheduling gates",
}
#: Fields of pods without a PriorityClass.
_PRIORITY: Final = {"preemptionPolicy": "PreemptLowerPriority", "priority": 0}
#: The resources that determine the QoS class.
_QOS_RESOURCES: Final = ("cpu", "memory")
#: The fields of the status with the node resources of devices, before 1.38 and from 1.38 on.
_NODE_RESOURCES: Final = ("nodeAllocatableResourceClaimStatuses", "extraNodeAllocatableResources")
#: Fields of the status that stay when a client writes a status without them.
_KEPT: Final = (
    "qosClass", "resourceClaimStatuses", "extendedResourceClaimStatus", "observedGeneration",
    *_NODE_RESOURCES,
)  # fmt: skip


def admit(store: Store, pod: JSON, old: JSON | None, server: Server) -> None:
    """Set the fields that admission plugins set in pods, such as default tolerations.

    No field manager owns these fields. ``old`` is None for a new pod. Raises StatusError (403) if
    the pod's PriorityClass does not exist.
    """
    spec = pod["spec"]
    defaults_updates = not behaviours.COMPLETES_POD_LEVEL_RESOURCES.applies_to(server.minor)
    if spec["containers"] and (old is None or defaults_updates):
        spec |= pod_level.with_defaults(spec, server.minor)
    if old is None:
        account = spec.get("serviceAccountName", "default")
        spec["serviceAccountName"] = spec["serviceAccount"] = account
        spec |= _priority(store, pod)
        pod["status"]["qosClass"] = _qos_class(spec)
        if spec.get("schedulingGates"):
            set_condition(pod["status"], _GATED)
    for name in _PRIORITY:
        spec.setdefault(name, (old["spec"] if old else _PRIORITY)[name])
    tolerations = spec.setdefault("tolerations", [])
    for key in _TOLERATED:
        if not any(_tolerates(toleration, key) for toleration in tolerations):
            toleration = {"effect": "NoExecute", "key": key, "operator": "Exists"}
            tolerations.append({**toleration, "tolerationSeconds": _TOLERATION_SECONDS})


def _priority(store: Store, pod: JSON) -> JSON:
    name = pod["spec"].get("priorityClassName")
    if not name:
        return {}
    found = store.get(("scheduling.k8s.io", "priorityclasses"), ("", name))
    if found is None:
        detail = f"no PriorityClass with name {name} was found"
        raise statuses.forbidden("", "pods", pod["metadata"]["name"], detail)
    return {"priority": found.decode()["value"]}


def _tolerates(toleration: JSON, key: str) -> bool:
    effects = {"NoExecute", None, ""}
    return toleration.get("key") in {key, None, ""} and toleration.get("effect") in effects


def _qos_class(spec: JSON) -> str:
    containers = [*(spec["containers"] or ()), *spec.get("initContainers", ())]
    parts = [container["resources"] for container in containers]
    whole = spec.get("resources", {})
    if _amounts(whole, "limits") or _amounts(whole, "requests"):
        parts = [whole]
    limits = [_amounts(part, "limits") for part in parts]
    requests = [_amounts(part, "requests") for part in parts]
    if not any(limits) and not any(requests):
        return "BestEffort"
    guaranteed = limits == requests and all(len(part) == len(_QOS_RESOURCES) for part in limits)
    return "Guaranteed" if guaranteed else "Burstable"


def _amounts(resources: JSON, kind: str) -> JSON:
    amounts = resources.get(kind, {})
    return {name: amounts[name] for name in _QOS_RESOURCES if amounts.get(name, "0") != "0"}


def find_condition(status: JSON, kind: str) -> JSON | None:
    conditions: list[JSON] = status.get("conditions") or []
    return next((condition for condition in conditions if condition.get("type") == kind), None)


def set_condition(status: JSON, condition: JSON) -> None:
    """Add or replace a condition. Keeps ``lastTransitionTime`` if its status is unchanged."""
    conditions = status.setdefault("conditions", [])
    before = find_condition(status, condition["type"])
    same = before is not None and before.get("status") == condition["status"]
    time = before.get("lastTransitionTime") if before is not None and same else now()
    new = {"lastProbeTime": None, "lastTransitionTime": time, **condition}
    if before is None:
        conditions.append(new)
    else:
        conditions[conditions.index(before)] = new


def keep_status(status: JSON, before: JSON) -> None:
    """Copy fields such as ``qosClass`` from the old status of a pod if the new one omits them."""
    for name in _KEPT:
        if name in before:
            status.setdefault(name, before[name])
    generations: dict[str, list[Any]] = {}
    for condition in before.get("conditions", ()):
        generations.setdefault(condition["type"], []).append(condition.get("observedGeneration"))
    for condition in status.get("conditions", ()):
        known = generations.get(condition["type"])
        generation = known.pop(0) if known else None
        if generation:
            condition.setdefault("observedGeneration", generation)


def drop_disabled(new: JSON, old: JSON | None, server: Server) -> None:
    """Drop the node resources in a status if their feature gate is off, unless the pod has some."""
    if server.has("DRANodeAllocatableResources"):
        return
    for field in _NODE_RESOURCES:
        if not (old and old["status"].get(field)):
            new.get("status", {}).pop(field, None)


def problems(new: JSON, old: JSON | None, server: Server) -> Iterator[Problem]:
    """Yields the validation errors of a new pod, or of an update of the pod ``old``."""
    spec, path = new["spec"], Path("spec")
    if not spec["containers"]:
        yield required(path.child("containers"))
    elif old is None:
        yield from pod_level.problems(spec, server.minor)
    if old is not None:
        yield from _update_problems(spec, old["spec"], path)


def _update_problems(spec: JSON, before: JSON, path: Path) -> Iterator[Problem]:
    for name in ("containers", "initContainers"):
        if len(spec.get(name) or ()) != len(before.get(name) or ()):
            yield forbidden(path.child(name), "pod updates may not add or remove containers")
            return
    tolerations = [_without_seconds(toleration) for toleration in spec.get("tolerations", ())]
    if any(_without_seconds(old) not in tolerations for old in before.get("tolerations", ())):
        yield forbidden(path.child("tolerations"), "existing tolerations cannot be removed")
    if _immutable(spec) != _immutable(before):
        yield forbidden(path, "pod updates may not change fields other than container images, "
                              "activeDeadlineSeconds and new tolerations")  # fmt: skip


def _without_seconds(toleration: JSON) -> JSON:
    return {key: value for key, value in toleration.items() if key != "tolerationSeconds"}


def _immutable(spec: JSON) -> JSON:
    mutable = {"activeDeadlineSeconds", "schedulingGates", "tolerations"}
    fields = {key: value for key, value in spec.items() if key not in mutable}
    for name in ("containers", "initContainers"):
        if fields.get(name):
            fields[name] = [{**container, "image": ""} for container in fields[name]]
    return fields
