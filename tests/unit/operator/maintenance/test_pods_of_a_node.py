"""Which pods of a node hold up its drain, if no slice of that node has their device."""

from dataclasses import replace

import pytest

from dra_core.model.reduced import Pod, PodClaim
from dra_core.wire import reduced
from dra_operator.process.resources import SLICES
from dra_testing.objects import builders
from dra_testing.operator.drain_simulation import DRIVER, Operator, Server

ON_NODE = Pod("ns", "monday", "monday", (PodClaim("nightly"),), "node")
ELSEWHERE = replace(ON_NODE, name="tuesday", uid="tuesday", node="other")


def phase_of_drain(*pods, user, is_published):
    """Drains ``node``, while the claim of the pods has a device of the pool ``other``."""
    server = Server(limit=1, deadline=3600)
    server.data["spec"]["devices"] = [{"node": "node"}]
    server.devices.append("gpu-0")
    server.pods = {pod.uid: pod for pod in pods}
    result = builders.result(DRIVER, "other", "gpu-0")
    status = builders.allocated(result, pods={user.name: user.uid})
    claim = builders.claim("nightly", namespace="ns", uid="nightly", status=status)
    server.claim_objects["nightly"] = claim
    server.claims["nightly"] = reduced.claim(claim)
    server.returned.add("nightly")  # the simulation lets a drain end beside this claim
    operator = Operator(server)
    if is_published:
        other = builders.resource_slice("other", {"name": "gpu-0"}, driver=DRIVER, uid="other")
        operator.store.handle(SLICES, None, other)
    operator.run(10)
    return server.maintenance.status["phase"]


each_slice = pytest.mark.parametrize(
    "is_published", [True, False], ids=["published on another node", "not published"]
)


@each_slice
def test_a_finished_pod_whose_claim_is_allocated_elsewhere_does_not(is_published):
    finished = replace(ON_NODE, finished=True)
    assert phase_of_drain(finished, ELSEWHERE, user=ELSEWHERE, is_published=is_published) == "Done"


STILL_USING = {
    "running": ON_NODE,
    "terminating": replace(ON_NODE, deleting=True),
    "terminating, with its containers ended": replace(ON_NODE, deleting=True, finished=True),
    "its generated claim has lost its owner": replace(
        ON_NODE, claims=(PodClaim("nightly", generated=True),)
    ),
}


@each_slice
@pytest.mark.parametrize("case", STILL_USING)
def test_a_pod_that_still_uses_its_device_does(case, is_published):
    pod = STILL_USING[case]
    assert phase_of_drain(pod, user=pod, is_published=is_published) == "Pending"


def test_a_running_pod_whose_claim_was_taken_from_it_does():
    assert phase_of_drain(ON_NODE, ELSEWHERE, user=ELSEWHERE, is_published=True) == "Pending"
