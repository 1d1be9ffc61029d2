"""The scheduler and the controllers of the sandbox with its API server."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from dra_sandbox.client import AsyncApiClient
from dra_testing.api import scheduling_harness
from dra_testing.api.embedded_api import serve
from dra_testing.api.scheduling_harness import Harness
from dra_testing.api.scheduling_tests import SchedulingTests
from dra_testing.objects.builders import from_template, pod_spec
from testcluster.api import Api
from testcluster.polling import wait_for


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with serve() as made, scheduling_harness.running(lambda: AsyncApiClient(made.url)):
        yield made


@pytest.fixture
def harness(api: Api) -> Harness:
    return Harness(api.ok)


class TestOnTheSandbox(SchedulingTests):
    """All tests use the same server."""


@pytest.mark.slow
def test_a_hundred_pods_with_claims_take_seconds(harness: Harness) -> None:
    """Measures CPU time, which does not depend on the load of the machine."""
    for number in range(20):
        harness.slice(harness.node(f"n{number}"), *(f"gpu-{i}" for i in range(5)))
    harness.template("one", harness.request())
    before = time.process_time()
    for number in range(100):
        harness.pod(f"user-{number}", from_template("one"))
    wait_for(
        "all pods have nodes",
        lambda: all(pod["spec"].get("nodeName") for pod in harness.pods()),
        timeout=120,
        interval=0.5,
    )
    assert time.process_time() - before < 10


def test_a_replica_set_forgets_a_pod_that_it_no_longer_owns(harness: Harness) -> None:
    sets, labels = f"/apis/apps/v1/namespaces/{harness.name}/replicasets", {"app": "a"}
    template = {"metadata": {"labels": labels}, "spec": pod_spec()}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    harness.api("POST", sets, {"metadata": {"name": "a"}, "spec": spec})
    (first,) = wait_for("a pod", harness.pods)
    name = first["metadata"]["name"]
    path = f"/api/v1/namespaces/{harness.name}/pods/{name}"
    harness.api("PATCH", path, {"metadata": {"ownerReferences": None}})
    harness.delete_pod(name)
    harness.api("PATCH", f"{sets}/a", {"spec": {"replicas": 2}})
    wait_for("two new pods", lambda: len(harness.pods()) == 2)
