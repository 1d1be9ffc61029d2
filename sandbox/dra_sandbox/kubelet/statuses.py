"""The status of a pod in each state, as a kubelet writes it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dra_sandbox.client import JSON, now
from dra_sandbox.kubelet.runtime import NOT_STARTED, Refusal

#: The exit code after SIGKILL. A kubelet also reports it for a container that never started.
_KILLED: Final = 137


def running(pod: JSON, node: str) -> JSON:
    time = now()
    true = ("PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready")
    before = (pod.get("status") or {}).get("containerStatuses") or ()
    restarts = {item["name"]: item["restartCount"] for item in before}

    def status(container: JSON) -> JSON:
        return {
            "name": container["name"],
            "image": container.get("image", ""),
            "imageID": "",
            "containerID": f"sandbox://{node}/{pod['metadata']['uid']}/{container['name']}",
            "ready": True,
            "started": True,
            "restartCount": restarts.get(container["name"], 0),
            "state": {"running": {"startedAt": time}},
        }

    ended = {"exitCode": 0, "reason": "Completed", "startedAt": time, "finishedAt": time}
    completed = {"started": False, "state": {"terminated": ended}}
    first = [
        status(container) | ({} if container.get("restartPolicy") == "Always" else completed)
        for container in pod["spec"].get("initContainers") or ()
    ]
    return {
        "phase": "Running",
        "startTime": time,
        "hostIP": "127.0.0.1",
        "podIP": "127.0.0.1",
        "podIPs": [{"ip": "127.0.0.1"}],
        "conditions": [
            {"type": kind, "status": "True", "lastTransitionTime": time} for kind in true
        ],
        "containerStatuses": [status(container) for container in pod["spec"]["containers"]],
        **({"initContainerStatuses": first} if first else {}),
    }


def finished(started: JSON, code: int) -> JSON:
    time = now()
    ended = {"exitCode": code, "reason": "Error" if code else "Completed", "finishedAt": time}
    stopped = {"ready": False, "started": False, "state": {"terminated": ended}}
    return {
        "phase": "Failed" if code else "Succeeded",
        "conditions": [
            {"type": kind, "status": "False", "lastTransitionTime": time}
            for kind in ("ContainersReady", "Ready")
        ],
        "containerStatuses": [item | stopped for item in started["containerStatuses"]],
    }


def killed(pod: JSON) -> JSON:
    """Returns the last status of a deleted pod, whose containers have ignored SIGTERM."""
    status = finished({"containerStatuses": []}, _KILLED)
    for field in ("containerStatuses", "initContainerStatuses"):
        if containers := pod["status"].get(field):
            status[field] = [_killed_container(container) for container in containers]
    return status


def _killed_container(container: JSON) -> JSON:
    state = container.get("state") or {}
    if "terminated" in state:
        return container
    terminated: JSON = {"exitCode": _KILLED, "reason": "ContainerStatusUnknown"}
    if "running" in state:
        terminated |= {**state["running"], "reason": "Error", "finishedAt": now()}
    return container | _stopped({"terminated": terminated})


def restarting(pod: JSON) -> JSON:
    waiting = {"ready": False, "started": False, "state": {"waiting": {"reason": "Unknown"}}}
    statuses = pod["status"].get("containerStatuses") or []
    return {
        "conditions": [
            {"type": kind, "status": "False", "lastTransitionTime": now()}
            for kind in ("ContainersReady", "Ready")
        ],
        "containerStatuses": [
            item | waiting | {"restartCount": item["restartCount"] + item["ready"]}
            for item in statuses
        ],
    }


def refused(pod: JSON, node: str, refusals: Mapping[str, Refusal]) -> JSON:
    """The runtime has refused these containers. After an init container, the rest keeps waiting."""
    status, time = running(pod, node), now()
    retries = pod["spec"].get("restartPolicy") != "Never"
    first, main = status.get("initContainerStatuses", []), status["containerStatuses"]
    initialized = True
    for item in (*first, *main):
        if not initialized:
            item.update(_stopped({"waiting": {"reason": "PodInitializing"}}))
        elif why := refusals.get(item["name"]):
            waiting = {"waiting": {"reason": why.reason, "message": why.message}}
            error = {"exitCode": 128, "reason": "StartError", "message": why.message}
            ended = {"terminated": error | {"finishedAt": time}}
            if why.reason != NOT_STARTED:
                item.update(_stopped(waiting))
            else:
                item.update(
                    _stopped(waiting) | {"lastState": ended} if retries else _stopped(ended)
                )
            initialized = item not in first
    deciding = main if initialized else [item for item in first if not item["ready"]][:1]
    if all("terminated" in item["state"] for item in deciding):
        status["phase"] = "Failed"
    elif not initialized or any("waiting" in i["state"] and "lastState" not in i for i in main):
        status["phase"] = "Pending"
    false = ("ContainersReady", "Ready", *(() if initialized else ("Initialized",)))
    for condition in status["conditions"]:
        condition["status"] = str(condition["type"] not in false)
    return status


def _stopped(state: JSON) -> JSON:
    return {"ready": False, "started": False, "state": state}
