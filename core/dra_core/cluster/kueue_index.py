"""Finds what Kueue has written about a job or a pod, without a scan for each of them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.wire import JSON

GROUP: Final = "kueue.x-k8s.io"
#: The reason of the Event with which Kueue says why it creates no Workload for a pod.
NO_WORKLOAD_EVENT: Final = "ErrWorkloadCompose"
#: The label that names a pod's group. From Kueue 0.18 on, it can be an annotation.
_GROUP_NAME: Final = f"{GROUP}/pod-group-name"


def pod_group(pod: JSON) -> str:
    """Returns the name of the pod's group in Kueue, or ""."""
    annotations = pod["metadata"].get("annotations") or {}
    return annotations.get(_GROUP_NAME) or labels_of(pod).get(_GROUP_NAME) or ""


class KueueIndex:
    """Indexes the objects of a snapshot, which are given by kind, namespace and name."""

    def __init__(self, objects: Mapping[str, Mapping[tuple[str, str], JSON]]) -> None:
        self._by_owner: dict[tuple[str, str], list[tuple[JSON, JSON]]] = defaultdict(list)
        self._warned_pods: dict[tuple[str, str], list[JSON]] = defaultdict(list)
        for (namespace, _), workload in objects.get("Workload", {}).items():
            # scheduling.k8s.io has a kind of the same name.
            if not str(workload.get("apiVersion") or GROUP).startswith(GROUP):
                continue
            for owner in workload["metadata"].get("ownerReferences") or ():
                self._by_owner[namespace, owner["name"]].append((owner, workload))
        for (namespace, _), event in objects.get("Event", {}).items():
            if event.get("reason") != NO_WORKLOAD_EVENT:
                continue
            name = (event.get("involvedObject") or {}).get("name", "")
            pod = objects.get("Pod", {}).get((namespace, name))
            if pod and pod_group(pod):
                self._warned_pods[namespace, pod_group(pod)].append(pod)

    def owner_kinds(self, namespace: str, name: str) -> list[str]:
        """Returns the kinds of the objects with this name that own a Workload."""
        return [owner["kind"] for owner, _ in self._by_owner.get((namespace, name), ())]

    def workloads(self, namespace: str, owner: JSON) -> list[JSON]:
        """Returns an owner's Workloads, except those of an earlier object with the same name."""
        owned = []
        for reference, workload in self._by_owner.get((namespace, owner["name"]), ()):
            known_uids = {reference.get("uid"), owner.get("uid")} - {None}
            if reference["kind"] == owner["kind"] and len(known_uids) <= 1:
                owned.append(workload)
        return owned

    def warned_pods(self, namespace: str, group: str) -> list[JSON]:
        """Returns the members of a pod group that have a :data:`NO_WORKLOAD_EVENT`.

        Kueue records that Event for only one pod of the group.
        """
        return self._warned_pods.get((namespace, group), [])
