"""Adopts the repairs of an earlier release, an earlier policy of the same name, or a backup.

A *record* is the DeviceRepair object of a repair.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime

from dra_core.control.maintenance import POLICY_LABEL, Selector
from dra_core.repair import repair_steps
from dra_core.repair.device_repair import BOOT_LABEL, RETRY_LABEL, DeviceRepair, Outcome
from dra_core.repair.latches import cordon_kind
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_progress import Cause, Reboot, Repair, repair_name
from dra_core.repair.repair_states import Phase, Reason, Trigger
from dra_core.wire import JSON
from dra_core.wire.metadata import created_at, label_of
from dra_operator.repair import record_status
from dra_operator.repair.fleet import Fleet, pool_of
from dra_operator.repair.nodes import NodeState
from dra_operator.repair.observed import Observed


def repairs(observed: Observed) -> list[Repair]:
    """Returns the repairs in the policy's status, plus those rebuilt from their records.

    A record whose maintenance is missing is not adopted, so it causes no eviction.
    """
    policy = observed.policy
    by_name = {repair.name: repair for repair in policy.repairs}
    for name, record in observed.records.items():
        maintenance = observed.maintenances.get(name)
        if name in by_name or not maintenance or label_of(maintenance, POLICY_LABEL) != policy.name:
            continue
        if progress := record.progress:
            by_name[name] = replace(progress, waiting_since=None)
        elif not (record.is_request or record_status.is_settled(record)):
            by_name[name] = _restored(record, maintenance, observed.now)
    return [_completed(repair, observed) for repair in by_name.values()]


def _completed(repair: Repair, observed: Observed) -> Repair:
    """Fills in the fields that a restore has lost, or that an older format lacks."""
    maintenance = observed.maintenances.get(repair.name)
    if maintenance and repair.maintenance_uid:  # a restored maintenance has a new UID
        repair = replace(repair, maintenance_uid=maintenance["metadata"]["uid"])
    record = observed.records.get(repair.name)
    if record and record.is_of_node:  # an older format of the status lacks this flag
        repair = repair.with_fault(is_of_node=True)
    if repair.started_at:
        return repair
    repair = replace(repair, started_at=created_at(maintenance) if maintenance else repair.since)
    return _upgraded(repair, record)


def _upgraded(repair: Repair, record: DeviceRepair | None) -> Repair:
    """Converts a status entry without ``startedAt``.

    If the repair has a record, that can have the fields which the entry lacks.
    """
    if record and (progress := record.progress):
        repair = replace(
            repair.with_fault(trigger=progress.fault.trigger),
            mode=progress.mode,
            reason=progress.reason,
            reboot=progress.reboot,
            successor=progress.successor,
            replaced_by=progress.replaced_by,
        )
    if repair.is_open:  # such an entry can have the UUID of a replacement card
        repair = replace(repair, uuid=repair.selectors[0].uuid or repair.uuid)
    if repair.phase in (Phase.DRAINING, Phase.REPAIRING, Phase.RESTARTING):
        repair = repair.with_attempt(repaired_at=None)  # it was left from the previous attempt
    if repair.give_up_message:
        return replace(repair, reason=repair.reason or Reason.RELAPSE)
    if repair.phase is Phase.FAILED:
        return replace(repair, reason=repair.reason or Reason.UNKNOWN)
    return repair


def _restored(record: DeviceRepair, maintenance: JSON, now: datetime) -> Repair:
    """Rebuilds a repair from a record without status. Unless it was Failed, it starts over."""
    repair = replace(
        _of_spec(record, Phase.DRAINING, now),
        holds=tuple(map(Selector.read, maintenance["spec"]["devices"])),
        devices=(record.device.device,),
        maintenance_uid=maintenance["metadata"]["uid"],
        reboot=Reboot(
            boot_id=label_of(record.data, BOOT_LABEL),
            # Only the reason NeedsReboot shows that a reboot is still due. For any other reason
            # that is unknown, and the reboot is assumed to have happened.
            has_happened=record.reason != Reason.NEEDS_REBOOT.value,
            approved_boot_id=record.approved_boot_id,
        ),
    )
    if not record.reason and record.phase != Outcome.FAILED:
        return repair
    reason = next((item for item in Reason if item.value == record.reason), Reason.UNKNOWN)
    if label_of(record.data, RETRY_LABEL):
        return repair_steps.postpone(repair, "the repair was restored from a backup", now, reason)
    why = f"the repair was given up before a restore ({reason.value})"
    repair = replace(repair, reason=reason, give_up_message=why)
    return repair_steps.give_up(repair, why, now) if record.phase == Outcome.FAILED else repair


def inherited(observed: Observed, repairs: Iterable[Repair]) -> list[str]:
    """Returns the maintenances that an earlier policy of this name left without a record.

    Those of deleted nodes are left out.
    """
    policy = observed.policy
    names = set(_without_repair(policy, observed.maintenances))
    for name, node in nodes_of_unpublished(policy, observed.maintenances, observed.fleet).items():
        if observed.nodes.get(node, NodeState()).exists is False:
            names.remove(name)
    return sorted(names - {repair.name for repair in repairs})


def nodes_of_unpublished(
    policy: Policy, maintenances: Mapping[str, JSON], fleet: Fleet
) -> dict[str, str]:
    """Returns the node of each of the policy's orphaned maintenances whose pool is gone."""
    nodes = {}
    for name in _without_repair(policy, maintenances):
        selector = Selector.read(maintenances[name]["spec"]["devices"][0])
        if not fleet.cards(pool_of(selector)):
            # Pools are named after nodes.
            nodes[name] = selector.node or selector.pool.partition("/")[0]
    return nodes


def _without_repair(policy: Policy, maintenances: Mapping[str, JSON]) -> Iterator[str]:
    """Yields the policy's orphaned maintenances: those whose repair is not in its status."""
    for name in maintenances.keys() - {repair.name for repair in policy.repairs}:
        data = maintenances[name]
        is_own = label_of(data, POLICY_LABEL) == policy.name
        # The last condition skips the additional maintenances of a repair.
        if is_own and not cordon_kind(data) and name == repair_name(name):
            yield name


def returns(records: Iterable[DeviceRepair], oldest: datetime) -> Iterator[Repair]:
    """Yields the repairs that returned after ``oldest``, so that a new policy detects relapses."""
    for record in records:
        if record.completed_at and record.completed_at > oldest:
            repair = _of_spec(record, Phase.RETURNED, record.completed_at)
            message = record.status.get("message", "")
            repair = repair.with_attempt(repaired_at=repair.since)
            yield replace(repair, holds=(record.card,), message=message)


def _of_spec(record: DeviceRepair, phase: Phase, since: datetime) -> Repair:
    """Builds a repair in the given phase from the spec of its record."""
    is_fault = record.trigger is Trigger.FAULT
    return Repair(
        name=record.name,
        device=record.device,
        node=record.node,
        uuid=record.uuid,
        mode=record.mode,
        fault=Cause(
            text=record.fault,
            trigger=record.trigger,
            began_at=record.time if is_fault else None,
            from_pods=bool(record.spec.get("fault", {}).get("fromPods")),
            is_of_node=record.is_of_node,
            is_latched=is_fault,  # unknown by now, so assume that the fault is sticky
        ),
        started_at=record.time,
        phase=phase,
        since=since,
    )
