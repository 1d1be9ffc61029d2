"""A quota has refused a pod's claim, and may have changed since."""

import pytest

from dra_testing.objects import builders
from dra_testing.objects.builders import GPU
from dra_testing.objects.small_clusters import event, node, pod, running, stored, template, workload
from dra_testing.programs.command_line import dra, write

DEVICES = f"{GPU}.deviceclass.resource.k8s.io/devices"
REFUSAL = (
    'resourceclaims.resource.k8s.io "p-gpu-x" is forbidden: exceeded quota: devices, '
    f"requested: {DEVICES}=1, used: {DEVICES}=0, limited: {DEVICES}=0"
)
REFUSED = event("Pod", "p", "FailedResourceClaimCreation", REFUSAL) | {
    "lastTimestamp": "2026-01-01T10:00:00Z"
}
CLUSTER = [*node("n1", 4), template(), REFUSED]


def quota(hard, used, name="devices"):
    return {
        "apiVersion": "v1",
        "kind": "ResourceQuota",
        "metadata": {"name": name, "namespace": "ml", "uid": name},
        "spec": {"hard": {DEVICES: str(hard)}},
        "status": {"used": {DEVICES: str(used)}},
    }


def claim(name, device_class=GPU):
    return stored(builders.claim(name, builders.request("r", device_class), namespace="ml"))


def test_a_quota_with_room_only_waits_for_the_next_attempt(explain):
    text = explain(*CLUSTER, quota(hard=1, used=0))
    assert "Kubernetes has not tried again yet" in text.splitlines()[0]
    assert "kubectl annotate pod p -n ml --overwrite" in text
    assert "allows 0" not in text


def test_a_full_quota_is_described_as_it_is_now(explain):
    text = explain(*CLUSTER, quota(hard=3, used=3))
    assert "ResourceQuota devices allows 3 devices of gpu.example.com; 3 are used" in text
    assert "annotate" not in text


def test_another_quota_may_be_full_by_now(explain):
    text = explain(*CLUSTER, quota(hard=5, used=2), quota(hard=2, used=2, name="second"))
    assert "ResourceQuota second allows 2" in text


def test_only_the_claims_that_fill_the_quota_for_no_pod_are_named(explain):
    waiting = pod("waiting", builders.pod_spec(builders.from_claim("awaited")))
    claims = [claim("forgotten"), claim("awaited"), claim("of-another-class", "nic")]
    text = explain(*CLUSTER, quota(hard=3, used=3), *claims, waiting, *running("busy", "n1/gpu-0"))
    assert "claims that no pod uses: forgotten;" in text


def test_without_the_quota_the_event_is_quoted_with_its_age(explain):
    text = explain(*CLUSTER)
    assert f" d ago, Kubernetes reported: {REFUSAL}" in text
    assert "allows" not in text


@pytest.mark.parametrize("used", [0, 1], ids=["room", "full"])
def test_the_pods_of_a_workload_get_one_answer(tmp_path, used):
    items = [*node("n1", 4), template(), quota(hard=1, used=used), stored(workload(kind="Job"))]
    for name in ("a", "b", "c"):
        items += [pod(name, owner="Job"), event("Pod", name, REFUSED["reason"], REFUSAL)]

    text = dra("explain", "job/app", "-n", "ml", "-f", write(tmp_path / "c", *items)).out

    assert text.count("template gpu") <= 2
