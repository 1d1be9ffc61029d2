"""kopf with the operator's handlers, when each object takes seconds. The seconds are virtual."""

from unittest.mock import Mock

from dra_operator.cache import reflector
from dra_operator.process.resources import PODS
from dra_testing.operator.kopf_simulation import PAGE, SECONDS_FOR_A_POD, pod
from testcluster.polling import wait_for


def test_a_slow_list_is_alive_and_is_read_once(simulation):
    simulation.run_until_watching()
    assert (simulation.faults, simulation.lists) == ({""}, 1)


def test_the_backlog_of_a_closed_watch_is_worked_off_without_a_new_list(simulation):
    simulation.pods = []
    simulation.backlog = [pod(number, version=2 + number) for number in range(PAGE)]
    simulation.run_until_watching()
    wait_for("all have arrived", lambda: len(simulation.handled) == PAGE)
    assert (simulation.faults, simulation.lists) == ({""}, 1)


def test_a_list_that_expires_comes_to_an_end_and_misses_no_change(simulation):
    def change():
        simulation.pods = [pod(0, version=2), *map(pod, range(30, 3 * PAGE))]

    simulation.expiry = 1.5 * PAGE * SECONDS_FOR_A_POD
    simulation.on_expiry = change
    simulation.run_until_watching()
    existing = {item["metadata"]["uid"] for item in simulation.pods}
    assert (simulation.faults, simulation.lists) == ({""}, 2)
    assert [uid for uid, count in simulation.handled.items() if count > 1 and uid in existing] == [
        "pod-0"
    ]
    assert wait_for("the sync is announced", lambda: simulation.synced_with) == existing
    assert simulation.store.uids(PODS) == existing


def test_a_list_that_hangs_is_a_fault(simulation):
    simulation.hangs = True
    simulation.thread.start()
    wait_for("the first page is handled", lambda: len(simulation.handled) == PAGE)
    assert not simulation.watches.find_fault()
    assert wait_for("it is a fault", lambda: fault_after(simulation, 20)).startswith(
        "resources not"
    )


def test_a_watch_that_is_behind_and_silent_is_replaced_by_a_list(simulation):
    simulation.pods = [pod(0)]
    simulation.run_until_watching()
    simulation.pods = [pod(0, version=2)]
    simulation.resync.run_due(0)
    simulation.now += reflector.GRACE
    simulation.resync.run_due(float("inf"))
    wait_for("the change has arrived", lambda: simulation.handled["pod-0"] == 2)
    assert simulation.lists == 2


def fault_after(simulation, seconds):
    simulation.now += seconds
    return simulation.watches.find_fault()


def test_only_pods_that_have_needed_a_device_reach_the_handlers(simulation):
    def plain(number, version, **spec):
        return pod(number, version) | {"spec": spec}

    extended = [{"resources": {"limits": {"example.com/gpu": "1"}}}]
    claimed = {"status": {"extendedResourceClaimStatus": {"resourceClaimName": "c"}}}
    simulation.pods = [plain(number, 1) for number in range(3)]
    simulation.backlog = [
        plain(1, 2) | claimed,
        plain(2, 3, containers=extended),
        plain(2, 4, containers=extended, nodeName="with-device-plugin"),
        plain(0, 5),
    ]
    handle = simulation.store.handle = Mock(wraps=simulation.store.handle)
    simulation.run_until_watching()
    wait_for("the backlog is handled", lambda: simulation.handled.total() == 3)
    versions = {call.args[2]["metadata"]["resourceVersion"] for call in handle.call_args_list}
    assert versions == {"2", "3", "4"}
    assert simulation.store.uids(PODS) == {"pod-1"}
    assert simulation.watched_from == "5"
