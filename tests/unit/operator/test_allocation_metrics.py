"""The series that say who has which device."""

from datetime import UTC, datetime

import pytest
from prometheus_client.parser import text_string_to_metric_families

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import allocation_metrics
from dra_operator.process import config
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, result


class Exporter:
    def __init__(self):
        self.is_leading = True
        self.metrics = Metrics()
        self.store = Store(ClusterCache(lambda: datetime.now(UTC)), self.metrics)
        allocation_metrics.export(self.store, self.metrics, lambda: self.is_leading)

    def allocate(self, name, *results, pods=("p",), namespace="ml", uid=None):
        status = builders.allocated(*results, pods={pod: pod for pod in pods})
        claim = builders.claim(name, builders.request("r"), namespace=namespace, status=status)
        claim["metadata"]["uid"] = uid or f"{namespace}/{name}"
        self.store.handle(CLAIMS, "ADDED", claim)

    def samples(self, name="device_allocated"):
        families = text_string_to_metric_families(self.metrics.text())
        return [
            s for family in families for s in family.samples if s.name == f"dra_operator_{name}"
        ]


@pytest.fixture
def exporter():
    return Exporter()


def test_the_series_are_off_by_default():
    assert not config.parse([]).allocation_metrics
    assert "device_allocated{" not in Metrics().text()


def test_each_device_of_a_claim_has_a_series(exporter):
    exporter.allocate("c", result(GPU, "n1", "gpu-0"), result("nic.io", "n1", "eth0"))
    owner = {"pool": "n1", "namespace": "ml", "claim": "c", "pod": "p"}
    assert [sample.labels for sample in exporter.samples()] == [
        {"driver": GPU, "device": "gpu-0", **owner},
        {"driver": "nic.io", "device": "eth0", **owner},
    ]


@pytest.mark.parametrize("pods", [(), ("a", "b")], ids=["no pod", "shared"])
def test_only_a_single_pod_is_named(exporter, pods):
    exporter.allocate("c", result(GPU, "n1", "gpu-0"), pods=pods)
    (sample,) = exporter.samples()
    assert sample.labels["pod"] == ""


def test_admin_access_is_no_use(exporter):
    exporter.allocate("c", result(GPU, "n1", "gpu-0", adminAccess=True), result(GPU, "n1", "gpu-1"))
    assert [sample.labels["device"] for sample in exporter.samples()] == ["gpu-1"]


def test_no_series_is_repeated(exporter):
    shares = [result(GPU, "n1", "gpu-0", shareID=share) for share in ("a", "b")]
    exporter.allocate("c", *shares, uid="deleted")
    exporter.allocate("c", *shares, uid="its successor")
    assert len(exporter.samples()) == 1


def test_only_the_leader_has_series(exporter):
    exporter.allocate("c", result(GPU, "n1", "gpu-0"))
    exporter.is_leading = False
    assert exporter.samples() == []


def test_the_largest_namespace_loses_the_series_above_the_limit(exporter, monkeypatch):
    monkeypatch.setattr(allocation_metrics, "SERIES_MAX", 3)
    for number in range(4):
        exporter.allocate(f"c{number}", result(GPU, "n1", f"gpu-{number}"), namespace="flood")
    exporter.allocate("c", result(GPU, "n1", "gpu-9"), namespace="small")
    namespaces = [sample.labels["namespace"] for sample in exporter.samples()]
    assert namespaces == ["small", "flood", "flood"]
    (omitted,) = exporter.samples("device_allocations_omitted")
    assert omitted.value == 2
