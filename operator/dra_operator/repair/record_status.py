"""Computes the status and the labels of a DeviceRepair, the *record* of a repair."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.formats import is_label_value
from dra_core.repair import device_repair, repair_pods, repair_steps, repair_waits
from dra_core.repair.device_repair import DeviceRepair, Outcome, State
from dra_core.repair.repair_pods import Role
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, Reason
from dra_core.wire import JSON
from dra_core.wire.metadata import created_at, next_condition
from dra_core.wire.pods import condition_of, phase_of
from dra_operator.maintenance.status import EVICTED_MAX
from dra_operator.repair import pod_results
from dra_service.kube.events import truncate

#: The most pods that are listed for one attempt, whose retries can go on for weeks.
_RUNS_MAX: Final = 20


class Ending(enum.StrEnum):
    """Why a repair has ended without reaching the phase Returned."""

    CALLED_OFF = "CalledOff"
    LEFT_ALONE = "LeftAlone"
    MAINTENANCE_DELETED = "MaintenanceDeleted"
    NODE_DELETED = "NodeDeleted"
    REPLACED = "Replaced"
    TAKEN_OVER = "TakenOver"


@dataclass(frozen=True, slots=True)
class Report:
    """The facts from which the status of a DeviceRepair is built."""

    phase: str
    message: str
    reason: str = ""
    #: The repair's state, as long as it keeps its card out of service.
    progress: Repair | None = None
    #: Whether the card is out of service, for the condition OutOfService.
    holds_card: bool = False
    #: Why the policy does not advance the repair, for the condition Paused.
    paused_message: str = ""
    ending: Ending | None = None
    ending_message: str = ""
    started_at: datetime | None = None
    #: When the phase began, if that was not now.
    since: datetime | None = None
    #: The card as the operator has found it, in the form of ``spec.card``.
    card: JSON = field(default_factory=dict)


def ending_of(repair: Repair) -> tuple[Ending, str]:
    """Returns the reason and the message for a repair that ends before it is Returned."""
    if repair.called_off:
        return Ending.CALLED_OFF, "called off, since the fault went before any eviction"
    if repair.node_deleted:
        return Ending.NODE_DELETED, f"node {repair.node} was deleted"
    if repair.successor and repair.replaced_by:
        return Ending.REPLACED, f"replaced by {repair.replaced_by}; see {repair.successor}"
    if repair.successor:
        return Ending.TAKEN_OVER, f"{repair.successor} has taken over the card"
    if not repair.maintenance_uid:
        return Ending.LEFT_ALONE, "left alone, since another DeviceMaintenance has it"
    return Ending.MAINTENANCE_DELETED, f"DeviceMaintenance {repair.name} was deleted"


def of_repair(repair: Repair, paused_message: str = "") -> Report:
    """Returns the report for a repair from its current state."""
    is_failed = repair.phase is Phase.FAILED
    has_verdict = is_failed or repair.give_up_message
    return Report(
        phase=repair.phase.value,
        message=repair.message,
        reason=repair.reason.value if repair.reason and has_verdict else "",
        progress=repair if repair.is_open else None,
        holds_card=repair.is_open,
        paused_message=paused_message if repair.is_open and not is_failed else "",
        started_at=repair.started_at,
        since=repair.since,
        card=device_repair.card_of_repair(repair),
    )


def of_ended(record: DeviceRepair) -> Report:
    """Returns the final report for a DeviceRepair whose repair and maintenance are gone."""
    repair = record.progress
    ending = Ending.MAINTENANCE_DELETED
    text = f"DeviceMaintenance {record.name} does not exist"
    if repair:
        ending, text = ending_of(repair)
    # In the phase Returning, the repair deletes its maintenance itself.
    if repair and repair.phase is Phase.RETURNING and ending is Ending.MAINTENANCE_DELETED:
        return Report(Outcome.RETURNED, "back in service")
    report = Report(Outcome.CANCELLED, text, ending, ending=ending, ending_message=text)
    if record.phase == Outcome.FAILED or record.reason:
        why = repair_steps.without_advice(record.status.get("message", ""))
        message = f"{why}; then: {text}" if why else text
        return replace(report, phase=Outcome.FAILED, reason=record.reason, message=message)
    return report


def status(
    record: DeviceRepair,
    report: Report,
    maintenances: Iterable[JSON],
    pods: Mapping[str, JSON] | None,
    now: datetime,
) -> JSON:
    """Returns the new status of a DeviceRepair.

    The maintenances and pods are those of the repair. ``pods`` is None if they are unknown.
    """
    before = record.status
    started = report.started_at and times.text(report.started_at)
    completed = _completion_time(before, report, now)
    evicted = {item["uid"]: item for item in before.get("evictedPods", ())}
    for data in maintenances:
        evicted |= {item["uid"]: item for item in data.get("status", {}).get("evictedPods", ())}
    attempts = before.get("attempts", [])
    found = {key: value for key, value in report.card.items() if key not in record.spec["card"]}
    fields = {
        "phase": str(report.phase),
        "reason": str(report.reason),
        "message": truncate(report.message),
        "card": found or before.get("card"),
        "startTime": before.get("startTime") or started,
        "completionTime": completed,
        "attempts": attempts if pods is None else _attempts(attempts, pods),
        "evictedPods": list(evicted.values())[:EVICTED_MAX],
        "progress": report.progress and report.progress.to_json(),
        "conditions": _conditions(before, report, now, is_finished=bool(completed)),
    }
    return {name: value for name, value in fields.items() if value}


def _completion_time(before: JSON, report: Report, now: datetime) -> str:
    """Returns ``completionTime``, or "" if unfinished. It stays until the phase changes."""
    if before.get("phase") == report.phase and before.get("completionTime"):
        return str(before["completionTime"])
    if report.progress:
        is_finished = repair_waits.is_finished(report.progress)
    else:
        is_finished = report.phase in tuple(Outcome)
    return times.text(report.since or now) if is_finished else ""


def _describe_wait(repair: Repair | None) -> str:
    awaited = repair_waits.waits_for(repair) if repair else None
    if repair is None or awaited is None:
        return ""
    return f"waits for {awaited}: {repair.needs_person}".removesuffix(": ")


def _conditions(before: JSON, report: Report, now: datetime, *, is_finished: bool) -> list[JSON]:
    def condition(kind: str, is_true: bool, reason: str | None = "", message: str = "") -> JSON:
        why = str(reason or report.phase)
        return next_condition(before, kind, now, is_true=is_true, reason=why, message=message)

    paused = truncate(report.paused_message)
    return [
        condition("Finished", is_finished, message=_describe_wait(report.progress)),
        condition("Returned", report.phase == Outcome.RETURNED, report.reason),
        condition("OutOfService", report.holds_card, report.ending, report.ending_message),
        condition("Paused", bool(paused), "PolicyInactive" if paused else "", paused),
    ]


def _attempts(before: Iterable[JSON], pods: Mapping[str, JSON]) -> list[JSON]:
    """Merges the current pods into ``status.attempts``, which also keeps deleted pods."""
    runs: dict[int, dict[str, JSON]] = {}
    for attempt in before:
        for run in attempt["pods"]:
            # The next loop overwrites this entry if the pod still exists.
            has_vanished = run["result"] in ("Pending", "Running")
            kept = run | {"result": "Deleted"} if has_vanished else run
            runs.setdefault(attempt["number"], {})[run["name"]] = kept
    for pod in sorted(pods.values(), key=created_at):
        number = repair_pods.variable(pod, "REPAIR_ATTEMPT")
        if number.isdecimal():  # gate and holder pods belong to no attempt
            runs.setdefault(int(number), {})[pod["metadata"]["name"]] = _run(pod)
    return [{"number": number, "pods": _latest(runs[number].values())} for number in sorted(runs)]


def _latest(runs: Iterable[JSON]) -> list[JSON]:
    return sorted(runs, key=lambda run: str(run.get("startTime")))[-_RUNS_MAX:]


def _run(pod: JSON) -> JSON:
    """Returns the entry for one pod in ``status.attempts``."""
    role = repair_pods.role_of(pod)
    run: JSON = {
        "name": pod["metadata"]["name"],
        "role": str(role),
        "startTime": times.text(created_at(pod)),
        "result": phase_of(pod),
    }
    if role == Role.PROBE and phase_of(pod) == "Failed":  # a probe is killed after use
        return run | {"result": "Deleted"}
    if (code := pod_results.exit_code(pod)) is not None:
        run["exitCode"] = code
    message = pod_results.last_words(pod) or pod_results.pending_reason(pod)
    if not message:
        message = pod.get("status", {}).get("message")
    if message:
        run["message"] = truncate(message)
    return run


def is_settled(record: DeviceRepair) -> bool:
    """Returns whether the status says that the repair is over, and holds no card."""
    holds_card = condition_of(record.data, "OutOfService").get("status") != "False"
    return record.phase in tuple(Outcome) and not holds_card


def labels(record: DeviceRepair) -> dict[str, str]:
    """Returns the labels that a DeviceRepair should have. An empty value removes the label."""
    state = State.OPEN
    if is_settled(record):
        ending = condition_of(record.data, "OutOfService").get("reason")
        is_gone = ending in (Ending.REPLACED, Ending.NODE_DELETED)
        state = State.CARD_GONE if is_gone else State.CLOSED
    progress = record.progress
    derived = device_repair.labels_of(record.spec | {"card": record.found_card})
    return derived | {
        device_repair.RETRY_LABEL: "true" if progress and progress.is_postponed else "",
        device_repair.STATE_LABEL: state.value,
        device_repair.OUTCOME_LABEL: record.phase if record.phase in tuple(Outcome) else "",
        device_repair.REASON_LABEL: record.reason,
        device_repair.BOOT_LABEL: _boot_id_label(progress),
    }


def _boot_id_label(repair: Repair | None) -> str:
    """Returns the value of the ``boot-id`` label, or "" if there is to be none.

    A boot ID that is no valid label value is left out, since a shortened one would look like a
    reboot.
    """
    if repair and repair.reason is Reason.NEEDS_REBOOT and is_label_value(repair.reboot.boot_id):
        return repair.reboot.boot_id
    return ""
