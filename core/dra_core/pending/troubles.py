"""Finds what is wrong with the devices of a pod that has a node.

A *trouble* is an unhealthy or failed device, a drain's deadline, a toleration that ends, or a
failed unprepare. Looking for them is cheap enough to do for each pod of a workload.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from dra_core import times
from dra_core.allocation.explaining import timed_tolerations
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import claim_failures, health, terminating
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control import drain_deadlines
from dra_core.control.maintenance import TAINT_KEY
from dra_core.model.claims import AllocationResult
from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_core.pending import failed_devices
from dra_core.wire import JSON
from dra_core.wire.codec import TIME
from dra_core.wire.model_codecs import ALLOCATION
from dra_core.wire.pods import has_exited, is_deleting, node_of, status_of

#: At most this many Events about earlier claims are quoted for one pod.
_QUOTED_MAX: Final = 3


def of_pod(pod: JSON, cluster: ClusterSnapshot) -> list[Finding]:
    """Returns the pod's troubles. Raises InvalidObject if one of its claims is malformed."""
    if is_deleting(pod) or has_exited(pod):
        failures = [_quote(event) for event in claim_failures.failed_unprepares(pod, cluster)]
        if failures or is_deleting(pod):
            return failures
    results = list(results_of(pod, cluster))
    troubles = [*_deadlines(pod, cluster), *_ending_tolerations(results, cluster)]
    for report in health.of_pod(pod, cluster):
        text = f"the kubelet reports {report.subject} as {report.state}"
        troubles.append(Finding(Code.DEVICE_UNHEALTHY, text))
    return [*troubles, *failed_devices.of_pod(pod, results, cluster)]


def _quote(event: JSON) -> Finding:
    facts = {"driver": event.get("reportingComponent")}
    return Finding(Code.UNPREPARE_FAILED, claim_failures.describe(event), facts)


def results_of(pod: JSON, cluster: ClusterSnapshot) -> Iterator[AllocationResult]:
    for claim in terminating.claims(pod, cluster):
        allocation = status_of(claim).get("allocation") or {}
        yield from ALLOCATION.read(allocation, "status.allocation").devices.results


def _ending_tolerations(
    results: Sequence[AllocationResult], cluster: ClusterSnapshot
) -> Iterator[Finding]:
    if eviction := timed_tolerations.of_results(results, cluster.devices):
        yield eviction.finding("it will be evicted", is_new_pod=False)


def _deadlines(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields the deadline of each drain that has announced one to the pod, and still has one."""
    last_notices = {}
    for event in cluster.events(pod):
        if event.get("reason") == drain_deadlines.EVENT:
            message = str(event.get("message"))
            announced = drain_deadlines.read(message)
            last_notices[announced.maintenance] = announced, message
    for name, (announced, message) in last_notices.items():
        deadline = _as_it_is_now(name, announced.deadline, cluster)
        # An Event outlives its drain, but the drain's taints do not.
        has_ended = cluster.knows("DeviceTaintRule") and name not in _drains(pod, cluster)
        if deadline and not has_ended:
            facts: dict[str, object] = {"maintenance": name, "deadline": deadline}
            if announced.budget:
                facts |= {"budget": announced.budget, "deletes": announced.deletes}
            text = message.replace(f" at {announced.deadline}", f" at {deadline}", 1)
            yield Finding(Code.DRAIN_DEADLINE, text, facts)


def _as_it_is_now(name: str, deadline: str, cluster: ClusterSnapshot) -> str:
    """Corrects an announced deadline, if the DeviceMaintenance could be read.

    No Event tells of a change while no operator leads. In some snapshots the ``spec`` is empty.
    """
    spec = (cluster.find("DeviceMaintenance", "default", name) or {}).get("spec")
    if not spec or not deadline:
        return deadline
    if not spec.get("deadline"):
        return ""
    return times.text(TIME.read(str(spec["deadline"]).upper(), "spec.deadline"))


def _drains(pod: JSON, cluster: ClusterSnapshot) -> set[str]:
    """Returns the names of the maintenances that taint a device of the pod."""
    rules = cluster.devices.rules
    keys = (key for result in results_of(pod, cluster) for key in rules.selecting(result.device_id))
    taints = (rules.by_key[key].spec.taint for key in keys)
    return {taint.value for taint in taints if taint.key == TAINT_KEY}


def of_earlier_claims(pod: JSON, error: str, cluster: ClusterSnapshot) -> list[Finding]:
    """Explains a pod that waits since an earlier claim, whose unprepare fails, keeps its device.

    ``error`` is the kubelet's last one for the pod. Returns nothing for any other pod.
    """
    events = claim_failures.last_events(cluster, claim_failures.UNPREPARE, node_of(pod))
    words = set(re.split(r"[\s,;()]+", error))  # the driver names each holder by its UID
    named = [event for uid, event in events.items() if uid in words]
    tainted = _kept_device(pod, cluster)
    if not tainted:
        return [_quote(event) for event in named[:_QUOTED_MAX]]
    causes = [_quote(event) for event in (named or [*events.values()])[:_QUOTED_MAX]]
    unread = f"its driver has failed to unprepare an earlier claim of device {tainted}"
    advice = (
        f"device {tainted} is tainted meanwhile, so a new pod would get another device, or wait "
        "for one; recreate this pod, after deleting any other that shares its claim"
    )
    return [
        *(causes or [Finding(Code.UNPREPARE_FAILED, unread)]),
        Finding(Code.ADVICE, advice, {"device": tainted}),
    ]


def _kept_device(pod: JSON, cluster: ClusterSnapshot) -> str:
    """Returns a device of the pod that has the taint of a failed unprepare, or ""."""
    for result in results_of(pod, cluster):
        published = None if result.admin_access else cluster.devices.find(result.device_id)
        if published and any(t.key == UNPREPARE_FAILED_KEY for t in published.device.taints):
            return str(published.id)
    return ""
