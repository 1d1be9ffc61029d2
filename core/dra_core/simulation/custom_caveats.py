"""Builds the caveats for features of a custom workload that the simulation does not model."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of, selected_keys
from dra_core.allocation.reasons import Finding
from dra_core.errors import listed
from dra_core.pending.not_modelled import omission
from dra_core.wire import JSON
from dra_core.workloads import workloads
from dra_core.workloads.custom_workloads import Kind

_WAITING: Final = "pods that wait for others"
_EXCLUSIVE: Final = "exclusive placement"
_VOLUMES: Final = "the volumes that it creates"
#: The description of each feature, by the field, label or annotation that enables it.
_FEATURES: Final = {
    "alpha.jobset.sigs.k8s.io/exclusive-topology": _EXCLUSIVE,
    "leaderworkerset.sigs.k8s.io/exclusive-topology": _EXCLUSIVE,
    "leaderworkerset.sigs.k8s.io/subgroup-exclusive-topology": _EXCLUSIVE,
    "dependsOn": _WAITING,
    "volumeClaimPolicies": _VOLUMES,
    "volumeClaimTemplates": _VOLUMES,
    "schedulingPolicy": "gangs",
    "ray.io/gang-scheduling-enabled": "gangs",
    "elasticPolicy": "autoscaling",
    "enableInTreeAutoscaling": "autoscaling",
    "managedBy": "leaving it to another controller",
    "schedule": "runs that overlap",
}
#: Pairs of field and value with which some pods start only after others.
_IN_ORDER: Final = (
    ("startupPolicyOrder", "InOrder"),
    ("startupPolicy", "LeaderReady"),
    ("launcherCreationPolicy", "WaitForWorkersReady"),
)
#: Prefixes of the labels that Jobs and StatefulSets add. Custom controllers create pods through
#: these kinds.
_BUILT_IN_LABELS: Final = (
    "batch.kubernetes.io/", "job-name", "controller-uid", "apps.kubernetes.io/",
    "statefulset.kubernetes.io/", "controller-revision-hash",
)  # fmt: skip


def of_workload(workload: JSON, kind: Kind, parts: Sequence[JSON]) -> Iterator[Finding]:
    """Yields the caveats for a workload. ``parts`` are its sets of equal pods."""
    if features := list(dict.fromkeys(_features(workload))):
        text = f"what its controller does besides creating the pods: {', '.join(features)}"
        yield omission("controller", text)
    if keys := _unknown_labels(kind, parts):
        text = f"the label {listed(keys)}, which its pods select and their controller may add"
        yield omission("labels", text, labels=keys)


def _features(workload: JSON) -> Iterator[str]:
    """Yields each feature that the manifest uses and that is not modelled."""
    fields = list(_fields(workloads.only(workload, ("metadata", "spec"))))
    for name, value in fields:
        if value and name in _FEATURES:
            yield f"{_FEATURES[name]} ({name})"
        elif (name, value) in _IN_ORDER:
            yield f"{_WAITING} ({name})"
    needs_no_submitter = dict(fields).get("submissionMode") in ("HTTPMode", "InteractiveMode")
    if workload["kind"] in ("RayJob", "RayCronJob") and not needs_no_submitter:
        yield "the pod or container that submits the job (submissionMode)"


def _fields(value: object) -> Iterator[tuple[str, object]]:
    """Yields the fields at any depth, outside of pod specs."""
    if isinstance(value, list):
        for item in value:
            yield from _fields(item)
    elif isinstance(value, dict) and "containers" not in value:
        for name, item in value.items():
            yield name, item
            if name in ("labels", "annotations") and isinstance(item, dict):
                # A user's own label may be named like a field.
                yield from ((key, text) for key, text in item.items() if "/" in key)
            else:
                yield from _fields(item)


def _unknown_labels(kind: Kind, parts: Sequence[JSON]) -> list[str]:
    """Returns the controller's labels that the pods select, but that a simulated pod lacks."""
    pods = [workloads.new_pod(part) for part in parts if workloads.replicas(part)]
    prefixes = (kind.name_label.partition("/")[0], *_BUILT_IN_LABELS)
    selected = {key for pod in pods for key in selected_keys(pod) if key.startswith(prefixes)}
    return sorted(key for key in selected if any(key not in labels_of(pod) for pod in pods))
