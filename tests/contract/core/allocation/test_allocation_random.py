"""Several claims on several nodes get what ``structured.NewAllocator`` of Kubernetes 1.37.2 gives.

That is the same allocation, or the same kind of failure. Cases on which it times out are left out.
``make soak`` draws 10,000 new clusters; ``DRAGOMAN_SEED`` repeats such a run.
"""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

import pytest

from dra_cli.commands.simulate_batch import allocations
from dra_core.allocation.allocator import gates, search
from dra_core.allocation.reasons import Aborted, AllocatorFailed, Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.progress import explain_pod
from dra_core.schema.servers import Server
from dra_testing.cel.go_oracle import Oracle
from dra_testing.differential.random_clusters import RandomCluster, comparable, question
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs.command_line import dra

pytestmark = [pytest.mark.go, pytest.mark.soak]

COUNT: Final = 500 * FACTOR
SEED: Final = os.environ["DRAGOMAN_SEED"] if FACTOR > 1 else "1"
#: Seconds after which the oracle gives up.
DEADLINE: Final = 0.25


@pytest.fixture(scope="module")
def cases(oracle: Oracle) -> list[tuple[RandomCluster, dict[str, Any]]]:
    """Each cluster with the oracle's answer for each node."""
    clusters = [RandomCluster(f"{SEED}/{number}") for number in range(COUNT)]
    asked = (question(c.objects, node, c.claims, c.gates) for c in clusters for node in c.nodes)
    answers = iter(oracle.ask(asked, deadline=DEADLINE))
    return [(item, {node: next(answers) for node in item.nodes}) for item in clusters]


def line(cluster: RandomCluster, node: str) -> dict[str, Any]:
    return {
        "objects": cluster.objects,
        "node": node,
        "claims": cluster.claims,
        "featureGates": cluster.gates,
    }


def kind(answer: dict[str, Any]) -> str:
    if "allocationError" in answer:
        return "error on the node" if answer["onNode"] else "error on all nodes"
    return "timed out" if answer.get("timedOut") else "fits" if answer["fits"] else "does not fit"


def compared(cases: Any) -> Iterator[tuple[str, RandomCluster, str, Any]]:
    for number, (cluster, answers) in enumerate(cases):
        for node, answer in answers.items():
            if kind(answer) != "timed out":
                yield f"{SEED}/{number} on {node}", cluster, node, answer


def test_the_batch_has_the_allocations_of_kubernetes(cases: Any) -> None:
    asked = list(compared(cases))
    text = "".join(json.dumps({"id": name, **line(c, node)}) + "\n" for name, c, node, _ in asked)
    done = dra("simulate", "--batch", "-", stdin=text, process=True)
    assert (done.status, done.err) == (0, "")
    for (name, _, _, answer), result in zip(
        asked, map(json.loads, done.out.splitlines()), strict=True
    ):
        ours = [
            comparable(claim["allocation"]) for claim in result["claims"] if "allocation" in claim
        ]
        theirs = list(map(comparable, answer.get("allocations", [])))
        assert (result["id"], ours) == (name, theirs), (answer, result)
        assert ("error" in result) == ("allocationError" in answer), (answer, result)
    kinds = Counter(kind(answer) for _, answers in cases for answer in answers.values())
    sys.stdout.write(f"{kinds}\n")
    assert min(kinds["fits"], kinds["does not fit"]) > len(asked) / 5
    assert min(kinds["error on the node"], kinds["error on all nodes"]) > len(asked) / 100


def test_leaving_out_combinations_changes_no_answer_and_no_error(
    cases: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Small cases would never get as far as the search that leaves out combinations."""
    monkeypatch.setattr(search, "_PLAIN_CHECKS", -1)
    for name, cluster, node, answer in compared(cases):
        try:
            found = allocations(line(cluster, node), Server(37, cluster.gates))
            ours = "fits" if found else "does not fit"
        except AllocatorFailed as error:
            found, ours = (
                [],
                f"error on {'all nodes' if isinstance(error, Aborted) else 'the node'}",
            )
        assert ours == kind(answer), (name, answer)
        assert list(map(comparable, found)) == list(
            map(comparable, answer.get("allocations", []))
        ), name


def changes(finding: Finding) -> Iterator[dict[str, Any]]:
    """The new ``spec.devices`` by claim, for each change that is marked as tried."""
    assert finding.text.endswith("(tried)") == (finding.code in (Code.CHANGE, Code.POD_CHANGE))
    if finding.code is Code.CHANGE:
        yield {finding.facts["claim"]: finding.facts["devices"]}
    if finding.code is Code.POD_CHANGE:
        yield finding.facts["claims"]
    for detail in finding.details:
        yield from changes(detail)


def is_scheduled(answers: list[Any]) -> bool | None:
    kinds = set(map(kind, answers))
    return None if "timed out" in kinds else "fits" in kinds and "error on all nodes" not in kinds


def test_explain_agrees_for_the_whole_pod_and_each_change_makes_it_fit(
    cases: Any, oracle: Oracle
) -> None:
    tried, pending = [], 0
    for number, (cluster, answers) in enumerate(cases):
        if (scheduled := is_scheduled(list(answers.values()))) is None:
            continue
        snapshot = ClusterSnapshot(whole=True, gates_off=gates.off_in(37, cluster.gates))
        snapshot.add(cluster.objects)
        found = explain_pod(cluster.pod, snapshot)
        assert (found.details[-1].code is Code.SCHEDULER) == scheduled, (f"{SEED}/{number}", found)
        pending += not scheduled
        for change in changes(found):
            objects = [
                item | {"spec": {"devices": change[name]}} if name in change else item
                for item in cluster.objects
                for name in [item["metadata"]["name"]]
            ]
            asked = [
                question(objects, node, cluster.claims, cluster.gates) for node in cluster.nodes
            ]
            tried.append((number, change, asked))
    replies = iter(oracle.ask((one for _, _, asked in tried for one in asked), deadline=DEADLINE))
    for number, change, asked in tried:
        assert is_scheduled([next(replies) for _ in asked]) is not False, (
            f"{SEED}/{number}",
            change,
        )
    helped = len({number for number, _, _ in tried})
    sys.stdout.write(f"{len(tried)} changes for {helped} of {pending} pending pods\n")
    assert helped > pending / 4
