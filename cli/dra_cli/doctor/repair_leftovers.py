"""Finds what only a repairing operator removes: guards, and requests for reboots."""

from __future__ import annotations

from collections.abc import Iterator

from dra_cli.doctor import components
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import installed_programs, repair_phases
from dra_core.control.maintenance import OPERATOR_LEASE
from dra_core.repair import repair_pods, repair_waits
from dra_core.repair.repair_pods import Role
from dra_core.repair.repair_progress import Repair
from dra_core.wire import JSON
from dra_core.wire.pods import created_at, has_ended, is_deleting, node_of


def guards(view: View) -> Iterator[Finding]:
    """Reports the guards that keep new pods off a node for a repair that does not go on."""
    pods = view.cluster.objects.get("Pod", {})
    repairs = {repair.name: repair for repair in repair_phases.out_of_service(view.cluster)}
    for (namespace, name), pod in pods.items():
        if repair_phases.pause_role(pod) != Role.GUARD or is_deleting(pod):
            continue
        if not view.lasts([created_at(pod)]):
            continue
        repair = repairs.get(repair_pods.repair_of(pod))
        if why := _why_guard_stays(view, repair, namespace):
            text = f"keeps new pods off node {node_of(pod)}, and nothing will delete it: {why}"
            advice = f"once no reset runs there: kubectl delete pod -n {namespace} {name}"
            yield Finding(Code.GUARD_ABANDONED, f"Pod {namespace}/{name}", text, advice)


def _why_guard_stays(view: View, repair: Repair | None, namespace: str) -> str:
    if why := _why_switched_off(view, "repair-namespace", "repair"):
        return why
    if not view.cluster.knows("DeviceRepairPolicy"):
        return ""
    if repair is None:
        return "its repair has ended"
    return _why_stalled(view, repair, namespace) if view.lasts([repair.since]) else ""


def _why_stalled(view: View, repair: Repair, namespace: str) -> str:
    pod = view.cluster.find("Pod", namespace, repair.pod_name)
    if pod and not has_ended(pod):  # the guard is needed, and an operator may yet delete it
        return ""
    if repair_waits.is_finished(repair):
        return "its repair has failed"
    if _is_uninstalled(view):
        return "no operator was found"
    if repair.pod.uid and view.cluster.whole and not _operators(view):
        return f"no operator has noticed the end of pod {repair.pod_name}"
    return ""


def why_request_stays(view: View) -> str:
    """Returns why nothing will clear a Node's request for a reboot, or ""."""
    if _is_uninstalled(view):
        return "no operator was found"
    return _why_switched_off(view, "request-reboots", "reboot requests")


def _why_switched_off(view: View, flag: str, feature: str) -> str:
    """Returns why no operator with this flag runs, or "" if one may."""
    deployments = _operators(view)
    if deployments and all(item["spec"].get("replicas") == 0 for item in deployments):
        return "the operator is scaled to 0"
    if deployments and not any(installed_programs.may_have_flag(d, flag) for d in deployments):
        return f"the operator runs without {feature}"
    if stopped_at := components.stopped_at(view):
        return f"the operator has not renewed its Lease since {stopped_at}"
    return ""


def _operators(view: View) -> list[JSON]:
    """Returns the operator's Deployments. A snapshot omits the commands that tell them."""
    deployments = view.cluster.objects.get("Deployment", {}).values()
    return list(filter(installed_programs.is_operator, deployments))


def _is_uninstalled(view: View) -> bool:
    """Returns whether a live cluster has neither the operator's Deployment nor its Lease."""
    if not (view.cluster.whole and view.cluster.knows("Lease")) or _operators(view):
        return False
    return all(name != OPERATOR_LEASE for _, name in view.cluster.objects.get("Lease", {}))
