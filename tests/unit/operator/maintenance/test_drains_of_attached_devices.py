"""A drain waits for an attacher's hold, which says that a device is not detached yet."""

from dataclasses import replace

import pytest

from dra_core.control.maintenance import POLICY_LABEL
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.model.devices import DeviceId
from dra_operator.process.resources import CLAIMS, PODS
from dra_testing.operator.drain_simulation import DRIVER, T0, Operator, Server


def hold(server, name="gpu-0", *, is_hold=True):
    rule = taint_rule(TemporaryTaint(DeviceId(DRIVER, "node", name), T0, is_hold))
    server.rules["hold"] = replace(rule, metadata=replace(rule.metadata, uid="hold"))


def end_pods(server):
    server.remove_pods(list(server.pods.values()))


def phase(server):
    return server.data["status"]["phase"]


@pytest.fixture
def server():
    made = Server(limit=5, deadline=100_000)
    made.allowed = 5
    made.add_device(1, 0)
    return made


@pytest.mark.parametrize(("evict", "waiting"), [(True, "Draining"), (False, "Cordoned")])
def test_a_drain_is_done_only_after_the_detach(server, evict, waiting):
    server.data["spec"]["evict"] = evict
    operator = Operator(server)
    hold(server)
    operator.run(10)
    end_pods(server)
    operator.run(100)
    assert phase(server) == waiting
    message = f"waiting for the attacher to detach {DRIVER}/node/gpu-0"
    assert server.data["status"]["message"] == message
    del server.rules["hold"]
    operator.run(4)
    assert phase(server) == "Done"


def test_a_hold_that_the_watch_has_missed_counts(server):
    operator = Operator(server)
    operator.run(10)
    hold(server)
    end_pods(server)
    operator.sync(PODS, CLAIMS)
    operator.run(20, watching=False)
    assert phase(server) == "Draining"
    assert "gpu-0 is not detached yet" in server.data["status"]["message"]


def test_a_hold_that_is_deleted_and_returns_leaves_no_gap(server):
    operator = Operator(server)
    hold(server)
    end_pods(server)
    operator.run(10)
    del server.rules["hold"]
    operator.run(2)
    assert phase(server) == "Draining"


def test_a_drain_waits_again_once_its_attacher_is_back(server):
    operator = Operator(server)
    end_pods(server)
    operator.run(10)
    assert phase(server) == "Done"
    hold(server)
    operator.run(1)
    assert phase(server) == "Draining"


@pytest.mark.parametrize("case", ["a repair", "another device", "a failed attachment"])
def test_a_drain_does_not_wait_for(server, case):
    if case == "a repair":
        server.data["metadata"]["labels"] = {POLICY_LABEL: "policy"}
        server.data["spec"] |= {"devices": [{"device": "gpu-0"}], "evict": False}
    operator = Operator(server)
    name = "unpublished" if case == "another device" else "gpu-0"
    hold(server, name, is_hold=case != "a failed attachment")
    end_pods(server)
    operator.run(10)
    assert phase(server) == "Done"
