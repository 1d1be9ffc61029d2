"""What the store keeps of an event, and what it tells its subscribers."""

import pytest
import structlog.testing

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_testing.operator.attaching_simulation import Clock

KINDS = {CLAIMS: "ResourceClaim", SLICES: "ResourceSlice", RULES: "DeviceTaintRule"}
SPECS = {
    PODS: {"resourceClaims": [{"name": "gpu", "resourceClaimName": "c"}]},
    CLAIMS: {"devices": {"requests": []}},
    SLICES: {
        "driver": "a.example.com",
        "nodeName": "n",
        "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1},
        "devices": [{"name": "d"}],
    },
    RULES: {"taint": {"key": "k", "effect": "NoSchedule"}},
    MAINTENANCES: {},
    POLICIES: {},
}


def an_object(plural, generation=1, **fields):
    metadata = {"namespace": "ns", "name": "x", "uid": "u", "generation": generation}
    made = {"metadata": metadata, "spec": SPECS[plural], **fields}
    if plural in KINDS:
        made |= {"apiVersion": "resource.k8s.io/v1", "kind": KINDS[plural]}
    return made


@pytest.fixture
def changes():
    return []


@pytest.fixture
def store(changes):
    made = Store(ClusterCache(Clock().now), Metrics())
    made.subscribe("test", changes.append, *SPECS)
    return made


@pytest.mark.parametrize("plural", SPECS)
@pytest.mark.parametrize("is_watched", [True, False], ids=["deleted", "missing in a list"])
def test_a_subscriber_gets_each_object_and_what_it_replaces(store, changes, plural, is_watched):
    store.handle(plural, "ADDED", an_object(plural))
    store.handle(plural, "MODIFIED", an_object(plural, generation=2))
    assert store.uids(plural) == {"u"}
    if is_watched:
        store.handle(plural, "DELETED", an_object(plural))
    else:
        store.remove(plural, ["u"])
    assert store.uids(plural) == set()
    assert {(change.plural, change.uid) for change in changes} == {(plural, "u")}
    assert [change.before is not None for change in changes] == [False, True, True]
    assert [change.item is not None for change in changes] == [True, True, False]
    assert not any(change.listed or change.is_only_status for change in changes)


def test_an_object_of_a_list_is_marked(store, changes):
    store.handle(CLAIMS, None, an_object(CLAIMS))
    assert [change.listed for change in changes] == [True]


def test_a_change_of_the_status_alone_is_marked(store, changes):
    store.handle(MAINTENANCES, "ADDED", an_object(MAINTENANCES))
    store.handle(MAINTENANCES, "MODIFIED", an_object(MAINTENANCES, status={"phase": "Done"}))
    assert [change.is_only_status for change in changes] == [False, True]


def test_only_a_pod_that_needs_devices_is_kept(store, changes):
    plain = an_object(PODS, spec={})
    store.handle(PODS, "ADDED", plain)
    assert changes == []
    store.handle(PODS, "MODIFIED", an_object(PODS))
    store.handle(PODS, "MODIFIED", plain)
    assert [change.item is not None for change in changes] == [True, False]


def test_an_invalid_object_is_logged_and_replaces_nothing(store, changes):
    store.handle(RULES, "ADDED", an_object(RULES))
    with structlog.testing.capture_logs() as logs:
        store.handle(RULES, "MODIFIED", an_object(RULES, spec={"taint": 17}))
    assert [line["event"] for line in logs] == ["invalid object ignored"]
    assert (len(changes), store.uids(RULES)) == (1, {"u"})
