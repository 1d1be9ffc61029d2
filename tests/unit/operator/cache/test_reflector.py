"""What lists, events and comparisons do to the store, in orders that a server rarely shows."""

import itertools
from types import SimpleNamespace

import pytest

from dra_operator.cache import reflector as module
from dra_operator.cache.reflector import GRACE, Reflector
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    made = SimpleNamespace(seconds=0, monotonic=lambda: made.seconds)
    monkeypatch.setattr(module, "time", made)
    return made


@pytest.fixture
def reflector(store):
    return Reflector(CLAIMS, "ns", store, Metrics())


def claim(uid, version=1, **metadata):
    named = {"namespace": "ns", "name": uid, "uid": uid, "resourceVersion": str(version)}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": named | metadata,
    }


def page(*items, version=10, more=""):
    return {"metadata": {"resourceVersion": str(version), "continue": more}, "items": list(items)}


def read(reflector, *items, is_first=True, **options):
    wanted = reflector.receive_page(page(*items, **options), is_first=is_first)
    for item in wanted:
        reflector.deliver(None, item)
    return wanted


def watch(reflector, kind, item):
    if reflector.receive_event(kind, item):
        reflector.deliver(kind, item)


def test_it_is_synced_once_the_last_page_is_in_the_store(reflector):
    read(reflector, claim("a"), more="yes")
    assert not reflector.is_synced
    (last,) = reflector.receive_page(page(claim("b")), is_first=False)
    watch(reflector, "ADDED", claim("c", 11))
    assert not reflector.is_synced
    reflector.deliver(None, last)
    assert reflector.is_synced


def test_only_a_finished_list_removes_what_it_lacks(reflector, store):
    read(reflector, claim("a"), claim("b"), claim("c"))
    read(reflector, claim("a"), more="broken off")
    read(reflector, claim("b"), more="yes")
    assert store.uids(CLAIMS) == {"a", "b", "c"}
    read(reflector, claim("c"), is_first=False)
    assert store.uids(CLAIMS) == {"b", "c"}


def test_a_list_replaces_only_its_namespace(reflector, store):
    read(Reflector(CLAIMS, "other", store, Metrics()), claim("b", namespace="other"))
    read(reflector, claim("a"))
    read(reflector)
    assert store.uids(CLAIMS) == {"b"}


def test_a_late_event_brings_nothing_back(reflector, store):
    read(reflector)
    assert reflector.receive_event("ADDED", claim("a", 11))
    read(reflector, version=12)
    reflector.deliver("ADDED", claim("a", 11))
    assert not store.uids(CLAIMS)


def test_a_list_passes_over_stored_versions_unless_the_server_has_gone_backwards(reflector):
    read(reflector, claim("a"))
    assert not read(reflector, claim("a"), version=20)
    assert read(reflector, claim("a"), version=15)
    assert reflector.is_following


@pytest.mark.parametrize("turns", sorted(set(itertools.permutations("ooonn"))), ids="".join)
def test_the_namesake_that_exists_gets_the_name(store, turns):
    events = {"o": iter(["ADDED", "MODIFIED", "DELETED"]), "n": iter(["ADDED", "MODIFIED"])}
    for number, uid in enumerate(turns):
        consumer = {"resource": "pods", "name": "p", "uid": str(number)}
        item = claim(uid, name="c") | {"status": {"reservedFor": [consumer]}}
        store.handle(CLAIMS, next(events[uid]), item)
    assert store.cluster.find_claim("ns", "c").uid == "n"


CHANGES = {
    "ADDED": (claim("b", 11), [claim("a"), claim("b", 11)]),
    "MODIFIED": (claim("a", 11), [claim("a", 11)]),
    "DELETED": (claim("a", 11), []),
}


@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.parametrize("kind", CHANGES)
def test_a_change_that_the_watch_does_not_bring_needs_a_list(reflector, clock, kind, arrives):
    changed, listed = CHANGES[kind]
    read(reflector, claim("a"))
    reflector.compare([page(*listed, version=11)])
    assert not reflector.conclude_comparison()
    if arrives:
        watch(reflector, kind, changed)
    clock.seconds += GRACE
    assert reflector.conclude_comparison()
    assert reflector.needs_list != arrives


@pytest.mark.parametrize(("version", "needs_list"), [(11, False), (30, True)])
def test_a_watch_that_advances_gets_time_until_it_has_passed_the_change(
    reflector, clock, version, needs_list
):
    read(reflector)
    reflector.compare([page(claim("a", 20), version=20)])
    clock.seconds += 100
    watch(reflector, "ADDED", claim("other", version))
    reflector.conclude_comparison()
    assert reflector.needs_list == needs_list


def test_a_server_that_is_behind_a_bookmark_needs_a_list(reflector):
    read(reflector, claim("a"))
    watch(reflector, "BOOKMARK", {"metadata": {"resourceVersion": "2000"}})
    reflector.compare([page(claim("a"), version=20)])
    assert reflector.needs_list
    assert not reflector.is_synced


def test_pods_without_devices_count_as_known(store):
    reflector = Reflector(PODS, "", store, Metrics())
    pod = {"metadata": claim("a")["metadata"], "spec": {}}
    assert not read(reflector, pod)
    reflector.compare([page(pod)])
    assert reflector.conclude_comparison()
    assert reflector.is_following
