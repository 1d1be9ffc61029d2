"""Offline verdicts on ResourceSlices equal those of API servers 1.37.2, 1.36.3, gates on and off.

Long runs take fresh seeds; a failure prints the seed and the change that made the object, and
``DRAGOMAN_SEED=…`` runs the same objects again.
"""

from __future__ import annotations

import collections
import copy
import json
import math
import os
import re
import secrets
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import pytest

from dra_core.schema.servers import Server
from dra_core.validation.gates import drop_disabled
from dra_core.validation.problems import ErrorType, Problem
from dra_core.validation.slices import KIND, validate_create, validate_update
from dra_testing.differential import slice_objects
from dra_testing.differential.server_validation import (
    OLDER,
    PANIC,
    VERSIONS,
    ApiServer,
    Verdict,
    difference,
    nodes,
    path_of,
    update_verdict,
)
from dra_testing.plugins.soak import FACTOR
from dra_testing.plugins.suites import on_version
from testcluster import start
from testcluster.cluster import Cluster
from testcluster.fixtures import unique_name
from testcluster.progress import Progress
from testcluster.record import Options

pytestmark = pytest.mark.control_plane

JSON = dict[str, Any]
SERVERS = tuple(
    on_version(v, f"{v}-{g}")
    for v in VERSIONS
    for g in (("all", "off") if OLDER else ("on", "off", "less"))
)
#: ``off`` are the default gates, ``less`` has those off, too.
GATES = {
    "all": "all",
    "off": "none",
    "less": "none,DRADeviceTaints=false,DRADeviceTaintRules=false,DRAPartitionableDevices=false,"
    "DRAConsumableCapacity=false,DRADeviceBindingConditions=false",
}
CREATES = 150 * FACTOR
UPDATES = CREATES * 2 // 5
SEED = os.environ.get("DRAGOMAN_SEED") or secrets.token_hex(4)
LISTS, PARTITIONS = "DRAListTypeAttributes", "DRAPartitionableDevices"
NO_CONTROLLERS = ("kube-scheduler", "kube-controller-manager")
#: Messages of admission, which follows validation: the object is valid, but its node is unknown or
#: does not support nodeAllocatableResources.
ADMISSION = re.compile(r"is forbidden: (node|device) \"|failed to create node selector")


@pytest.fixture(scope="module", params=SERVERS)
def api(request: pytest.FixtureRequest) -> Iterator[ApiServer]:
    version, gates = request.param.rsplit("-", 1)
    if gates == "on":
        name = {"1.37.2": "control_plane", "1.36.3": "control_plane_136"}[version]
        with (
            ApiServer(request.getfixturevalue(name)) as api,
            nodes(api.cluster, *slice_objects.NODES),
        ):
            yield api
        return
    cluster = _without_gates(version, GATES[gates])
    try:
        with ApiServer(cluster) as api:
            yield api
    finally:
        start.down(cluster.name, Progress())


def _without_gates(version: str, gates: str) -> Cluster:
    options = Options(name=unique_name("v"), version=version, gates=gates, without=NO_CONTROLLERS)
    return start.up(options, Progress(), owner=os.getpid())


@dataclass(frozen=True)
class Ours:
    """The offline verdict, with the stored spec of a valid object."""

    problems: list[Problem]
    spec: JSON | None = None


def offline(new: JSON, old: JSON | None, server: Server) -> Ours:
    problems = validate_update(new, old, server) if old else validate_create(new, server)
    return Ours(problems, None if problems else drop_disabled(KIND, new, old, server)["spec"])


def compared(ours: Ours, verdict: Verdict, old: JSON | None = None) -> str:
    """The difference between the two verdicts; empty if there is none."""
    if verdict.status in {400, 403} and ADMISSION.search(verdict.message):
        return "\n".join(map(str, ours.problems))
    undecodable = any(p.type is ErrorType.TYPE_INVALID for p in ours.problems)
    if undecodable or verdict.status == 400:
        equal = undecodable and verdict.status == 400
        return "" if equal else f"offline: {ours.problems}; server: {verdict.message}"
    if verdict.status == PANIC:  # 1.36, for a step of 0 or of more than 64 bits
        return "" if ours.problems else "the server panicked, offline validation found no problem"
    text = difference(ours.problems, verdict, old)
    if text or verdict.stored is None:
        return text
    assert ours.spec is not None
    stored = _undated(verdict.stored["spec"], ours.spec)
    if stored == _serialized(ours.spec):
        return ""
    return f"stored  {json.dumps(stored)}\noffline {json.dumps(ours.spec)}"


def _serialized(spec: JSON) -> JSON:
    """Without empty lists in attributes, which the server validates but does not store."""
    result = copy.deepcopy(spec)
    for device in result.get("devices", []):
        for name, attribute in device.get("attributes", {}).items():
            device["attributes"][name] = {k: v for k, v in attribute.items() if v != []}
    return result


def _undated(stored: JSON, ours: JSON) -> JSON:
    """Without times of taints that the server set."""
    result = {key: copy.deepcopy(value) for key, value in stored.items() if value is not None}
    for device, mine in zip(result.get("devices", []), ours.get("devices", []), strict=False):
        for taint, own in zip(device.get("taints", []), mine.get("taints", []), strict=False):
            if "timeAdded" not in own:
                assert taint.pop("timeAdded").endswith("Z")
    return result


class Tally:
    """Counts outcomes and collects differences with their seeds."""

    def __init__(self, what: str) -> None:
        self.what = what
        self.outcomes: collections.Counter[str] = collections.Counter()
        self.changes: collections.Counter[str] = collections.Counter()
        self.differences: list[str] = []

    def add(self, seed: str, change: str, verdict: Verdict, text: str, *objects: JSON) -> None:
        self.outcomes[
            {200: "accepted", 201: "accepted"}.get(verdict.status, str(verdict.status))
        ] += 1
        self.changes[change.rpartition("; then ")[2].partition(":")[0]] += 1
        if text:
            shown = "\n".join(json.dumps(obj) for obj in objects)
            self.differences.append(f"{self.what} {seed}, {change}\n{text}\n{shown}")

    def check(self, capsys: pytest.CaptureFixture[str]) -> None:
        """There must be no difference, and enough valid and invalid objects."""
        total = sum(self.outcomes.values())
        mix = (
            f"{self.what}, seed {SEED}: {dict(self.outcomes)}, {len(self.changes)} kinds of change"
        )
        with capsys.disabled():
            sys.stdout.write(f"\n{mix}, {len(self.differences)} differences ")
        shown = "\n\n".join(self.differences[:5])
        assert not self.differences, f"{len(self.differences)} of {total} differ\n{shown}"
        chance = 0 if total >= 400 else 1.5 * math.sqrt(total)
        assert self.outcomes["accepted"] >= (0.2 if OLDER else 0.4) * total - chance
        assert self.outcomes["422"] >= 0.2 * total - chance / 2
        assert len(self.changes) >= min(25, total // 4)


@pytest.mark.soak
def test_creates(api: ApiServer, capsys: pytest.CaptureFixture[str]) -> None:
    tally = Tally(f"create on {api.cluster.version} {api.cluster.record.options.gates[:40]}")
    for i in range(CREATES):
        seed = f"{SEED}-c{i}"
        made = slice_objects.random_create(seed, api.server.minor)
        verdict = api.create(path_of(made.obj, collection=True), made.obj)
        text = compared(offline(made.obj, None, api.server), verdict)
        tally.add(seed, made.change, verdict, text, made.obj)
    tally.check(capsys)


@pytest.mark.soak
def test_updates(api: ApiServer, capsys: pytest.CaptureFixture[str]) -> None:
    tally = Tally(f"update on {api.cluster.version} {api.cluster.record.options.gates[:40]}")
    for i in range(UPDATES):
        seed = f"{SEED}-u{i}"
        made = slice_objects.random_update(seed, api.server.minor)
        verdict = update_verdict(api, made.old, made.new)
        text = compared(offline(made.new, made.old, api.server), verdict, made.old)
        tally.add(seed, made.change, verdict, text, made.old, made.new)
    tally.check(capsys)


def test_corners(api: ApiServer) -> None:
    """Cases that random changes rarely produce."""
    differences: dict[str, str] = {}
    for name, new in slice_objects.corner_creates(api.server.minor).items():
        verdict = api.create(path_of(new, collection=True), new)
        differences[f"create: {name}"] = compared(offline(new, None, api.server), verdict)
    for name, (old, new) in slice_objects.corner_updates().items():
        verdict = update_verdict(api, old, new)
        differences[f"update: {name}"] = compared(offline(new, old, api.server), verdict)
    assert len(differences) >= 60
    assert {name: text for name, text in differences.items() if text} == {}


def test_differences_would_be_noticed(api: ApiServer) -> None:
    """Negative control: with another server's rules the same comparison finds differences."""
    here = api.server
    others = {
        "other version": Server(36 if here.minor == 37 else 37, {LISTS: True} if OLDER else {}),
        "other gates": Server(
            here.minor,
            {} if here.gates else {LISTS: not here.has(LISTS), PARTITIONS: True},
        ),
        "another gate": replace(here, gates={**here.gates, PARTITIONS: not here.has(PARTITIONS)}),
    }
    found: collections.Counter[str] = collections.Counter()
    for i in range(60):
        made = slice_objects.random_create(f"control-{i}", here.minor)
        verdict = api.create(path_of(made.obj, collection=True), made.obj)
        for name, other in others.items():
            found[name] += bool(compared(offline(made.obj, None, other), verdict))
    assert set(found) == set(others)
    assert all(found.values()), found
