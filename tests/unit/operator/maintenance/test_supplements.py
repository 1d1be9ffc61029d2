"""A supplement that selects the same device as its owner leaves that device's pods to it."""

import copy

import pytest

from dra_core.control.maintenance import KIND
from dra_operator.process.resources import MAINTENANCES
from dra_testing.operator.drain_simulation import DRIVER, Operator, Server

#: Changes to the owner, which names gpu-0, and whether the supplement then evicts its pod.
OWNERS = {
    "a drain": ({}, {}, False),
    "a cordon": ({"evict": False}, {}, False),
    "a dry run": ({"dryRun": True}, {}, True),
    "a refused drain": ({}, {"phase": "Refused"}, True),
    "a drain that has lost the name": ({"devices": [{"device": "other"}]}, {}, True),
}


def supplement(deadline, spec, status):
    """The simulated API server has only the supplement, so the owner itself does nothing."""
    server = Server(limit=5, deadline=deadline)
    server.allowed = 0 if deadline < 60 else 5
    for _ in range(2):
        server.add_device(pods=1, priority=0)
    owner = copy.deepcopy(server.data) | {"status": status}
    owner["metadata"] |= {"name": "owner", "uid": "owner-uid"}
    owner["spec"] |= {"devices": [{"driver": DRIVER, "pool": "node", "device": "gpu-0"}], **spec}
    server.data["metadata"]["ownerReferences"] = [KIND | {"name": "owner", "uid": "owner-uid"}]
    operator = Operator(server)
    operator.store.handle(MAINTENANCES, None, owner)
    operator.run(30)
    return server


@pytest.mark.parametrize(("spec", "status", "evicts"), OWNERS.values(), ids=OWNERS)
def test_it_taints_all_its_devices_and_evicts_only_for_its_own(spec, status, evicts):
    server = supplement(3600, spec, status)
    assert server.tainted("NoSchedule") == {"gpu-0", "gpu-1"}
    assert server.pods["gpu-1-0"].deleting
    assert bool(server.pods["gpu-0-0"].deleting) == evicts
    assert server.data["status"]["phase"] == "Draining"


def test_its_deadline_deletes_no_pod_of_its_owner():
    assert supplement(10, {}, {}).tainted("NoExecute") == {"gpu-1"}
