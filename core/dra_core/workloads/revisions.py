"""Tells which pods an update of a workload replaces, and how many of them at a time.

A *revision* identifies one version of a workload's pod template. It is usually the value of the
pods' label ``pod-template-hash`` or ``controller-revision-hash``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot, key_of
from dra_core.errors import InvalidField, shorten
from dra_core.wire import JSON
from dra_core.wire.pods import condition_of, created_at, node_of, status_of
from dra_core.workloads import templates

#: The name of the strategy field, for the kinds whose new pods can be blocked by old ones.
STRATEGY: Final = {"Deployment": "strategy", "DaemonSet": "updateStrategy"}
#: The kinds whose controllers replace pods when the template changes.
UPDATED: Final = (*STRATEGY, "StatefulSet")
#: Where ``dra snapshot`` keeps the result of :func:`stated_revision` in a workload.
CURRENT: Final = "currentRevision"
_REVISION_ANNOTATION: Final = "deployment.kubernetes.io/revision"


@dataclass(frozen=True, slots=True)
class Strategy:
    """An update strategy, with ``maxSurge`` and ``maxUnavailable`` as numbers of pods."""

    type: str
    surge: int = 0
    unavailable: int = 0

    def __str__(self) -> str:
        limits = f"maxSurge: {self.surge} and maxUnavailable: {self.unavailable}"
        return limits if self.type == "RollingUpdate" else f"strategy {self.type}"


RECREATE: Final = Strategy("Recreate")


def stated_strategy(workload: JSON) -> JSON:
    """Reads the update strategy of a workload. In a file, its parts can have the wrong type."""
    field = STRATEGY.get(workload["kind"], "updateStrategy")
    strategy = workload["spec"].get(field) or {}
    if not isinstance(strategy, dict):
        problem = f"is {shorten(strategy)}; use an object such as {{type: RollingUpdate}}"
        raise InvalidField(f"spec.{field}", problem)
    return strategy


def rolling_update(workload: JSON) -> JSON:
    """Reads the limits of a rolling update, without their defaults."""
    limits = stated_strategy(workload).get("rollingUpdate") or {}
    if not isinstance(limits, dict):
        problem = f"is {shorten(limits)}; use an object such as {{maxUnavailable: 1}}"
        raise InvalidField("rollingUpdate", problem)
    return limits


def strategy_of(workload: JSON, replicas: int) -> Strategy:
    """Returns the strategy of a Deployment or DaemonSet, with defaults and percentages resolved."""
    stated = stated_strategy(workload)
    if (stated.get("type") or "RollingUpdate") != "RollingUpdate":
        return Strategy(stated["type"])
    limits = rolling_update(workload)
    is_daemon_set = workload["kind"] == "DaemonSet"
    surge = _pod_count(limits, "maxSurge", 0 if is_daemon_set else "25%", replicas, up=True)
    unavailable = _pod_count(
        limits, "maxUnavailable", 1 if is_daemon_set else "25%", replicas, up=is_daemon_set
    )
    # With both limits at 0, as after rounding down, the update could never take a step.
    if not surge and not unavailable:
        unavailable = 1
    return Strategy("RollingUpdate", surge, unavailable)


def _pod_count(limits: JSON, name: str, default: int | str, replicas: int, *, up: bool) -> int:
    """Converts a limit to a number of pods. ``up`` says whether a percentage is rounded up."""
    value = default if limits.get(name) is None else limits[name]
    if isinstance(value, int):
        return value
    if not (isinstance(value, str) and value.endswith("%") and value[:-1].isdecimal()):
        raise InvalidField(name, f"{value!r} is neither a number nor a percentage such as 25%")
    return (int(value[:-1]) * replicas + (99 if up else 0)) // 100


def is_available(pod: JSON) -> bool:
    """Returns whether the pod is running and ready. With a node but no status, it counts."""
    has_started = status_of(pod).get("phase") in (None, "Running")
    return (
        bool(node_of(pod)) and has_started and condition_of(pod, "Ready").get("status") != "False"
    )


def revision(pod: JSON) -> str:
    """Returns the hash of the pod's template, or else the name of its owner, or ""."""
    labels = pod["metadata"].get("labels") or {}
    owners = pod["metadata"].get("ownerReferences")
    template_hash = labels.get("pod-template-hash") or labels.get("controller-revision-hash")
    return str(template_hash or (owners[0]["name"] if owners else ""))


def why_held(workload: JSON) -> str:
    """Returns why the controller does not replace old pods, or ""."""
    if workload["spec"].get("paused"):
        return "it is paused"
    if workload["kind"] != "Deployment" and stated_strategy(workload).get("type") == "OnDelete":
        return "its strategy is OnDelete"
    return ""


def history_kind(workload: JSON) -> str:
    return "ReplicaSet" if workload["kind"] == "Deployment" else "ControllerRevision"


def history(workload: JSON, cluster: ClusterSnapshot) -> dict[str, JSON]:
    """Returns the known ReplicaSets or ControllerRevisions of a workload, by revision."""
    namespace, name = key_of(workload)
    by_revision = {}
    for key, item in cluster.objects.get(history_kind(workload), {}).items():
        owners = item["metadata"].get("ownerReferences") if key[0] == namespace else None
        if owners and owners[0]["kind"] == workload["kind"] and owners[0]["name"] == name:
            # A StatefulSet's pods are labelled with the revision's full name. Other pods are
            # labelled with only the hash at its end.
            uses_full_name = workload["kind"] == "StatefulSet"
            by_revision[key[1] if uses_full_name else key[1].rpartition("-")[2]] = item
    return by_revision


def stated_revision(workload: JSON, cluster: ClusterSnapshot) -> str:
    """Returns the revision that the controller is rolling out, or "" if no object tells it."""
    if stated := workload.get(CURRENT) or status_of(workload).get("updateRevision"):
        return str(stated)
    numbered = {}
    for name, item in history(workload, cluster).items():
        annotations = item["metadata"].get("annotations") or {}
        number = str(item.get("revision") or annotations.get(_REVISION_ANNOTATION))
        if number.isdecimal():
            numbered[int(number)] = name
    if numbered:
        return numbered[max(numbered)]
    # A Deployment's condition quotes its new ReplicaSet, as in: ReplicaSet "web-5d4f8c" is …
    match = re.search(r'"\S+-(\w+)"', condition_of(workload, "Progressing").get("message") or "")
    return match[1] if match else ""


def current_revision(workload: JSON, pods: Sequence[JSON], cluster: ClusterSnapshot) -> str | None:
    """Returns the revision of a workload's current template, or None if it cannot be found.

    If no object states it, the pods are compared with the template. Their age only breaks ties,
    because after an eviction the newest pod can be of an old revision.
    """
    if stated := stated_revision(workload, cluster):
        return stated
    template = workload["spec"]["template"]
    matching = [pod for pod in pods if templates.is_made_from(template, pod)]
    candidates: dict[str, list[JSON]] = {}
    for pod in matching or (pod for pod in pods if _may_be_from(template, pod)):
        candidates.setdefault(revision(pod), []).append(pod)

    def newness(name: str) -> tuple[bool, str]:
        """Prefers a revision whose pods all lack a node, and then the one that began last."""
        return not any(map(node_of, candidates[name])), min(map(created_at, candidates[name]))

    return max(candidates, key=newness, default=None)


def _may_be_from(template: JSON, pod: JSON) -> bool:
    """Returns whether the pod has the template's claims and images, which admission keeps."""
    claims = {"spec": {"resourceClaims": template["spec"].get("resourceClaims")}}
    images = templates.images(pod)
    if images and not templates.images(template) <= images:
        return False
    return templates.is_made_from(claims, pod)


def outdated(workload: JSON, pods: Sequence[JSON], cluster: ClusterSnapshot) -> list[JSON]:
    """Returns the pods that are not of the workload's current revision."""
    current = current_revision(workload, pods, cluster)
    return [pod for pod in pods if revision(pod) != current]
