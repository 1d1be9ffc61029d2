"""Watches that arrive in pieces or break off, lists in pages, and pools slice by slice."""

import asyncio
import copy
import itertools
import json
from types import SimpleNamespace

import aiohttp
import pytest

from dra_core.model.devices import DeviceId
from dra_operator.cache.garbage import Garbage
from dra_operator.cache.pages import read_page
from dra_operator.cache.reflector import Reflector
from dra_operator.cache.watch_events import WatchEvents
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import SLICES
from dra_testing.api.pieces import Stream, cuts, json_lines
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects.builders import resource_slice

FIRST = {"type": "ADDED", "object": {"metadata": {"uid": "a"}, "note": "90 °C \u2028 🔥"}}
SECOND = {"type": "DELETED", "object": {"metadata": {"uid": "b"}}}
EXPIRED = {"type": "ERROR", "object": {"code": 410}}
POOL = ("gpu.example.com", "n1")


@pytest.fixture
def reflector(store):
    return Reflector(SLICES, "", store, Metrics())


def watched(reflector, pieces):
    """Returns the events that kopf gets, and the number of reported errors."""
    stream = Stream(pieces)
    errors = []

    async def read(size):
        return stream.read(size)

    async def collect():
        content = SimpleNamespace(read=read)
        events = WatchEvents(
            content, reflector, Garbage(), on_working=lambda: None, on_error=errors.append
        )
        return b"".join([chunk async for chunk in events.iter_chunked(2**16)])

    return list(map(json.loads, asyncio.run(collect()).splitlines())), len(errors)


def test_kopf_gets_the_same_events_wherever_a_watch_is_cut(reflector):
    for pieces in cuts(b"\n" + json_lines(FIRST, SECOND)):
        assert watched(reflector, pieces) == ([FIRST, SECOND], 0), pieces


@pytest.mark.parametrize("is_broken", [False, True])
def test_half_an_event_is_dropped_and_a_broken_connection_needs_a_comparison(reflector, is_broken):
    end = aiohttp.ClientPayloadError() if is_broken else b""
    assert watched(reflector, [json_lines(FIRST, SECOND)[:-9], end]) == ([FIRST], 0)
    assert reflector.needs_comparison is is_broken
    assert watched(reflector, [json_lines(SECOND)]) == ([SECOND], 0)


@pytest.mark.parametrize(("code", "rest"), [(429, []), (410, [EXPIRED]), (500, [EXPIRED])])
def test_after_an_error_kopf_lists_again_unless_the_server_was_only_busy(reflector, code, rest):
    error = {"type": "ERROR", "object": {"code": code}}
    assert watched(reflector, [json_lines(FIRST, error, SECOND)]) == ([FIRST, *rest], 1)


@pytest.mark.parametrize("metadata_only", [False, True])
def test_a_page_is_read_by_its_token_and_may_be_empty(metadata_only):
    api = RecordingClient()
    metadata = {"resourceVersion": "1", "continue": "third"}
    api.answer({"metadata": metadata, "items": None})
    page = read_page(api, "/things", "second", metadata_only=metadata_only)
    assert page == {"metadata": metadata, "items": []}
    assert api.requests[0].query["continue"] == "second"


def part(name, generation=1):
    """One of three slices, with a tainted device of the same name."""
    device = {"name": name, "taints": [{"key": "bad", "effect": "NoExecute"}]}
    item = resource_slice("n1", device, count=3)
    uid = f"{name}-{generation}"
    item["metadata"] = {"name": uid, "uid": uid}
    item["spec"]["pool"]["generation"] = generation
    return item


def tainted(store):
    return {name for name in "abc" if store.cluster.taints_of(DeviceId(*POOL, name))}


@pytest.mark.parametrize("order", list(map("".join, itertools.permutations("abc"))))
def test_a_pool_is_complete_with_the_last_slice_of_each_generation(store, order):
    seen = set()
    for generation, name in itertools.product((1, 2), order):
        store.handle(SLICES, "ADDED", part(name, generation))
        seen.add(name)
        assert store.cluster.pool(POOL).is_complete is (name == order[-1])
        assert tainted(store) == seen
    store.handle(SLICES, "DELETED", part("a", 2))
    assert not store.cluster.pool(POOL).is_complete


def test_a_later_slice_does_not_change_the_pool_that_a_controller_is_reading(store):
    store.handle(SLICES, "ADDED", part("a"))
    pool = store.cluster.pool(POOL)
    before = copy.deepcopy(pool.taints)
    store.handle(SLICES, "ADDED", part("b"))
    assert (len(pool.slices), pool.taints) == (1, before)
