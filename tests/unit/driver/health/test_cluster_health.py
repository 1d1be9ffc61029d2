"""Replicas of a publisher, with an API server: who checks the health, and which taints stay."""

import itertools
import threading
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from dra_driver import api
from dra_driver.health import monitor
from dra_driver.health.cluster_health import ClusterHealth
from dra_driver.process import config
from dra_driver.process.metrics import Metrics
from dra_driver.publishing import discovery, publisher
from dra_driver.publishing.controller import SliceController
from dra_driver.publishing.publisher_lock import PublisherLock
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.api.embedded_api import serve
from dra_testing.programs.metric_values import values
from testcluster.polling import wait_for

SLICES = "/apis/resource.k8s.io/v1/resourceslices"
KEY = "ports.example.com/unhealthy"
BROKEN = api.Health("Unhealthy", "bad sectors", "NoExecute", "media")
HEALTHY = api.Health("Healthy")
EVICTING = {"disk-0": ["media:NoExecute", "media:NoSchedule"]}


class Lease(PublisherLock):
    number = None

    def is_held(self):
        return self.number is not None

    def term(self):
        return self.number


class Replica:
    """``answer`` is what ``cluster_health`` returns, or a function that stands for it."""

    def __init__(self, cluster, answer, recovery, devices):
        self.answer = answer
        self.calls = 0
        self.devices = devices
        self.events = []
        self.metrics = Metrics()
        self._lease = Lease()
        self._terms = 0
        flags = ["--profile=ports", "--no-node", "--lease-namespace=n", "--health-interval=3600"]
        settings = config.parse([*flags, f"--health-recovery={recovery}"], config.Profiles())
        self.cluster_health = ClusterHealth(
            settings,
            self,
            term=self._lease.term,
            pools_changed=lambda: self.controller.refresh(),  # noqa: PLW0108 - set below
            report=lambda reason, _: self.events.append(reason),
            metrics=self.metrics,
        )
        self.controller = SliceController(
            settings,
            None,
            self.cluster_health,
            ApiClient(Credentials(Target({"server": cluster.api.url}))),
            lock=self._lease,
            thread=cluster.start_thread,
            sender=Mock(),
            metrics=self.metrics,
            identity="lease",
            with_taints=self.cluster_health.with_taints,
            keep_taints=self.cluster_health.keep_taints,
        )
        cluster.start_thread("health", self.cluster_health.run)
        self.controller.start()

    def pools(self):
        devices = [api.Device(name) for name in self.devices]
        return [api.Pool("array", devices, nodes=api.Nodes.ALL)]

    def health(self):
        self.calls += 1
        return self.answer() if callable(self.answer) else self.answer

    def lead(self):
        self._terms += 1
        self._lease.number = self._terms
        self.controller.refresh()

    def stand_by(self):
        self._lease.number = None
        self.controller.refresh()
        self.wait_until("another instance is the publisher")

    def wait_until(self, message):
        wait_for(message, lambda: self.controller.checks()[0].message == message)

    def report(self, answer):
        self.answer = answer
        self.cluster_health.refresh()

    def count(self, state):
        return values(self.metrics, "dra_driver_").get(f"device_health/{state}", 0)

    def stop(self):
        self.cluster_health.stop()
        self.controller.stop()


class Cluster:
    def __init__(self, server, stack):
        self.api = server
        self.threads = []
        self.released = threading.Event()
        self._stack = stack
        self._marks = itertools.count()

    def start_thread(self, name, work):
        thread = threading.Thread(target=work, name=name, daemon=True)
        self.threads.append(thread)
        thread.start()
        return thread

    def standby(self, answer, recovery=3600):
        replica = Replica(self, answer, recovery, list(self.devices()) or ["disk-0", "disk-1"])
        self._stack.callback(replica.stop)
        replica.wait_until("another instance is the publisher")
        return replica

    def leader(self, answer, recovery=3600):
        replica = self.standby(answer, recovery)
        replica.lead()
        self.settle(replica)
        return replica

    def settle(self, replica):
        """Wait until the replica has written everything, by giving it one more device."""
        replica.devices = [*replica.devices, f"mark-{next(self._marks)}"]
        replica.controller.refresh()
        wait_for("it publishes", lambda: replica.devices[-1] in self.devices())

    def slices(self):
        return self.api.ok("GET", SLICES)["items"]

    def devices(self):
        return {d["name"]: d for item in self.slices() for d in item["spec"]["devices"]}

    def taints(self):
        return {
            name: [f"{taint.get('value', '')}:{taint['effect']}" for taint in device["taints"]]
            for name, device in self.devices().items()
            if device.get("taints")
        }

    def hang(self):
        self.released.wait(60)
        return {"disk-0": BROKEN}


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(publisher, "CORRECTION_DELAY", 0.01)
    monkeypatch.setattr(publisher, "_LOCK_INTERVAL", 0.01)
    monkeypatch.setattr(discovery, "MIN_INTERVAL", 0.0)
    monkeypatch.setattr(monitor, "_MIN_INTERVAL", 0.0)
    monkeypatch.setattr(monitor, "_START", 60.0)
    with serve() as server, ExitStack() as stack:
        cluster = Cluster(server, stack)
        yield cluster
        cluster.released.set()
    wait_for("all threads end", lambda: not any(t.is_alive() for t in cluster.threads))


@pytest.fixture
def impatient(cluster, monkeypatch):
    """A new leader publishes without waiting for its first check."""
    monkeypatch.setattr(monitor, "_START", 0.0)


def fail():
    raise OSError("the array does not answer")


def test_a_fault_taints_the_device_until_it_has_recovered(cluster):
    leader = cluster.leader({"disk-0": HEALTHY}, recovery=0)
    assert cluster.taints() == {}
    leader.report({"disk-0": BROKEN})
    wait_for("the taint", lambda: cluster.taints() == EVICTING)
    leader.report({"disk-0": HEALTHY})
    wait_for("the recovery", lambda: cluster.taints() == {})


def test_a_device_that_is_broken_at_the_start_is_never_offered(cluster):
    replica = cluster.standby({"disk-0": BROKEN})
    replica.lead()
    wait_for("the slice", cluster.slices)
    assert cluster.taints() == EVICTING
    assert cluster.slices()[0]["metadata"]["generation"] == 1


def test_only_the_leader_checks_and_reports(cluster):
    standby = cluster.standby({"disk-0": BROKEN})
    leader = cluster.leader({"disk-0": BROKEN})
    wait_for("the Event", lambda: leader.events)
    assert leader.events == ["DeviceUnhealthy"]
    wait_for("the metric", lambda: leader.count("Unhealthy") == 1)
    assert standby.calls == 0
    assert standby.events == []
    leader.stand_by()
    assert leader.count("Unhealthy") == 0


ANSWERS_OF_A_NEW_LEADER = {
    "still broken": {"disk-0": BROKEN},
    "a weaker fault": {"disk-0": api.Health("Unhealthy", value="media")},
    "healthy for a moment": {"disk-0": HEALTHY},
    "unknown": {"disk-0": api.Health("Unknown")},
    "omitted": {},
    "no mapping": None,
    "an exception": fail,
    "a call that hangs": "hang",
}


@pytest.mark.parametrize("name", ANSWERS_OF_A_NEW_LEADER)
def test_a_new_leader_leaves_the_taint_in_place(cluster, monkeypatch, name):
    answer = ANSWERS_OF_A_NEW_LEADER[name]
    old = cluster.leader({"disk-0": BROKEN})
    if answer == "hang":
        monkeypatch.setattr(monitor, "_START", 0.0)
        answer = cluster.hang
    new = cluster.standby(answer)
    (before,) = cluster.slices()
    old.stand_by()

    new.lead()
    wait_for("it checks", lambda: new.calls)
    new.wait_until("all pools are published")
    cluster.settle(new)

    (after,) = cluster.slices()
    assert after["spec"]["devices"][0] == before["spec"]["devices"][0]
    assert after["metadata"]["generation"] == before["metadata"]["generation"] + 1, "only the mark"


@pytest.mark.parametrize(
    ("fault", "answer"),
    [(BROKEN, {"disk-0": HEALTHY}), (api.Health("Unhealthy"), {})],
    ids=["reported as healthy", "omitted by a driver that lists only faults"],
)
def test_a_new_leader_lifts_the_taint_after_the_recovery(cluster, fault, answer):
    cluster.leader({"disk-0": fault}).stand_by()
    assert "disk-0" in cluster.taints()
    cluster.leader(answer, recovery=0)
    wait_for("the recovery", lambda: cluster.taints() == {})


@pytest.mark.parametrize(
    ("fault", "answer"),
    [(BROKEN, {}), (api.Health("Unhealthy"), {"disk-1": HEALTHY}), (api.Health("Unhealthy"), fail)],
    ids=["an evicting taint", "a driver that names healthy devices", "an exception"],
)
def test_silence_is_no_recovery(cluster, fault, answer):
    cluster.leader({"disk-0": fault}).stand_by()
    cluster.settle(cluster.leader(answer, recovery=0))
    assert "disk-0" in cluster.taints()


def test_a_taint_goes_with_its_slice_while_no_replica_runs(cluster):
    cluster.leader({"disk-0": BROKEN}).stop()
    (item,) = cluster.slices()
    cluster.api.ok("DELETE", f"{SLICES}/{item['metadata']['name']}")
    cluster.leader({})
    assert cluster.taints() == {}


def test_a_late_write_of_the_old_leader_keeps_its_taint(cluster):
    new = cluster.leader(fail)
    (item,) = cluster.slices()
    item["spec"]["devices"][0]["taints"] = [{"key": KEY, "effect": "NoSchedule"}]
    item["spec"]["devices"][1]["taints"] = [{"key": "example.com/other", "effect": "NoSchedule"}]
    cluster.api.ok("PUT", f"{SLICES}/{item['metadata']['name']}", item)
    cluster.settle(new)
    wait_for("the other taint is removed", lambda: "disk-1" not in cluster.taints())
    assert cluster.taints() == {"disk-0": [":NoSchedule"]}


def test_a_leader_that_returns_has_forgotten_its_old_faults(cluster):
    first = cluster.leader({"disk-0": BROKEN})
    first.stand_by()
    second = cluster.leader({"disk-0": HEALTHY}, recovery=0)
    wait_for("the recovery", lambda: cluster.taints() == {})
    second.stand_by()

    first.answer = fail
    first.lead()
    cluster.settle(first)
    assert cluster.taints() == {}


@pytest.mark.usefixtures("impatient")
def test_an_answer_from_an_earlier_term_is_ignored(cluster):
    replica = cluster.leader(cluster.hang)
    wait_for("the call", lambda: replica.calls)
    replica.stand_by()
    replica.answer = {"disk-0": HEALTHY}
    replica.lead()
    cluster.settle(replica)
    assert replica.calls == 1, "calls do not overlap"

    cluster.released.set()
    wait_for("the next check", lambda: replica.count("Healthy") == 1)
    cluster.settle(replica)
    assert replica.events == []
    assert cluster.taints() == {}


@pytest.mark.usefixtures("impatient")
def test_a_late_answer_in_the_same_term_counts(cluster):
    cluster.leader(cluster.hang)
    assert cluster.taints() == {}
    cluster.released.set()
    wait_for("the taint", lambda: cluster.taints() == EVICTING)
