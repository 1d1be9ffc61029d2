"""Interprets the status of a repair's pod: whether it ran, how it ended, and why."""

from __future__ import annotations

from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.errors import printable
from dra_core.model.health import HEALTHY, UNHEALTHY
from dra_core.repair import repair_pods
from dra_core.wire import JSON, reduced
from dra_core.wire.metadata import created_at
from dra_core.wire.pods import (
    container_states,
    has_condition,
    has_ended,
    is_deleting,
    phase_of,
    status_of,
)
from dra_operator.repair import sidecars

#: The most characters of a termination message that are kept.
_WORDS_MAX: Final = 300
#: The termination reasons that containerd and the kubelet give a container that never started, or
#: whose exit they missed.
_NO_RESULT: Final = ("StartError", "Unknown", "ContainerStatusUnknown")
#: The waiting reasons of a container that is starting normally.
STARTING: Final = ("", "ContainerCreating", "PodInitializing")
#: Seconds after its time limit and grace period at which a pod counts as hanging.
_HANGS_AFTER: Final = 30


def reported_fault(pod: JSON, claim: str) -> str | None:
    """Returns a message if the pod reports its device Unhealthy, "" if Healthy, or else None."""
    for item in reduced.health_reports(pod, UNHEALTHY):
        if item.claim == claim:
            return f"Unhealthy: {printable(item.message, 200)}".rstrip(": ")
    is_healthy = any(item.claim == claim for item in reduced.health_reports(pod, HEALTHY))
    return "" if is_healthy else None


def has_started(pod: JSON) -> bool:
    """Returns whether the pod has started, which includes init containers of a Pending pod."""
    states = container_states(pod)
    return phase_of(pod) != "Pending" or any(s.keys() & {"running", "terminated"} for s in states)


def is_running(pod: JSON) -> bool:
    states = container_states(pod)
    if has_ended(pod):
        return False
    return any("running" in state for state in states) if states else phase_of(pod) == "Running"


def startup_seconds(pod: JSON) -> float | None:
    """Returns how long its node took to start the first container, by the node's own clock."""
    states = (details for state in container_states(pod) for details in state.values())
    started = (item for item in states if item.get("reason") not in _NO_RESULT)
    starts = [item["startedAt"] for item in started if item.get("startedAt")]
    admitted = status_of(pod).get("startTime")
    if not (starts and admitted):
        return None
    return (min(map(times.parse, starts)) - times.parse(admitted)).total_seconds()


def is_disrupted(pod: JSON) -> bool:
    return is_deleting(pod) or has_condition(pod, "DisruptionTarget")


def has_failed_by_itself(pod: JSON) -> bool:
    """Returns whether a Failed pod failed in a container of the template, without being stopped."""
    end = _decisive_end(pod)
    if is_disrupted(pod) or status_of(pod).get("reason"):
        return False
    return end.get("reason") not in _NO_RESULT and end.get("isOwn", True)


def is_past_deadline(pod: JSON) -> bool:
    """Returns whether the kubelet has ended the pod at its time limit."""
    return status_of(pod).get("reason") == "DeadlineExceeded" and not is_disrupted(pod)


def killed_at(pod: JSON) -> datetime:
    """Returns the time by which the kubelet should have killed the pod for its time limit."""
    spec = pod["spec"]
    admitted = status_of(pod).get("startTime")
    since = max(created_at(pod), times.parse(admitted) if admitted else times.FIRST)
    limit = spec["activeDeadlineSeconds"] + spec.get("terminationGracePeriodSeconds", 0)
    return times.add_seconds(since, limit + _HANGS_AFTER)


def describe(pod: JSON) -> str:
    """Returns the pod's state as a phrase that follows its name, such as "is pending"."""
    if phase_of(pod) == "Failed":
        reason = status_of(pod).get("reason")
        text = f"failed: {reason or f'exit code {exit_code(pod) or 1}'}"
        if reason == "DeadlineExceeded":
            text = f"did not end within {pod['spec']['activeDeadlineSeconds']} s"
            text += sidecars.note_for(pod)
        return f"{text}: {last_words(pod)}".removesuffix(": ")
    if why := pending_reason(pod):
        return f"is pending: {why}"
    if phase_of(pod) == "Running":
        return f"runs{sidecars.note_for(pod)}"
    return "is pending"


def pending_reason(pod: JSON) -> str:
    if phase_of(pod) != "Pending":
        return ""
    waiting = (state["waiting"] for state in container_states(pod) if "waiting" in state)
    unmet = (c for c in status_of(pod).get("conditions", ()) if c["status"] == "False")
    reasons = [*(item.get("reason") for item in waiting), *(c.get("message") for c in unmet)]
    return str(next(filter(None, reasons), ""))


def exit_code(pod: JSON) -> int | None:
    code: int | None = _decisive_end(pod).get("exitCode")
    return code


def verdict_code(pod: JSON) -> int:
    """Returns the exit code that decides the pod's result, if a container of the template gave it.

    Returns 0 otherwise, or if the pod has a ``status.reason``, such as DeadlineExceeded.
    """
    end = _decisive_end(pod)
    was_stopped = bool(status_of(pod).get("reason"))
    return int(end["exitCode"]) if end.get("isOwn") and not was_stopped else 0


def last_words(pod: JSON) -> str:
    """Returns the end of the termination message, as one line of plain text."""
    message = _decisive_end(pod).get("message", "").rstrip()
    text = " ".join(printable(message[-_WORDS_MAX:], _WORDS_MAX * 4).split())
    return f"…{text}" if len(message) > _WORDS_MAX else text


def ended_between(pod: JSON, earliest: datetime, now: datetime) -> datetime:
    """Returns when the pod ended, clamped to the range because the node's clock may be wrong."""
    texts = filter(None, (end.get("finishedAt") for end in _ends(pod)))
    finished = max(map(times.parse, texts), default=now)
    return min(max(finished, earliest), now)


def _decisive_end(pod: JSON) -> JSON:
    """Returns the terminated container state that decides the pod's result, or {}.

    A failed container is preferred, then one from the PodTemplate over an injected one, and then
    the last in the pod's status.
    """
    ends = reversed(_ends(pod))
    return max(ends, key=lambda end: (end["exitCode"] != 0, end["isOwn"]), default={})


def _ends(pod: JSON) -> list[JSON]:
    """Returns the terminated container states, with ``isOwn`` true for those of the template."""
    from_template = {container["name"] for container in repair_pods.own_containers(pod)}
    return [
        item["state"]["terminated"] | {"isOwn": item.get("name") in from_template}
        for part in ("initContainerStatuses", "containerStatuses")
        for item in status_of(pod).get(part) or ()
        if "terminated" in item.get("state", {})
    ]
