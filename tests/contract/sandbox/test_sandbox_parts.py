"""The scheduler and the controllers of the sandbox work with a real API server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from dra_sandbox.client import AsyncApiClient
from dra_testing.api import scheduling_harness
from dra_testing.api.scheduling_harness import Harness
from dra_testing.api.scheduling_tests import SchedulingTests
from dra_testing.objects.builders import from_template
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane


@pytest.fixture(scope="module", params=["1.37.2", on_version("1.36.3"), on_version("1.38.0")])
def cluster(pytestconfig: pytest.Config, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """etcd and kube-apiserver with the scheduler and the controllers of the sandbox."""
    without = ("kube-scheduler", "kube-controller-manager")
    with (
        fixtures.running(pytestconfig, version=request.param, without=without) as made,
        scheduling_harness.running(lambda: AsyncApiClient.from_kubeconfig(made.kubeconfig)),
    ):
        yield made


@pytest.fixture
def harness(cluster: Cluster) -> Harness:
    return Harness(cluster.api)


class TestOnKubernetes(SchedulingTests):
    """All tests use the same server."""


def test_pods_are_scheduled_after_a_restart_of_the_api_server(cluster: Cluster) -> None:
    harness = Harness(cluster.api)
    harness.slice(harness.node(), "gpu-0", "gpu-1")
    harness.template("one", harness.request())
    harness.pod("first", from_template("one"))
    harness.wait_scheduled("first")
    cluster.stop_component("kube-apiserver", kill=True)
    cluster.start_component("kube-apiserver")
    wait_for("the API server responds", lambda: harness.read("pods", "first"))
    harness.delete_pod("first")
    harness.pod("second", from_template("one"))
    harness.pod("third", from_template("one"))
    assert {*harness.devices("second").values(), *harness.devices("third").values()} == {
        "gpu-0",
        "gpu-1",
    }
