"""CEL expressions in classes, claims and templates get the verdicts of real API servers.

Objects with expressions of every library, good and bad, near the limit of costs and over it, with
what is there only in some versions and with some gates. New objects go to the server as dry runs;
classes are also updated, with expressions that were stored before the rules knew them.

``DRAGOMAN_SEED`` repeats an earlier run.
"""

from __future__ import annotations

import collections
import json
import os
import random
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import pytest

from dra_core.schema.servers import Server
from dra_core.validation import claims, classes
from dra_core.validation.problems import Problem
from dra_testing.cel import costly_expressions, random_devices, random_expressions
from dra_testing.cel.go_oracle import Oracle
from dra_testing.differential.server_validation import (
    PANIC,
    VERSIONS,
    ApiServer,
    Verdict,
    difference,
    path_of,
    server_with_all_gates,
)
from dra_testing.objects import builders
from dra_testing.plugins.soak import FACTOR
from dra_testing.plugins.suites import on_version
from testcluster.cluster import Cluster

pytestmark = [pytest.mark.control_plane, pytest.mark.soak]

JSON = dict[str, Any]
Factory = Callable[..., Cluster]

LONG: Final = 500
COUNT: Final = 60 * FACTOR
SEED: Final = int(os.environ.get("DRAGOMAN_SEED") or random.SystemRandom().randrange(10**6))
CONTROLLERS: Final = ("kube-controller-manager", "kube-scheduler")
#: Their verdicts depend on version and gates.
SPECIAL: Final = (
    "device.allowMultipleAllocations",
    "!device.allowMultipleAllocations",
    'device.attributes["a.io"].x.exists(x, x == "a")',
    'device.attributes["a.io"].x.all(x, x > 1)',
    'device.attributes["a.io"].x.includes("a")',
    '["a"].includes("a")',
    '[1, 2].includes(device.attributes["a.io"].x)',
    'device.attributes["a.io"].`x-y`',
    "duration(1) == duration('1s')",
    'device.attributes["a.io"].x',
    'device.attributes["a.io"]',
    'device.capacity["a.io"].x.isInteger()',
    "[1, 2].sum() == 3",
    'type(device.attributes["a.io"].x) == string',
    'url("https://a.io/b").getEscapedPath().matches("b+")',
    'matches(device.driver, "(a|b)*c") && device.driver.matches("(a|b)*c")',
    'device.attributes["a.io"].x.matches("^(([a-z])+.)+[A-Z]([a-z])+$")',
    "device.attributes.all(d, v, v.all(k, w, w != d + k))",
    "type([]) == int",
    "[[1]].flatten(-1).size() == 1",
    'cidr("10.0.0.0/8").isMask()',
    'cel.bind(x, "a", x).contains(device.driver)',
)


@dataclass(frozen=True)
class CheckedWrite:
    """A write with the server's verdict; ``old`` is the object that it replaces."""

    number: int
    new: JSON
    old: JSON | None
    verdict: Verdict


class Objects:
    """Random objects with expressions."""

    def __init__(self, oracle: Oracle, rng: random.Random, count: int) -> None:
        self._rng = rng
        devices = [random_devices.a_device(rng) for _ in range(10)]
        samples = random_expressions.selectors(rng, devices, 2 * count)
        texts = [sample.question["expression"] for sample in samples]
        texts += [text for _, text, _ in costly_expressions.near_limit(oracle, rng, count // 3)]
        # An expression of wrong length or text that is no JSON is another test's.
        self._selectors = [text for text in texts if 0 < len(text.encode()) <= 10 * 1024]
        derived = random_expressions.derived(rng, devices, count)
        self._derived = [sample.question["expression"] for sample in derived]

    def make(self, number: int) -> tuple[JSON | None, JSON]:
        """The stored object, if it is an update, and the new one."""
        kind = self._rng.choice(["class", "class", "claim", "claim", "template", "update"])
        if kind == "claim":
            return None, self._claim(f"c{number}")
        if kind == "template":
            claim = self._claim(f"t{number}")
            return None, {**claim, "kind": "ResourceClaimTemplate", "spec": {"spec": claim["spec"]}}
        if kind == "class":
            return None, a_class(f"d{number}", self._some())
        return self._update(f"u{number}")

    def _update(self, name: str) -> tuple[JSON, JSON]:
        before = self._some()
        after = self._rng.choice([before, before, before[:-1], [*before, self._selector()]])
        old, new = a_class(name, before), a_class(name, after)
        new["metadata"]["labels"] = {"more": "yes"}
        return old, new

    def _claim(self, name: str) -> JSON:
        exactly: JSON = {"deviceClassName": "a", "selectors": self._some()}
        constraints = []
        if self._rng.random() < 0.5:
            derived = self._derived_attributes()
            exactly["derivedAttributes"] = derived
            constraints = [{"matchAttribute": one["name"]} for one in derived]
        request: JSON = {"name": "r", "exactly": exactly}
        if self._rng.random() < 0.2:
            request = {"name": "r", "firstAvailable": [{"name": "s", **exactly}]}
        return {
            "apiVersion": "resource.k8s.io/v1",
            "kind": "ResourceClaim",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"devices": {"requests": [request], "constraints": constraints}},
        }

    def _derived_attributes(self) -> list[JSON]:
        rng = self._rng
        texts = [rng.choice(self._derived) for _ in range(rng.choice([1, 1, 2, 4]))]
        if rng.random() < 0.3:  # each below the limit, together perhaps above
            text = 'device.attributes["a.io"].x.lowerAscii().matches("a*b") ? "x" : "y"'
            loops = "[1, 2, 3, 4, 5, 6].all(a, [1, 2, 3, 4, 5, 6, 7].all(b, [1, 2, 3].all(c, {})))"
            texts = [loops.format(f"({text}) == string(a + b + c)")] * rng.choice([2, 20, 30])
        return [
            {"name": f"example.com/d{place}", "expression": text}
            for place, text in enumerate(texts)
        ]

    def _some(self) -> list[JSON]:
        return [self._selector() for _ in range(self._rng.choice([1, 1, 1, 2, 3]))]

    def _selector(self) -> JSON:
        texts = SPECIAL if self._rng.random() < 0.25 else self._selectors
        return {"cel": {"expression": self._rng.choice(texts)}}


def a_class(name: str, selectors: list[JSON]) -> JSON:
    return builders.resource("DeviceClass", name, {"selectors": selectors})


def problems_of(result: CheckedWrite, server: Server) -> list[Problem]:
    new, old = result.new, result.old
    if old is not None:
        return classes.validate_update(new, old, server)
    if new["kind"] == "ResourceClaim":
        return claims.validate_create(new, server)
    if new["kind"] == "ResourceClaimTemplate":
        return claims.validate_template_create(new, server)
    return classes.validate_create(new, server)


def checked_writes(api: ApiServer, objects: Objects) -> Iterator[CheckedWrite]:
    for number in range(COUNT):
        old, new = objects.make(number)
        if old is None:
            yield CheckedWrite(number, new, None, api.create(path_of(new, collection=True), new))
            continue
        before = api.store(old)
        new["metadata"]["uid"] = before["metadata"]["uid"]
        try:
            yield CheckedWrite(number, new, before, api.update(path_of(before), new))
        finally:
            api.delete(old)
    # By chance a short run has too few of these for its negative control.
    for number, text in enumerate(SPECIAL, start=COUNT):
        new = a_class(f"s{number}", [{"cel": {"expression": text}}])
        yield CheckedWrite(number, new, None, api.create(path_of(new, collection=True), new))


def check(
    cluster: Cluster, oracle: Oracle, record: Callable[[str, object], None]
) -> list[CheckedWrite]:
    objects = Objects(oracle, random.Random(SEED), COUNT)
    with ApiServer(cluster) as api:
        results = list(checked_writes(api, objects))
    mix = collections.Counter(
        (result.new["kind"], "update" if result.old else "create", _outcome(result))
        for result in results
    )
    for key, count in sorted(mix.items()):
        record(" ".join(key), count)
    words = ", ".join(f"{' '.join(key)} {count}" for key, count in sorted(mix.items()))
    sys.stdout.write(f"seed {SEED}: {words}\n")
    server = server_with_all_gates(cluster)
    found = [(r, d) for r in results if (d := disagreement(r, server))]
    report = "\n".join(
        f"--- DRAGOMAN_SEED={SEED} {r.number}\n{different}\nold: {json.dumps(r.old)[:3000]}"
        f"\nnew: {json.dumps(r.new)[:3000]}"
        for r, different in found[:5]
    )
    assert not found, f"{len(found)} of {len(results)} differ\n{report}"
    outcomes = collections.Counter(map(_outcome, results))
    # A short run may not reach these shares.
    for outcome, share in (("accepted", 0.15), ("does not compile", 0.15), ("too costly", 0.03)):
        least = share * COUNT if COUNT >= LONG else 1
        assert outcomes[outcome] >= least, outcomes
    return results


def disagreement(result: CheckedWrite, server: Server) -> str:
    """Expressions that make the server panic must have a problem, whichever it is."""
    problems = problems_of(result, server)
    if result.verdict.status == PANIC:
        return "" if problems else "the server panicked"
    return difference(problems, result.verdict)


def _outcome(result: CheckedWrite) -> str:
    if result.verdict.accepted:
        return "accepted"
    reasons = {reason for _, reason in result.verdict.causes}
    return "does not compile" if "FieldValueInvalid" in reasons else "too costly"


@pytest.mark.parametrize("seed", [SEED], ids=[f"seed-{SEED}"])
@pytest.mark.parametrize("gates", ["all", "none"])
@pytest.mark.parametrize("version", [on_version(version) for version in VERSIONS])
def test_expressions_get_the_verdict_of_the_server(
    make_control_plane: Factory,
    oracle: Oracle,
    record_property: Callable[[str, object], None],
    *,
    version: str,
    gates: str,
    seed: int,
) -> None:
    off = "none,DRAConsumableCapacity=false"
    if version >= "1.38":
        off += ",DRAFractionalCapacityRange=false"  # on by default, and depends on the other
        off += ",DRAListTypeAttributes=false"
    chosen = {"all": {}, "none": {"gates": off}}[gates]
    cluster = make_control_plane(version=version, without=CONTROLLERS, **chosen)
    results = check(cluster, oracle, record_property)
    right = server_with_all_gates(cluster)
    # Negative control: with the other version or the other gates the comparison would have failed.
    flipped = {
        **right.gates,
        **{
            gate: not right.has(gate) for gate in ("DRAConsumableCapacity", "DRAListTypeAttributes")
        },
    }
    for server in (
        Server(36 if right.minor == 37 else 37, right.gates),
        Server(right.minor, flipped),
    ):
        agreed = (a for a in results if not disagreement(a, right))
        assert any(disagreement(a, server) for a in agreed), server
