"""What the watch of a driver's slices passes on to the publisher."""

import json

import pytest

from dra_driver.publishing import slice_client
from dra_driver.publishing.slice_client import Relisted, SliceClient, SliceWatch
from dra_driver.publishing.slice_store import Scope
from dra_service.kube.watch import WatchEvent
from dra_service.process.backoff import JitteredBackoff
from dra_testing.api.recording_client import RecordingClient
from dra_testing.driver.publisher_in_memory import DRIVER, NODE
from dra_testing.objects import builders

OWNER = {"kind": "Node", "name": NODE}
SLICE = builders.resource_slice(None, driver=DRIVER, name="s", pool="p", ownerReferences=[OWNER])


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(slice_client, "BACKOFF", JitteredBackoff(0.001, 0.001))
    return RecordingClient()


def answer_list(server, *items):
    server.answer({"metadata": {"resourceVersion": "1"}, "items": items})


def answer_watch(server, *events):
    lines = (json.dumps({"type": kind, "object": item}) + "\n" for kind, item in events)
    server.answer("".join(lines).encode())


def first_messages(server, scope, count):
    """Run a watch, and stop it once it has passed on this many messages."""
    watch = SliceWatch(SliceClient(server, DRIVER, NODE), scope)
    messages = []

    def handle(message):
        messages.append(message)
        if len(messages) == count:
            watch.stop()

    watch.run(handle)
    return messages


def test_slices_for_all_nodes_that_an_earlier_run_has_left_are_watched(server):
    answer_list(server, SLICE)
    answer_watch(server, ("MODIFIED", SLICE), ("DELETED", SLICE), ("ADDED", SLICE))
    assert first_messages(server, Scope.SHARED, 3) == [
        Relisted(Scope.SHARED, (SLICE,)),
        WatchEvent("MODIFIED", SLICE),
        WatchEvent("DELETED", SLICE),
    ]


@pytest.mark.parametrize("status", [410, 403, 503])
def test_after_a_failed_watch_the_slices_are_listed_again(server, status):
    answer_list(server)
    server.refuse(status)
    answer_list(server, SLICE)
    assert first_messages(server, Scope.NODE, 2)[1] == Relisted(Scope.NODE, (SLICE,))
