"""Proposes the DeviceRepair for a manual reset or test of a card."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dra_cli.commands.repair.disruptions import Disruption
from dra_cli.commands.repair.proposals import Proposal, Request, new_name
from dra_cli.inputs import repair_targets
from dra_cli.inputs.repair_targets import Target
from dra_core import times
from dra_core.errors import InvalidValue, listed
from dra_core.repair import device_repair
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_states import Mode, Trigger
from dra_core.wire import JSON

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient


@dataclass(frozen=True, slots=True, kw_only=True)
class Flags:
    test_only: bool
    ignore_dry_run: bool


def proposal(
    client: ApiClient, target: Target, policies: Sequence[Policy], reason: str, flags: Flags
) -> Proposal:
    """Raises InvalidValue if the policy does not allow this repair, and ApiError."""
    if running := repair_targets.running_repair(client, target):
        is_test = running.mode is Mode.TEST_ONLY and running.may_start_repair
        if is_test and not flags.test_only:
            remark = "it only tests the card; for a reset, run this again afterwards"
            return Proposal(running.name, remarks=[remark])
        return Proposal(running.name)
    _check_policy(target, flags)
    disruption = Disruption.read(client, target.spec, target.devices)
    if disruption.pods and target.spec.dry_run:
        raise InvalidValue(
            f"the card is in use by {listed(disruption.pods)}, and a dry run evicts nobody; "
            "choose an unused card: dra devices --free"
        )
    losses = []
    if not flags.test_only and _may_be_late_approval(target, policies):
        losses.append(
            f"nothing waits for approval for {target.device}: its fault has gone, or was approved "
            "already, or it has none; this would start a manual reset"
        )
    name = new_name(target.device)
    return Proposal(
        name=name,
        requests=[Request(name, _spec(target, reason, flags))],
        question="Start a manual reset?" if losses else "Start the repair?",
        disruption=disruption,
        remarks=_about_restarts(client, target, flags),
        losses=losses,
    )


def _may_be_late_approval(target: Target, policies: Sequence[Policy]) -> bool:
    """Returns whether the user may have copied the command from a card that waited."""
    if target.spec.dry_run:
        return False
    is_under_approval = any(target.card.node in item.nodes_under_approval for item in policies)
    return target.spec.require_approval or is_under_approval


def _check_policy(target: Target, flags: Flags) -> None:
    """Raises InvalidValue if the policy does not allow a repair with these flags."""
    policy = f"DeviceRepairPolicy {target.policy.name}"
    if flags.test_only and not target.spec.test:
        raise InvalidValue(f"{policy} has no spec.test; add one, or use dra uncordon --name REPAIR")
    if target.spec.dry_run and not flags.ignore_dry_run:
        raise InvalidValue(
            f"{policy} is a dry run; to run its pods on this card anyway, add --ignore-dry-run"
        )


def _about_restarts(client: ApiClient, target: Target, flags: Flags) -> list[str]:
    node = target.card.node
    stopped = repair_targets.stopped_pods(
        client, target.policy, target.device.driver, node, only_driver=flags.test_only
    )
    if not stopped:
        return []
    when = "if the driver still taints the card, " if flags.test_only else ""
    return [f"{when}these pods on node {node} are restarted: {', '.join(stopped)}"]


def _spec(target: Target, reason: str, flags: Flags) -> JSON:
    card = target.card
    spec: JSON = {
        "policy": target.policy.name,
        "card": device_repair.card_of(target.device, card.node, card.uuid, card.address),
        "trigger": Trigger.MANUAL.value,
        "fault": {
            "message": reason or device_repair.BY_HAND,
            "time": times.text(datetime.now(UTC)),
        },
    }
    if flags.test_only:
        spec["testOnly"] = True
    if flags.ignore_dry_run:
        spec["ignoreDryRun"] = True
    return spec
