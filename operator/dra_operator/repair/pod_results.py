"""Says what has become of the pod of a repair."""

from __future__ import annotations

from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.control import repair_pods
from dra_core.errors import printable
from dra_core.model.health import HEALTHY, UNHEALTHY
from dra_core.wire import JSON, reduced
from dra_core.wire.pods import container_states, phase_of, status_of

#: Characters of a pod's last words that are kept.
_WORDS_MAX: Final = 300


def reported_fault(pod: JSON, claim: str) -> str | None:
    """Returns "" if the pod's status calls its device Healthy, and None if it says nothing."""
    for item in reduced.health_reports(pod, UNHEALTHY):
        if item.claim == claim:
            return f"Unhealthy: {printable(item.message, 200)}".rstrip(": ")
    is_healthy = any(item.claim == claim for item in reduced.health_reports(pod, HEALTHY))
    return "" if is_healthy else None


def has_started(pod: JSON) -> bool:
    """The phase is still Pending while init containers run."""
    states = container_states(pod)
    return phase_of(pod) != "Pending" or any(s.keys() & {"running", "terminated"} for s in states)


def describe(pod: JSON) -> str:
    if phase_of(pod) == "Failed":
        reason = status_of(pod).get("reason")
        text = f"failed: {reason or f'exit code {exit_code(pod) or 1}'}"
        if reason == "DeadlineExceeded":
            text = f"did not end within {pod['spec']['activeDeadlineSeconds']} s"
        return f"{text}: {last_words(pod)}".removesuffix(": ")
    if why := pending_reason(pod):
        return f"is pending: {why}"
    return "runs" if phase_of(pod) == "Running" else "is pending"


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
    """Returns the exit code if it is the template's own word on the card, otherwise 0."""
    end = _decisive_end(pod)
    was_stopped = bool(status_of(pod).get("reason"))
    return int(end["exitCode"]) if end.get("isOwn") and not was_stopped else 0


def last_words(pod: JSON) -> str:
    """Returns the end of the termination message, as one line of plain text."""
    message = _decisive_end(pod).get("message", "").rstrip()
    text = " ".join(printable(message[-_WORDS_MAX:], _WORDS_MAX * 4).split())
    return f"…{text}" if len(message) > _WORDS_MAX else text


def finished_at(pod: JSON) -> datetime | None:
    texts = filter(None, (end.get("finishedAt") for end in _ends(pod)))
    return max(map(times.parse, texts), default=None)


def _decisive_end(pod: JSON) -> JSON:
    """A container that failed comes first, then one of the template, then the last."""
    ends = reversed(_ends(pod))
    return max(ends, key=lambda end: (end["exitCode"] != 0, end["isOwn"]), default={})


def _ends(pod: JSON) -> list[JSON]:
    own = {container["name"] for container in repair_pods.own_containers(pod)}
    return [
        item["state"]["terminated"] | {"isOwn": item.get("name") in own}
        for part in ("initContainerStatuses", "containerStatuses")
        for item in status_of(pod).get(part) or ()
        if "terminated" in item.get("state", {})
    ]
