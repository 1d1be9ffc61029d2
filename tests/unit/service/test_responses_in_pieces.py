"""It makes no difference where the network cuts a response, or the API server a list."""

from functools import partial

import pytest
import urllib3

from dra_core.errors import ApiUnavailable
from dra_service.kube import snapshots, watch
from dra_testing.api.pieces import Stream, cuts, json_lines
from dra_testing.api.recording_client import RecordingClient

FIRST = {"metadata": {"resourceVersion": "2"}, "note": "90 °C \u2028 🔥"}
SECOND = {"metadata": {"resourceVersion": "3"}}
EVENTS = json_lines({"type": "ADDED", "object": FIRST}, {"type": "DELETED", "object": SECOND})


class ChunkedClient(RecordingClient):
    def __init__(self, pieces):
        super().__init__()
        self._stream = Stream(pieces)

    def _send(self, *_, **__):
        response = urllib3.HTTPResponse(self._stream, status=200, preload_content=False)
        response.stream = lambda *_, **__: iter(self._stream.read, b"")
        return response


def watched(pieces):
    return (event.object for event in watch.watch(ChunkedClient(pieces), "/things", {}, "1"))


def test_a_watch_has_the_same_events_wherever_it_is_cut():
    for pieces in cuts(b"\n" + EVENTS):
        assert list(watched(pieces)) == [FIRST, SECOND], pieces


def test_an_event_that_the_end_of_a_watch_cuts_off_is_dropped():
    assert list(watched([EVENTS[:-9]])) == [FIRST]


@pytest.mark.parametrize("error", [ConnectionResetError(), urllib3.exceptions.ProtocolError()])
def test_a_connection_that_breaks_midway_is_a_temporary_error(error):
    events = watched([EVENTS[:-9], error])
    assert next(events) == FIRST
    with pytest.raises(ApiUnavailable, match="connection lost"):
        next(events)
    with pytest.raises(ApiUnavailable, match="connection lost"):
        ChunkedClient([b"{", error]).request("GET", "/thing")


def test_an_object_is_the_same_wherever_it_is_cut():
    for pieces in cuts(json_lines(FIRST)):
        assert ChunkedClient(pieces).request("GET", "/thing") == FIRST, pieces


@pytest.mark.parametrize(
    "read",
    [
        lambda api, path, query: watch.list_all(api, path, query).items,
        partial(snapshots.list_objects, kind="Thing"),
    ],
    ids=["watch", "snapshot"],
)
def test_a_list_goes_on_after_an_empty_page_and_keeps_its_selector(read):
    api = RecordingClient()
    for items, token in ([FIRST], "a"), (None, "b"), ([SECOND], ""):
        api.answer({"metadata": {"resourceVersion": "9", "continue": token}, "items": items})
    query = {"fieldSelector": "spec.nodeName=n1"}

    found = list(read(api, "/things", query=query))

    assert [item["metadata"] for item in found] == [FIRST["metadata"], SECOND["metadata"]]
    assert [request.query.get("continue") for request in api.requests] == [None, "a", "b"]
    assert all(query.items() <= request.query.items() for request in api.requests)
    assert query == {"fieldSelector": "spec.nodeName=n1"}
