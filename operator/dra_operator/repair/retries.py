"""Cleans up after a repair that an infrastructure error has postponed, and starts its retry."""

from __future__ import annotations

from dra_core.errors import ApiError, InvalidValue
from dra_core.repair import repair_pods, repair_steps
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Remedy
from dra_core.wire.metadata import created_at
from dra_core.wire.pods import has_ended, is_deleting, phase_of
from dra_operator.repair import guards, pod_results, restarts
from dra_operator.repair.actions import Action, DeleteClaim, DeletePod, Step
from dra_operator.repair.nodes import is_ready
from dra_operator.repair.observed import Observed
from dra_operator.repair.status import Plan


def while_postponed(observed: Observed, repair: Repair) -> Step:
    """Returns the step for a repair that waits for its retry. Raises ApiError.

    It records a late result or a node crash, and otherwise deletes leftover pods and claims.
    """
    node = observed.nodes[repair.node]
    updated = with_late_result(observed, repair)
    if updated == repair:
        updated = repair_steps.after_crash(repair, node.boot_id, observed.now)
    # A node that was cut off may yet report that the reset has succeeded.
    if updated != repair or not node.is_steady(observed.now):
        return Step(updated)
    return Step(repair, _leftovers(observed, repair))


def with_late_result(observed: Observed, repair: Repair) -> Repair:
    """Applies the result of a reset pod that has ended after its repair was postponed."""
    pod = observed.pods.get(repair.reset_name)
    if pod is None or not has_ended(pod) or repair.attempt.repaired_at:
        return repair
    if phase_of(pod) == "Succeeded":
        ended_at = pod_results.ended_between(pod, created_at(pod), observed.now)
        return repair_steps.with_reset_done(repair, ended_at)
    remedy = observed.spec.exit_codes.get(pod_results.verdict_code(pod))
    # A request for a reboot counts only during the boot in which the pod started.
    if remedy is Remedy.REBOOT and repair.reboot.pod_boot_id != observed.nodes[repair.node].boot_id:
        return repair
    if remedy:
        evidence = f"pod {repair.reset_name} {pod_results.describe(pod)}"
        return repair_steps.beyond_reset(repair, remedy, evidence, observed.now)
    return repair


def _leftovers(observed: Observed, repair: Repair) -> list[Action]:
    """Returns the deletions of the pods and the claim that failed tries have left.

    Ended pods are kept for their logs if they belong to the last try, or were created up to
    ``trouble_since``, when the repair was first postponed.
    """
    deletions: list[Action] = []
    since = repair.retry.trouble_since or observed.now
    for name, pod in observed.pods.items():
        if repair_pods.repair_of(pod) != repair.name or is_deleting(pod):
            continue
        is_of_last_try = name in (repair.reset_name, repair.test_name)
        if not has_ended(pod) or (created_at(pod) > since and not is_of_last_try):
            deletions.append(DeletePod(name))
    if repair.test_name in observed.claims and not observed.live_pods(repair):
        deletions.append(DeleteClaim(repair.test_name))
    return deletions


def resume_due(observed: Observed, plan: Plan) -> Plan:
    """Starts the retries that are due and can proceed, the longest overdue first."""
    stored = set(observed.policy.repairs)
    due = [item for item in plan.out if item.is_due(observed.now) and item in stored]
    for repair in sorted(due, key=lambda item: item.retry.due_at or observed.now):
        if observed.is_paused(repair) or repair.replaced_by:
            continue
        resumed = plan.with_repair(repair_steps.resume(repair, observed.now))
        try:
            why = _why_not_yet(observed, repair) or _why_clients_hinder(observed, repair)
        except (ApiError, InvalidValue) as error:
            why = str(error)
        if not why:
            why = _why_no_room(plan, resumed)
        if why:
            plan = plan.with_details(f"{repair.device}: its retry waits: {why}")
            continue
        plan = resumed
    return plan


def _why_no_room(plan: Plan, resumed: Plan) -> str:
    """Returns why the policy's limits hold a retry back, or "".

    A Failed card that ``maxFailed`` does not cover already counts for ``maxUnavailable``. So a
    retry needs room only if it raises that count, or if more repairs would run than that limit.
    """
    needs_room = resumed.unavailable > plan.unavailable or resumed.running > plan.brake.limit
    return plan.why_held_back(needs_room=needs_room)


def _why_not_yet(observed: Observed, repair: Repair) -> str:
    """Returns why the node or the card is not ready for a retry, or "".

    A retry that could only wait would take a place under ``maxUnavailable`` from others.
    """
    node = observed.nodes[repair.node]
    if not node.is_steady(observed.now):
        return f"node {repair.node} has not been ready for a minute"
    if node.is_cordoned:
        return f"node {repair.node} is cordoned"
    if pods := observed.live_pods(repair):
        return f"pod {min(pods)} has not ended"
    cleanup = while_postponed(observed, repair)
    if repair.pause or cleanup.actions or cleanup.result != repair:
        return "its last try is being wound up"
    card = observed.card_of(repair)
    if repair.name in observed.maintenances and (wait := card.obstacle()):
        return guards.with_advice(card, wait).text
    return ""


def must_stop_driver(observed: Observed, repair: Repair) -> bool:
    is_tainted = bool(observed.card_of(repair).fault_taints(observed.spec))
    return repair_steps.stops_driver_next(repair, observed.spec, has_fault_taint=is_tainted)


def _why_clients_hinder(observed: Observed, repair: Repair) -> str:
    """Returns why the driver cannot be stopped for a retry, or which client is unready, or ""."""
    if must_stop_driver(observed, repair):
        observed.driver_pod(repair)  # raises if there is none to stop
        return restarts.why_not_stop(observed, repair)
    return _why_clients_unready(observed, repair)


def _why_clients_unready(observed: Observed, repair: Repair) -> str:
    spec = observed.spec
    if not spec.replaces_driver_pod:
        return ""
    pods = [observed.driver_pod(repair)]
    if spec.pause_clients:
        clients = observed.settings.clients_of(repair.device.driver)
        pods += [pod for name in clients for pod in observed.node_pods[repair.node].of(name)]
    unready = [pod["metadata"]["name"] for pod in pods if not is_ready(pod)]
    return f"pod {unready[0]} is not ready" if unready else ""
