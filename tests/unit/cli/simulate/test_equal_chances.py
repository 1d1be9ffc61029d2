"""No pod is promised a device that an equal pod could take from it."""

import json

import pytest

from dra_cli.commands.drain import forecast
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.devices import DeviceId
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import (
    GPU,
    HOST,
    node,
    pod_spec,
    running,
    template,
    workload,
)
from dra_testing.programs.command_line import dra

NAMES = "ml/p0, ml/p1, ml/p2, ml/p3"
SPREAD = {
    "maxSkew": 9,
    "topologyKey": HOST,
    "whenUnsatisfiable": "DoNotSchedule",
    "labelSelector": {"matchLabels": {"app": "app"}},
}


def displaced(change=lambda *_: None, free=3):
    """Four pods on the node ``old``, beside a node with ``free`` devices."""
    items = [*node("old", 5), *node("new", free), template()]
    for number in range(4):
        claim, pod = running(f"p{number}", f"old/gpu-{number}", "Deployment")
        change(number, claim, pod)
        items += [claim, pod]
    return items


def simulate(items, *flags):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return dra("simulate", "-f", "-", *flags, stdin=text)


def promised(items, *flags):
    answers = simulate(items, "-ojson", *flags).json()["workloads"]
    return [item["name"] for item in answers if item["fitting"] and not item["dependsOnLuck"]]


def with_token(number, claim, pod):
    pod["spec"]["volumes"] = [{"name": f"kube-api-access-{number}", "projected": {}}]
    pod["metadata"]["annotations"] = {"example.com/address": str(number)}


def with_spread(number, claim, pod):
    pod["spec"]["topologySpreadConstraints"] = [SPREAD]


def without_controller(number, claim, pod):
    del pod["metadata"]["ownerReferences"]


def in_own_namespace(number, claim, pod):
    claim["metadata"]["namespace"] = pod["metadata"]["namespace"] = f"team-{number}"


def in_namespaces(free=3):
    templates = [builders.template("gpu", builders.request("gpu")) for _ in range(4)]
    for number, item in enumerate(templates):
        item["metadata"]["namespace"] = f"team-{number}"
    return [*displaced(in_own_namespace, free), *templates]


EQUAL = {
    "plain": displaced(),
    "own tokens and annotations": displaced(with_token),
    "a spread constraint": displaced(with_spread),
    "no controller": displaced(without_controller),
    "several namespaces": in_namespaces(),
}


@pytest.mark.parametrize("items", EQUAL.values(), ids=EQUAL)
def test_any_of_the_equal_pods_may_lose(items):
    done = simulate(items, "--without=old")
    assert "any 1 of these 4 would not run: each device" in done.out.splitlines()[0]
    assert "would run" not in done.out
    assert done.status == 1
    assert promised(items, "--without=old") == []


def test_the_json_still_has_each_pod_and_the_likely_result():
    answers = simulate(displaced(), "--without=old", "-ojson").json()["workloads"]
    assert [item["fitting"] for item in answers] == [1, 1, 1, 0]


def test_equal_pods_that_all_fit_would_run():
    assert promised(displaced(free=4), "--without=old") == ["p0", "p1", "p2", "p3"]


def test_an_unlike_pod_beside_them_keeps_its_promise():
    claim, pod = running("unlike", "old/gpu-4", "Job")
    pod["spec"]["resourceClaims"] = [builders.from_template("nic")]
    nic = template(builders.request("nic", "nic.io"), name="nic")
    items = [*displaced(), claim, pod, nic, *node("other", 1, driver="nic.io")]
    assert promised(items, "--without=old") == ["unlike"]
    assert f"pods {NAMES} lose their places" in simulate(items, "--without=old").out


def test_a_new_pod_among_displaced_ones_is_not_said_to_lose_its_place():
    items = [*displaced(), builders.pod("fresh", pod_spec(), namespace="ml")]
    text = simulate(items, "--without=old").out
    assert f"pods {NAMES}, ml/fresh are equal, and any 2 of these 5 would not run" in text


def test_the_quota_of_one_namespace_is_no_risk_for_another():
    hard = {f"{GPU}.deviceclass.resource.k8s.io/devices": "0"}
    quota = builders.resource("ResourceQuota", "q", {"hard": hard}, "v1", namespace="team-0")
    assert promised([*in_namespaces(), quota], "--without=old") == ["p1", "p2", "p3"]


def with_quota_for_one():
    hard = {f"{GPU}.deviceclass.resource.k8s.io/devices": "1"}
    quota = builders.resource("ResourceQuota", "q", {"hard": hard}, "v1", namespace="team-0")
    return [*in_namespaces(free=8), quota]


def test_nor_is_a_quota_that_an_unlike_pod_fills():
    spec = pod_spec(resources={"requests": {"cpu": "1m"}})
    items = [*with_quota_for_one(), builders.pod("unlike", spec, namespace="team-0")]
    assert promised(items, "--without=old") == ["p1", "p2", "p3"]


def test_nor_is_a_quota_that_a_waiting_pod_takes_in_a_drain():
    pending = {"phase": "Pending"}
    waiting = builders.pod("waiting", pod_spec(), namespace="team-0", uid="w", status=pending)
    snapshot = ClusterSnapshot(whole=True)
    snapshot.add([*with_quota_for_one(), waiting])
    devices = {DeviceId(GPU, "old", f"gpu-{number}") for number in range(5)}
    text = "\n".join(forecast.lines(snapshot, devices))
    assert text.startswith("1 of 4 evicted pods would find no device:\n  pod team-0/p0\n")
    assert "team-1" not in text


@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
def test_new_equal_workloads_get_no_promise_either(kind):
    def new(name):
        if kind == "Pod":
            return builders.pod(name, pod_spec(), namespace="ml")
        return workload(name=name)

    assert promised([*node("n1", 3), template(), *map(new, "abcd")]) == []


def test_the_preview_of_a_drain_says_the_same():
    snapshot = ClusterSnapshot(whole=True)
    snapshot.add(displaced())
    devices = {DeviceId(GPU, "old", f"gpu-{number}") for number in range(5)}
    lines = list(forecast.lines(snapshot, devices))
    assert lines[:2] == [
        "1 of 4 evicted pods would find no device:",
        f"  any 1 of these 4 would not run: pods {NAMES}",
    ]
    assert "in use by" in "".join(lines[2:])
    assert "luck" not in "".join(lines)
