"""A device fits a claim exactly if it does for ``structured.NewAllocator`` of Kubernetes 1.37.2.

That allocator runs in the Go program of ``tests/oracle``. ``make soak`` draws new pairs;
``DRAGOMAN_SEED`` repeats an earlier run.

Two differences are known and not among the pairs. The allocator uses an old generation of a pool if
the node sees all slices of that generation and none of a newer one. And without the feature gate
DRAPartitionableDevices it does not check whether the counters of a pool exist.
"""

from __future__ import annotations

import os
import random
import sys
from typing import Any, Final

import pytest

from dra_core import wire
from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.search import search
from dra_core.allocation.explaining.explanation import explain_claims
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.reasons import Code, Unschedulable
from dra_core.wire import claim_from_json
from dra_testing.cel.go_oracle import Oracle
from dra_testing.differential.allocation_pairs import ALWAYS, FEATURES, GATES, NODE, Pair, pairs
from dra_testing.differential.random_claims import Case
from dra_testing.plugins.soak import FACTOR

pytestmark = [pytest.mark.go, pytest.mark.soak]

COUNT: Final = 600 * FACTOR
SEED: Final = int(os.environ.get("DRAGOMAN_SEED") or random.SystemRandom().randrange(10**6))
#: Of the pairs, each feature is in at least so many, and at least so many of these have each
#: outcome. In small runs an outcome can be missing by chance.
SHARE, OUTCOME = (0.05, 0.1) if COUNT >= 5000 else (0.03, 0.0)


def objects(kind: str, items: list[Any]) -> list[Any]:
    return [{"apiVersion": "resource.k8s.io/v1", "kind": kind, **item} for item in items]


def published(cluster: dict[str, Any], devices: Devices) -> Devices:
    for item in objects("ResourceSlice", cluster["slices"]):
        devices.slice_changed("ADDED", item)
    return devices


def our_answers(pair: Pair) -> tuple[bool, bool]:
    """Whether the search finds a device, and whether ``dra explain`` says that one fits."""
    cluster = pair.cluster()
    devices = published(cluster, Devices(frozenset(pair.off)))
    for claim in cluster["allocated"]:
        devices.set_allocation(claim["metadata"]["name"], claim["status"]["allocation"])
    classes: Any = {"gpu": wire.read(objects("DeviceClass", cluster["classes"])[0])}
    context = SchedulingContext(devices, classes, {NODE: cluster["node"]}, {})
    claims = [claim_from_json(item) for item in cluster["claims"]]
    found = context.find_node(claims, context.nodes.values())
    explained = explain_claims(claims, context)
    return found.node == NODE, [finding.code for finding in explained] == [Code.FITS]


def mix(asked: list[Pair], fits: list[bool]) -> dict[str, tuple[float, float]]:
    """For each feature its share of the pairs, and the share of these that fit."""
    found = {}
    for name in FEATURES:
        outcomes = [one for pair, one in zip(asked, fits, strict=True) if name in pair.features]
        found[name] = len(outcomes) / len(asked), sum(outcomes) / max(len(outcomes), 1)
    return found


@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
def test_a_device_fits_as_kubernetes_says(oracle: Oracle, seed: int) -> None:
    asked = list(pairs(seed, COUNT))
    answers = oracle.ask({"cluster": pair.cluster()} for pair in asked)
    assert all(answer.keys() & {"fits", "allocationError"} for answer in answers)
    fits = [answer.get("fits", False) for answer in answers]
    different = [
        (answer, pair.cluster())
        for pair, answer, theirs in zip(asked, answers, fits, strict=True)
        if our_answers(pair) != (theirs, theirs)
    ]
    shares = mix(asked, fits)
    sys.stdout.write(f"DRAGOMAN_SEED={seed}: {sum(fits)} of {COUNT} pairs fit\n")
    for name, (share, fitting) in shares.items():
        sys.stdout.write(f"{name:22}in {share:5.1%}, of which {fitting:5.1%} fit\n")
    assert not different, f"{len(different)} differ, the first: {different[0]}"
    for share, fitting in shares.values():
        assert share >= SHARE
        assert OUTCOME <= fitting <= 1 - OUTCOME


@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
def test_a_claim_gets_the_devices_that_kubernetes_chooses(oracle: Oracle, seed: int) -> None:
    """Several requests, with alternatives and constraints, for pools of several devices."""
    node = {"metadata": {"name": NODE, "labels": {"kubernetes.io/hostname": NODE}}}
    cases = [Case(random.Random(f"{seed}/{i}"), f"c{i}.example.com", NODE) for i in range(COUNT)]
    claim = {"metadata": {"name": "c", "namespace": "default", "uid": "c"}}
    asked = [
        {
            "node": node,
            "slices": case.slices,
            "classes": case.classes,
            "claims": [{**claim, "spec": case.spec}],
            "features": dict.fromkeys([*GATES.values(), *ALWAYS], True),
        }
        for case in cases
    ]
    fitting = 0
    for cluster, answer in zip(asked, oracle.ask({"cluster": c} for c in asked), strict=True):
        allocations = answer.get("allocations") or [{"devices": {"results": []}}]
        theirs = [(r["request"], r["device"]) for r in allocations[0]["devices"]["results"]]
        assert chosen(cluster) == theirs, f"DRAGOMAN_SEED={seed}: {answer}\n{cluster}"
        fitting += bool(theirs)
    assert COUNT // 4 < fitting < COUNT // 2


def chosen(cluster: dict[str, Any]) -> list[tuple[str, str]]:
    """Requests and devices; empty if the claim cannot be allocated."""
    devices = published(cluster, Devices())
    found: list[Any] = [wire.read(item) for item in objects("DeviceClass", cluster["classes"])]
    classes = {item.metadata.name: item for item in found}
    claims = [claim_from_json(item) for item in cluster["claims"]]
    try:
        choices = search(claims, classes, cluster["node"], devices)
    except Unschedulable:
        return []
    return [(option.name, str(device.id.device)) for option, device in choices]
