"""Publishing without a node, with the permissions of the shipped service account.

The shipped admission policy is installed, too.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.driver import cluster_publisher
from dra_testing.driver.cluster_publisher import (
    DRIVER,
    NAMESPACE,
    POD_UID,
    ClusterPublisherHarness,
)
from dra_testing.driver.node_folders import AllocatedDevice, Claims
from dra_testing.driver.publisher_process import SLICES, devices, names, numbered
from dra_testing.plugins.suites import on_version
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.control_plane

LEASES = cluster_publisher.LEASE.rpartition("/")[0]
ZONE = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["a"]}
SELECTOR = {"nodeSelectorTerms": [{"matchExpressions": [ZONE]}]}


TAKEN = (
    "pool 'taken' is not published: slice '00000-of-a-node' of node '{}' already uses this name, "
    "and pool names must be unique among all nodes of a driver; first stop the workloads that use "
    "a pool of this name, or two pods can get one device; then rename one of the two"
)


def pool(count: int, name: str = "fabric", **fields: Any) -> dict[str, Any]:
    return {"name": name, "nodes": "all", "devices": numbered(count), **fields}


def pools_of(harness: ClusterPublisherHarness) -> list[str]:
    """The pool name of each slice without a node."""
    return sorted(item["spec"]["pool"]["name"] for item in harness.slices_without_node())


@pytest.fixture
def server(control_plane: Cluster) -> Cluster:
    """The newest version, unless a test asks for others."""
    return control_plane


@pytest.fixture
def harness(server: Cluster, short_path: Path, tmp_path: Path) -> Iterator[ClusterPublisherHarness]:
    started: list[Program] = []

    def start(*arguments: str, **options: Any) -> Program:
        process = Program(arguments, **options)
        started.append(process)
        return process

    cluster_publisher.install(server)
    made = ClusterPublisherHarness(server, short_path, start)
    yield made
    for process in started:
        process.finish()
    made.close()


class TestOnEveryVersion:
    """The main path, on 1.37 and on 1.36."""

    @pytest.fixture(params=["control_plane", on_version("1.36", "control_plane_136")])
    def server(self, request: pytest.FixtureRequest) -> Cluster:
        found: Cluster = request.getfixturevalue(request.param)
        return found

    def test_pools_of_all_kinds_have_no_node(self, harness: ClusterPublisherHarness) -> None:
        each = devices("everywhere", allNodes=True) + devices("here", nodeName="n1")
        publisher = harness.run(
            pool(2, "all"),
            pool(2, "zone", nodes=SELECTOR),
            {"name": "each", "nodes": "each", "devices": each},
        )
        publisher.wait_until_published()
        assert publisher.process.get("/healthz")[0] == publisher.process.get("/readyz")[0] == 200
        found = {item["spec"]["pool"]["name"]: item for item in harness.slices()}
        assert sorted(found) == ["all", "each", "zone"]
        assert found["all"]["spec"]["allNodes"] is True
        assert found["zone"]["spec"]["nodeSelector"] == SELECTOR
        assert found["each"]["spec"]["perDeviceNodeSelection"] is True
        assert len(harness.slices_without_node()) == 3, "neither nodeName nor an owner"
        assert publisher.process.stop() == 0
        assert len(harness.slices_without_node()) == 3, "a stop keeps them"

    def test_a_change_a_crash_a_restart_and_withdrawing(
        self, harness: ClusterPublisherHarness
    ) -> None:
        first = harness.run(pool(300))
        harness.watcher.wait_for(names(300))
        first.wait_until_published()
        at = len(harness.watcher.moments)
        first.change_pools(pool(301))
        harness.watcher.wait_for(names(301))
        assert [m.event for m in harness.watcher.moments[at:]] == ["MODIFIED"], "one update"

        first.process.kill()
        at = len(harness.watcher.moments)
        second = harness.run(pool(301), name=first.name)  # as a container that starts again
        second.wait_until_published()
        assert harness.watcher.moments[at:] == [], "unchanged slices are not written"
        second.change_pools(pool(1))
        harness.watcher.wait_for(names(1))
        assert second.process.stop() == 0

        last = harness.run(pool(1), more=("--on-stop=withdraw",))
        last.wait_until_published()
        assert last.process.stop() == 0
        assert harness.slices() == []


def test_deleted_and_changed_slices_are_restored(harness: ClusterPublisherHarness) -> None:
    publisher = harness.run(pool(200))
    harness.watcher.wait_for(names(200))
    publisher.wait_until_published()
    first, second = harness.slices()
    at = len(harness.watcher.moments)
    harness.delete(second)
    harness.watcher.saw(None, at)
    harness.watcher.wait_for(names(200), timeout=5.0)
    patch = [{"op": "remove", "path": "/spec/devices/0"}]
    path = f"{SLICES}/{first['metadata']['name']}"
    at = len(harness.watcher.moments)
    harness.cluster.api("PATCH", path, patch, patch="json")
    harness.watcher.saw(names(200)[1:], at)
    harness.watcher.wait_for(names(200), timeout=5.0)
    # A slice that is not in any pool is deleted.
    harness.create_slice("ffff0-left-over", pool="forgotten", allNodes=True)
    wait_for("the slice is deleted", lambda: len(harness.slices()) == 2)


def test_instances_on_nodes_and_the_cluster_publisher_are_independent(
    harness: ClusterPublisherHarness,
) -> None:
    node = harness.node()
    theirs: list[dict[str, Any]] = [
        {"devices": numbered(3)},
        {"name": f"{node}/shared", "nodes": "all", "devices": numbered(2)},
    ]
    instance = harness.node_instance(node, *theirs)
    wait_for("the node has published", lambda: len(harness.slices_of_nodes()) == 2)
    before = harness.slices_of_nodes()
    other_driver = harness.create_slice("other-driver", driver="other.example.com", allNodes=True)

    publisher = harness.run(pool(200), more=("--on-stop=withdraw", "--rescan-interval=0.2"))
    publisher.wait_until_published()
    publisher.change_pools(pool(3), pool(2, "more"))
    wait_for("both pools are published", lambda: pools_of(harness) == ["fabric", "more"])
    publisher.wait_until_published()
    assert harness.slices_of_nodes() == before
    mine = harness.slices_without_node()
    assert instance.stop() == 0
    again = harness.node_instance(node, *theirs, {"name": f"{node}/new", "devices": numbered(1)})
    wait_for("the node has a third pool", lambda: len(harness.slices_of_nodes()) == 3)
    again.wait_for("pool published")
    assert harness.slices_without_node() == mine
    assert publisher.process.stop() == 0
    assert harness.slices_without_node() == []
    assert harness.slices_of_nodes().items() >= before.items()
    path = f"{SLICES}/other-driver"
    assert harness.cluster.api("GET", path) == other_driver
    harness.delete(other_driver)


@pytest.mark.parametrize("kind", ["nodeName", "owner"])
def test_a_pool_whose_name_a_node_uses_is_not_published(
    harness: ClusterPublisherHarness, kind: str
) -> None:
    node = harness.node()
    if kind == "nodeName":
        planted = harness.create_slice("00000-of-a-node", pool="taken", nodeName=node)
    else:
        uid = harness.cluster.api("GET", f"/api/v1/nodes/{node}")["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid}
        planted = harness.create_slice("00000-of-a-node", owner, pool="taken", allNodes=True)
    publisher = harness.run(pool(2, "taken"), pool(2, "free"))
    wait_for("the other pool is published", lambda: len(harness.slices_without_node()) == 1)
    said = (False, TAKEN.format(node))
    wait_for(
        "the conflict is reported", lambda: publisher.process.conditions()["Published"] == said
    )
    assert {i["spec"]["pool"]["name"] for i in harness.slices_without_node()} == {"free"}
    assert harness.cluster.api("GET", f"{SLICES}/00000-of-a-node") == planted
    assert publisher.process.get("/readyz")[0] == 503
    publisher.change_pools(pool(2, "free"), pool(1, "other"))
    wait_for("the rest is published", lambda: len(harness.slices_without_node()) == 2)
    publisher.wait_until_published()


def test_a_slice_that_got_a_node_as_owner_is_not_changed(
    harness: ClusterPublisherHarness,
) -> None:
    publisher = harness.run(pool(2), pool(2, "other"), more=("--rescan-interval=0.2",))
    publisher.wait_until_published()
    node = harness.node()
    uid = harness.cluster.api("GET", f"/api/v1/nodes/{node}")["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid}
    (item,) = (i for i in harness.slices_without_node() if i["spec"]["pool"]["name"] == "fabric")
    path = f"{SLICES}/{item['metadata']['name']}"
    given = harness.cluster.api("PATCH", path, {"metadata": {"ownerReferences": [owner]}})
    wait_for(
        "the conflict is reported",
        lambda: f"node '{node}'" in publisher.process.conditions()["Published"][1],
    )
    wait_for("only the other pool is published", lambda: pools_of(harness) == ["other"])
    assert harness.cluster.api("GET", path) == given
    refusals = [r for r in publisher.process.records() if "a Node owns" in str(r)]
    assert refusals == [], "it does not try to write the slice"
    harness.delete(given)
    publisher.wait_until_published()
    assert pools_of(harness) == ["fabric", "other"]


def test_a_pool_for_this_node_is_reported_and_others_are_published(
    harness: ClusterPublisherHarness,
) -> None:
    publisher = harness.run(pool(2, "right"), {"name": "wrong", "devices": numbered(1)})
    wait_for("the other pool is published", lambda: len(harness.slices_without_node()) == 1)
    ok, message = publisher.process.conditions()["Published"]
    assert not ok
    assert message.startswith("pool 'wrong' has nodes=Nodes.THIS (the default), but the driver")
    assert "Nodes.ALL" in message


def test_a_failed_discovery_keeps_the_slices(harness: ClusterPublisherHarness) -> None:
    publisher = harness.run(pool(2))
    publisher.wait_until_published()
    before = harness.slices()
    publisher.fail_discovery("the fabric does not answer")
    wait_for("it is not ready", lambda: publisher.process.get("/readyz")[0] == 503)
    assert harness.slices() == before


def test_a_removed_device_stays_until_its_claim_is_deleted(
    harness: ClusterPublisherHarness,
) -> None:
    publisher = harness.run(pool(2), more=("--rescan-interval=0.2",))
    publisher.wait_until_published()
    claims = Claims(harness.cluster, "fabric")
    _, claim, _ = claims.make([AllocatedDevice("d-1", DRIVER)])
    try:
        publisher.change_pools(pool(1))
        key = f"{DRIVER}/removed"
        wait_for("it is tainted", lambda: key in str(harness.slices()[0]["spec"]["devices"][1]))
    finally:
        claims.delete(claim)
    harness.watcher.wait_for(names(1))


def test_an_unavailable_feature_is_an_event_about_the_pod(
    harness: ClusterPublisherHarness,
) -> None:
    proxy = harness.proxy()
    proxy.add(lambda _: True, strip=("taints",))
    hot = devices("hot", taints=[{"key": "example.com/hot", "effect": "NoSchedule"}])
    publisher = harness.run(pool(0, devices=hot + devices("cold")), proxy=proxy)
    harness.watcher.wait_for(("cold",))
    publisher.wait_until_published()
    assert "DRADeviceTaints" in publisher.process.conditions()["Features"][1]
    path = f"/apis/events.k8s.io/v1/namespaces/{NAMESPACE}/events"

    def found() -> list[Any]:
        return [e for e in harness.cluster.api("GET", path)["items"] if publisher.name in str(e)]

    (event,) = wait_for("an event", found)
    assert event["regarding"] == {
        "apiVersion": "v1",
        "kind": "Pod",
        "namespace": NAMESPACE,
        "name": publisher.name,
        "uid": POD_UID,
    }
    assert (event["reason"], event["reportingController"]) == ("FeatureUnavailable", DRIVER)


def test_another_replica_takes_over_when_the_publisher_is_killed(
    harness: ClusterPublisherHarness,
) -> None:
    first = harness.run(pool(2))
    first.wait_until_published()
    second = harness.run(pool(3))
    second.process.wait_for("another instance is the publisher, standing by")
    assert first.is_leader()
    assert not second.is_leader()
    assert second.process.get("/readyz")[0] == 200, "a standby replica is ready"
    (item,) = harness.slices()
    at = len(harness.watcher.moments)
    harness.delete(item)  # both see it, one answers
    harness.watcher.saw(None, at)
    harness.watcher.wait_for(names(2), timeout=5.0)
    first.change_pools(pool(4))
    harness.watcher.wait_for(names(4))
    second.change_pools(pool(5))
    first.change_pools(pool(6))
    harness.watcher.wait_for(names(6))
    assert names(5) not in {m.devices for m in harness.watcher.moments}
    assert harness.holder() == first.name

    at = len(harness.watcher.moments)
    first.process.kill()
    harness.watcher.wait_for(names(5), timeout=25.0)
    assert [m.event for m in harness.watcher.moments[at:]] == ["MODIFIED"], "updated in place"
    assert harness.holder() == second.name


def test_another_replica_takes_over_immediately_after_an_orderly_stop(
    harness: ClusterPublisherHarness,
) -> None:
    first = harness.run(pool(2), more=("--on-stop=withdraw",))
    first.wait_until_published()
    second = harness.run(pool(2), more=("--on-stop=withdraw",))
    second.process.wait_for("another instance is the publisher, standing by")
    at = len(harness.watcher.moments)
    assert second.process.stop() == 0
    assert harness.watcher.moments[at:] == [], "only the publisher withdraws"
    third = harness.run(pool(2))
    third.process.wait_for("another instance is the publisher, standing by")
    first.process.stop()
    harness.watcher.wait_for(names(2), timeout=5.0)
    third.wait_until_published()


def test_a_replica_that_cannot_renew_its_lease_stops_writing(
    harness: ClusterPublisherHarness,
) -> None:
    proxy = harness.proxy()
    cut_off = harness.run(pool(2), proxy=proxy)
    cut_off.wait_until_published()
    other = harness.run(pool(3))
    other.process.wait_for("another instance is the publisher, standing by")
    proxy.add(lambda c: "/leases/" in c.path, status=503)
    harness.watcher.wait_for(names(3), timeout=25.0)
    at, writes = len(harness.watcher.moments), len(proxy.writes())
    cut_off.process.wait_for("another instance is the publisher, standing by")
    cut_off.change_pools(pool(4))
    other.change_pools(pool(5))
    harness.watcher.wait_for(names(5))
    wait_for(
        "it has reloaded its options", lambda: len(cut_off.process.events("settings reloaded")) == 1
    )
    other.wait_until_published()
    assert [m.devices for m in harness.watcher.moments[at:]] == [names(5)]
    assert len(proxy.writes()) == writes


def test_without_leader_election_there_is_no_lease(harness: ClusterPublisherHarness) -> None:
    publisher = harness.run(pool(2), more=("--no-leader-election",))
    publisher.wait_until_published()
    items = harness.cluster.api("GET", LEASES)["items"]
    assert items == []
    assert "Lease" not in publisher.process.conditions()


def test_the_scheduler_allocates_the_ports_of_the_example(
    harness: ClusterPublisherHarness,
) -> None:
    """Profile ports, its example, and a pod on a node without slices."""
    cluster, example = harness.cluster, MANIFESTS / "examples" / "ports"
    harness.run_profile()
    readme = (example / "README.md").read_text()
    expected = re.search(r"```output\n(.+?)\n```", readme, re.DOTALL)
    (command,) = re.findall(r"^    kubectl (get .+)$", readme, re.MULTILINE)
    assert expected
    wait_for("the output", lambda: cluster.kubectl(*command.split()).strip() == expected[1])

    classes = MANIFESTS / "components" / "cluster-publisher" / "deviceclass-ports.yaml"
    cluster.kubectl("apply", "-f", str(classes))
    cluster.kubectl("apply", "-k", str(example))
    capacity = {"cpu": "4", "memory": "8Gi", "pods": "10"}
    status = {"status": {"capacity": capacity, "allocatable": capacity}}
    node = f"/api/v1/nodes/{harness.node()}/status"
    cluster.api("PATCH", node, status, patch="merge")
    pods = "/api/v1/namespaces/default/pods"
    claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/two-ports"
    container = {"name": "c", "image": "none", "resources": {"claims": [{"name": "ports"}]}}
    spec = {
        "containers": [container],
        "tolerations": [{"operator": "Exists"}],
        "resourceClaims": [{"name": "ports", "resourceClaimName": "two-ports"}],
        "terminationGracePeriodSeconds": 0,
    }
    cluster.api("POST", pods, {"metadata": {"name": "user-of-ports"}, "spec": spec})
    try:
        found = wait_for(
            "ports", lambda: cluster.api("GET", claims).get("status", {}), timeout=60.0
        )
        results = found["allocation"]["devices"]["results"]
        assert [(r["pool"], r["device"]) for r in results] == [
            ("network", "port-0"),
            ("network", "port-1"),
        ]
    finally:
        cluster.api("DELETE", f"{pods}/user-of-ports?gracePeriodSeconds=0")
        cluster.kubectl("delete", "--wait=false", "-k", str(example))
