"""When the queue runs a key."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiBusy, ApiConflict, ApiUnavailable
from dra_operator.process.metrics import Metrics
from dra_operator.process.work_queue import WorkQueue
from dra_service.process.retries import Again


@pytest.fixture
def clock():
    made = SimpleNamespace(seconds=0, monotonic=lambda: made.seconds)
    return made


@pytest.fixture
def queue(clock):
    return WorkQueue(clock, Metrics())


def times_of_runs(queue, clock, reconcile, each_time=lambda: None):
    times = []
    for half in range(13):
        clock.seconds = half / 2
        each_time()
        queue.run_due("c", lambda key: times.append(clock.seconds) or reconcile(key))
    return times


@pytest.mark.parametrize(("deadline", "times"), [(2.5, [0, 2.5, 5]), (None, [0])])
def test_a_key_runs_again_at_its_deadline(queue, clock, deadline, times):
    queue.add("c", ["a"])
    assert times_of_runs(queue, clock, lambda _: deadline) == times


def test_many_changes_cause_one_run_a_second(queue, clock):
    times = times_of_runs(queue, clock, lambda _: 60, lambda: queue.add("c", ["a", "a"]))
    assert times == list(range(7))


def test_a_change_during_the_last_run_is_not_lost(queue, clock):
    queue.add("c", ["a"])
    changes = [[], ["a"]]
    assert times_of_runs(queue, clock, lambda _: queue.add("c", changes.pop())) == [0, 1]


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("error", [ApiUnavailable("down"), KeyError("bug")])
def test_a_key_that_fails_is_retried_and_stops_no_other(queue, clock, error):
    def reconcile(key):
        if key == "bad":
            raise error

    queue.add("c", ["bad", "good"])
    assert times_of_runs(queue, clock, reconcile) == [0, 0, 1, 3]


@pytest.mark.parametrize(
    ("error", "times"), [(ApiBusy("429", 3), [0, 3, 6]), (ApiUnavailable("down"), [*range(7)])]
)
def test_changes_cut_a_backoff_short_but_not_a_retry_after(queue, clock, error, times):
    failing = Mock(side_effect=error)
    assert times_of_runs(queue, clock, failing, lambda: queue.add("c", ["a"])) == times


def test_a_success_ends_the_backoff(queue, clock):
    error = ApiUnavailable("down")
    queue.add("c", ["a"])
    reconcile = Mock(side_effect=[error, error, 1, error, None])
    assert times_of_runs(queue, clock, reconcile) == [0, 1, 3, 4, 5]


def test_a_slow_key_delays_no_other_and_never_runs_twice_at_a_time(queue, clock):
    has_begun = threading.Event()
    may_end = threading.Event()

    def slowly(_):
        has_begun.set()
        may_end.wait()

    queue.add("c", ["slow", "quick"])
    thread = threading.Thread(target=queue.run_due, args=("c", slowly))
    thread.start()
    has_begun.wait()
    clock.seconds = 5
    queue.add("c", ["slow"])
    ran = []
    queue.run_due("c", ran.append)
    may_end.set()
    thread.join()
    assert ran == ["quick"]


def test_a_conflict_is_retried_without_a_backoff(queue, clock):
    queue.add("c", ["a"])
    assert times_of_runs(queue, clock, Mock(side_effect=ApiConflict("409"))) == list(range(7))


def test_keys_that_are_done_or_gone_leave_nothing_in_memory(queue, clock):
    queue.add("c", ["done", "gone"])
    queue.discard("c", "gone")
    assert times_of_runs(queue, clock, lambda _: Again.on_change()) == [0]
    assert not queue._entries["c"]
