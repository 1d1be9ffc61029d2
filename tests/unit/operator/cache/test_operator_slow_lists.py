"""kopf with the operator's handlers, when each object takes seconds. The seconds are virtual."""

from unittest.mock import Mock

import pytest

from dra_operator.cache import reflector
from dra_operator.process.resources import PODS
from dra_testing.operator.kopf_simulation import PAGE, SECONDS_FOR_A_POD, pod, running
from testcluster.polling import wait_for


@pytest.fixture
def world(tmp_path, monkeypatch):
    with running(tmp_path, monkeypatch) as made:
        yield made


def test_a_slow_list_is_alive_and_is_read_once(world):
    world.run_until_watching()
    assert (world.faults, world.lists) == ({""}, 1)


def test_the_backlog_of_a_closed_watch_is_worked_off_without_a_new_list(world):
    world.pods = []
    world.backlog = [pod(number, version=2 + number) for number in range(PAGE)]
    world.run_until_watching()
    wait_for("all have arrived", lambda: len(world.handled) == PAGE)
    assert (world.faults, world.lists) == ({""}, 1)


def test_a_list_that_expires_comes_to_an_end_and_misses_no_change(world):
    def change():
        world.pods = [pod(0, version=2), *map(pod, range(30, 3 * PAGE))]

    world.expiry = 1.5 * PAGE * SECONDS_FOR_A_POD
    world.on_expiry = change
    world.run_until_watching()
    existing = {item["metadata"]["uid"] for item in world.pods}
    assert (world.faults, world.lists) == ({""}, 2)
    assert [uid for uid, count in world.handled.items() if count > 1 and uid in existing] == [
        "pod-0"
    ]
    assert wait_for("the sync is announced", lambda: world.synced_with) == existing
    assert world.store.uids(PODS) == existing


def test_a_list_that_hangs_is_a_fault(world):
    world.hangs = True
    world.thread.start()
    wait_for("the first page is handled", lambda: len(world.handled) == PAGE)
    assert not world.watches.find_fault()
    assert wait_for("it is a fault", lambda: fault_after(world, 20)).startswith("resources not")


def test_a_watch_that_is_behind_and_silent_is_replaced_by_a_list(world):
    world.pods = [pod(0)]
    world.run_until_watching()
    world.pods = [pod(0, version=2)]
    world.resync.run_due(0)
    world.now += reflector.GRACE
    world.resync.run_due(float("inf"))
    wait_for("the change has arrived", lambda: world.handled["pod-0"] == 2)
    assert world.lists == 2


def fault_after(world, seconds):
    world.now += seconds
    return world.watches.find_fault()


def test_only_pods_that_have_needed_a_device_reach_the_handlers(world):
    def plain(number, version, **spec):
        return pod(number, version) | {"spec": spec}

    extended = [{"resources": {"limits": {"example.com/gpu": "1"}}}]
    claimed = {"status": {"extendedResourceClaimStatus": {"resourceClaimName": "c"}}}
    world.pods = [plain(number, 1) for number in range(3)]
    world.backlog = [
        plain(1, 2) | claimed,
        plain(2, 3, containers=extended),
        plain(2, 4, containers=extended, nodeName="with-device-plugin"),
        plain(0, 5),
    ]
    handle = world.store.handle = Mock(wraps=world.store.handle)
    world.run_until_watching()
    wait_for("the backlog is handled", lambda: world.handled.total() == 3)
    versions = {call.args[2]["metadata"]["resourceVersion"] for call in handle.call_args_list}
    assert versions == {"2", "3", "4"}
    assert world.store.uids(PODS) == {"pod-1"}
    assert world.watched_from == "5"
