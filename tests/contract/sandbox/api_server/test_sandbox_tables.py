"""The tables of the sandbox's API server are those of a real API server."""

from __future__ import annotations

from typing import Any

import pytest

from testcluster.api import Api
from testcluster.cluster import Cluster

JSON = dict[str, Any]

pytestmark = pytest.mark.control_plane

TABLE = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
PODS = "/api/v1/namespaces/default/pods"
DEVICES = "/apis/resource.k8s.io/v1"
EVENTS = "/api/v1/namespaces/default/events"
AGES = {"Age", "First Seen", "Last Seen"}

RUNNING = {"name": "main", "ready": True, "restartCount": 2, "state": {"running": {}}}
SIDECAR = {"name": "side", "image": "x", "restartPolicy": "Always"}
READY = [{"type": "Ready", "status": "True"}]


def ended(code: int, **more: Any) -> JSON:
    terminated = {"exitCode": code, **more}
    return {**RUNNING, "ready": False, "state": {"terminated": terminated}}


def waiting(reason: str, name: str = "main") -> JSON:
    return {**RUNNING, "name": name, "ready": False, "state": {"waiting": {"reason": reason}}}


def pod(**spec: Any) -> JSON:
    """No scheduler takes it: other tests leave ready nodes in the control plane."""
    containers = [{"name": "main", "image": "x"}]
    return {"spec": {"containers": containers, "schedulerName": "nobody", **spec}}


def ran(*containers: JSON, phase: str = "Running", **more: Any) -> JSON:
    return {"phase": phase, "containerStatuses": list(containers), **more}


INIT = {"initContainers": [{"name": "init", "image": "x"}, SIDECAR]}
DONE = {**ended(0), "name": "init"}
CASES: dict[str, tuple[str, JSON, JSON]] = {
    "new": (PODS, pod(), {}),
    "running": (PODS, pod(nodeName="n"), ran(RUNNING, podIP="10.0.0.1", conditions=READY)),
    "creating": (PODS, pod(nodeName="n"), ran(waiting("ContainerCreating"), phase="Pending")),
    "crashing": (PODS, pod(nodeName="n"), ran(waiting("CrashLoopBackOff"))),
    "completed": (PODS, pod(), ran(ended(0, reason="Completed"), phase="Succeeded")),
    "failed": (PODS, pod(), ran(ended(3), phase="Failed")),
    "killed": (PODS, pod(), ran(ended(137, signal=9), phase="Failed")),
    "evicted": (PODS, pod(), {"phase": "Failed", "reason": "Evicted"}),
    "gated": (PODS, pod(schedulingGates=[{"name": "e.x/gate"}]), {}),
    "init": (PODS, pod(**INIT), {"initContainerStatuses": [waiting("PodInitializing", "init")]}),
    "init-failed": (PODS, pod(**INIT), {"initContainerStatuses": [{**ended(1), "name": "init"}]}),
    "sidecar": (
        PODS,
        pod(**INIT),
        ran(RUNNING, initContainerStatuses=[DONE, {**RUNNING, "name": "side", "started": True}]),
    ),
    "gates": (PODS, pod(readinessGates=[{"conditionType": "Ready"}]), {"conditions": READY}),
    "node": ("/api/v1/nodes", {"spec": {"unschedulable": True}}, {"conditions": READY}),
    "namespace": ("/api/v1/namespaces", {}, {}),
    "event": (
        EVENTS,
        {
            "involvedObject": {"kind": "Pod", "name": "p", "namespace": "default"},
            "message": "text\n",
            "reason": "Why",
            "source": {"component": "c", "host": "h"},
            "type": "Normal",
        },
        {},
    ),
    "deployment": (
        "/apis/apps/v1/namespaces/default/deployments",
        {
            "spec": {
                "replicas": 0,
                "selector": {"matchLabels": {"b": "1", "a": "2"}},
                "template": {"metadata": {"labels": {"a": "2", "b": "1"}}, **pod()},
            }
        },
        {},
    ),
    "budget": (
        "/apis/policy/v1/namespaces/default/poddisruptionbudgets",
        {"spec": {"minAvailable": "50%", "selector": {}}},
        {},
    ),
    "lease": (
        "/apis/coordination.k8s.io/v1/namespaces/default/leases",
        {"spec": {"holderIdentity": "me"}},
        {},
    ),
    "claim": (
        f"{DEVICES}/namespaces/default/resourceclaims",
        {"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c"}}]}}},
        {},
    ),
    "class": (f"{DEVICES}/deviceclasses", {"spec": {}}, {}),
    "slice": (
        f"{DEVICES}/resourceslices",
        {
            "spec": {
                "driver": "d.x",
                "nodeName": "n",
                "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1},
            }
        },
        {},
    ),
}


def table(api: Api, name: str) -> list[tuple[str, int, Any]]:
    """Column, priority and text of each cell of a new object, without ages.

    Writes return tables, too, before a controller can change the object.
    """
    path, obj, status = CASES[name]
    made = {"metadata": {"name": f"table-{name}"}, **obj}
    answer = api.ok("POST", path, made, headers=TABLE)
    if status:
        where = f"{path}/table-{name}/status"
        answer = api.ok("PATCH", where, {"status": status}, patch="merge", headers=TABLE)
    [row] = answer["rows"]
    return [
        (column["name"], column["priority"], column["name"] in AGES or cell)
        for column, cell in zip(answer["columnDefinitions"], row["cells"], strict=True)
    ]


def test_tables_are_those_of_a_real_server(control_plane: Cluster, embedded_api: Api) -> None:
    real = control_plane.client
    try:
        expected = {name: table(real, name) for name in CASES}
        assert {name: table(embedded_api, name) for name in CASES} == expected
    finally:
        for name, (path, _, _) in CASES.items():
            real.call("DELETE", f"{path}/table-{name}", gracePeriodSeconds="0")
