"""kopf with the operator's handlers on a server of pods. Each pod takes virtual seconds."""

import contextlib
import json
import threading
import time
from collections import Counter
from datetime import UTC, datetime
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

from dra_operator import handlers
from dra_operator.cache import reflector, watch_requests, watches
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.resync import Resync
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import PODS
from dra_service.kube.client import ApiClient
from dra_testing.api.discovery import Discovery
from dra_testing.api.http_stub import QuietHandler, serve
from testcluster.polling import wait_for

PAGE = 60
SECONDS_FOR_A_POD = 2
DISCOVERY = Discovery("1.37.2", {"v1": {PODS: "Pod", "namespaces": "Namespace"}})


def pod(number, version=1):
    name = f"pod-{number}"
    return {
        "metadata": {"name": name, "namespace": "a", "uid": name, "resourceVersion": str(version)},
        "spec": {"resourceClaims": [{"name": "x", "resourceClaimName": "c"}]},
    }


class ApiServer(QuietHandler):
    """Serves pods alone."""

    def do_POST(self):  # noqa: N802 - http.server's name
        self.read_body()
        self.answer({"status": {"allowed": True}})

    def do_GET(self):  # noqa: N802 - http.server's name
        simulation = self.server.simulation
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        if url.path == "/api/v1/pods" and simulation.refuses(query):
            self.answer({"kind": "Status", "code": 500}, status=500)
        elif url.path != "/api/v1/pods":
            document = DISCOVERY.answer(url.path)
            self.answer(document or {}, status=200 if document else 404)
        elif "watch" in query:
            simulation.watched_from = query["resourceVersion"]
            self.watch(simulation)
        elif query["limit"] == str(PAGE):
            self.page(simulation, query.get("continue"))
        else:
            self.answer({"metadata": {"resourceVersion": "2"}, "items": simulation.pods})

    def page(self, simulation, token):
        first, begun = json.loads(token) if token else (0, simulation.now)
        if not token:
            simulation.lists += 1
        elif simulation.hangs:
            simulation.ended.wait()
            return
        elif simulation.now > begun + simulation.expiry:
            simulation.on_expiry()
            self.answer({"kind": "Status", "code": 410, "reason": "Expired"}, status=410)
            return
        metadata = {"resourceVersion": "1"}
        if first + PAGE < len(simulation.pods):
            metadata["continue"] = json.dumps([first + PAGE, begun])
        self.answer({"metadata": metadata, "items": simulation.pods[first : first + PAGE]})

    def watch(self, simulation):
        events = [{"type": "ADDED", "object": item} for item in simulation.backlog]
        simulation.backlog = []
        if events:
            self.answer(*events)
            return
        self.send_response(200)
        self.end_headers()
        simulation.watching.set()
        simulation.ended.wait()

    def answer(self, *documents, status=200):
        body = "".join(f"{json.dumps(item)}\n" for item in documents).encode()
        self.send(status, body, **{"Content-Type": "application/json"})


class KopfSimulation:
    def __init__(self, api):
        self.now = 0.0
        self.pods = [pod(number) for number in range(3 * PAGE)]
        self.backlog = []
        self.hangs = False
        self.expiry = float("inf")
        self.on_expiry = lambda: None
        self.refuses = lambda _: False
        self.lists = 0
        self.handled = Counter()
        #: What /healthz has said after each pod, and the pods that were there at the sync.
        self.faults = set()
        self.synced_with = set()
        self.watching = threading.Event()
        self.ended = threading.Event()
        self.store = Store(ClusterCache(lambda: datetime.now(UTC)), Metrics())
        self.store.subscribe("slow", self._handle)
        self.watches = watches.Watches(
            api,
            self.store,
            Metrics(),
            namespaces=(),
            on_synced=lambda: self.synced_with.update(self.store.uids(PODS)),
            handlers=handlers.REGISTRY,
        )
        status = self.watches.status
        self.resync = Resync(api, self.store, Metrics(), lambda: status.reflectors, lambda _: False)
        self.thread = threading.Thread(target=self.watches.run, daemon=True)

    def _handle(self, change):
        time.sleep(0.001)  # so that a check of the watches is due
        if change.item:  # a removal decodes nothing
            self.now += SECONDS_FOR_A_POD
        self.handled[change.uid] += 1
        self.faults.add(self.watches.find_fault())

    def run_until_watching(self):
        self.thread.start()
        wait_for("it watches", self.watching.is_set)
        wait_for("it is current", self.watches.is_current)


@contextlib.contextmanager
def running(tmp_path, monkeypatch):
    with serve(ApiServer) as server:
        cluster = {"server": server.url}
        config = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {}}],
        }
        (tmp_path / "config").write_text(json.dumps(config))
        made = server.simulation = KopfSimulation(ApiClient.connect(tmp_path / "config", "test"))
        for module in (watches, watch_requests, reflector):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: made.now))
        monkeypatch.setattr(watches, "_CHECK_INTERVAL", 0.001)
        monkeypatch.setattr(watches.kopf_settings, "PAGE_SIZE", PAGE)
        yield made
        made.watches.stop()
        made.thread.join()
        made.ended.set()
