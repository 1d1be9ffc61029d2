"""Finds the failed cards that have left their ResourceSlice before their repair could start."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_cli.doctor.waiting_repairs import DELAYED_AFTER
from dra_core import times
from dra_core.cluster import repair_phases
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import Selector
from dra_core.pools.cards import cards
from dra_core.repair import waiting_cards
from dra_core.repair.latches import DISMISSED, Latch
from dra_core.repair.repair_states import PolicyPhase, Remedy
from dra_core.wire import JSON
from dra_core.wire.pods import status_of


def find(view: View) -> Iterator[Finding]:
    """Reports the sticky faults whose repair has waited a day for their card to be published."""
    cluster = view.cluster
    if not cluster.knows("ResourceSlice"):
        return
    repairs = list(repair_phases.out_of_service(cluster))
    in_repair = {item for repair in repairs for item in repair.selectors}
    without_driver = {repair.node for repair in repairs if repair.stops_driver}
    for (_, name), policy in cluster.objects.get("DeviceRepairPolicy", {}).items():
        if status_of(policy).get("phase") == PolicyPhase.DRY_RUN:
            continue
        unapproved = {card.holds[0] for card in waiting_cards.of_policy(policy)}
        for latch in _latches(policy):
            if latch.card in in_repair or latch.card in unapproved:  # these have other findings
                continue
            if latch.node in without_driver or not _is_selected(latch, policy):
                continue
            is_delayed = cluster.now >= times.add_seconds(latch.since, DELAYED_AFTER)
            if is_delayed and not latch.node_deleted and not _is_published(latch, cluster):
                yield _finding(name, latch)


def _latches(policy: JSON) -> Iterator[Latch]:
    """Yields the policy's sticky faults. Incomplete entries are skipped."""
    for item in status_of(policy).get("latched") or ():
        with suppress(LookupError, TypeError, ValueError):
            yield Latch.read(item)


def _is_selected(latch: Latch, policy: JSON) -> bool:
    """Returns whether the policy may still select the card. A snapshot lacks its selectors."""
    items = (policy.get("spec") or {}).get("devices") or [{}]
    return any(Selector.read(item).has_names_of(latch.device) for item in items)


def _is_published(latch: Latch, cluster: ClusterSnapshot) -> bool:
    pool = latch.device.pool_id
    devices = cluster.devices.pool(pool).devices if cluster.devices.has_pool(pool) else ()
    return bool(latch.card.among(cards({device.id: device.traits for device in devices})))


def _finding(policy: str, latch: Latch) -> Finding:
    text = (
        f"{latch.device} has had a fault since {times.text(latch.since)}, is not published, and "
        f"has no repair: {latch.fault}"
    )
    remedy = "get its driver to publish it again (see the driver's log)"
    if latch.needs is Remedy.REBOOT:
        remedy = f"drain and reboot node {latch.node}"
    advice = (
        f"{remedy}; if the card was removed on purpose, run: "
        f"kubectl annotate --overwrite devicerepairpolicy {policy} {DISMISSED}={latch.name}"
    )
    return Finding(Code.CARD_UNPUBLISHED, f"DeviceRepairPolicy {policy}", text, advice)
