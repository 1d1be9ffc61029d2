"""Computes the columns that ``kubectl get pods`` shows."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from dra_core.wire.pods import has_condition, has_ended, is_deleting
from dra_sandbox.apiserver.pods import find_condition
from dra_sandbox.apiserver.schema import JSON

_NONE: Final = "<none>"


def condition(obj: JSON, kind: str) -> str | None:
    found = find_condition(_status(obj), kind)
    return None if found is None else str(found.get("status"))


def _status(pod: JSON) -> JSON:
    status: JSON = pod.get("status") or {}
    return status


def _ready(pod: JSON) -> str:
    """Returns the READY column of a pod. It counts sidecars, but no other init containers."""
    sidecars = _sidecars(pod)
    total = len(pod["spec"].get("containers") or ()) + len(sidecars)
    ready = sum(
        1
        for container in _container_statuses(pod, sidecars)
        if container.get("ready") and "running" in (container.get("state") or {})
    )
    return f"{ready}/{total}"


def _sidecars(pod: JSON) -> set[str]:
    return {
        container["name"]
        for container in pod["spec"].get("initContainers") or ()
        if container.get("restartPolicy") == "Always"
    }


def _container_statuses(pod: JSON, sidecars: set[str]) -> Iterator[JSON]:
    yield from _status(pod).get("containerStatuses") or ()
    for container in _status(pod).get("initContainerStatuses") or ():
        if container["name"] in sidecars:
            yield container


def _summary(pod: JSON) -> str:
    status = _status(pod)
    phase = str(status.get("phase") or "")
    if is_deleting(pod):
        if status.get("reason") == "NodeLost":
            return "Unknown"
        if not has_ended(pod):
            return "Terminating"
    reason = str(status.get("reason") or phase)
    for found in status.get("conditions") or ():
        if found.get("type") == "PodScheduled" and found.get("reason") == "SchedulingGated":
            reason = "SchedulingGated"
    return _initializing(pod) or _containers(pod, reason)


def _initializing(pod: JSON) -> str | None:
    if condition(pod, "Initialized") == "True":
        return None
    total = len(pod["spec"].get("initContainers") or ())
    for number, container in enumerate(_status(pod).get("initContainerStatuses") or ()):
        if not _blocks(pod, container):
            continue
        state = container.get("state") or {}
        terminated, waiting = state.get("terminated"), state.get("waiting") or {}
        if terminated is not None:
            return f"Init:{_termination(terminated)}"
        if waiting.get("reason") not in {None, "", "PodInitializing"}:
            return f"Init:{waiting['reason']}"
        return f"Init:{number}/{total}"
    return None


def _blocks(pod: JSON, container: JSON) -> bool:
    terminated = (container.get("state") or {}).get("terminated")
    if terminated is not None and not terminated.get("exitCode"):
        return False
    return not (container["name"] in _sidecars(pod) and container.get("started"))


def _containers(pod: JSON, reason: str) -> str:
    failed, running = "", False
    for container in reversed(_status(pod).get("containerStatuses") or ()):
        state = container.get("state") or {}
        terminated, waiting = state.get("terminated"), state.get("waiting") or {}
        if waiting.get("reason"):
            reason = waiting["reason"]
        elif terminated is not None:
            reason = _termination(terminated)
            failed = reason if terminated.get("exitCode") else failed
        elif container.get("ready") and "running" in state:
            running = True
    if reason != "Completed":
        return reason
    if running and has_condition(pod, "Ready"):
        return "Running"
    return failed or ("NotReady" if running else reason)


def _termination(terminated: JSON) -> str:
    if terminated.get("reason"):
        return str(terminated["reason"])
    if terminated.get("signal"):
        return f"Signal:{terminated['signal']}"
    return f"ExitCode:{terminated.get('exitCode', 0)}"


def _restarts(pod: JSON) -> str:
    """Returns the RESTARTS column. While the pod initializes, only init containers count."""
    containers = list(_container_statuses(pod, _sidecars(pod)))
    if _initializing(pod):
        started = _status(pod)["initContainerStatuses"]
        waiting = next(i for i, container in enumerate(started) if _blocks(pod, container))
        containers = started[: waiting + 1]
    return str(sum(int(container.get("restartCount") or 0) for container in containers))


def _gates(pod: JSON) -> str:
    gates = pod["spec"].get("readinessGates") or ()
    ready = sum(1 for gate in gates if condition(pod, gate["conditionType"]) == "True")
    return f"{ready}/{len(gates)}" if gates else _NONE


CELLS: Final[Mapping[str, Callable[[JSON], Any]]] = {
    "Ready": _ready,
    "Status": _summary,
    "Restarts": _restarts,
    "IP": lambda pod: _status(pod).get("podIP") or _NONE,
    "Node": lambda pod: pod["spec"].get("nodeName") or _NONE,
    "Nominated Node": lambda pod: _status(pod).get("nominatedNodeName") or _NONE,
    "Readiness Gates": _gates,
}
