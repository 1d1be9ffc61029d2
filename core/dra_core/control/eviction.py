"""Decides whether taints on devices evict a pod, and when.

A NoExecute taint on an allocated device evicts the pod as soon as no toleration covers the taint.
Only tolerations in the allocation results count. Those in the spec of the claim or the pod are
ignored, as the API documentation requires.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.model.claims import Consumer
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.pools.taints import (
    API_SEMANTICS,
    EffectiveTaint,
    TolerationSemantics,
    is_no_execute,
    tolerates,
    toleration_seconds,
)

#: Seconds that a kubelet may need to clean up after a pod's grace period.
_CLEANUP: Final = 15
#: The upper limit for grace period and cleanup together.
_LONGEST_SHUTDOWN: Final = 300
#: Seconds that the scheduler has to notice a new taint.
SCHEDULER_DELAY: Final = 2.0
#: The API group of PodGroups.
SCHEDULING_GROUP: Final = "scheduling.k8s.io"
#: Why a new pod got a tainted device, and what to do.
JOINED_CLAIM: Final = (
    "new pods use the claim, which keeps its device as long as it has a pod; scale the workload to "
    "zero until the claim is deallocated"
)
TAINT_IGNORED: Final = (
    "got the device in spite of the taint; check that kube-scheduler has the feature gate "
    "DRADeviceTaintRules, then delete the pod"
)


@dataclass(frozen=True, slots=True)
class Cause:
    """A NoExecute taint on a claim's device, and how long the claim tolerates it."""

    claim: str
    device: DeviceId
    taint: EffectiveTaint
    tolerated_seconds: float

    @property
    def evict_at(self) -> datetime | None:
        if math.isinf(self.tolerated_seconds):
            return None
        return times.add_seconds(self.taint.since, self.tolerated_seconds)

    def when_due(self) -> str:
        """Describes the cause once the time of the eviction has come."""
        if math.isinf(self.tolerated_seconds):
            return str(self)
        tainted = f"device {self.device} has the taint {self.taint.taint} ({self.taint.source})"
        if not self.tolerated_seconds:
            return f"{tainted}, which claim {self.claim} does not tolerate"
        return (
            f"{tainted}, and the toleration of claim {self.claim} has expired "
            f"after {self.tolerated_seconds:.0f} s"
        )

    def __str__(self) -> str:
        if math.isinf(self.tolerated_seconds):
            how = "is tolerated without limit"
        elif self.tolerated_seconds:
            how = f"is tolerated for {self.tolerated_seconds:g} s"
        else:
            how = "is not tolerated"
        return f"{self.taint} on {self.device} (claim {self.claim}) {how}"


@dataclass(frozen=True, slots=True)
class EvictionDecision:
    """The decision whether and when to evict a pod.

    ``evict_at`` is None if the pod is not evicted. ``tainted`` is True if a device of the pod's
    claims has a NoExecute taint, whether or not the taint evicts the pod.
    """

    pod: Pod
    evict_at: datetime | None
    reason: str
    causes: tuple[Cause, ...] = ()
    tainted: bool = False


#: Returns the taints of a device, from ResourceSlices and DeviceTaintRules.
TaintsOf = Callable[[DeviceId], Sequence[EffectiveTaint]]


def causes(
    claim: ClaimInUse, taints: TaintsOf, semantics: TolerationSemantics = API_SEMANTICS
) -> tuple[Cause, ...]:
    """Returns the NoExecute taints on a claim's devices; the one that evicts first comes first."""
    unordered = [
        Cause(
            claim.name,
            result.device_id,
            taint,
            toleration_seconds(result.tolerations, taint.taint, semantics),
        )
        for result in claim.results
        for taint in taints(result.device_id)
        if is_no_execute(taint)
    ]
    return tuple(sorted(unordered, key=_order))


def avoidable_cause(claim: ClaimInUse, taints: TaintsOf) -> Cause | None:
    """Returns a NoExecute taint that a new allocation of the claim would not have.

    The scheduler ignores ``tolerationSeconds``, so it would choose a tolerated device again.
    """
    for result in claim.results:
        for taint in filter(is_no_execute, taints(result.device_id)):
            if not any(tolerates(item, taint.taint) for item in result.tolerations):
                return Cause(claim.name, result.device_id, taint, tolerated_seconds=0.0)
    return None


def _order(cause: Cause) -> tuple[bool, float, str]:
    evict_at = cause.evict_at
    return evict_at is None, evict_at.timestamp() if evict_at else 0.0, str(cause.taint.source)


def reason_not_evicted(claim: ClaimInUse, pod: Pod) -> str:
    """Returns why taints on the claim's devices cannot evict the pod, or "" if they can.

    The rules are those of the eviction controller in Kubernetes.
    """
    if reason := _reason_by_pod(pod):
        return reason
    uses = [item for item in pod.claims if item.name == claim.name]
    if claim.namespace != pod.namespace or not uses:
        return f"does not use claim {claim}"
    if all(item.generated for item in uses) and not _generated_for(claim, pod):
        return f"cannot use claim {claim}, which was generated for another pod"
    if not _reserved(claim, pod):
        return f"is not in status.reservedFor of claim {claim}"
    return ""


def uses(claim: ClaimInUse, pod: Pod) -> bool:
    """Returns whether the pod uses the claim's devices. A pod that is terminating still does."""
    if pod.deleting:
        pod = replace(pod, deleting=False)
    return not reason_not_evicted(claim, pod)


def outlasts(claim: ClaimInUse, pod: Pod) -> bool:
    """Returns whether a pod that replaces this one would use the same claim.

    The scheduler does not check the taints of a claim that is already allocated.
    """
    named = any(item.name == claim.name and not item.generated for item in pod.claims)
    return named or (claim.controller is not None and claim.controller.kind == "PodGroup")


def _reason_by_pod(pod: Pod) -> str:
    if pod.deleting:
        return "is being deleted already"
    if pod.finished:
        return "has finished"
    return "" if pod.node else "is not on a node yet"


def _generated_for(claim: ClaimInUse, pod: Pod) -> bool:
    owner = claim.controller
    if owner is None:
        return False
    by_group = owner.kind == "PodGroup" and owner.api_group == SCHEDULING_GROUP
    return owner.uid == pod.uid or (by_group and bool(pod.group) and owner.name == pod.group)


def pod_groups(consumers: Iterable[Consumer]) -> list[str]:
    """Returns the names of the PodGroups among the items of ``status.reservedFor``."""
    return [
        consumer.name
        for consumer in consumers
        if consumer.api_group == SCHEDULING_GROUP and consumer.resource == "podgroups"
    ]


def _reserved(claim: ClaimInUse, pod: Pod) -> bool:
    if pod.group and pod.group in pod_groups(claim.reserved_for):
        return True
    return any(consumer.uid == pod.uid for consumer in claim.reserved_for)


def held_by_group(claims: Iterable[ClaimInUse]) -> str:
    """Returns advice if a PodGroup holds one of the claims, since removing pods frees none."""
    for claim in claims:
        if names := pod_groups(claim.reserved_for):
            return (
                f"PodGroup {claim.namespace}/{names[0]} holds the claim, which keeps its device "
                "even without pods; delete the PodGroup and its pods"
            )
    return ""


def ignored_taint_advice(pod: Pod) -> str:
    """Returns what to do about a pod whose scheduler gave it a tainted device."""
    if not pod.other_scheduler:
        return TAINT_IGNORED
    return (
        f"got the device in spite of the taint, which scheduler {pod.other_scheduler} may "
        f"ignore; run kubectl cordon {pod.node}, then delete the pod"
    )


def termination_seconds(pod: Pod) -> int:
    """Returns how many seconds to wait for an evicted pod to terminate.

    This is the pod's grace period plus time for the kubelet to clean up. The result has an upper
    limit, because a long grace period would delay other evictions for hours.
    """
    return min(max(pod.grace_seconds, 0) + _CLEANUP, _LONGEST_SHUTDOWN)


def decide(
    claim: ClaimInUse,
    pods: Iterable[Pod],
    taints: TaintsOf,
    semantics: TolerationSemantics = API_SEMANTICS,
) -> list[EvictionDecision]:
    """Decides for each pod whether and when the taints on one claim's devices evict it."""
    claim_causes = causes(claim, taints, semantics)
    return [_decision(claim, pod, claim_causes) for pod in pods]


def _decision(claim: ClaimInUse, pod: Pod, claim_causes: tuple[Cause, ...]) -> EvictionDecision:
    if reason := reason_not_evicted(claim, pod):
        return EvictionDecision(pod, None, f"pod {reason}", tainted=bool(claim_causes))
    if not claim_causes:
        return EvictionDecision(pod, None, f"no device of claim {claim} has a NoExecute taint")
    earliest = claim_causes[0]
    return EvictionDecision(pod, earliest.evict_at, str(earliest), claim_causes, tainted=True)


def combine(pod: Pod, decisions: Sequence[EvictionDecision]) -> EvictionDecision:
    """Merges the decisions for each claim of a pod. The earliest eviction wins."""
    all_causes = sorted((cause for decision in decisions for cause in decision.causes), key=_order)
    if all_causes:
        return EvictionDecision(
            pod, all_causes[0].evict_at, str(all_causes[0]), tuple(all_causes), tainted=True
        )
    for decision in decisions:
        if decision.tainted:
            return decision
    if decisions:
        return decisions[0]
    return EvictionDecision(pod, None, "pod uses no allocated claim")
