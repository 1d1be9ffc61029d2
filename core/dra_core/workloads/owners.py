"""Says which workload a pod belongs to.

A pod's *owner* is in its ``ownerReferences``. The *maker* of a ReplicaSet is its Deployment, and
that of a Job its CronJob.
"""

from __future__ import annotations

import re
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.wire import JSON

_MAKER_KINDS: Final = {"ReplicaSet": "Deployment", "Job": "CronJob"}
#: The minutes since 1970, from 2009 to 2046. A date such as 20260104 is smaller.
_MINUTE: Final = re.compile(r"(2[1-9]|3[0-9])[0-9]{6}")
#: In the owner reference of a snapshot's pod: the name of a maker that cannot be guessed, or "".
_MARK: Final = "dragoman.internal/maker"


def workloads_of(
    owner: JSON, namespace: str, cluster: ClusterSnapshot, pod: JSON | None = None
) -> list[tuple[str, str]]:
    """Returns kind and name of a reference, and then of its maker, if it has one."""
    kind, name = str(owner.get("kind")), str(owner.get("name"))
    if kind not in _MAKER_KINDS:
        return [(kind, name)]
    maker = _stated_maker(owner, namespace, cluster)
    if maker is None:
        maker = _guessed_maker(owner, pod)
    return [(kind, name), (_MAKER_KINDS[kind], maker)] if maker else [(kind, name)]


def owner_of(pod: JSON, cluster: ClusterSnapshot) -> tuple[str, str, str] | None:
    """Returns kind, namespace and name of the workload whose replica the pod is, if any.

    That is the Deployment of a ReplicaSet, but not the CronJob of a Job.
    """
    for owner in pod["metadata"].get("ownerReferences") or []:
        found = workloads_of(owner, namespace_of(pod), cluster, pod)
        kind, name = found[0 if owner["kind"] == "Job" else -1]
        return kind, namespace_of(pod), name
    return None


def orphaned_replica_set(owner: JSON, namespace: str, cluster: ClusterSnapshot) -> JSON | None:
    """Returns the ReplicaSet of a reference, if it was read and has no owner itself."""
    stored = _stored(owner, namespace, cluster) if owner["kind"] == "ReplicaSet" else None
    return None if stored is None or stored["metadata"].get("ownerReferences") else stored


def for_snapshot(pod: JSON, cluster: ClusterSnapshot) -> JSON:
    """Returns the pod with what is known of its maker, since a snapshot omits most owners."""
    owners = pod["metadata"].get("ownerReferences")
    if not owners or owners[0]["kind"] not in _MAKER_KINDS:
        return pod
    maker = _stated_maker(owners[0], namespace_of(pod), cluster)
    if maker is None or maker == _guessed_maker(owners[0], pod):
        return pod
    marked = [owners[0] | {_MARK: maker}, *owners[1:]]
    return pod | {"metadata": pod["metadata"] | {"ownerReferences": marked}}


def _stored(owner: JSON, namespace: str, cluster: ClusterSnapshot) -> JSON | None:
    stored = cluster.find(owner["kind"], namespace, str(owner.get("name")))
    if stored is None or owner.get("uid") not in (None, stored["metadata"].get("uid")):
        return None
    return stored


def _stated_maker(owner: JSON, namespace: str, cluster: ClusterSnapshot) -> str | None:
    """Returns the maker's name, "" if there is none, or None if the owner was not read."""
    if _MARK in owner:
        return str(owner[_MARK])
    stored = _stored(owner, namespace, cluster)
    if stored is None:
        return None
    references = stored["metadata"].get("ownerReferences") or ()
    names = (item["name"] for item in references if item["kind"] == _MAKER_KINDS[owner["kind"]])
    return str(next(names, ""))


def _guessed_maker(owner: JSON, pod: JSON | None) -> str:
    """A Deployment appends the hash of the pod template to its name, and a CronJob the minute."""
    name, _, suffix = str(owner.get("name")).rpartition("-")
    if owner["kind"] == "Job":
        return name if _MINUTE.fullmatch(suffix) else ""
    labels = pod["metadata"].get("labels") if pod else None
    return name if not labels or labels.get("pod-template-hash") == suffix else ""
