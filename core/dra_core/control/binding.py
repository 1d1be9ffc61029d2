"""Binding conditions of allocated devices, which report that a device is attached to its node.

The scheduler binds a pod when all ``bindingConditions`` of its allocated devices are True
(KEP-5007). The conditions are in ``status.devices`` of the claim. The scheduler gives up when one
of the ``bindingFailureConditions`` is True, or after a timeout that starts at
``allocationTimestamp``.

The scheduler ignores the share ID when it looks up conditions. Therefore the operator attaches all
shares of a device in a claim together, and gives them the same conditions.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from dra_core import times
from dra_core.errors import InvalidValue, printable
from dra_core.model.claims import AllocationResult, Claim, ClaimReference, DeviceStatus
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition
from dra_core.model.reduced import ClaimInUse
from dra_core.names import DriverName

#: Syntax and limits of ``reason`` and ``message`` (metav1.Condition).
_REASON: Final = re.compile(r"[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", re.ASCII)
_REASON_MAX: Final = 1024
_MESSAGE_MAX: Final = 1024
#: The reason of a failure condition that keeps a pod from a tainted device.
TAINTED: Final = "NoExecuteTaint"
#: The reason of a binding condition while an earlier attachment of the device is being removed.
DETACHING: Final = "Detaching"


@dataclass(frozen=True, slots=True)
class AttachTarget:
    """One allocated device of a claim that the operator has to attach."""

    claim: ClaimReference
    device: DeviceId
    #: The share IDs of the device, or one None if the device is not shared.
    shares: tuple[str | None, ...]
    #: Binding conditions that this operator sets.
    binding_conditions: tuple[str, ...]
    #: Binding failure conditions that this operator sets.
    failure_conditions: tuple[str, ...] = ()
    #: Binding failure conditions that other components set.
    external_conditions: tuple[str, ...] = ()
    #: Empty if the allocation allows several nodes.
    node: str = ""
    allocated_at: datetime | None = None
    results: tuple[AllocationResult, ...] = ()

    @property
    def is_admin_only(self) -> bool:
        return all(result.admin_access for result in self.results)

    def same_allocation(self, other: AttachTarget) -> bool:

        def key(target: AttachTarget) -> tuple[object, ...]:
            return target.claim.uid, target.device, target.shares, target.node, target.allocated_at

        return key(self) == key(other)


class ConditionState(enum.Enum):
    """What the conditions in a claim's status say about one device."""

    PENDING = "pending"
    READY = "ready"
    FAILED = "failed"
    #: A failure condition that another component sets is True.
    FAILED_EXTERNALLY = "failed externally"
    #: Failed because of a taint. The scheduler may have bound a pod just before it saw that.
    REJECTED = "rejected"


_NOT_FAILED: Final = (ConditionState.PENDING, ConditionState.READY)


class Action(enum.Enum):
    """What the operator does next with a device; see :func:`next_action`."""

    ATTACH = "attach"
    #: A pod may be using the device, so keep it attached.
    KEEP = "keep"
    #: Taint the device, report the failure, then detach.
    FAIL = "fail"
    #: Report a failure without blaming the device, so that the pod gets other devices.
    REJECT = "reject"
    #: The failure is reported already: detach the device.
    ROLL_BACK = "roll back"
    #: Another component has reported a failure. Taint the device, unless it is attached for another
    #: claim, and wait until the claim is deallocated.
    WAIT = "wait"
    #: The device is no longer allocated: detach it.
    DETACH = "detach"


#: For each driver, the conditions that other components set instead of this operator.
ExternalConditions = Mapping[DriverName, frozenset[str]]


def attach_targets(
    claim: ClaimInUse, external_conditions: ExternalConditions
) -> dict[DeviceId, AttachTarget]:
    """Returns the devices of a claim that the operator has to attach.

    Leaves out devices whose binding conditions all belong to other components.
    """
    reference = ClaimReference(claim.namespace, claim.name, claim.uid)
    targets: dict[DeviceId, AttachTarget] = {}
    for result in claim.results:
        device = result.device_id
        external = external_conditions.get(result.driver)
        if external is None:
            continue
        conditions = tuple(c for c in result.binding_conditions if c not in external)
        if not conditions:
            continue
        if (existing := targets.get(device)) is not None:
            shares = tuple(dict.fromkeys((*existing.shares, result.share_id)))
            targets[device] = replace(existing, shares=shares, results=(*existing.results, result))
            continue
        failures = result.binding_failure_conditions
        targets[device] = AttachTarget(
            claim=reference,
            device=device,
            shares=(result.share_id,),
            binding_conditions=conditions,
            failure_conditions=tuple(c for c in failures if c not in external),
            external_conditions=tuple(c for c in failures if c in external),
            node=claim.node,
            allocated_at=claim.allocated_at,
            results=(result,),
        )
    return targets


def condition_state(target: AttachTarget, devices: Sequence[DeviceStatus]) -> ConditionState:
    """Returns what the claim's conditions say about the device. A failure takes precedence."""
    entries = [_conditions(target.device, share, devices) for share in target.shares]

    def is_true(name: str, entry: Mapping[str, Condition]) -> bool:
        return name in entry and entry[name].status == "True"

    for entry in entries:
        for name in target.failure_conditions:
            if is_true(name, entry):
                is_rejected = entry[name].reason == TAINTED
                return ConditionState.REJECTED if is_rejected else ConditionState.FAILED
    if any(is_true(name, entry) for entry in entries for name in target.external_conditions):
        return ConditionState.FAILED_EXTERNALLY
    if all(is_true(name, entry) for entry in entries for name in target.binding_conditions):
        return ConditionState.READY
    return ConditionState.PENDING


def waiting_reason(target: AttachTarget, devices: Sequence[DeviceStatus]) -> str:
    """Returns the reason that the operator has last reported for a device that waits, or ""."""
    conditions = _conditions(target.device, target.shares[0], devices)
    condition = conditions.get(target.binding_conditions[0])
    return condition.reason if condition else ""


def is_awaited(target: AttachTarget, devices: Sequence[DeviceStatus]) -> bool:
    """Whether the pod still waits for a binding condition, whoever has to set it."""
    conditions = tuple(name for result in target.results for name in result.binding_conditions)
    with_all_conditions = replace(target, binding_conditions=conditions)
    return condition_state(with_all_conditions, devices) is ConditionState.PENDING


def has_failure(claim: ClaimInUse) -> bool:
    """Whether a failure condition of any of the claim's devices is True."""
    for result in claim.results:
        for name, item in _conditions(result.device_id, result.share_id, claim.devices).items():
            if name in result.binding_failure_conditions and item.status == "True":
                return True
    return False


def awaited_drivers(claim: ClaimInUse) -> set[DriverName]:
    """Returns the drivers of the devices whose binding conditions the claim still waits for."""
    drivers = set()
    for result in claim.results:
        conditions = _conditions(result.device_id, result.share_id, claim.devices)
        for name in result.binding_conditions:
            if name not in conditions or conditions[name].status != "True":
                drivers.add(result.driver)
    if drivers and has_failure(claim):
        return set()
    return drivers


def next_action(
    target: AttachTarget | None,
    state: ConditionState,
    failed: bool,
    expired: bool,
    *,
    would_be_evicted: bool = False,
) -> Action:
    """Decides what the operator does next with a device that has binding conditions.

    ``target`` is None if the device is no longer allocated. ``failed`` means that the device cannot
    be attached, ``expired`` that the time limit for attaching it has passed.
    ``would_be_evicted`` means that the claim's pod is not bound yet, and a taint would evict it.
    """
    if target is None:
        return Action.DETACH
    if would_be_evicted and state in _NOT_FAILED and not failed:
        return Action.REJECT
    if state in (ConditionState.READY, ConditionState.REJECTED):
        return Action.KEEP  # a pod may be using it: only deallocation ends the attachment
    if state is ConditionState.FAILED:
        return Action.ROLL_BACK
    if state is ConditionState.FAILED_EXTERNALLY:
        return Action.WAIT
    return Action.FAIL if failed or expired else Action.ATTACH


def deadline(target: AttachTarget, seen: datetime, seconds: float) -> datetime:
    """Returns the time by which the device must be attached: ``seconds`` after its allocation.

    Without an ``allocationTimestamp``, counts from ``seen``, when the operator first saw the
    allocation.
    """
    return times.add_seconds(target.allocated_at or seen, seconds)


class ReportedState(enum.Enum):
    WAITING = "waiting"
    READY = "ready"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class StatusReport:
    """The progress of an attachment, to be written to the device's conditions."""

    state: ReportedState
    reason: str
    message: str = ""


def may_report(report: StatusReport, target: AttachTarget, devices: Sequence[DeviceStatus]) -> bool:
    """Returns whether the report may be written to the claim.

    Ready and failed are final, except that a NoExecute taint can fail a ready device.
    """
    if report.reason == TAINTED:
        return condition_state(target, devices) in _NOT_FAILED
    return condition_state(target, devices) is ConditionState.PENDING


def valid_reason(reason: object) -> str:
    text = printable(reason, _REASON_MAX)
    return text if _REASON.fullmatch(text) else "Unspecified"


def status_entries(
    target: AttachTarget, report: StatusReport, devices: Sequence[DeviceStatus], now: datetime
) -> tuple[DeviceStatus, ...]:
    """Returns the ``status.devices`` entries that report the state of an attachment.

    If attaching failed, the first failure condition becomes True. Without failure conditions, the
    binding conditions become False.
    """
    now = now.astimezone(UTC).replace(microsecond=0)
    ready = "True" if report.state is ReportedState.READY else "False"
    statuses = dict.fromkeys(target.binding_conditions, ready)
    if report.state is ReportedState.FAILED and target.failure_conditions:
        statuses = {target.failure_conditions[0]: "True"}
    entries = []
    for share in target.shares:
        existing = _conditions(target.device, share, devices)
        conditions = tuple(
            Condition(
                type=name,
                status=status,
                reason=valid_reason(report.reason),
                message=printable(report.message, _MESSAGE_MAX),
                last_transition_time=transition_time(existing.get(name), status, now),
            )
            for name, status in statuses.items()
        )
        entries.append(DeviceStatus(*target.device, share_id=share, conditions=conditions))
    return tuple(entries)


def transition_time(before: Condition | None, status: str, now: datetime) -> datetime:
    """Returns a condition's ``lastTransitionTime``: ``now``, unless its status is unchanged."""
    if before is None or before.status != status:
        return now
    return before.last_transition_time or now


def _conditions(
    device: DeviceId, share: str | None, devices: Sequence[DeviceStatus]
) -> dict[str, Condition]:
    for entry in devices:
        if (entry.driver, entry.pool, entry.device) == device and entry.share_id == share:
            return {condition.type: condition for condition in entry.conditions}
    return {}


def conditions_of(claim: Claim, result: AllocationResult) -> dict[str, Condition]:
    """Returns the conditions that the claim's status has for an allocated device, by type."""
    statuses = claim.status.devices if claim.status else ()
    return _conditions(result.device_id, result.share_id, statuses)


def binding_state(
    claim: Claim, result: AllocationResult
) -> tuple[tuple[str, ...], Condition | None]:
    """Returns the binding conditions of an allocated device that are not True yet.

    The second value is the device's first failure condition that is True, or None.
    """
    conditions = conditions_of(claim, result)
    true_conditions = {name: item for name, item in conditions.items() if item.status == "True"}
    pending = tuple(name for name in result.binding_conditions if name not in true_conditions)
    for name in result.binding_failure_conditions:
        if name in true_conditions:
            return pending, true_conditions[name]
    return pending, None


def condition_update(
    claim: Claim, device: DeviceId, condition: Condition, now: datetime
) -> tuple[DeviceStatus, ...]:
    """Returns the ``status.devices`` entries to write to set a device's binding condition.

    Returns no entries if the condition already has the wanted status. Raises InvalidValue if its
    type is in neither ``bindingConditions`` nor ``bindingFailureConditions`` of the device.
    """
    results = [r for r in claim.results or () if r.device_id == device]
    declared = {c for r in results for c in (*r.binding_conditions, *r.binding_failure_conditions)}
    if condition.type not in declared:
        raise InvalidValue(
            f"the allocation of claim {claim.reference} has no condition {condition.type!r} for "
            f"device {device}; its conditions: {', '.join(sorted(declared)) or 'none'}"
        )
    now = now.astimezone(UTC).replace(microsecond=0)
    devices = claim.status.devices if claim.status else ()
    reason = valid_reason(condition.reason)
    message = printable(condition.message, _MESSAGE_MAX)
    condition = replace(condition, reason=reason, message=message)
    entries = []
    unchanged = True
    for share in dict.fromkeys(r.share_id for r in results):
        existing = _conditions(device, share, devices).get(condition.type)
        unchanged = unchanged and existing is not None and existing.status == condition.status
        transitioned_at = transition_time(existing, condition.status, now)
        conditions = (replace(condition, last_transition_time=transitioned_at),)
        entries.append(DeviceStatus(*device, share_id=share, conditions=conditions))
    return () if unchanged else tuple(entries)
