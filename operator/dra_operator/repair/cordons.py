"""Decides which sticky faults end, and which cordons are created, deleted or reported.

:mod:`dra_core.repair.latches` explains latches and the two kinds of cordon.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from dra_core import times
from dra_core.control.maintenance import POLICY_LABEL, Selector
from dra_core.errors import counted, shorten
from dra_core.repair import latches
from dra_core.repair.latches import Latch
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, Reason, Remedy
from dra_core.wire.metadata import label_of
from dra_operator.repair.fleet import Fleet
from dra_operator.repair.observed import Observed
from dra_operator.repair.status import Plan


def released(observed: Observed, ended: Iterable[Repair]) -> set[str]:
    """Returns the names of the latches and cordons that are repaired, dismissed or expired."""
    fleet = observed.fleet
    remembered = observed.latches
    names = {latch.name for latch in (*remembered.dismissed, *remembered.expired)}
    for repair in ended:
        for latch in remembered.items:
            if _is_over(repair, fleet, [latch.card], latch.latest):
                names.add(latch.name)
        for cordon in remembered.wiped:
            # Match by key alone, because a driver can overwrite a fault's taint with a later event
            # under the same key.
            taints = [taint for taint in cordon.taints if observed.spec.has_key(taint.key)]
            taint_times = [taint.time_added or times.FIRST for taint in taints]
            if taint_times and _is_over(repair, fleet, cordon.card, max(taint_times)):
                names.add(cordon.name)
    return names


def _is_over(repair: Repair, fleet: Fleet, card: Sequence[Selector], latest: datetime) -> bool:
    """Returns whether an ended repair has dealt with a card's fault that began at ``latest``.

    A fault that began while the card was being returned is a new one.
    """
    if repair.phase is Phase.RETURNED and latest > (repair.attempt.repaired_at or times.LAST):
        return False
    return card[0] in repair.selectors or bool(fleet.among(card) & fleet.among(repair.selectors))


def without_repair(observed: Observed, plan: Plan) -> Iterator[Latch]:
    """Yields the latches whose card has no open repair."""
    fleet = observed.fleet
    selectors = {item for repair in plan.repairs if repair.is_open for item in repair.selectors}
    held = fleet.among(selectors)
    for latch in plan.latched:
        if latch.card not in selectors and held.isdisjoint(fleet.among([latch.card])):
            yield latch


def of_vanished_cards(observed: Observed, plan: Plan) -> Iterator[Latch]:
    """Yields the latches whose card is not published, and has no repair of any policy."""
    in_repair = {item for r in observed.other_repairs if r.is_out for item in r.selectors}
    repairs = (*observed.policy.repairs, *observed.other_repairs)
    without_driver = {repair.node for repair in repairs if repair.stops_driver}
    for latch in without_repair(observed, plan):
        if latch.node in without_driver:
            continue
        if latch.node_deleted or latch.card in in_repair or observed.fleet.among([latch.card]):
            continue
        if any(item.has_names_of(latch.device) for item in observed.spec.selectors):
            yield latch


def to_cordon(observed: Observed, plan: Plan) -> tuple[Latch, ...]:
    """Returns the latches that need a cordon now. A latch must be in the stored status first."""
    if plan.dry_run or plan.mass_fault.holds:
        return ()
    stored = {latch.name for latch in observed.policy.latched}
    latched = dict.fromkeys((*without_repair(observed, plan), *_lost_while_out(plan)))
    return tuple(latch for latch in latched if latch.name in stored and not latch.maintenance_uid)


def _lost_while_out(plan: Plan) -> Iterator[Latch]:
    """Yields the latches that need a reboot while their card is in repair for another reason.

    After a restore without status, only their cordon shows that the node's driver must not be
    stopped.
    """
    boots = {
        (repair.selectors[0], repair.reboot.boot_id)
        for repair in plan.out
        if repair.reason is not Reason.NEEDS_REBOOT
    }
    for latch in plan.latched:
        if latch.needs is Remedy.REBOOT and (latch.card, latch.boot_id) in boots:
            yield latch


def without_source(observed: Observed, plan: Plan) -> Iterator[str]:
    """Yields a status message for each waiting fault that its source no longer reports."""
    reported = {item.device for item in observed.symptoms if not item.is_latched}
    for latch in without_repair(observed, plan):
        devices = observed.fleet.among([latch.card])
        if devices and devices.isdisjoint(reported):
            yield (
                f"{latch.device}: the source of its fault is gone, but the latch still counts; "
                f"{_how_to_dismiss(latch, observed.policy)}"
            )


def details(observed: Observed, plan: Plan) -> Iterator[str]:
    """Yields status messages about latches and cordons that need an admin's attention."""
    policy = observed.policy
    fleet = observed.fleet
    remembered = observed.latches
    if plan.latched and not latches.is_dismissal(policy.dismissed, observed.now):
        first = plan.latched[0]
        yield (
            f"{latches.DISMISSED}={shorten(policy.dismissed)} dismisses nothing; use a name "
            f"such as {first.name}, or a past time such as {times.text(first.since)}"
        )
    if remembered.unrecorded:
        more = counted(remembered.unrecorded, "further fault")
        yield f"{more} cannot be latched, since the limit is {len(remembered.items)}"
    awaiting_repair = {fault.target.selectors for fault in observed.faults}
    for latch in without_repair(observed, plan):
        if latch.holds not in awaiting_repair and not fleet.selected(fleet.among([latch.card])):
            yield (
                f"{latch.device}: has a fault, but is not published or not selected; "
                f"{_how_to_dismiss(latch, policy)}"
            )
    handled = {*plan.cordons_to_delete, *(latch.name for latch in plan.latched)}
    handled |= {cordon.name for cordon in remembered.wiped if any(cordon.symptoms(observed.spec))}
    for name in sorted(observed.maintenances.keys() - handled):
        data = observed.maintenances[name]
        if latches.cordon_kind(data) and label_of(data, POLICY_LABEL) == policy.name:
            yield (
                f"a card stays cordoned ({data['spec'].get('reason')}); to release it, "
                f"run: dra uncordon --name {name}"
            )


def _how_to_dismiss(latch: Latch, policy: Policy) -> str:
    return (
        f"to dismiss it, run: kubectl annotate --overwrite devicerepairpolicy {policy.name} "
        f"{latches.DISMISSED}={latch.name}"
    )
