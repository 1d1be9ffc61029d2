"""``dra explain -A`` explains equal jobs once, unless something tells them apart."""

from unittest import mock

import pytest

from dra_core.pending import waiting
from dra_testing.objects import builders
from dra_testing.objects.builders import resource
from dra_testing.objects.small_clusters import (
    GPU,
    HOST,
    node,
    pod,
    pod_spec,
    running,
    stored,
    template,
)
from dra_testing.programs.command_line import dra, write


def job(namespace, name="job", cpu="1", count=4):
    spec = template(builders.request("gpu", count=count))["spec"]["spec"]
    claim = stored(resource("ResourceClaim", name, spec, namespace=namespace))
    made = [{"name": "gpu", "resourceClaimName": name}]
    own = pod(name, pod_spec(resources={"requests": {"cpu": cpu}}), resourceClaimStatuses=made)
    own["metadata"] |= {
        "namespace": namespace,
        "labels": {"app": name},
        "ownerReferences": [{"kind": "Job", "name": name}],
    }
    return [claim, own]


def with_tried_change(tmp_path, *objects):
    groups = dra("explain", "-A", "-o", "json", "-f", write(tmp_path / "c.yaml", *objects)).json()
    return [name for g in groups["details"] if "(tried)" in str(g) for name in g["facts"]["pods"]]


def test_the_jobs_of_many_teams_take_one_explanation_for_each_shape(tmp_path):
    jobs = [item for n in range(10) for item in job(f"team-{n}", count=3 + n % 2)]
    with mock.patch.object(waiting, "explain_one", wraps=waiting.explain_one) as explain:
        assert len(with_tried_change(tmp_path, *node("n1", 2), *jobs)) == 10
    assert explain.call_count == 2


def with_named_claim(namespace, name, claim, count=4):
    own, _ = job(namespace, claim, count=count)
    entries = [{"name": name, "resourceClaimName": claim}]
    found = pod(name, pod_spec(resources={"claims": [{"name": name}]}, resourceClaims=entries))
    found["metadata"]["namespace"] = namespace
    return [own, found]


def test_equal_pods_are_explained_once_whatever_their_claims_are_called(tmp_path):
    equal = [item for n in range(6) for item in with_named_claim(f"t{n % 2}", f"p{n}", f"c{n}")]
    larger = with_named_claim("t0", "larger", "larger", count=5)
    sharing = [*with_named_claim("t0", "one", "shared"), *with_named_claim("t0", "two", "shared")]
    with mock.patch.object(waiting, "explain_one", wraps=waiting.explain_one) as explain:
        assert len(with_tried_change(tmp_path, *node("n1", 2), *equal, *larger, *sharing)) == 9
    explained = [call.args[0]["metadata"]["name"] for call in explain.call_args_list]
    assert explained == ["p0", "larger", "one"]


@pytest.mark.parametrize(("namespace", "name"), [("b", "job"), ("a", "other")])
def test_a_change_is_not_tried_for_a_job_that_a_running_pod_repels(tmp_path, namespace, name):
    selector = {"matchLabels": {"app": name}}
    term = {"topologyKey": HOST, "namespaces": [namespace], "labelSelector": selector}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    spec = pod_spec(nodeName="n1", affinity=affinity, resourceClaims=[])
    objects = [*node("n1", 2), pod("db", spec, phase="Running"), *job("a"), *job(namespace, name)]
    assert with_tried_change(tmp_path, *objects) == ["a/job"]


def test_a_change_is_not_tried_for_a_job_whose_limit_range_forbids_it(tmp_path):
    limits = {"limits": [{"type": "Container", "min": {"cpu": "9"}}]}
    limit_range = stored(resource("LimitRange", "large", limits, "v1", namespace="b"))
    jobs = [*job("a", cpu="9", count=1), *job("b", cpu="9", count=1)]
    assert with_tried_change(tmp_path, *node("n1", 2), limit_range, *jobs) == ["a/job"]


def test_a_change_is_not_tried_for_a_job_whose_quota_forbids_it(tmp_path):
    hard = {"hard": {f"{GPU}.deviceclass.resource.k8s.io/devices": "0"}}
    quota = stored(resource("ResourceQuota", "none", hard, "v1", namespace="b"))
    assert with_tried_change(tmp_path, *node("n1", 2), quota, *job("a"), *job("b")) == ["a/job"]


def explain_sizes(tmp_path, objects, sizes):
    """Returns the cause for each size, and how many explanations that took."""
    jobs = [item for size in sizes for item in job("ml", f"j{size}", f"{size}m", count=1)]
    for own in jobs[1::4]:
        own["metadata"]["ownerReferences"][0]["kind"] = "ReplicaSet"
    file = write(tmp_path / "c.yaml", *objects, *jobs)
    with mock.patch.object(waiting, "explain_one", wraps=waiting.explain_one) as explain:
        groups = dra("explain", "-A", "-o", "json", "-f", file).json()["details"]
    causes = {name: g["text"].partition(": ")[2] for g in groups for name in g["facts"]["pods"]}
    return [causes[f"ml/j{size}"] for size in sizes], explain.call_count


@pytest.mark.parametrize(("step", "explanations"), [(0, 2), (100, 7)])
def test_pods_of_many_sizes_take_few_explanations(tmp_path, step, explanations):
    objects = []
    for number in range(20):
        objects += node(f"n{number}", 1, allocatable={"cpu": f"{2000 - step * number}m"})
        objects += running(f"user{number}", f"n{number}/gpu-0")
    causes, count = explain_sizes(tmp_path, objects, range(100, 3001, 100))
    assert all("in use" in cause for cause in causes[:20])
    assert set(causes[20:]) == {"no node can take the pod (insufficient cpu)"}
    assert count == explanations


def test_a_size_that_decides_is_never_left_out(tmp_path):
    objects = node("free", 1, allocatable={"cpu": "1"})
    for number in range(1, 13):
        objects += node(f"n{number}", 1, allocatable={"cpu": f"{number}00m"})
        objects += running(f"user{number}", f"n{number}/gpu-0")
    causes, _ = explain_sizes(tmp_path, objects, range(100, 1201, 100))
    assert list(map(bool, causes)) == [False] * 10 + [True] * 2
