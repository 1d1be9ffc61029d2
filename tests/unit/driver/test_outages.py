"""The driver's watch, writes and Events go on when the API server has returned."""

from unittest.mock import Mock

import pytest

from dra_core.errors import ApiUnavailable, PreparationFailed
from dra_core.model.claims import ClaimReference
from dra_driver.claims.recovery_failures import RecoveryFailures
from dra_driver.process import event_recorder, event_sender
from dra_driver.publishing import slice_client
from dra_driver.publishing.slice_client import SliceClient, SliceWatch
from dra_driver.publishing.slice_store import Scope
from dra_service.kube.watch import WatchEvent
from dra_testing.api.pieces import json_lines
from dra_testing.api.recording_client import RecordingClient
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, PublisherInMemory, pool


@pytest.mark.parametrize("status", [401, 403, 410, 429, 503])
def test_a_failed_watch_lists_again_and_continues_from_that_list(monkeypatch, status):
    monkeypatch.setattr(slice_client, "BACKOFF", Mock(delay=lambda *_: 0))
    api = RecordingClient()
    api.answer({"metadata": {"resourceVersion": "1"}, "items": [{"name": "old"}]})
    api.refuse(status)
    api.refuse(503)
    api.answer({"metadata": {"resourceVersion": "7"}, "items": []})
    api.answer(json_lines({"type": "ADDED", "object": {"name": "new"}}))
    watch = SliceWatch(SliceClient(api, DRIVER, NODE), Scope.NODE)

    def stop(_):
        watch.stop()
        return {}, 503, None

    api.serve = stop
    found = []
    watch.run(found.append)

    before, after, event = found
    assert (before.items, after.items) == (({"name": "old"},), ())
    assert event == WatchEvent("ADDED", {"name": "new"})
    assert api.requests[4].query["resourceVersion"] == "7"


@pytest.mark.parametrize("request_", ["minor_version", "owner", "create"])
def test_the_publisher_retries_by_itself_until_the_server_is_back(monkeypatch, request_):
    harness = PublisherInMemory()
    with monkeypatch.context() as outage:
        outage.setattr(harness.api, request_, Mock(side_effect=ApiUnavailable("no answer")))
        harness.now += harness.publish(pool("a", "old"))
        harness.now += harness.publish(pool("a", "new"))
        for _ in range(10):
            harness.now += harness.step()
    harness.step()
    assert harness.api.names("a") == ["new"]


@pytest.mark.parametrize(("status", "sent"), [(503, ["A", "A", "B"]), (403, ["A", "B"])])
def test_an_event_is_sent_again_only_after_a_temporary_error(monkeypatch, status, sent):
    monkeypatch.setattr(event_sender, "time", Mock())
    monkeypatch.setattr(event_sender, "threads", Mock(start=lambda _, work: work()))
    api = RecordingClient()
    api.refuse(status)

    def serve(request):
        if request.body["reason"] == "B":
            raise SystemExit
        return {}, 201, None

    api.serve = serve
    sender = event_sender.EventSender(api, DRIVER, NODE)
    for reason in "AB":
        sender.send({"kind": "Node", "name": NODE}, reason, "note")
    with pytest.raises(SystemExit):
        sender.start()
    assert [request.body["reason"] for request in api.writes] == sent


def test_the_event_of_a_failed_recovery_is_renewed_while_the_failure_lasts(monkeypatch):
    monkeypatch.setattr(event_recorder, "REPEAT", 0)
    report = Mock()
    failures = RecoveryFailures(report)
    failures.add(ClaimReference("team", "a", "a"), PreparationFailed("busy"))
    failures.renew(lambda _: True)
    failures.renew(lambda _: False)
    assert report.call_count == 2
