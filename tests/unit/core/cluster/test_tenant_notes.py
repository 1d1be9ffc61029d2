"""The Event of a pending pod names no pod or claim of another namespace."""

import json

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending import advice, tenant_notes
from dra_core.pending.progress import explain_pod
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import node, pod, pod_spec, running, stored


def in_use():
    return running("hidden", "n1/gpu-0")


def terminating():
    claim, holder = in_use()
    holder["metadata"] |= {"deletionTimestamp": "2020-01-01T00:00:00Z", "finalizers": ["a/hidden"]}
    return [claim, holder]


def ended():
    return running("hidden", "n1/gpu-0", phase="Succeeded")


def shared():
    claim, holder = in_use()
    claim["status"]["reservedFor"] += [{"resource": "pods", "name": "hidden-2", "uid": "2"}]
    return [claim, holder]


def note(holders, namespace):
    claim = stored(builders.claim("mine", builders.request("gpu"), namespace="team"))
    waiting = pod("waits", pod_spec(resourceClaims=[builders.from_claim("mine")]))
    waiting["metadata"]["namespace"] = "team"
    cluster = ClusterSnapshot(whole=True)
    cluster.add(json.loads(json.dumps(holders).replace('"ml"', f'"{namespace}"')))
    cluster.add([*node("n1", 1), claim, waiting])
    explanation = advice.checked_for(waiting, explain_pod(waiting, cluster), cluster)
    return tenant_notes.note(explanation.details, "team", cluster)


@pytest.mark.parametrize("holders", [in_use, terminating, ended, shared])
def test_a_holder_is_named_only_in_its_own_namespace(holders):
    assert "team/hidden" in note(holders(), "team")
    foreign = note(holders(), "rivals")
    assert "another namespace" in foreign
    assert "hidden" not in foreign
    assert "rivals" not in foreign
