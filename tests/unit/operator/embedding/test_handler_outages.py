"""A user's kopf handlers start or resume when their API returns. kopf runs in a thread."""

import asyncio
import json
import logging
from concurrent.futures import Future, ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock, patch
from urllib.parse import parse_qs, urlsplit

import aiohttp
import kopf
import pytest
from kopf._cogs.clients import errors
from structlog.testing import capture_logs

from dra_operator.cache import kopf_settings
from dra_operator.embedding import failed_watches, hooks, kopf_internals, unavailable_apis
from dra_operator.process.metrics import Metrics
from dra_testing.api.recording_client import RecordingClient
from testcluster.polling import wait_for

TICK = 0.01
#: The second and the third differ from the first in one part.
APIS = FIRST, OTHER_VERSION, OTHER_GROUP = "a.test/v1", "a.test/v2", "b.test/v1"
THINGS = {
    "name": "things",
    "singularName": "thing",
    "kind": "Thing",
    "namespaced": False,
    "verbs": ["list", "watch", "patch"],
}
ERRORS = {
    403: lambda: errors.APIForbiddenError(None, status=403, headers={}),
    404: lambda: errors.APINotFoundError(None, status=404, headers={}),
    503: lambda: errors.APIServerError(None, status=503, headers={}),
    "hang up": aiohttp.ServerDisconnectedError,
    "silence": TimeoutError,
}
#: Watch events that an API server can send, and that kopf cannot parse.
UNREADABLE = {"invalid UTF-8": b'"secret caf\xe9"', "deep JSON": b"[" * 90_000 + b"]" * 90_000}


def group(name, *versions):
    listed = [{"version": version} for version in versions]
    return {"name": name, "versions": listed, "preferredVersion": listed[0]}


def document(path):
    if path == "/api":
        return {"versions": ["v1"]}
    if path == "/api/v1":
        return {"resources": [THINGS | {"name": "namespaces", "kind": "Namespace"}]}
    if path == "/apis":
        return {"groups": [group("a.test", "v1", "v2"), group("b.test", "v1")]}
    if path in APIS:
        return {"resources": [THINGS]}
    thing = {"metadata": {"name": "thing", "uid": path}}
    return {"metadata": {"resourceVersion": "1"}, "items": [thing]}


class Simulation:
    """An API server in memory, and a kopf with a handler for the things of each API."""

    def __init__(self, threads, logs):
        self.logs = logs
        self.faults = {}
        self.requests = []
        #: The APIs of which a watch event has reached the handler.
        self.handled = set()
        self.settings = kopf_settings.settings()
        self.settings.networking.error_backoffs = [0]
        self._threads = threads
        self._stop = Future()

    async def get(self, url, **_):
        return document(await self._receive(url))

    async def stream(self, url, **_):
        path = await self._receive(url, "?watch")
        if self.faults.get(path) == "error event":
            yield {"type": "ERROR", "object": {"code": 500}}
        if line := UNREADABLE.get(self.faults.get(path)):
            yield json.loads(line.decode())
        yield {"type": "ADDED", "object": {"metadata": {"name": "added", "uid": path}}}
        await asyncio.Event().wait()

    async def _receive(self, url, suffix=""):
        path = url.removeprefix("/apis/").partition("?")[0] + suffix
        self.requests.append(path)
        address = SimpleNamespace(path=path, query=parse_qs(urlsplit(url).query))
        await errors.check_response(SimpleNamespace(method="GET", url=address))
        return path

    async def check_response(self, response):
        if error := ERRORS.get(self.faults.get(response.url.path)):
            raise error()

    def start(self):
        @kopf.on.login()
        async def log_in(**_):
            return kopf.ConnectionInfo(server="http://127.0.0.1:1")

        async def handle(resource, name, **_):
            if name == "added":
                self.handled.add(f"{resource.group}/{resource.version}")

        for api in APIS:
            kopf.on.event(api, "things", id=api)(handle)
        self._kopf = self._threads.submit(asyncio.run, self._run())

    async def _run(self):
        embedding = hooks.Hooks()
        with patch.object(logging.getLogger(), "handlers", []):  # they would keep a filter
            embedding.prepare(self.settings, Mock(api=RecordingClient(), metrics=Metrics()), Mock())
        try:
            stop = asyncio.wrap_future(self._stop)
            await kopf.operator(settings=self.settings, clusterwide=True, stop_flag=stop)
        finally:
            embedding.close()

    def until(self, condition):
        wait_for("kopf's progress", lambda: self._kopf.done() or condition(), interval=TICK)
        assert not self._kopf.done(), self._kopf.exception()

    def until_repeated(self, path):
        count = self.requests.count(path)
        self.until(lambda: self.requests.count(path) > count + 4)

    def stop(self):
        if not self._stop.done():
            self._stop.set_result(None)
        self._kopf.result()


@pytest.fixture
def simulation(monkeypatch):
    monkeypatch.setattr(failed_watches, "_PAUSE", TICK)
    monkeypatch.setattr(unavailable_apis, "_PERIOD", TICK)
    monkeypatch.setattr(hooks, "Supervisor", lambda *_, **__: Mock(fault=""))
    monkeypatch.setattr("kopf._core.intents.registries._default_registry", kopf.OperatorRegistry())
    with capture_logs() as logs, ThreadPoolExecutor(1) as threads:
        made = Simulation(threads, logs)
        monkeypatch.setattr("kopf._cogs.clients.api.get", made.get)
        monkeypatch.setattr("kopf._cogs.clients.api.stream", made.stream)
        monkeypatch.setattr(errors, "check_response", made.check_response)
        yield made
        made.stop()


@pytest.mark.parametrize(
    ("suffix", "fault"),
    [
        ("", 503),
        ("", "hang up"),
        ("", "silence"),
        ("/things", 403),
        ("/things", 503),
        ("/things?watch", 404),
        ("/things?watch", "error event"),
        ("/things?watch", "invalid UTF-8"),
        ("/things?watch", "deep JSON"),
    ],
)
def test_a_handler_starts_when_its_api_returns_and_delays_no_other(simulation, suffix, fault):
    simulation.faults[FIRST + suffix] = fault
    simulation.start()
    simulation.until(lambda: simulation.handled == {OTHER_VERSION, OTHER_GROUP})
    simulation.until_repeated(FIRST + suffix)

    simulation.faults.clear()
    simulation.until(lambda: FIRST in simulation.handled)
    assert simulation.settings.networking.error_backoffs == [0], "the handlers' writes are retried"


@pytest.mark.parametrize("order", [APIS, APIS[::-1]])
def test_apis_return_one_by_one_and_a_new_outage_ends_no_watch(simulation, order):
    simulation.faults = dict.fromkeys(APIS, 503)
    simulation.start()
    for api in order:
        simulation.until_repeated(api)
        del simulation.faults[api]
        simulation.until(lambda api=api: api in simulation.handled)
        simulation.faults[api] = 503

    scans = simulation.requests.count("/apis")
    simulation.faults.clear()
    simulation.until(lambda: simulation.requests.count("/apis") >= scans + 2)
    assert [simulation.requests.count(f"{api}/things") for api in APIS] == [1, 1, 1]


def test_a_forbidden_watch_is_logged_once_and_so_is_its_return(simulation):
    path = f"{FIRST}/things?watch"
    simulation.faults[path] = 403
    simulation.start()
    simulation.until_repeated(path)
    simulation.faults.clear()
    simulation.until(lambda: FIRST in simulation.handled)
    logged = [entry["event"] for entry in simulation.logs if entry["event"].startswith("handlers")]
    assert logged == ["handlers cannot watch a resource", "handlers watch the resource again"]


def test_an_unreadable_event_is_logged_with_advice_and_without_its_content(simulation):
    path = f"{FIRST}/things?watch"
    simulation.faults[path] = "invalid UTF-8"
    simulation.start()
    simulation.until_repeated(path)
    # kopf can swallow a cancellation in the instant when a watch ends, and would then never stop.
    simulation.faults.clear()
    simulation.until(lambda: FIRST in simulation.handled)
    entry = next(entry for entry in simulation.logs if "advice" in entry)
    assert "delete the object that has invalid UTF-8" in entry["advice"]
    assert "secret" not in str(simulation.logs)


def test_handlers_wait_for_the_api_of_an_index(simulation):
    @kopf.index(FIRST, "things")
    async def names(name, **_):
        return name

    simulation.faults[FIRST] = 503
    simulation.start()
    simulation.until_repeated(FIRST)
    assert not [path for path in simulation.requests if "things" in path]

    simulation.faults.clear()
    simulation.until(lambda: simulation.handled == set(APIS))


def test_what_is_changed_for_the_handlers_does_not_reach_the_kopf_of_the_operator():
    module = SimpleNamespace(read=lambda: "plain")
    with kopf_internals.wrapped(module, "read", lambda read: read().upper()):
        assert module.read() == "PLAIN"
        with ThreadPoolExecutor(1) as other_thread:
            assert other_thread.submit(module.read).result() == "plain"
    assert module.read() == "plain"
