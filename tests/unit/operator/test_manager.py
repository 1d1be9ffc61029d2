"""What the operator's process does when a controller fails, a write hangs, or it has to stop."""

import contextlib
import threading
import time
from datetime import timedelta
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiBusy, ApiUnavailable, InvalidValue, StorageError
from dra_core.model.objects import Metadata
from dra_core.model.taints import DeviceTaint, DeviceTaintRule, DeviceTaintSelector, RuleSpec
from dra_operator import manager as module
from dra_operator.controllers import clock_skew, evictions
from dra_operator.manager import Manager, When
from dra_operator.process import config
from dra_service.process import program
from dra_service.process.retries import Again
from dra_testing.api.recording_client import RecordingClient
from dra_testing.programs.metric_values import values
from testcluster.polling import wait_for


@pytest.fixture
def election(monkeypatch):
    made = Mock(is_leader=True, renew=Mock(return_value=60.0))
    monkeypatch.setattr(module, "LeaderElection", lambda *_: made)
    return made


@pytest.fixture
def control():
    return program.Control()


@pytest.fixture
def manager(monkeypatch, election, control):
    stopped = threading.Event()
    watches = Mock(run=stopped.wait, stop=stopped.set, find_fault=str, describe=str)
    watches.status = Mock(synced=True, reflectors={}, unwatched={})
    monkeypatch.setattr(module, "Watches", lambda *_, **__: watches)
    monkeypatch.setattr(module.ApiClient, "connect", lambda *_: RecordingClient())
    monkeypatch.setattr(module, "_DEFAULT_PAUSE", 0.005)
    return Manager(config.parse([]), control, Mock())


@contextlib.contextmanager
def running(manager, control):
    thread = threading.Thread(target=manager.run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        control.stop()
        thread.join()


def failing(checks):
    return [check.name for check in checks if not check.ok]


def test_a_controller_is_called_again_after_a_backoff_that_a_success_ends(manager, control):
    down = ApiUnavailable("down")
    results = [
        down,
        down,
        ApiBusy("429", 30),
        Again.now(),
        down,
        KeyError("bug"),
        0,
        None,
        Again.on_change(),
    ]
    controller = Mock(side_effect=results)
    pauses = []
    manager.sleep = pauses.append
    manager.add("c", controller)
    with running(manager, control):
        wait_for("all calls", lambda: controller.call_count == len(results))
        assert pauses == [1, 2, 30, 1, 0.005]
    assert values(manager.metrics)["controller_errors_total/c"] == 5
    assert values(manager.metrics)["unexpected_errors_total/c"] == 1


@pytest.mark.parametrize(
    ("is_synced", "is_leader", "expected"),
    [
        (False, True, {When.ALWAYS}),
        (True, False, {When.ALWAYS, When.SYNCED}),
        (True, True, set(When)),
    ],
)
def test_controllers_wait_for_the_store_and_the_lease(
    manager, control, election, *, is_synced, is_leader, expected
):
    manager.watches.status.synced = is_synced
    election.is_leader = is_leader
    calls = []
    for when in When:
        manager.add(when.name, lambda when=when: calls.append(when), when)
    with running(manager, control):
        wait_for("several rounds", lambda: all(calls.count(when) > 3 for when in expected))
    assert set(calls) == expected


def test_watches_and_workers_go_on_after_a_bug(manager, control):
    manager.watches.run = Mock(side_effect=KeyError("bug"))
    submit = manager.workers("c", "task", 1)
    done = threading.Event()
    with running(manager, control):
        submit(Mock(side_effect=KeyError("bug")))
        submit(done.set)
        wait_for("both go on", lambda: done.is_set() and manager.watches.run.call_count > 1)
    assert values(manager.metrics)["unexpected_errors_total/task"] == 1


@pytest.mark.parametrize("hangs", [False, True])
def test_the_lease_is_released_after_running_work_unless_that_hangs(
    manager, control, election, monkeypatch, hangs
):
    monkeypatch.setattr(module, "_STOP_WORK", 0.01 if hangs else 60)
    order = []
    election.release = lambda: order.append("released")

    def work():
        order.append("begun")
        manager.sleep(60)
        time.sleep(0.05)  # a release that does not wait would come now
        if hangs:
            wait_for("the release", lambda: "released" in order)
        order.append(f"may write: {manager.may_write()}")

    submit = manager.workers("c", "task", 1)
    with running(manager, control):
        submit(work)
        wait_for("it has begun", lambda: order)
    submit(work)
    ends = ["released", "may write: False"] if hangs else ["may write: False", "released"]
    assert order == ["begun", *ends]


def test_nothing_is_written_from_the_signal_on(manager, control):
    assert manager.may_write()
    control.stop()
    assert not manager.may_write()


@pytest.mark.parametrize("checks_liveness", [True, False])
def test_healthz_fails_for_a_vital_controller_that_stalls_and_for_the_watches(
    manager, monkeypatch, checks_liveness
):
    manager.add("c", Mock(), checks_liveness=checks_liveness)
    assert not failing(manager.health())
    monkeypatch.setattr(module, "time", Mock(monotonic=lambda: time.monotonic() + 30))
    assert failing(manager.health()) == (["MainLoopRunning"] if checks_liveness else [])
    manager.watches.find_fault = lambda: "pods are not watched"
    assert "WatchesHealthy" in failing(manager.health())


def test_readyz_needs_current_pods_and_claims_but_neither_rules_nor_the_lease(manager, election):
    status = manager.watches.status
    election.is_leader = False
    status.unwatched = {"devicetaintrules": "not served"}
    assert not failing(manager._readiness())
    for plural in ("pods", "resourceclaims"):
        status.unwatched = {plural: "forbidden"}
        assert failing(manager._readiness()) == ["CanListAndWatch"]
    status.unwatched = {}
    status.synced = False
    manager.watches.is_current = lambda: False
    assert failing(manager._readiness()) == ["CacheSynced", "WatchesCurrent"]


def test_a_write_gets_longer_than_the_api_server_gives_a_webhook(manager):
    assert (manager.api.write_timeout, manager.api.timeout) == (40, 20)


@pytest.mark.parametrize(("ahead", "effect"), [(20, ""), (-20, ""), (40, "early"), (-40, "late")])
def test_a_wrong_clock_gets_a_warning_once_an_hour(manager, monkeypatch, ahead, effect):
    monkeypatch.setattr(clock_skew, "_log", log := Mock())
    manager.add = Mock()
    manager.api.server_time = lambda: manager.clock.now() - timedelta(seconds=ahead)
    clock_skew.setup(manager)
    _, check, _ = manager.add.call_args.args
    assert check() == (3600 if effect else 5)
    assert [effect in call.kwargs["effect"] for call in log.warning.mock_calls] == [True] * bool(
        effect
    )


@pytest.mark.parametrize(
    ("knows_pods", "doubt", "is_current"),
    [(True, None, True), (False, None, False), (True, "a claim is missing", False)],
)
def test_a_rule_is_finished_only_if_watches_and_server_agree(
    manager, knows_pods, doubt, is_current
):
    manager.watches.knows_all_pods = lambda: knows_pods
    manager.confirmations = Mock(doubt=lambda _: doubt)
    rule = DeviceTaintRule(
        Metadata(name="r"), RuleSpec(DeviceTaint("k", "NoExecute"), DeviceTaintSelector())
    )
    assert evictions._is_current(manager, rule) is is_current


@pytest.mark.parametrize(
    ("outcome", "status"),
    [(0, 0), (ApiUnavailable("down"), 1), (InvalidValue("flag"), 2), (StorageError("port"), 2)],
)
def test_the_exit_status_tells_a_wrong_setting_from_a_failure(monkeypatch, outcome, status):
    monkeypatch.setattr(program.Control, "handle_signals", Mock())
    assert program.main("name", Mock(side_effect=[outcome])) == status
