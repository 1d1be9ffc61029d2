"""The series that say who has which device."""

from datetime import UTC, datetime

import pytest
from prometheus_client.parser import text_string_to_metric_families

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import allocation_metrics
from dra_operator.process import config
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, SLICES
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, result

NVIDIA = "gpu.nvidia.com"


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

    def publish(self, *names, kind="ADDED", count=1, name="s"):
        """Publishes one card, of which each name is an equal partition."""
        devices = [builders.device(device, {"parentUUID": "GPU-1"}) for device in names]
        published = builders.resource_slice("n1", *devices, count=count, name=name, uid=name)
        self.store.handle(SLICES, kind, published)

    def shares(self):
        return [(sample.labels["card"], sample.value) for sample in self.samples()]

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
    owner = {"pool": "n1", "card": "", "model": "", "namespace": "ml", "claim": "c", "pod": "p"}
    assert [sample.labels for sample in exporter.samples()] == [
        {"driver": GPU, "device": "gpu-0", **owner},
        {"driver": "nic.io", "device": "eth0", **owner},
    ]


def test_a_partition_has_the_model_of_its_card_also_while_the_slice_is_missing(exporter):
    slot = {"resource.kubernetes.io/pciBusID": "0000:18:00.0"}
    devices = [
        builders.device("vfio", slot | {"uuid": "b1", "type": "vfio", "productName": "GH100"}),
        builders.device("whole", slot | {"uuid": "GPU-1", "productName": "H100"}),
        builders.device("part", {"parentUUID": "GPU-1", "productName": "H100 1g.10gb"}),
        builders.device("other", {"uuid": "GPU-2", "productName": "A100"}),
    ]
    published = builders.resource_slice("n1", *devices, driver=NVIDIA, uid="s")
    exporter.store.handle(SLICES, "ADDED", published)
    exporter.allocate("c", result(NVIDIA, "n1", "part"), result(NVIDIA, "n1", "other"))
    exporter.store.handle(SLICES, "DELETED", published)
    assert [sample.labels["model"] for sample in exporter.samples()] == ["H100", "A100"]


def test_many_series_are_one_family_in_small_chunks(exporter):
    for number in range(20):
        exporter.allocate(f"c{number}", *(result(GPU, f"n{number}", f"d{n}") for n in range(32)))
    text = exporter.metrics.text()
    assert text.count("# TYPE dra_operator_device_allocated ") == 1
    assert len(exporter.samples()) == 640
    assert max(map(len, exporter.metrics.chunks())) < len(text) / 2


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


def test_the_share_stays_while_the_slice_is_missing_also_for_a_new_leader(exporter):
    exporter.is_leading = False
    exporter.publish("a", "b", "c", "d")
    exporter.allocate("c", result(GPU, "n1", "a"))

    exporter.publish(kind="DELETED")
    exporter.is_leading = True

    assert exporter.shares() == [("GPU-1", 0.25)]
    exporter.allocate("c", result(GPU, "n1", "a"), pods=("p", "joined"))
    exporter.publish("a", "b")  # two partitions have failed
    assert exporter.shares() == [("GPU-1", 0.25)]


def test_a_claim_from_before_its_pool_gets_its_share_once_the_pool_is_complete(exporter):
    exporter.allocate("c", result(GPU, "n1", "a"))
    exporter.publish("a", "b", count=2)
    assert exporter.shares() == [("", 1.0)]

    exporter.publish("c", "d", count=2, name="second")

    assert exporter.shares() == [("GPU-1", 0.25)]


def test_the_next_allocation_is_measured_on_the_repartitioned_card(exporter):
    exporter.publish("a", "b", "c", "d")
    exporter.allocate("c", result(GPU, "n1", "a"))
    assert exporter.shares() == [("GPU-1", 0.25)]
    exporter.allocate("c")
    exporter.publish("a", "b")

    exporter.allocate("c", result(GPU, "n1", "a"))

    assert exporter.shares() == [("GPU-1", 0.5)]
