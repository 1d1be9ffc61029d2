"""The sandbox's scheduler allocates the same devices as kube-scheduler 1.37.

Compares allocations, except times and share IDs, for random pools and claims on one node. All pools
are complete, since for kube-scheduler an incomplete pool prevents ``allocationMode: All``.
"""

from __future__ import annotations

import os
import random
import uuid
from typing import Any

import pytest

from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.results import allocation_of
from dra_core.allocation.allocator.search import search
from dra_core.allocation.reasons import Unschedulable
from dra_core.wire import claim_from_json, model_codecs, read
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.differential.random_claims import Case
from dra_testing.plugins.soak import FACTOR
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.soak]

CASES = 60 * FACTOR
UNSCHEDULABLE = "unschedulable"


def sandbox_allocation(case: Case, node: Any, claim: Any) -> Any:
    """The sandbox's allocation; None if the claim cannot be allocated."""
    devices = Devices()
    for item in case.slices:
        devices.slice_changed("ADDED", _kind("ResourceSlice", item))
    classes: Any = [read(_kind("DeviceClass", item)) for item in case.classes]
    found = claim_from_json(claim)
    by_name = {item.metadata.name: item for item in classes}
    try:
        chosen = search([found], by_name, node, devices)
    except Unschedulable:
        return None
    made = allocation_of(found, chosen, case.node, uuid.uuid4)
    return model_codecs.ALLOCATION.write(made)


def _kind(kind: str, item: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, **item}


def test_random_claims_get_the_same_allocations(control_plane: Cluster) -> None:
    """Create all objects before the first pod, since schedulers receive new slices with a delay."""
    api = control_plane.api
    harness = Harness(api)
    name = harness.node()
    node = api("GET", f"/api/v1/nodes/{name}")
    seed = os.environ["DRAGOMAN_SEED"]
    made = []
    for number in range(CASES):
        case = Case(random.Random(f"{seed}/{number}"), f"c{number}.{harness.driver}", name)
        for item in case.classes:
            api("POST", f"{RESOURCES}/deviceclasses", item)
        for item in case.slices:
            api("POST", f"{RESOURCES}/resourceslices", item)
        path = f"{RESOURCES}/namespaces/{harness.name}/resourceclaims"
        claim = api("POST", path, {"metadata": {"name": f"c{number}"}, "spec": case.spec})
        made.append((case, claim))
    # The Lease of the node is not renewed, so that the node gets taints after a while.
    anywhere = {
        "nodeSelector": {"kubernetes.io/hostname": name},
        "tolerations": [{"operator": "Exists"}],
    }
    allocated = 0
    for number, (case, claim) in enumerate(made):
        expected = sandbox_allocation(case, node, claim)
        entry = {"name": "devices", "resourceClaimName": f"c{number}"}
        harness.pod(f"p{number}", entry, **anywhere)
        found = wait_for("a decision", lambda: _decision(harness, number))  # noqa: B023
        text = f"seed {seed}, case {number}: {case.spec}\n{case.slices}\n{case.classes}"
        assert _comparable(found) == _comparable(expected), text
        allocated += expected is not None
        harness.delete_pod(f"p{number}")
    assert CASES // 4 < allocated < CASES


def _decision(harness: Harness, number: int) -> Any:
    status = harness.read("resourceclaims", f"c{number}").get("status", {})
    if "allocation" in status:
        return status["allocation"]
    conditions = harness.read("pods", f"p{number}")["status"].get("conditions", [])
    return UNSCHEDULABLE if any(item["status"] == "False" for item in conditions) else None


def _comparable(allocation: Any) -> Any:
    if allocation in (None, UNSCHEDULABLE):
        return None
    found = {name: item for name, item in allocation.items() if name != "allocationTimestamp"}
    results = [{**result, "shareID": "shareID" in result} for result in found["devices"]["results"]]
    return found | {"devices": found["devices"] | {"results": results}}
