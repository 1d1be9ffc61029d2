"""Finds the repairs and policies that wait for a person."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.lost_gpus import LostGpus
from dra_cli.doctor.view import View
from dra_cli.doctor.waiting_repairs import WaitingRepairs
from dra_core import times
from dra_core.cluster import repair_phases
from dra_core.cluster.snapshot import key_of
from dra_core.cluster.unapproved_cards import UnapprovedCards
from dra_core.control.maintenance import Selector
from dra_core.errors import listed
from dra_core.repair import repair_steps, repair_waits, waiting_cards
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, PolicyPhase
from dra_core.wire.pods import condition_of, status_of

_PHASES: Final[Mapping[str, Code]] = {
    PolicyPhase.BRAKING: Code.POLICY_BRAKING,
    PolicyPhase.HELD: Code.POLICY_HELD,
}
_CONDITIONS: Final = {"CardMoved": Code.CARD_MOVED, "ResetHangs": Code.RESET_HANGS}


def stopped(view: View) -> Iterator[Finding]:
    """Reports blocked policies, and repairs that wait, have failed, or lack a policy or card."""
    lost_gpus = LostGpus(view)
    waiting = WaitingRepairs(view.cluster)
    yield from _policies(view, lost_gpus)
    unpublished = {repair.name for repair in repair_phases.unpublished(view.cluster)}
    paused = repair_phases.paused_nodes(view.cluster)
    deleted_policies = {r.name: policy for r, policy in repair_phases.without_policy(view.cluster)}
    policies = view.cluster.objects.get("DeviceRepairPolicy", {}).values()
    unapproved = {card.repair for policy in policies for card in waiting_cards.of_policy(policy)}
    for repair in repair_phases.out_of_service(view.cluster):
        if repair.name in unapproved:
            continue  # see _policies
        is_driver_stopped = repair.restart.driver_pod_uid or repair.node in paused
        subject = f"DeviceRepair {repair.name}"
        if repair.name in deleted_policies:
            yield _without_policy(repair, deleted_policies[repair.name], lost_gpus)
        elif repair.phase is Phase.FAILED:
            state = "stays out, and is not published" if repair.name in unpublished else "stays out"
            text = f"{repair.title} {state}: {repair_steps.without_advice(repair.message)}"
            if repair.needs_person:
                text += f"; {repair.needs_person}"
            if delay := waiting.retry_delay(repair):
                text += f"; {delay}"
            advice = waiting.advice_for_retry(repair) or repair_waits.next_step(repair)
            if not repair.needs_reboot or repair_waits.is_broken(repair):
                advice = lost_gpus.before(advice, [repair.device, *repair.device_ids])
            yield Finding(Code.REPAIR_FAILED, subject, text, advice)
        elif wait := waiting.long_wait(repair):
            state = "is not published, and has" if repair.name in unpublished else "has"
            since = times.text(repair.since)
            text = f"{repair.title} {state} been in phase {repair.phase.value} since {since}"
            yield Finding(Code.REPAIR_STUCK, subject, f"{text}: {wait.cause}", wait.advice)
        elif repair.name in unpublished and not is_driver_stopped:
            text = f"{repair.title} is not published, in phase {repair.phase.value}"
            yield Finding(Code.CARD_UNPUBLISHED, subject, text)


def pauses(view: View) -> Iterator[Finding]:
    """Reports nodes on which a repair has stopped the driver and the monitors."""
    holders = repair_phases.holders(view.cluster)
    for node, name in repair_phases.paused_nodes(view.cluster).items():
        text = f"the driver and the monitors are paused for DeviceRepair {name}"
        if node in holders:
            text += f"; pod {'/'.join(key_of(holders[node]))} keeps them off"
        yield Finding(Code.NODE_PAUSED, f"node {node}", text)


def _without_policy(repair: Repair, policy: str, lost_gpus: LostGpus) -> Finding:
    text = (
        f"{repair.title} stays out in phase {repair.phase.value}, and its DeviceRepairPolicy "
        f"{policy} was not found: {repair_steps.without_advice(repair.message)}"
    )
    advice = (
        f"create the policy {policy} again; or mend the card, and return it untested: "
        f"kubectl delete devicemaintenance {repair.name}"
    )
    if repair.needs_reboot:
        advice = f"{repair_waits.reboot_advice(repair)}, and {advice}"
    else:
        advice = lost_gpus.before(advice, [repair.device, *repair.device_ids])
    code = Code.REPAIR_FAILED if repair.phase is Phase.FAILED else Code.POLICY_MISSING
    return Finding(code, f"DeviceRepair {repair.name}", text, advice)


def _claims_of_unapproved(view: View) -> dict[Selector, set[str]]:
    """Returns the claims that the repair of each waiting card would drain."""
    unapproved = UnapprovedCards(view.cluster)
    claims = defaultdict(set)
    for device in view.cluster.devices.allocated():
        if card := unapproved.of(device):
            claims[card.holds[0]].update(view.cluster.devices.claims(device))
    return claims


def _policies(view: View, lost_gpus: LostGpus) -> Iterator[Finding]:
    """Reports policies that hold back repairs, or that name a moved card or a hanging reset."""
    claims = _claims_of_unapproved(view)
    for (_, name), policy in view.cluster.objects.get("DeviceRepairPolicy", {}).items():
        subject = f"DeviceRepairPolicy {name}"
        status = status_of(policy)
        if code := _PHASES.get(status.get("phase", "")):
            yield Finding(code, subject, status.get("message", ""))
        for card in waiting_cards.of_policy(policy):
            what = "approval of its reboot" if card.repair else "approval"
            text = f"{card.device} waits for {what}: {card.why}"
            if users := claims.get(card.holds[0]):
                text += f"; it is in use by claim {listed(sorted(users))}"
            advice = f"preview it with --dry-run, and approve it: {card.command}"
            if not card.ends_boot:  # otherwise the approval leads to the reboot
                advice = lost_gpus.before(advice, [card.device])
            yield Finding(Code.REPAIR_UNAPPROVED, subject, text, advice)
        for kind, code in _CONDITIONS.items():
            for text in condition_of(policy, kind).get("message", "").splitlines():
                yield Finding(code, subject, text)
