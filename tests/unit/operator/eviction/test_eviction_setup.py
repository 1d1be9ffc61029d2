"""Eviction as the operator puts it together: what its flags and its state make it send."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.reduced import ClaimInUse, Pod, PodClaim
from dra_core.wire import reduced
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.confirmations import Confirmations
from dra_operator.cache.discovery import ServedResources
from dra_operator.cache.store import Store
from dra_operator.controllers import evictions
from dra_operator.manager import When
from dra_operator.process import config
from dra_operator.process.events import KubeEventRecorder
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects import builders

T0 = datetime(2026, 1, 1, tzinfo=UTC)
VERSION = "resource.k8s.io/v1"
RULES = f"/apis/{VERSION}/devicetaintrules"
GPU = {"driver": "gpu.example.com", "pool": "node", "device": "gpu-0"}
#: What an API server records about whoever has created a rule.
CREATOR = {"manager": "kubectl", "fieldsV1": {"f:spec": {}}}


class Server(RecordingClient):
    """An API server with rules, and perhaps the eviction controller of Kubernetes."""

    def __init__(self):
        super().__init__()
        self.rules = {}
        self.claims = []
        self.evicted = []
        self.has_in_tree_evictor = False

    def serve(self, request):
        name = request.path.removeprefix(f"{RULES}/").removesuffix("/status")
        answer = request.body or {"metadata": {"uid": "u"}}
        if request.path.endswith("/eviction"):
            self.evicted.append(request.body["metadata"]["name"])
        elif request.path.endswith("/selfsubjectaccessreviews"):
            answer = {"status": {"allowed": False}}
        elif (request.method, request.path) == ("GET", RULES):
            answer = {"apiVersion": VERSION, "items": list(self.rules.values())}
        elif (request.method, request.path) == ("POST", RULES):
            self._create(request.body)
        elif request.method == "GET" and name in self.rules:
            answer = self.rules[name]
        elif request.method == "PATCH":
            self._apply_status(self.rules[name], request)
        elif request.method == "DELETE":
            del self.rules[name]
        return answer, 200, None

    def _create(self, rule):
        self.rules[rule["metadata"]["name"]] = rule
        if self.has_in_tree_evictor:
            rule["status"] = {"conditions": [{"type": "EvictionInProgress", "status": "False"}]}

    def _apply_status(self, rule, request):
        rule["status"] = request.body["status"]
        fields = {"f:conditions": {'k:{"type":"EvictionInProgress"}': {"f:status": {}}}}
        owner = {"manager": request.query["fieldManager"], "fieldsV1": {"f:status": fields}}
        rule["metadata"]["managedFields"] = [CREATOR, owner]

    def read_page(self, plural, _token):
        return {"metadata": {}, "items": self.claims if plural == CLAIMS else []}


class Operator:
    """Stands in for the manager: it runs the controllers in turns, in virtual time."""

    def __init__(self, *flags):
        self.seconds = 0.0
        self.is_leader = True
        self.follows_pods = True
        self.settings = config.parse(list(flags))
        self.api = Server()
        self.clock = self
        self.metrics = Metrics()
        self.details = {}
        self.store = Store(ClusterCache(self.now), self.metrics)
        self.status = SimpleNamespace(synced=True, served=ServedResources(minor=37))
        self.watches = SimpleNamespace(status=self.status, knows_all_pods=lambda: self.follows_pods)
        self.resync = SimpleNamespace(request=lambda *_: None)
        self.confirmations = Confirmations(self.api.read_page, self.store, self, lambda _: None)
        self._controllers = []
        evictions.setup(self)

    # -- what a manager and its clock offer

    def now(self):
        return T0 + timedelta(seconds=self.seconds)

    def monotonic(self):
        return self.seconds

    def sleep(self, seconds):
        self.seconds += seconds
        return True

    def path(self, plural):
        return f"/apis/{VERSION}/{plural}"

    def add(self, _name, controller, when, **_):
        self._controllers.append((controller, when))

    def workers(self, *_, **__):
        return lambda work: work()

    def waker(self, _name):
        return lambda: None

    def events(self, action):
        return KubeEventRecorder(self.api, self.path, "operator", action)

    def may_write(self):
        return self.is_leader

    def term(self):
        return 1 if self.is_leader else None

    # -- for tests

    def start_pod(self):
        result = AllocationResult("r", *GPU.values())
        self.store.update(ClaimInUse("ns", "c", "c1", (result,), (Consumer("pods", "web", "u1"),)))
        self.store.update(Pod("ns", "web", "u1", (PodClaim("c"),), node="node"))

    def allocate_unnoticed(self):
        status = {"allocation": {"devices": {"results": [GPU]}}}
        self.api.claims.append({"metadata": {"namespace": "ns", "name": "new"}, "status": status})

    def taint(self, effect="NoExecute"):
        taint = {"key": "example.com/bad", "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"}
        rule = builders.taint_rule("bad", GPU, taint, uid="r1", generation=1)
        self.api.rules["bad"] = rule
        self.store.update(reduced.rule(rule))

    def run(self, rounds=3):
        for _ in range(rounds):
            for controller, when in self._controllers:
                if when is When.ALWAYS or self.status.synced:
                    controller()
            self.sleep(10)

    @property
    def reasons(self):
        """Those in the conditions of the rule."""
        status = self.api.rules["bad"].get("status", {"conditions": []})
        return [condition["reason"] for condition in status["conditions"]]


def with_tainted_pod(*flags):
    operator = Operator(*flags)
    operator.start_pod()
    operator.taint()
    return operator


def test_a_rule_evicts_its_pod_and_is_completed_when_the_pod_is_gone():
    operator = with_tainted_pod("--mode=evict")
    operator.run()
    assert operator.api.evicted == ["web"]
    assert operator.reasons == ["PodsPendingEviction"]

    operator.store.remove("pods", ["u1"])
    operator.run()
    assert operator.reasons == ["Completed"]


@pytest.mark.parametrize(
    ("mode", "is_leader", "is_synced"),
    [
        pytest.param("observe", True, True, id="in mode observe"),
        pytest.param("evict", False, True, id="as a standby replica"),
        pytest.param("evict", True, False, id="before the lists have ended"),
    ],
)
def test_the_operator_writes_nothing(mode, is_leader, is_synced):
    operator = with_tainted_pod(f"--mode={mode}")
    operator.is_leader = is_leader
    operator.status.synced = is_synced
    operator.run()
    assert operator.api.writes == []


@pytest.mark.parametrize(
    ("has_in_tree_evictor", "minor", "evicted"),
    [
        pytest.param(False, 37, ["web"], id="Kubernetes does not evict"),
        pytest.param(True, 37, [], id="Kubernetes evicts"),
        pytest.param(False, 36, [], id="Kubernetes may evict unnoticed"),
    ],
)
def test_mode_auto_evicts_only_if_kubernetes_does_not(has_in_tree_evictor, minor, evicted):
    operator = with_tainted_pod("--mode=auto")
    operator.api.has_in_tree_evictor = has_in_tree_evictor
    operator.status.served = ServedResources(minor=minor)
    operator.run()
    assert operator.api.evicted == evicted
    assert list(operator.api.rules) == ["bad"], "no probe rule is left"


def test_a_rule_is_not_called_finished_while_the_watch_of_pods_is_down():
    operator = Operator("--mode=evict")
    operator.follows_pods = False
    operator.taint()
    operator.run()
    assert operator.reasons == []

    operator.follows_pods = True
    operator.run()
    assert operator.reasons == ["NotStarted"]


@pytest.mark.parametrize(
    ("effect", "flags", "reasons"),
    [
        pytest.param("NoExecute", [], [], id="the claim may have a pod to evict"),
        pytest.param("None", [], ["NoEffect"], id="a preview need not be exact"),
        pytest.param("NoExecute", ["--namespace=team"], ["NotStarted"], id="not watched"),
    ],
)
def test_a_claim_that_the_store_lacks_keeps_only_an_evicting_rule_from_finishing(
    effect, flags, reasons
):
    operator = Operator("--mode=evict", *flags)
    operator.allocate_unnoticed()
    operator.taint(effect)
    operator.run()
    assert operator.reasons == reasons


@pytest.mark.parametrize(
    ("flags", "missing"), [([], "none"), (["--delete-after=60"], "not allowed to delete pods")]
)
def test_readyz_misses_the_right_to_delete_pods_only_with_delete_after(flags, missing):
    operator = Operator("--mode=evict", *flags)
    operator.run()
    assert missing in operator.details["MissingPermissions"]()
