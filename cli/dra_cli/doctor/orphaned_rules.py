"""The check of ``dra doctor`` for DeviceTaintRules that have outlived their DeviceMaintenance."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import RULE_PREFIX

_KIND: Final = "DeviceMaintenance"
_NOT_COLLECTED: Final = (
    "check that kube-controller-manager is running, and that no admission policy, webhook or "
    "finalizer blocks the rule's deletion; Kubernetes may take minutes to try again"
)


def find(view: View) -> Iterator[Finding]:
    """Reports the rules of drains whose maintenance does not exist."""
    for _, finding in by_rule(view):
        yield finding


def by_rule(view: View) -> Iterator[tuple[str, Finding]]:
    """Yields the name and the finding of each orphaned rule.

    Restoring a backup drops the owner references of rules. If the maintenance is restored too, it
    adopts its rules again. A rule that still has its owner reference should have been garbage
    collected.
    """
    cluster = view.cluster
    if _was_listing_forbidden(cluster):
        return
    maintenances = {name for _, name in cluster.objects.get(_KIND, {})}
    for name, rule in cluster.devices.rules.by_key.items():
        owner = rule.spec.taint.value
        if not name.startswith(RULE_PREFIX) or owner in maintenances:
            continue
        created = rule.metadata.creation_timestamp
        if not created or not view.lasts([created]):
            continue
        subject = f"DeviceTaintRule {name}"
        text = f"keeps its device out for DeviceMaintenance {owner}, which was not found"
        if not rule.metadata.unknown.get("ownerReferences"):
            yield name, Finding(Code.RULE_ORPHANED, subject, text)
        elif _includes_maintenances(cluster):
            yield name, Finding(Code.RULE_ORPHANED, subject, text, _NOT_COLLECTED)


def _was_listing_forbidden(cluster: ClusterSnapshot) -> bool:
    if cluster.header:
        return any("devicemaintenances" in notice for notice in cluster.header.get("notRead", ()))
    return _KIND in cluster.unlisted


def _includes_maintenances(cluster: ClusterSnapshot) -> bool:
    """Returns whether the input contains every maintenance.

    Snapshots do from format 2. Other files may hold only some of them.
    """
    if cluster.header:
        return bool(cluster.header.get("format", 1) >= 2)
    return cluster.whole
