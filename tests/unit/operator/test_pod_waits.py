"""How long the operator's metrics say that pods have waited for devices and binding conditions."""

from datetime import UTC, datetime

import pytest

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import device_counts
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS
from dra_testing.objects import builders
from dra_testing.programs.metric_values import values

PENDING = "pending_wait_seconds/ml/gpu"
BINDING = "binding_wait_seconds/fabric.example.com"


class Replica:
    def __init__(self):
        self.now = 0
        self.leads = True
        self.metrics = Metrics()
        self.store = Store(ClusterCache(lambda: datetime.now(UTC)), self.metrics)
        self.counts = device_counts.DeviceCounts(self.store, self.metrics, clock=lambda: self.now)

    def pod(self, name, claim="", **spec):
        spec["resourceClaims"] = [{"name": "c", "resourceClaimName": claim or name}]
        metadata = {"namespace": "ml", "name": name, "uid": f"pod-{name}"}
        metadata["creationTimestamp"] = "2020-01-01T00:00:00Z"
        self.store.handle(PODS, "MODIFIED", {"metadata": metadata, "spec": spec})

    def claim(self, name, device_class="gpu", **status):
        claim = builders.claim(name, builders.request("r", device_class))
        claim["metadata"].update(namespace="ml", uid=f"claim-{name}")
        self.store.handle(CLAIMS, "MODIFIED", claim | {"status": status})

    def allocate(self, name, *true_conditions):
        device = {"driver": "fabric.example.com", "pool": "p", "device": name}
        result = {"request": "r", **device}
        result.update(bindingConditions=["Attached"], bindingFailureConditions=["Failed"])
        conditions = [
            {"type": condition, "status": "True", "reason": "Test", "message": ""}
            for condition in true_conditions
        ]
        allocation = {"devices": {"results": [result]}}
        self.claim(name, allocation=allocation, devices=[device | {"conditions": conditions}])

    def wait(self, seconds):
        """Returns the metrics afterwards."""
        self.counts.report(export=self.leads)
        for _ in range(seconds // 10):
            self.now += 10
            self.counts.report(export=self.leads)
        return values(self.metrics)


@pytest.fixture
def replica():
    return Replica()


def test_a_queue_that_moves_has_only_short_waits(replica):
    for number in range(10):
        replica.claim(f"job-{number}")
        replica.pod(f"job-{number}")
        replica.pod(f"job-{number - 2}", nodeName="n1")
        metrics = replica.wait(150)
    assert metrics["claims_pending/ml/gpu"] == 2
    assert metrics[PENDING] == 300


def test_time_behind_a_scheduling_gate_does_not_count(replica):
    replica.claim("job")
    replica.pod("job", schedulingGates=[{"name": "queue"}])
    assert PENDING not in replica.wait(1000)
    replica.pod("job")
    assert replica.wait(60)[PENDING] == 60
    replica.pod("job", priority=1)
    assert replica.wait(60)[PENDING] == 120


def test_a_shared_claim_has_the_wait_of_its_oldest_pod(replica):
    replica.claim("shared")
    replica.pod("old", "shared")
    replica.wait(100)
    replica.pod("new", "shared")
    assert replica.wait(10)[PENDING] == 110
    replica.store.remove(PODS, ["pod-old"])
    assert replica.wait(0)[PENDING] == 10


def test_waits_beyond_the_limit_of_series_are_among_the_others(replica, monkeypatch):
    monkeypatch.setattr(device_counts, "SERIES_MAX", 2)
    for name in "cba":
        replica.claim(name, device_class=name)
        replica.pod(name)
        metrics = replica.wait(10)
    waits = {name: value for name, value in metrics.items() if name.startswith("pending_wait")}
    assert waits == {"pending_wait_seconds/ml/a": 10, "pending_wait_seconds/(others)/(others)": 30}


def test_short_waits_add_only_a_few_series(replica):
    def classes(metrics):
        return sorted(name[-1] for name in metrics if name.startswith("pending_wait"))

    for name in "abcde":
        replica.claim(name, device_class=name)
        replica.pod(name)
        replica.wait(10)
    assert classes(replica.wait(300)) == list("abc")
    assert classes(replica.wait(300)) == list("abcde")


def test_a_new_leader_knows_the_waits_from_its_time_on_standby(replica):
    replica.leads = False
    replica.claim("queued")
    replica.allocate("attaching")
    replica.pod("queued")
    replica.pod("attaching")
    assert replica.wait(600).keys().isdisjoint({PENDING, BINDING})
    replica.leads = True
    metrics = replica.wait(0)
    assert metrics[PENDING] == metrics[BINDING] == 600


def test_the_wait_for_conditions_spans_allocations_until_they_are_met(replica):
    replica.pod("job")
    replica.allocate("job")
    replica.wait(600)
    replica.allocate("job", "Failed")
    replica.wait(10)
    replica.claim("job")
    assert replica.wait(20)[BINDING] == 610
    replica.allocate("job")
    assert replica.wait(300)[BINDING] == 930
    replica.allocate("job", "Attached")
    assert BINDING not in replica.wait(10)


def test_attempts_that_fail_between_two_measurements_count(replica):
    replica.pod("job")
    for attempt in range(11):
        replica.pod("job", f"attempt-{attempt}")
        replica.allocate(f"attempt-{attempt}")
        replica.store.remove(CLAIMS, [f"claim-attempt-{attempt}"])
        metrics = replica.wait(10)
    assert metrics[BINDING] == 100


def test_queueing_between_two_allocations_does_not_count(replica):
    replica.pod("job")
    replica.allocate("job")
    replica.wait(60)
    replica.claim("job")
    assert replica.wait(1000)[BINDING] == 60
    replica.allocate("job")
    assert replica.wait(30)[BINDING] == 90


def test_the_wait_spans_the_growing_taints_of_a_device_that_keeps_failing(replica):
    replica.pod("job")
    waits = []
    for taint_seconds in (60, 120, 240, 480, 900, 900):
        replica.allocate("job", "Failed")
        replica.claim("job")
        waits.append(replica.wait(taint_seconds).get(BINDING))
    assert waits == [0, 60, 180, 420, 900, 1800]
    assert BINDING not in replica.wait(400)


def test_a_pod_only_queues_once_its_driver_attaches_devices_again(replica):
    replica.pod("job")
    replica.allocate("job")
    replica.wait(900)
    replica.claim("job")
    replica.allocate("other")
    assert replica.wait(300)[BINDING] == 900
    replica.allocate("other", "Attached")
    assert BINDING not in replica.wait(10)


def test_each_pod_of_a_reused_claim_has_its_own_wait(replica):
    for number in range(5):
        replica.store.remove(PODS, [f"pod-job-{number - 1}"])
        replica.pod(f"job-{number}", "reused")
        replica.allocate("reused")
        assert replica.wait(300)[BINDING] == 300
