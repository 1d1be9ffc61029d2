"""Reports pods that do not terminate or start, and claims that are not deallocated.

* A finalizer, or a kubelet that does not run, can keep an evicted pod from terminating. The devices
  of the pod stay in use, but other evictions no longer wait for it.
* The devices of an evicted pod are free only when the resourceclaim controller of
  kube-controller-manager has deallocated the claim.
* When a driver is gone from a node, the kubelet deletes its ResourceSlices after 30 s. Pods that
  were scheduled before that stay in ContainerCreating, and only the kubelet's log says why.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Final

import structlog

from dra_core.control.eviction import termination_seconds, uses
from dra_core.model.reduced import ClaimInUse, Pod
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.pools import PoolId
from dra_operator.process.interfaces import Dependencies

_log = structlog.get_logger(__name__)

STUCK: Final = "DeviceTaintEvictionStuck"
STILL_ALLOCATED: Final = "DeviceTaintClaimStillAllocated"
DRIVER_MISSING: Final = "DeviceDriverMissing"
#: Seconds from the end of an evicted pod to the Event that its claim is still allocated.
SLOW: Final = 30.0
#: How many items of ``status.reservedFor`` a message names at most.
_NAMED: Final = 3


class StuckObjects:
    """Writes one Event for each pod stuck in starting or terminating, and each stuck claim.

    A claim is stuck if it stays allocated after its evicted pod has terminated. ``pending_seconds``
    is how long a pod may take to start; 0 disables this check. Not thread-safe.
    """

    def __init__(
        self, cluster: ClusterCache, dependencies: Dependencies, pending_seconds: float
    ) -> None:
        self._cluster = cluster
        self._dependencies = dependencies
        self._pending_limit = timedelta(seconds=pending_seconds)
        #: By reason of an Event: the UIDs of the pods that have this Event.
        self._reported: dict[str, set[str]] = {STUCK: set(), DRIVER_MISSING: set()}
        #: By UID of a claim of a terminated pod: the claim, the monotonic time at which the pod had
        #: terminated, and whether an Event was written.
        self._deallocating: dict[str, tuple[ClaimInUse, float, bool]] = {}

    def check(self, *, evicting: bool) -> None:
        """Report claims that stay allocated and, if ``evicting``, pods that do not terminate."""
        metrics = self._dependencies.metrics
        self._check_claims()
        terminating = [
            pod
            for pod in self._cluster.overdue_terminations()
            if self._cluster.eviction_groups(pod)
        ]
        metrics.pods_stuck.set(len(terminating))
        self._report(STUCK, terminating, _describe_stuck, enabled=evicting)
        if self._pending_limit:
            pending = [pod for pod in self._cluster.pods.values() if self._lacks_driver(pod)]
            metrics.pods_without_driver.set(len(pending))
            enabled = self._dependencies.may_write()
            self._report(DRIVER_MISSING, pending, self._describe_missing, enabled=enabled)

    def _report(
        self, reason: str, pods: Iterable[Pod], describe: Callable[[Pod], str], *, enabled: bool
    ) -> None:
        reported = self._reported[reason]
        reported &= {pod.uid for pod in pods}
        for pod in pods:
            if enabled and pod.uid not in reported:
                reported.add(pod.uid)
                self._warn(pod, reason, describe(pod))

    def _warn(self, subject: Pod | ClaimInUse, reason: str, note: str) -> None:
        _log.warning(
            "pod or claim is stuck", object=str(subject), uid=subject.uid, reason=reason, note=note
        )
        events = self._dependencies.events
        self._dependencies.submit(lambda: events.record(subject, "Warning", reason, note))

    # -- pods without a driver

    def _lacks_driver(self, pod: Pod) -> bool:
        since = pod.pending_since
        if since is None or pod.deleting:
            return False
        is_overdue = self._dependencies.clock.now() - since >= self._pending_limit
        return is_overdue and bool(self._unpublished_pools(pod))

    def _unpublished_pools(self, pod: Pod) -> list[PoolId]:
        claims = (self._cluster.find_claim(pod.namespace, named.name) for named in pod.claims)
        pools = {
            (result.driver, result.pool)
            for claim in claims
            if claim is not None and uses(claim, pod)
            for result in claim.results
        }
        return sorted(pool for pool in pools if not self._cluster.is_published(pool))

    def _describe_missing(self, pod: Pod) -> str:
        missing = self._unpublished_pools(pod)
        pools = ", ".join(f"{driver}/{pool}" for driver, pool in missing)
        drivers = ", ".join(sorted({driver for driver, _ in missing}))
        return (
            f"still starting on node {pod.node} after {self._pending_limit.total_seconds():g} s, "
            f"and no ResourceSlice of pool {pools} exists: check that driver {drivers} runs on the "
            "node, or delete the pod to have it rescheduled; for a named claim, see "
            "docs/operate/troubleshooting.md#move-pods-to-other-devices"
        )

    # -- claims

    def expect_deallocation(self, pod: Pod) -> None:
        """Start checking that the claims of an evicted, terminated pod get deallocated."""
        for named in pod.claims:
            claim = self._cluster.find_claim(pod.namespace, named.name)
            if claim is not None and not claim.results:
                # The claim was deallocated before the watch reported that the pod has terminated.
                self._record_deallocation(claim, 0.0)
            elif claim is not None:
                now = self._dependencies.clock.monotonic()
                self._deallocating.setdefault(claim.uid, (claim, now, False))

    def _check_claims(self) -> None:
        now = self._dependencies.clock.monotonic()
        for uid, (claim, since, reported) in list(self._deallocating.items()):
            current = self._cluster.find_claim(claim.namespace, claim.name)
            # If the results differ, the claim was deallocated and allocated again in the meantime.
            if current is None or current.uid != uid or current.results != claim.results:
                del self._deallocating[uid]
                self._record_deallocation(claim, now - since)
            elif not reported and now >= since + SLOW:
                self._deallocating[uid] = current, since, True
                note = f"still allocated {now - since:.0f} s after an evicted pod has terminated: "
                self._warn(current, STILL_ALLOCATED, note + _explain_allocation(current))
        self._dependencies.metrics.claims_to_deallocate.set(len(self._deallocating))

    def _record_deallocation(self, claim: ClaimInUse, seconds: float) -> None:
        self._dependencies.metrics.claims_deallocated_total.inc()
        _log.info("claim deallocated", claim=str(claim), uid=claim.uid, seconds=round(seconds, 1))


def _describe_stuck(pod: Pod) -> str:
    if pod.finalizers:
        cause = f"it has the finalizers {', '.join(pod.finalizers)}"
    elif pod.grace_seconds > termination_seconds(pod):
        cause = f"its grace period is {pod.grace_seconds} s"
    else:
        cause = f"check that the kubelet of node {pod.node} is running"
    return (
        f"evicted pod {pod} has not terminated within {termination_seconds(pod)} s and still uses "
        f"its devices: {cause}. Other evictions no longer wait for it"
    )


def _explain_allocation(claim: ClaimInUse) -> str:
    users = [f"{user.resource}/{user.name}" for user in claim.reserved_for]
    if not users:
        return (
            "it is not reserved for any pod; check that the resourceclaim controller of "
            "kube-controller-manager is running"
        )
    more = f" and {len(users) - _NAMED} more" if len(users) > _NAMED else ""
    return f"it is reserved for {', '.join(users[:_NAMED])}{more}"
