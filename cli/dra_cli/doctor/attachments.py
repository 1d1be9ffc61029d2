"""The checks of ``dra doctor`` for devices that are slow to attach or to detach."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core import times
from dra_core.cluster.binding_attempts import Attempts, attempts_by_pod, attempts_until
from dra_core.cluster.snapshot import ClusterSnapshot, key_of
from dra_core.control.binding import binding_state, conditions_of
from dra_core.control.temporary_taints import held_device
from dra_core.errors import listed
from dra_core.model.claims import AllocationResult, Claim
from dra_core.wire import JSON, claim_from_json, to_v1
from dra_core.wire.pods import (
    all_claim_names,
    created_at,
    is_deleting,
    is_pending,
    node_of,
    status_of,
)


def stuck(view: View) -> Iterator[Finding]:
    """Reports pods that have waited long for binding conditions, in one attempt or in several."""
    attempts = attempts_by_pod(view.cluster)
    for (namespace, name), pod in view.cluster.objects.get("Pod", {}).items():
        if node_of(pod) or is_deleting(pod) or not is_pending(pod):
            continue
        if not view.lasts([created_at(pod)]):
            continue
        subject = f"Pod {namespace}/{name}"
        pod_attempts = attempts.get(pod["metadata"].get("uid"), [])
        claims = list(_allocated_claims(pod, view.cluster))
        if problems := list(_lasting_problems(claims, pod_attempts, view)):
            text = f"waits for its devices to be attached: {listed(problems)}"
            yield Finding(Code.ATTACHMENT_STUCK, subject, text)
            continue
        if any(result.binding_conditions for claim in claims for result in claim.results or ()):
            continue  # the conditions are met by now, or the wait is still short
        wait = attempts_until(view.cluster.now, pod_attempts)
        if wait.count > 1 and view.lasts([wait.first]):
            text = (
                f"its devices were allocated {wait.count} times since {times.text(wait.first)}, "
                "but their binding conditions were not met"
            )
            advice = f"see why the attempts failed: kubectl -n {namespace} describe pod {name}"
            yield Finding(Code.ATTACHMENT_STUCK, subject, text, advice)


def not_detached(view: View) -> Iterator[Finding]:
    """Reports the devices that have long had an attacher's hold and have no claim, by pool."""
    devices = view.cluster.devices
    by_pool: dict[tuple[str, str], list[str]] = defaultdict(list)
    for name, rule in devices.rules.by_key.items():
        device = held_device(rule)
        if device is None or devices.claims(device):
            continue
        if view.lasts([rule.metadata.creation_timestamp]):
            by_pool[device.pool_id].append(f"{device.device} (DeviceTaintRule {name})")
    for (driver, pool), held in by_pool.items():
        text = f"devices have no claim, but are not detached yet: {listed(sorted(held))}"
        yield Finding(Code.DETACH_STUCK, f"pool {pool} of driver {driver}", text)


def _allocated_claims(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Claim]:
    for name in sorted(all_claim_names(pod)):
        claim = cluster.find("ResourceClaim", key_of(pod)[0], name)
        if claim and status_of(claim).get("allocation"):
            yield claim_from_json(to_v1(claim))


def _lasting_problems(
    claims: Sequence[Claim], attempts: Sequence[Attempts], view: View
) -> Iterator[str]:
    """Describes each device whose binding conditions have been unmet for long enough to report."""
    for claim in claims:
        allocated_at = claim.allocation.allocation_timestamp if claim.allocation else None
        if allocated_at and not view.lasts([attempts_until(allocated_at, attempts).first]):
            continue
        for result in claim.results or ():
            if problem := _unmet_condition(claim, result):
                yield f"{result.device_id} of claim {claim.metadata.name} ({problem})"


def _unmet_condition(claim: Claim, result: AllocationResult) -> str:
    """Describes the condition that keeps a device from being bound, or returns ""."""
    unmet, failure = binding_state(claim, result)
    if failure:
        return f"{failure.type} is True: {failure.message or failure.reason}"
    if not unmet:
        return ""
    for condition in conditions_of(claim, result).values():
        if condition.type in unmet:
            detail = condition.message or condition.reason
            return f"{condition.type} is {condition.status}: {detail}"
    return f"nobody has set the condition {unmet[0]}"
