"""A repair says so if an injected sidecar keeps its pod from ending."""

import pytest

from dra_testing.repair.repair_simulation import RepairSimulation

NOTE = "the injected container mesh-proxy can keep it from ending"


def message(cluster):
    return cluster.status["repairs"][0]["message"]


@pytest.mark.parametrize("ended_by", ["kubelet", "operator"])
@pytest.mark.parametrize("has_finished", [True, False])
def test_the_sidecar_is_named_once_the_reset_itself_has_finished(ended_by, has_finished):
    cluster = RepairSimulation(1, attempts=1)
    cluster.fail("gpu-0-0")
    cluster.run(12, lambda _: None)
    (pod,) = cluster.jobs.values()
    reset = {"name": pod["spec"]["containers"][0]["name"], "state": {"running": {}}}
    if has_finished:
        reset["state"] = {"terminated": {"exitCode": 0}}
    statuses = [reset, {"name": "mesh-proxy", "state": {"running": {}}}]
    pod["spec"]["containers"].append({"name": "mesh-proxy"})
    pod["status"] = {"phase": "Running", "containerStatuses": statuses}
    cluster.run(5, lambda _: None)
    assert (NOTE in message(cluster)) is has_finished

    if ended_by == "kubelet":
        pod["status"] |= {"phase": "Failed", "reason": "DeadlineExceeded"}
        for status in statuses:
            if "running" in status["state"]:
                status["state"] = {"terminated": {"exitCode": 137}}
    cluster.run(40, lambda _: None)
    assert "did not end within 20 s" in message(cluster)
    assert (NOTE in message(cluster)) is has_finished
