"""Handles pod bindings, evictions, token requests and access reviews.

The API server acts on these objects, but does not store them.
"""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from dra_core.wire import label_selectors
from dra_core.wire.pods import has_condition, is_deleting
from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.defaults import now
from dra_sandbox.apiserver.deletion import DeleteOptions, delete
from dra_sandbox.apiserver.discovery import GroupResource
from dra_sandbox.apiserver.pods import find_condition, set_condition
from dra_sandbox.apiserver.registry import Registry, Target
from dra_sandbox.apiserver.schema import JSON

_BUDGETS: Final[GroupResource] = ("policy", "poddisruptionbudgets")
_DISRUPTED: Final[JSON] = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "EvictionByEvictionAPI",
    "message": "Eviction API: evicting",
}
#: Maximum number of ``disruptedPods`` in the status of a PodDisruptionBudget.
_DISRUPTED_MAX: Final = 2000

#: The sandbox has one user, who may do everything.
_USER: Final[JSON] = {"username": "sandbox", "groups": ["system:masters", "system:authenticated"]}
_ALL_RULES: Final[JSON] = {
    "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    "incomplete": False,
}
_REVIEWS: Final[Mapping[str, JSON]] = {
    "LocalSubjectAccessReview": {"allowed": True},
    "SelfSubjectAccessReview": {"allowed": True},
    "SelfSubjectReview": {"userInfo": _USER},
    "SelfSubjectRulesReview": _ALL_RULES,
    "SubjectAccessReview": {"allowed": True},
    "TokenReview": {"authenticated": True, "user": _USER},
}


def bind(registry: Registry, target: Target, binding: JSON, *, dry_run: bool) -> None:
    """Assign a pod to a node. Raises StatusError (409) if it has one or is being deleted."""
    pod = registry.get(target).decode()
    metadata, sent = pod["metadata"], binding.get("metadata") or {}
    node = (binding.get("target") or {}).get("name")
    if not node:
        raise statuses.bad_request("target.name: Required value")
    if sent.get("uid") and sent["uid"] != metadata["uid"]:
        detail = f"Precondition failed: UID in precondition: {sent['uid']}, UID in object meta: "
        raise target.conflict(detail + metadata["uid"])
    if detail := _reason_not_bindable(pod):
        raise statuses.conflict("", "pods/binding", target.name, detail)
    pod["spec"]["nodeName"] = node
    pod["status"].pop("nominatedNodeName", None)
    for name in ("annotations", "labels"):
        if sent.get(name):
            metadata[name] = {**(metadata.get(name) or {}), **sent[name]}
    set_condition(pod["status"], {"type": "PodScheduled", "status": "True"})
    registry.write(target.resource.group_resource, pod, dry_run=dry_run)


def _reason_not_bindable(pod: JSON) -> str:
    name, spec = pod["metadata"]["name"], pod["spec"]
    if is_deleting(pod):
        return f"pod {name} is being deleted, cannot be assigned to a host"
    if spec.get("nodeName"):
        return f'pod {name} is already assigned to node "{spec["nodeName"]}"'
    if spec.get("schedulingGates"):
        return f"pod {name} has non-empty .spec.schedulingGates"
    return ""


def evict(registry: Registry, target: Target, eviction: JSON, *, dry_run: bool) -> None:
    """Delete the pod. Raises StatusError if a PodDisruptionBudget forbids the eviction."""
    options = DeleteOptions.of(eviction.get("deleteOptions") or {})
    options = replace(options, dry_run=options.dry_run or dry_run)
    pod = registry.get(target).decode()
    disrupts = pod["status"].get("phase") not in {"Failed", "Pending", "Succeeded"}
    if disrupts and not is_deleting(pod):
        _check_budgets(registry, pod, dry_run=options.dry_run)
    if not options.dry_run:
        _set_disrupted(registry, target, options)
    if "resourceVersion" in options.preconditions:
        version = {"resourceVersion": str(registry.get(target).version)}
        options = replace(options, preconditions={**options.preconditions, **version})
    delete(registry, target, options)


def _set_disrupted(registry: Registry, target: Target, options: DeleteOptions) -> None:
    pod = registry.get(target).decode()
    for name, wanted in options.preconditions.items():
        if wanted != pod["metadata"].get(name):
            raise target.conflict(f"the {name} in the precondition ({wanted}) does not match")
    set_condition(pod["status"], _DISRUPTED)
    registry.write(target.resource.group_resource, pod)


def _check_budgets(registry: Registry, pod: JSON, *, dry_run: bool) -> None:
    metadata = pod["metadata"]
    records = registry.store.collection(_BUDGETS).records
    budgets = [
        budget
        for budget in (records[key].decode() for key in records if key[0] == metadata["namespace"])
        if label_selectors.selects(budget["spec"].get("selector"), metadata.get("labels") or {})
    ]
    if len(budgets) > 1:
        raise statuses.StatusError(
            500,
            "",
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does "
            "not support.",
        )
    if budgets and not _may_evict_unhealthy(pod, budgets[0]):
        _decrement(registry, pod, budgets[0], dry_run=dry_run)


def _may_evict_unhealthy(pod: JSON, budget: JSON) -> bool:
    if has_condition(pod, "Ready"):
        return False
    status, policy = budget.get("status") or {}, budget["spec"].get("unhealthyPodEvictionPolicy")
    desired = status.get("desiredHealthy", 0)
    return policy == "AlwaysAllow" or bool(status.get("currentHealthy", 0) >= desired > 0)


def _decrement(registry: Registry, pod: JSON, budget: JSON, *, dry_run: bool) -> None:
    name, status = budget["metadata"]["name"], budget.setdefault("status", {})
    if status.get("observedGeneration", 0) < budget["metadata"].get("generation", 0):
        message = f"The disruption budget {name} is still being processed by the server."
        raise _too_many_requests(message, 10)
    allowed, disrupted = status.get("disruptionsAllowed", 0), status.get("disruptedPods") or {}
    detail = ""
    if allowed < 0:
        detail = "pdb disruptions allowed is negative"
    elif len(disrupted) > _DISRUPTED_MAX:
        detail = "too many pending evictions not confirmed by PDB controller"
    if detail:
        message = f"The disruption budget {name} does not allow evicting pods currently: {detail}"
        raise statuses.forbidden("policy", _BUDGETS[1], name, detail, causes=[_cause(message)])
    if not allowed:
        raise _too_many_requests(_reason_not_allowed(name, status))
    status["disruptionsAllowed"] = allowed - 1
    status["disruptedPods"] = {**disrupted, pod["metadata"]["name"]: now()}
    registry.write(_BUDGETS, budget, dry_run=dry_run)


def _reason_not_allowed(name: str, status: JSON) -> str:
    condition = find_condition(status, "DisruptionAllowed") or {}
    message = condition.get("message") if condition.get("status") == "False" else None
    closed = f"The disruption budget {name} does not allow evicting pods currently"
    if message and condition.get("reason") == "SyncFailed":
        return f"{closed} because it failed sync: {message}"
    desired, current = status.get("desiredHealthy", 0), status.get("currentHealthy", 0)
    if current <= desired:
        return (
            f"The disruption budget {name} needs {desired} healthy pods and has {current} currently"
        )
    return f"{closed} ({condition.get('reason')}): {message}" if message else closed


def _too_many_requests(message: str, retry_after: int = 0) -> statuses.StatusError:
    return statuses.StatusError(
        429,
        "TooManyRequests",
        "Cannot evict pod as it would violate the pod's disruption budget.",
        causes=[_cause(message)],
        retryAfterSeconds=retry_after,
    )


def _cause(message: str) -> JSON:
    return {"reason": "DisruptionBudget", "message": message}


def is_review(kind: str) -> bool:
    return kind in _REVIEWS


def review(request: JSON) -> JSON:
    """Answer a review, such as a SubjectAccessReview. The sandbox allows everything."""
    return {**request, "status": _REVIEWS[request["kind"]]}


def issue_token(target: Target, request: JSON) -> JSON:
    """Returns a TokenRequest with a well-formed token. The sandbox never checks tokens."""
    spec = request.get("spec") or {}
    seconds = int(spec.get("expirationSeconds") or 3600)
    claims = {
        "aud": spec.get("audiences") or ["https://kubernetes.default.svc"],
        "exp": int(time.time()) + seconds,
        "iss": "https://kubernetes.default.svc",
        "sub": f"system:serviceaccount:{target.namespace}:{target.name}",
    }
    token = f"{_segment({'alg': 'none'})}.{_segment(claims)}."
    status = {"token": token, "expirationTimestamp": now(seconds)}
    return {**request, "spec": {**spec, "expirationSeconds": seconds}, "status": status}


def _segment(value: JSON) -> str:
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")
