"""The operator with hundreds of objects; ``make bench NAME=scale`` uses thousands.

No controllers run: the test binds pods and reserves claims itself.
"""

from __future__ import annotations

import math
import time
import urllib.parse
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_operator.cache import kopf_settings
from dra_testing.api.audit import Audit
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.bulk_objects import DRIVER, Harness, Requests
from dra_testing.operator.operator_process import GROUP, USER
from dra_testing.programs import process_figures
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.polling import slowdown, wait_for

pytestmark = pytest.mark.control_plane

PODS, SLICES = 250, 60
#: Maximum seconds until ready, and MB of memory: most of both is the start of Python.
MOST_TIME, MOST_MEMORY = 20.0, 200.0


@pytest.fixture(scope="module")
def audit(tmp_path_factory: pytest.TempPathFactory) -> Audit:
    return Audit(tmp_path_factory.mktemp("audit"), (USER,))


@pytest.fixture(scope="module")
def cluster(pytestconfig: pytest.Config, audit: Audit) -> Iterator[Cluster]:
    """1.37.2: an API server and nothing else."""
    wanted: dict[str, Any] = {
        "version": "1.37.2",
        "without": ("kube-controller-manager", "kube-scheduler"),
        "flags": {"kube-apiserver": audit.flags()},
    }
    with fixtures.running(pytestconfig, **wanted) as made:
        operator_process.install(made)
        yield made


@pytest.fixture
def requests(cluster: Cluster) -> Iterator[Requests]:
    made = Requests(cluster)
    yield made
    made.close()


def pods(cluster: Cluster, namespace: str) -> int:
    return len(cluster.api("GET", f"/api/v1/namespaces/{namespace}/pods")["items"])


def rule(cluster: Cluster, name: str, pool: str) -> None:
    taint = builders.taint("example.com/bad", value="yes")
    body = builders.taint_rule(name, {"driver": DRIVER, "pool": pool}, taint)
    cluster.api("POST", f"{GROUP}/devicetaintrules", body)


def pages(events: list[dict[str, Any]]) -> Counter[tuple[str, str]]:
    """Number of list requests by resource and ``limit``."""
    found: Counter[tuple[str, str]] = Counter()
    for event in events:
        if event["verb"] == "list":
            query = urllib.parse.parse_qs(urllib.parse.urlsplit(event["requestURI"]).query)
            found[event["objectRef"]["resource"], query.get("limit", [""])[0]] += 1
    return found


def test_objects_are_listed_in_pages_within_limits_of_time_and_memory(
    cluster: Cluster, requests: Requests, audit: Audit, tmp_path: Path
) -> None:
    harness = Harness(requests, ["read-0", "read-1"], pools=SLICES, whole=True, prefix="read-")
    harness.make_namespaces()
    harness.make(PODS)
    harness.make_slices(SLICES)
    since, begun = audit.position(), time.monotonic()
    arguments = ("--mode=evict", "--pool-share=1", "--hold-share=1")
    log = tmp_path / "log"
    with operator_process.Operator(cluster, log, *arguments, prefix=["env"]) as operator:
        operator.wait_ready()
        assert time.monotonic() - begun < MOST_TIME * slowdown()
        assert process_figures.peak(operator.pid) < MOST_MEMORY
        found = pages(audit.events(USER, since))
        assert {limit for _, limit in found} == {str(kopf_settings.PAGE_SIZE)}
        for plural, count in (("pods", PODS), ("resourceclaims", PODS), ("resourceslices", SLICES)):
            assert found[plural, str(kopf_settings.PAGE_SIZE)] == math.ceil(
                count / kopf_settings.PAGE_SIZE
            )
        rule(cluster, "read", "read-pool-7")
        hit = sum(harness.pool(number) == "read-pool-7" for number in range(PODS))
        left = PODS - hit
        wait_for(
            "its pods are gone", lambda: pods(cluster, "read-0") + pods(cluster, "read-1") == left
        )
    cluster.api("DELETE", f"{GROUP}/devicetaintrules/read")


def test_a_rule_that_evicts_many_pods_is_read_once_a_second(
    cluster: Cluster, requests: Requests, audit: Audit, tmp_path: Path
) -> None:
    harness = Harness(requests, ["evicted"], prefix="evicted-")
    harness.make_namespaces()
    harness.make(100)
    arguments = ("--mode=evict", "--pool-share=1", "--hold-share=1", "--pods-per-second=1000")
    with operator_process.Operator(cluster, tmp_path / "log", *arguments) as operator:
        operator.wait_ready()
        since, begun = audit.position(), time.monotonic()
        rule(cluster, "evicted", "evicted-pool-0")
        wait_for("all pods are gone", lambda: pods(cluster, "evicted") == 0, 60)
        seconds = time.monotonic() - begun
        wait_for("all Events are written", lambda: audit.asked(USER, since)["create events"] == 100)
        asked = audit.asked(USER, since)
        assert asked["create pods/eviction"] == 100
        assert 1 <= asked["get devicetaintrules"] <= seconds + 2
    cluster.api("DELETE", f"{GROUP}/devicetaintrules/evicted")
