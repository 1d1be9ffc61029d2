"""Recognises workloads that differ only in name, so that a change is tried on just one.

``dra explain`` checks a suggested change by simulating it on all pods of a workload. Workloads with
the same *description*, a hash, share the result. So that hash has to cover everything that
:func:`dra_core.pending.advice.checked_for` reads.
"""

from __future__ import annotations

import functools
import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Sequence

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.pod_sizes import exact_size
from dra_core.wire import JSON
from dra_core.wire.pods import created_at, has_ended, is_deleting, node_of, volume_claims
from dra_core.workloads import competing_pods, custom_workloads, volumes, workloads
from dra_core.workloads.owners import owner_of


class UnstartedWorkloads:
    """Describes workloads of which no pod has a node. ``shape_of`` describes a single pod."""

    def __init__(self, cluster: ClusterSnapshot, shape_of: Callable[[JSON], str]) -> None:
        self._cluster = cluster
        self._shape_of = shape_of
        self._descriptions: dict[object, str] = {}

    def describe(self, pod: JSON) -> str:
        """Returns the description of the pod's workload, or "" if its result cannot be shared."""
        key = _workload_key(pod, self._cluster)
        if key is None or self._some_waiting_pod_fits:
            return ""
        if key not in self._descriptions:
            self._descriptions[key] = self._description(self._members[key])
        return self._descriptions[key]

    @functools.cached_property
    def _members(self) -> dict[object, list[JSON]]:
        """Returns the pods of each workload, except those that have ended or are being deleted."""
        members: dict[object, list[JSON]] = defaultdict(list)
        for pod in self._cluster.objects.get("Pod", {}).values():
            if not has_ended(pod) and not is_deleting(pod):
                members[_workload_key(pod, self._cluster)].append(pod)
        return members

    @functools.cached_property
    def _some_waiting_pod_fits(self) -> bool:
        """Returns whether any pending pod would get a node.

        Such a pod is placed before a change is tried. Its anti-affinity may select only some of the
        workloads, so their results could differ.
        """
        with self._cluster.trial():
            return bool(competing_pods.schedule(self._cluster))

    def _description(self, pods: Sequence[JSON]) -> str:
        """Returns a hash of all that decides a change's result, or "" if a pod has a node."""
        # A running replica frees devices on its own node, so no other workload has the same result.
        if not pods or any(map(node_of, pods)):
            return ""
        owner = owner_of(pods[0], self._cluster)
        workload = self._cluster.find(*owner) if owner else None
        spec = workloads.only(workload["spec"], ("replicas", "strategy")) if workload else {}
        is_custom = custom_workloads.workload_of(pods[0]) is not None
        parts: list[object] = [is_custom, owner and owner[0], workload is None, spec]
        has_replicas = len(pods) > 1 or spec.get("replicas") not in (None, 1)
        numbers: dict[str, int] = {}
        for pod in sorted(pods, key=created_at):
            parts.append(self._shape_of(pod))
            parts.append(volumes.of_pod(pod, self._cluster).is_exclusive)
            # It matters which pods have the same template or volume, but not what that is called.
            parts.append([numbers.setdefault(name, len(numbers)) for name in _references(pod)])
            if has_replicas:
                parts.append(exact_size(pod))
        return hashlib.sha256(json.dumps(parts, default=str).encode()).hexdigest()


def _workload_key(pod: JSON, cluster: ClusterSnapshot) -> tuple[str, str, str] | None:
    """Identifies the pod's Deployment, StatefulSet or custom workload.

    Returns None for other kinds, such as Jobs, where a change's result depends on the pods alone.
    """
    if custom := custom_workloads.workload_of(pod):
        return custom
    owner = owner_of(pod, cluster)
    return owner if owner and owner[0] in ("Deployment", "StatefulSet") else None


def _references(pod: JSON) -> list[str]:
    """Returns the names of the pod's claim templates and PersistentVolumeClaims."""
    entries = pod["spec"].get("resourceClaims") or ()
    templates = [f"template/{entry.get('resourceClaimTemplateName')}" for entry in entries]
    return [*templates, *volume_claims(pod)]
