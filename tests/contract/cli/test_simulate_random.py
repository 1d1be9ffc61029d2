"""As many pods of a random workload get a node as ``dra simulate`` says, unless it has a caveat.

Each change that ``dra explain`` has then "tried" lets a pod be bound. ``make soak`` draws 1,000 new
workloads; ``DRAGOMAN_SEED`` repeats such a run.
"""

from __future__ import annotations

import copy
import itertools
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.differential.random_workloads import RandomWorkload
from dra_testing.differential.role_workloads import KINDS, OBSTACLES, RoleWorkload
from dra_testing.objects.builders import claim
from dra_testing.plugins.soak import FACTOR, cases
from dra_testing.programs.command_line import dra, write
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for

pytestmark = pytest.mark.soak

SEED = os.environ["DRAGOMAN_SEED"] if FACTOR > 1 else "1"
#: Workloads on one control plane.
SIZE = 50
ACCOUNT = "/api/v1/namespaces/default/serviceaccounts/default"
NOT_MODELLED = {"scheduler", "gates", "pod-group"}


@pytest.mark.parametrize("batch", range(cases(1, 1)))
def test_random_workloads(
    batch: int, make_control_plane: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_control_plane(controllers="*,-node-lifecycle-controller")
    live, dump = f"--kubeconfig={cluster.kubeconfig}", tmp_path / "cluster.json"
    wait_for("pods can be made", lambda: cluster.api("GET", ACCOUNT), timeout=60)
    with ThreadPoolExecutor(8) as pool:
        seeds = [f"{SEED}/{batch}/{number}" for number in range(SIZE)]
        drawn = list(pool.map(lambda seed: RandomWorkload(Harness(cluster.api), seed), seeds))
        file = write(tmp_path / "workloads.json", *(item.manifest for item in drawn))
        answers = dra("simulate", "-f", file, "-o", "json", live).json()["workloads"]
        assert dra("snapshot", dump, live).status == 0
        assert dra("simulate", "-f", dump, "-f", file, "-o", "json").json()["workloads"] == answers

        sure = {}
        for item, answer in zip(drawn, answers, strict=True):
            topics = {caveat["facts"]["topic"] for caveat in answer["caveats"]}
            assert topics - {"preemption"} == item.features & NOT_MODELLED, (item, answer)
            assert "preemption" not in topics or "priority" in item.features, (item, answer)
            assert bool(answer["cause"]) == (answer["fitting"] < answer["replicas"]), (item, answer)
            sure |= {} if topics else {item: answer}
        list(pool.map(RandomWorkload.create, sure))
        list(pool.map(wait_decided, sure, sure.values()))

        assert dra("snapshot", dump, live).status == 0
        names = [f"{item.kind.lower()}/{item.harness.name}/w" for item in sure]
        explained = dra("explain", *names, "-f", dump, "-o", "json").json()["details"]
        list(pool.map(wait_decided, sure, sure.values()))  # none has got a node meanwhile
        tried = sum(pool.map(apply_changes, sure, explained))
    ends = Counter(answer["reasons"][0]["code"] for answer in sure.values() if answer["reasons"])
    sys.stdout.write(f"{len(sure)} of {SIZE} compared, {tried} changes applied; ends: {ends}\n")
    assert len(sure) > SIZE / 2
    assert tried


@pytest.mark.parametrize("batch", range(cases(1, 1)))
def test_random_workloads_with_several_roles(batch, make_control_plane, tmp_path) -> None:
    cluster = make_control_plane(controllers="*,-node-lifecycle-controller")
    flags = ("-ojson", f"--kubeconfig={cluster.kubeconfig}")
    wait_for("pods can be made", lambda: cluster.api("GET", ACCOUNT), timeout=60)
    sorts = itertools.product(KINDS, OBSTACLES)
    drawn = [RoleWorkload(cluster.api, *sort, f"{SEED}/{batch}") for sort in sorts]
    file = write(tmp_path / "workloads.json", *(item.manifest for item in drawn))
    answers = dra("simulate", "-f", file, *flags).json()["workloads"]
    expected = dict(zip(drawn, answers, strict=True))
    for item in drawn:
        item.create()
    for item, answer in expected.items():
        assert not answer["caveats"], item
        wait_decided(item, answer)

    names = [f"{item.kind.lower()}/{item.harness.name}/w" for item in drawn]
    explanations = dra("explain", *names, *flags).json()["details"]
    for item, answer, explained in zip(drawn, answers, explanations, strict=True):
        simulated = {c["text"]: c["facts"] for reason in answer["reasons"] for c in changes(reason)}
        assert simulated or answer["fitting"], item
        assert {change["text"] for change in changes(explained)} == simulated.keys(), item
        for text, facts in simulated.items():
            twin = item.changed(facts)
            twin.create()
            expected[twin] = facts | {"cause": text}
    for item, answer in expected.items():
        wait_decided(item, answer)
    sys.stdout.write(f"{len(drawn)} compared, {len(expected) - len(drawn)} changes applied\n")


def wait_decided(item: RandomWorkload | RoleWorkload, answer: Any) -> None:
    """Waits until so many pods have a node, and each of the others has failed in some way."""
    harness = item.harness

    def probe() -> bool:
        pods = harness.pods()
        events = harness.api("GET", f"/api/v1/namespaces/{harness.name}/events")["items"]
        failed = {e["involvedObject"]["name"] for e in events if e["reason"].startswith("Failed")}
        waiting = {pod["metadata"]["name"] for pod in pods if not pod["spec"].get("nodeName")}
        said = {event["message"] for event in events if event["type"] == "Warning"}
        assert len(pods) - len(waiting) == answer["fitting"], (item, answer["cause"], said)
        assert waiting <= failed, (item, waiting)
        assert len(pods) == answer["replicas"] or harness.events("FailedCreate"), (item, answer)
        return True

    wait_for(f"{item} is decided", probe, timeout=90, interval=0.5)


def changes(finding: Any) -> Iterator[Any]:
    if finding["text"].endswith("(tried)"):
        yield finding
    for detail in finding["details"]:
        yield from changes(detail)


def apply_changes(item: RandomWorkload, explained: Any) -> int:
    """Makes a copy of a pending pod with each change. Returns how many there were."""
    harness = item.harness
    found = [
        (group["facts"]["pods"][0].partition("/")[2], change)
        for group in explained["details"]
        if group["code"] == "pod-pending"
        for change in changes(group)
    ]
    if found:  # the copy would replace the pod, and not count in addition
        harness.api("DELETE", f"/api/v1/namespaces/{harness.name}/resourcequotas")
    for number, (pod, change) in enumerate(found):
        name = f"changed-{number}"
        for made in changed(harness, harness.read("pods", pod), change["facts"], name):
            create = lambda made=made: not harness.create(made)  # noqa: E731
            wait_for(f"{item}: it {change['text']}", create, forgiving=(ApiError,))
        probe = lambda name=name: harness.read("pods", name)["spec"].get("nodeName")  # noqa: E731
        wait_for(f"{item} is bound, since it {change['text']}", probe, timeout=120, interval=0.5)
        harness.delete_pod(name)
    return len(found)


def changed(harness: Harness, pod: Any, facts: Any, name: str) -> Iterator[Any]:
    spec = copy.deepcopy(pod["spec"]) | facts.get("spec", {})
    spec["containers"] = [pod["spec"]["containers"][0] | spec["containers"][0]]
    template = harness.api("GET", f"{RESOURCES}/namespaces/{harness.name}/resourceclaimtemplates/t")
    if spec.get("resourceClaims"):
        devices = facts.get("devices") or next(iter(facts["claims"].values()), None)
        yield claim(name, *(devices or template["spec"]["spec"]["devices"])["requests"])
        spec["resourceClaims"] = [{"name": "gpu", "resourceClaimName": name}]
    # With an owner, it is not adopted by the workload.
    owner = {key: template[key] for key in ("apiVersion", "kind")} | {"controller": True}
    owner |= {key: template["metadata"][key] for key in ("name", "uid")}
    metadata = {"name": name, "labels": pod["metadata"]["labels"], "ownerReferences": [owner]}
    yield {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
