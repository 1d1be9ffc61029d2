"""Claims, templates, classes and rules get the verdicts of real API servers.

Random objects, each one change away from a valid one, go to the server as dry runs and through the
offline rules: accepted or not, the set of (field, reason), and what would be stored are the same.

``DRAGOMAN_SEED`` repeats an earlier run.
"""

from __future__ import annotations

import collections
import copy
import json
import os
import random
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from dra_core.schema.servers import Server
from dra_core.validation import claim_status, claims, classes, gates, taint_rules
from dra_core.validation.problems import ErrorType, Problem
from dra_testing.differential.claim_mutations import mutated
from dra_testing.differential.claim_objects import ADMIN_NAMESPACE, Maker
from dra_testing.differential.server_validation import (
    OLDER,
    VERSIONS,
    ApiServer,
    Verdict,
    path_of,
    round_trip_difference,
    server_with_all_gates,
)
from dra_testing.plugins.soak import FACTOR
from dra_testing.plugins.suites import on_version
from testcluster import versions
from testcluster.cluster import Cluster

pytestmark = [pytest.mark.control_plane, pytest.mark.soak]

JSON = dict[str, Any]
Factory = Callable[..., Cluster]

CREATES = 150 * FACTOR
#: They would change the objects (rule status, reservations).
CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
SEED = int(os.environ.get("DRAGOMAN_SEED") or random.SystemRandom().randrange(10**6))
#: Updates cannot rename, and the server could not even read a stored object with a wrong type.
KEPT = ("metadata.name", "metadata.generateName", "spec")
#: All gates that can be turned off.
GATES_OFF = {
    **dict.fromkeys(
        versions.OTHERS,
        "none,DRAAdminAccess=false,DRAPrioritizedList=false,DRAResourceClaimDeviceStatus=false",
    ),
    "1.38.0": "none,DRAConsumableCapacity=false,DRAFractionalCapacityRange=false,"
    "DRAListTypeAttributes=false,DRAOptionalNodeOperations=false",
    "1.37.2": "none,DRAConsumableCapacity=false,DRADeviceBindingConditions=false,"
    "DRADeviceTaints=false,DRADeviceTaintRules=false,DRAPartitionableDevices=false",
    "1.36.3": "none,DRAConsumableCapacity=false,DRADeviceBindingConditions=false,"
    "DRADeviceTaints=false,DRADeviceTaintRules=false,DRAPartitionableDevices=false,"
    "DRAExtendedResource=false,DRAPrioritizedList=false,DRAResourceClaimDeviceStatus=false,"
    "DRAResourceClaimGranularStatusAuthorization=false",
}


@dataclass(frozen=True)
class CheckedWrite:
    """A write with the server's verdict; seed and ``number`` reproduce it."""

    number: str
    change: str
    new: JSON
    old: JSON | None
    subresource: str
    verdict: Verdict


def problems_of(result: CheckedWrite, server: Server) -> list[Problem]:
    new, old = result.new, result.old
    kind = new["kind"]
    admin = {"admin_namespace": new["metadata"].get("namespace") == ADMIN_NAMESPACE}
    if result.subresource and old is not None:
        if kind == "ResourceClaim":
            return claim_status.validate_status_update(new, old, server, **admin)
        return taint_rules.validate_status_update(new, old, server)
    if old is None:
        return {
            "ResourceClaim": lambda: claims.validate_create(new, server, **admin),
            "ResourceClaimTemplate": lambda: claims.validate_template_create(new, server, **admin),
            "DeviceClass": lambda: classes.validate_create(new, server),
            "DeviceTaintRule": lambda: taint_rules.validate_create(new, server),
        }[kind]()
    return {
        "ResourceClaim": claims.validate_update,
        "ResourceClaimTemplate": claims.validate_template_update,
        "DeviceClass": classes.validate_update,
        "DeviceTaintRule": taint_rules.validate_update,
    }[kind](new, old, server)


def bare(value: Any) -> Any:
    """Without nulls and empty lists, which equal missing ones."""
    if isinstance(value, dict):
        return {k: bare(v) for k, v in value.items() if v not in (None, [])}
    return [bare(item) for item in value] if isinstance(value, list) else value


def difference(result: CheckedWrite, server: Server) -> str:
    """What differs between the server's answer and ours; empty if nothing does."""
    verdict = result.verdict
    ours = {(p.field, p.type.value): p.detail for p in problems_of(result, server)}
    if verdict.status == 400:
        wrong = ErrorType.TYPE_INVALID.value
        return "" if ours and all(t == wrong for _, t in ours) else f"400 {verdict.message} {ours}"
    if verdict.status not in {200, 201, 422}:
        return f"{verdict.status}: {verdict.message}"
    if (ours.keys() != verdict.causes and not OLDER) or verdict.accepted == bool(ours):
        return (
            f"missing {sorted(verdict.causes - ours.keys())}, "
            f"too much {sorted(ours.keys() - verdict.causes)}; {verdict.message[:1000]}"
        )
    if verdict.stored is None:
        return ""
    return stored_difference(result, server) or round_trip_difference(verdict.stored, result.old)


def stored_difference(result: CheckedWrite, server: Server) -> str:
    assert result.verdict.stored is not None
    kept = gates.drop_disabled(
        result.new["kind"], result.new, result.old, server, subresource=result.subresource
    )
    ours, theirs = (
        copy.deepcopy({n: bare(obj.get(n) or {}) for n in ("spec", "status")})
        for obj in (kept, result.verdict.stored)
    )
    taint = ours["spec"].get("taint", {})
    if result.new["kind"] == "DeviceTaintRule":
        if "timeAdded" not in taint:
            theirs["spec"]["taint"].pop("timeAdded")  # the server's clock
        if not result.subresource:
            theirs["status"] = ours["status"]  # a controller may have changed it
    return "" if ours == theirs else f"we store {json.dumps(ours)}\nthe server {json.dumps(theirs)}"


class RandomWrites:
    """Sends random objects to a server."""

    def __init__(self, api: ApiServer) -> None:
        self.api = api

    def creates(self, count: int) -> Iterator[CheckedWrite]:
        for number in range(count):
            rng = random.Random(f"{SEED} create {number}")
            obj, change = mutated(rng, self._made(rng))
            verdict = self.api.create(path_of(obj, collection=True), obj)
            yield CheckedWrite(f"create {number}", change, obj, None, "", verdict)

    def updates(self, count: int) -> Iterator[CheckedWrite]:
        for number in range(count):
            rng = random.Random(f"{SEED} update {number}")
            base = self._made(rng)
            if base["kind"] == "ResourceClaim" and rng.random() < 0.3:
                base["status"] = Maker(rng).status(base)
            changed, change = mutated(rng, base, without=KEPT)
            style = rng.choice(["new", "new", "new", "old", "both"])
            old, new = {"new": (base, changed), "old": (changed, base), "both": (changed, changed)}[
                style
            ]
            if style == "both":
                new = {**new, "metadata": {**new["metadata"], "labels": {"more": "yes"}}}
            yield self._update(f"update {number}", f"{style}: {change}", old, new)

    def status_updates(self, count: int) -> Iterator[CheckedWrite]:
        for number in range(count):
            rng = random.Random(f"{SEED} status {number}")
            maker = Maker(rng)
            if rng.random() < 0.15 and self.api.server.minor > 34:
                rule = {**self._versioned(maker.rule()), "status": {"conditions": []}}
                rule["status"]["conditions"] = maker.conditions()
                new, change = mutated(rng, rule, "status")
                yield self._update(f"status {number}", change, rule, new, "status")
                continue
            claim = maker.claim()
            status, other = maker.status(claim), maker.status(claim)
            old = {**claim, "status": rng.choice([{}, status, status, other])}
            if rng.random() < 0.15:
                deleted = {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["a.b/c"]}
                old["metadata"] = {**claim["metadata"], **deleted}
            new = {**old, "status": rng.choice([status] * 8 + [{}, {**status, "allocation": None}])}
            change = "none"
            if rng.random() < 0.8 and new["status"].get("allocation"):
                new, change = mutated(rng, new, "status")
            yield self._update(f"status {number}", change, old, new, "status")

    def _made(self, rng: random.Random) -> JSON:
        maker = Maker(rng)
        weighted = [maker.claim] * 4 + [maker.template] * 2 + [maker.device_class, maker.rule] * 2
        return self._versioned(rng.choice(weighted)())

    def _versioned(self, obj: JSON) -> JSON:
        newest, *_ = self.api.server.api_versions(obj["kind"])
        return {**obj, "apiVersion": f"resource.k8s.io/{newest}"}

    def _update(
        self, number: str, change: str, old: JSON, new: JSON, subresource: str = ""
    ) -> CheckedWrite:
        # Not the name of the object before: the server's cache may still have that one.
        name = {"name": f"{old['metadata']['name']}-{number.replace(' ', '-')}"}
        old, new = ({**obj, "metadata": {**obj["metadata"], **name}} for obj in (old, new))
        for attempt in range(10):
            before = self.api.store(old)
            try:
                new, verdict = self._ask(before, new, subresource, versioned=len(change) % 2 == 1)
            finally:
                self.api.delete(old)
            if verdict.status != 409 or attempt == 9:
                return CheckedWrite(number, change, new, before, subresource, verdict)
        raise AssertionError

    def _ask(
        self, before: JSON, new: JSON, subresource: str, *, versioned: bool
    ) -> tuple[JSON, Verdict]:
        """May conflict (409) with the controller that evicts pods."""
        path = path_of(before)
        metadata = {**new["metadata"], "uid": before["metadata"]["uid"]}
        if new["kind"] == "DeviceTaintRule" and versioned:
            found = self.api.request("GET", path, None).stored or {}
            metadata["resourceVersion"] = found["metadata"]["resourceVersion"]
        new = {**new, "metadata": metadata}
        return new, self.api.update(f"{path}/{subresource}".rstrip("/"), new)


def check_all(cluster: Cluster) -> list[CheckedWrite]:
    with ApiServer(cluster) as api:
        label = {claims.ADMIN_LABEL: "true"}
        namespace = {"metadata": {"name": ADMIN_NAMESPACE, "labels": label}}
        made = api.create("/api/v1/namespaces", namespace, dry_run=False)
        assert made.status in {201, 409}, made.message
        writes = RandomWrites(api)
        rest = max(CREATES // 3, 1)
        return [*writes.creates(CREATES), *writes.updates(rest), *writes.status_updates(rest)]


def check(cluster: Cluster, record: Callable[[str, object], None]) -> list[CheckedWrite]:
    results = check_all(cluster)
    server = server_with_all_gates(cluster)
    mix = collections.Counter(
        (r.number.split()[0], r.new["kind"], "valid" if r.verdict.accepted else "invalid")
        for r in results
    )
    for key, count in sorted(mix.items()):
        record(" ".join(key), count)
    words = ", ".join(f"{' '.join(k)} {n}" for k, n in sorted(mix.items()))
    sys.stdout.write(f"seed {SEED}: {words}\n")
    found = [(r, d) for r in results if (d := difference(r, server))]
    report = "\n".join(
        f"--- DRAGOMAN_SEED={SEED} {r.number}: {r.new['kind']} {r.change}\n{d}\n"
        f"old: {json.dumps(r.old)[:3000]}\nnew: {json.dumps(r.new)[:3000]}"
        for r, d in found[:5]
    )
    assert not found, f"{len(found)} of {len(results)} differ\n{report}"
    valid = sum(r.verdict.accepted for r in results)
    # A short run may have fewer, and so has a server that lacks some of the fields.
    assert valid >= (0.4 if len(results) >= 1000 and not OLDER else 0.2) * len(results), (
        f"{valid} are valid"
    )
    return results


@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
def test_verdicts_of_137_with_all_gates(
    make_control_plane: Factory, seed: int, record_property: Callable[[str, object], None]
) -> None:
    cluster = make_control_plane(version="1.37.2", without=CONTROLLERS)
    results = check(cluster, record_property)
    right = server_with_all_gates(cluster)
    # Negative control: with the wrong version or gates the comparison above would have failed.
    wrong = [Server(36, right.gates)] + [
        Server(37, {**right.gates, gate: False})
        for gate in ("DRADerivedAttributes", "DRAConsumableCapacity", "DRADeviceTaints")
    ]
    for server in wrong:
        assert any(difference(r, server) for r in results), server


@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
@pytest.mark.parametrize("version", [on_version(v) for v in VERSIONS if v != versions.DEFAULT])
def test_verdicts_before_137_with_all_gates(
    make_control_plane: Factory,
    version: str,
    seed: int,
    record_property: Callable[[str, object], None],
) -> None:
    cluster = make_control_plane(version=version, without=CONTROLLERS)
    results = check(cluster, record_property)
    assert any(difference(r, Server(37, server_with_all_gates(cluster).gates)) for r in results)


@pytest.mark.parametrize("version", [on_version(version) for version in VERSIONS])
@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
def test_verdicts_without_gates(
    make_control_plane: Factory,
    version: str,
    seed: int,
    record_property: Callable[[str, object], None],
) -> None:
    cluster = make_control_plane(version=version, gates=GATES_OFF[version], without=CONTROLLERS)
    results = check(cluster, record_property)
    on = Server(server_with_all_gates(cluster).minor, {})
    assert any(difference(r, on) for r in results)
