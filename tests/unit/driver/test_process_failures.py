"""How the driver's process and its background threads react to failures."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiExpired, ApiForbidden, ApiUnavailable, InvalidValue, StorageError
from dra_driver import api
from dra_driver.process import event_sender, lifetime
from dra_driver.publishing import slice_client
from dra_driver.publishing.slice_store import Scope
from dra_service.kube.watch import ListResult
from dra_service.process import program
from dra_service.process.backoff import Backoff
from dra_testing.api.recording_client import RecordingClient, Request, Text
from testcluster.polling import wait_for

NODE = {"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "node-uid"}
POD = {"apiVersion": "v1", "kind": "Pod", "namespace": "dra", "name": "p", "uid": "pod-uid"}


@pytest.fixture
def process():
    """Has the ``lifetime`` of a driver, and the ``context`` that its vendor gets."""
    profiles = Mock()
    profiles.get.return_value = lambda context: SimpleNamespace(pools=list, context=context)
    life = lifetime.Lifetime(Mock(), profiles, [], program.Control())
    driver = life.create_driver(api.Context("d.example.com", "n1", None, dict))
    return SimpleNamespace(lifetime=life, context=driver.context)


@pytest.mark.parametrize(
    ("error", "status"), [(None, 0), (OSError, 1), (SystemExit(0), 0), (SystemExit("no card"), 1)]
)
def test_only_a_thread_that_fails_ends_the_driver(process, error, status):
    process.lifetime.thread("watch", Mock(side_effect=error, return_value=None)).join()
    assert process.lifetime.control.stopping is bool(status)
    assert process.lifetime.end() == status


def test_shutdown_calls_come_after_the_threads_last_first_once_and_despite_errors(process):
    calls, context = [], process.context
    context.at_shutdown(lambda: calls.append("first"))
    context.at_shutdown(Mock(side_effect=OSError))
    context.at_shutdown(Mock(side_effect=SystemExit(1)))
    context.at_shutdown(lambda: calls.append("last"))
    context.start_thread("watch", lambda: context.stopping.wait() and calls.append("thread"))
    assert process.lifetime.end() == 0
    process.lifetime.shut_down()
    assert calls == ["thread", "last", "first"]
    assert not process.lifetime.control.threads_left


def test_a_shutdown_call_that_hangs_does_not_keep_the_process(process, monkeypatch):
    monkeypatch.setattr(lifetime, "_SHUTDOWN_GRACE", 0)
    released = threading.Event()
    process.context.at_shutdown(released.wait)
    process.lifetime.end()
    released.set()
    assert process.lifetime.control.threads_left


@pytest.mark.parametrize(
    ("error", "status"), [(InvalidValue, 2), (StorageError, 2), (ApiForbidden, 1)]
)
def test_the_exit_status_tells_a_wrong_setup_from_a_failure(monkeypatch, error, status):
    monkeypatch.setattr(program.Control, "handle_signals", Mock())
    assert program.main("dra-driver", Mock(side_effect=error("no"))) == status


@pytest.mark.parametrize(
    ("owner", "regarding", "namespace"),
    [(NODE | {"controller": True}, NODE, "default"), (None, POD, "dra")],
)
def test_an_event_is_about_the_node_or_else_the_pod(owner, regarding, namespace):
    client = RecordingClient()
    sender = event_sender.EventSender(client, "d.example.com", "instance", POD)
    sender.send(owner, "InvalidPool", "why")
    sender.start()
    event = {
        "apiVersion": "events.k8s.io/v1",
        "kind": "Event",
        "metadata": {"generateName": "d.example.com-", "namespace": namespace},
        "eventTime": Text(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z"),
        "reportingController": "d.example.com",
        "reportingInstance": "instance",
        "action": "Publish",
        "type": "Warning",
        "reason": "InvalidPool",
        "note": "why",
        "regarding": regarding,
    }
    path = f"/apis/events.k8s.io/v1/namespaces/{namespace}/events"
    sent = wait_for("the Event", lambda: client.writes, interval=0.01)
    assert sent == [Request("POST", path, event)]


@pytest.mark.parametrize(("refusals", "tries"), [([503], 2), ([422], 1), ([503] * 8, 8)])
def test_an_event_that_fails_does_not_cost_the_next(monkeypatch, refusals, tries):
    monkeypatch.setattr(event_sender, "_BACKOFF", Backoff(0, 0))
    client = RecordingClient()
    for status in refusals:
        client.refuse(status)
    sender = event_sender.EventSender(client, "d.example.com", "instance")
    sender.send(NODE, "First", "")
    sender.send(NODE, "Next", "")
    sender.start()
    wait_for("the Events", lambda: len(client.writes) > tries, interval=0.01)
    assert [request.body["reason"] for request in client.writes] == ["First"] * tries + ["Next"]


@pytest.mark.parametrize("error", [ApiExpired, ApiUnavailable, ApiForbidden, KeyError])
def test_slices_are_listed_again_after_any_error_of_their_watch(monkeypatch, error):
    monkeypatch.setattr(slice_client, "BACKOFF", Backoff(0, 0))
    slices = Mock()
    slices.list.side_effect = [error("no"), ListResult((), "1"), ListResult(({},), "2")]
    slices.watch.side_effect = error("no")
    watch, lists = slice_client.SliceWatch(slices, Scope.NODE), []

    def handle(found):
        lists.append(found.items)
        if found.items:
            watch.stop()

    watch.run(handle)
    assert lists == [(), ({},)]


def test_an_event_waits_as_long_as_the_server_asks(monkeypatch):
    pauses = []
    monkeypatch.setattr(event_sender, "time", Mock(sleep=pauses.append))
    client = RecordingClient()
    client.refuse(429, headers={"Retry-After": "7"})
    sender = event_sender.EventSender(client, "d.example.com", "instance")
    sender.send(NODE, "First", "")
    sender.start()
    wait_for("the second try", lambda: len(client.writes) == 2, interval=0.01)
    assert pauses == [7]


def test_a_list_of_slices_waits_as_long_as_the_server_asks(monkeypatch):
    wait = Mock(return_value=True)  # the driver stops meanwhile
    monkeypatch.setattr(slice_client, "threading", Mock(Event=lambda: Mock(wait=wait)))
    client = RecordingClient()
    client.refuse(429, headers={"Retry-After": "7"})
    slices = slice_client.SliceClient(client, "d.example.com", "n1")
    slice_client.SliceWatch(slices, Scope.NODE).run(Mock())
    wait.assert_called_once_with(7)
