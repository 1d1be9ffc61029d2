"""Objects as Kueue writes them, in the namespace ``ml``."""

from __future__ import annotations

from typing import Any

from dra_testing.objects.builders import resource
from dra_testing.objects.small_clusters import pod, pod_spec

NO_QUOTA = "insufficient unused quota for gpus in flavor f, 3 more needed"
INCOMPLETE = "'g' group has fewer runnable pods than expected"


def condition(condition_type: str, status: str, message: str = "", reason: str = "") -> Any:
    return {"type": condition_type, "status": status, "message": message, "reason": reason}


def kueue_workload(kind: str, owner: str, state: Any = None) -> Any:
    """A Workload that waits for quota, unless ``state`` is another condition."""
    status = {"conditions": [state or condition("QuotaReserved", "False", NO_QUOTA)]}
    owners = [{"apiVersion": "example.com/v1", "kind": kind, "name": owner, "uid": owner}]
    metadata = {"namespace": "ml", "ownerReferences": owners}
    return resource(
        "Workload", f"{owner}-1", {}, "kueue.x-k8s.io/v1beta2", status=status, **metadata
    )


def gated_pod(name: str, group: str = "") -> Any:
    gated = pod(name, pod_spec(schedulingGates=[{"name": "kueue.x-k8s.io/admission"}]))
    if group:
        gated["metadata"]["labels"] = {"kueue.x-k8s.io/pod-group-name": group}
    return gated
