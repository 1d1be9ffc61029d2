"""The check of ``dra doctor`` for an operator or an attacher that has no leader."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core import times
from dra_core.cluster import installed_programs
from dra_core.wire import JSON
from dra_core.wire.pods import created_at, is_deleting

_EXPIRED: Final = "was last renewed at"


def missing(view: View) -> Iterator[Finding]:
    """Reports the Deployments of the operator and of attachers whose Lease nobody holds.

    An expired Lease alone proves nothing, because it can outlive its installation.
    """
    for (namespace, name), deployment in view.cluster.objects.get("Deployment", {}).items():
        lease_key = deployment.get(installed_programs.LEASE_MARK)
        if view.cluster.whole and view.cluster.knows("Lease"):
            lease_key = installed_programs.operator_lease(deployment)
        if not lease_key or is_deleting(deployment) or not view.lasts([created_at(deployment)]):
            continue
        problem = _lease_problem(view.cluster.find("Lease", *lease_key), view)
        if not problem:
            continue
        program = "attacher" if installed_programs.is_attacher(deployment) else "operator"
        text = f"the {program} has no leader: its Lease {'/'.join(lease_key)} {problem}"
        kubectl = f"kubectl -n {namespace}"
        if deployment["spec"].get("replicas") == 0:
            text += ", and it is scaled to 0"
            advice = f"scale it up: {kubectl} scale deployment {name} --replicas=2"
        else:
            advice = f"see the logs of its pods, and: {kubectl} describe deployment {name}"
            if problem.startswith(_EXPIRED):
                advice += "; if that time advances, the leader's clock or yours is wrong"
        yield Finding(Code.OPERATOR_MISSING, f"Deployment {namespace}/{name}", text, advice)


def _lease_problem(lease: JSON | None, view: View) -> str:
    """Returns why the Lease shows no leader, or "" if it has one or had one recently."""
    if lease is None:
        return "does not exist"
    spec = lease.get("spec") or {}
    renewed = spec.get("renewTime")
    if not renewed:
        return "was never held"
    if spec.get("holderIdentity") == "" and view.lasts([renewed]):
        return f"was released at {renewed}"
    expiry = times.add_seconds(times.parse(renewed), spec.get("leaseDurationSeconds") or 0)
    if view.lasts([expiry]):
        return f"{_EXPIRED} {renewed}"
    return ""
