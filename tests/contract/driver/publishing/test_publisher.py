"""Publishing on a real API server, with the permissions of the shipped service account."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dra_testing.driver.publisher_process import SLICES, PublisherProcess, names, numbered
from dra_testing.plugins.suites import on_version
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]


def start(harness: PublisherProcess, count: int) -> None:
    harness.start(numbered(count))
    harness.wait_for(*names(count))


def change(harness: PublisherProcess, count: int) -> None:
    harness.change_pools(numbered(count))
    harness.wait_for(*names(count))


@pytest.fixture
def server(control_plane: Cluster) -> Cluster:
    """The newest version, unless a test asks for others."""
    return control_plane


@pytest.fixture
def harness(
    server: Cluster, short_path: Path, start_driver: Callable[..., Program]
) -> Iterator[PublisherProcess]:
    made = PublisherProcess(server, short_path, start_driver)
    yield made
    made.close()


class TestOnEveryVersion:
    """Publishing on 1.37 and on 1.36."""

    @pytest.fixture(params=["control_plane", on_version("1.36", "control_plane_136")])
    def server(self, request: pytest.FixtureRequest) -> Cluster:
        found: Cluster = request.getfixturevalue(request.param)
        return found

    @pytest.mark.slow(keep=1)
    def test_a_pool_grows_without_a_wrong_state(self, harness: PublisherProcess) -> None:
        start(harness, 300)
        slices = harness.slices()
        assert [len(s["spec"]["devices"]) for s in slices] == [128, 128, 44]
        assert {s["spec"]["pool"]["generation"] for s in slices} == {1}
        assert {s["spec"]["pool"]["resourceSliceCount"] for s in slices} == {3}
        assert {s["spec"]["nodeName"] for s in slices} == {harness.node}
        owner = harness.cluster.api("GET", f"/api/v1/nodes/{harness.node}")["metadata"]["uid"]
        assert {s["metadata"]["ownerReferences"][0]["uid"] for s in slices} == {owner}

        before = harness.watcher.now
        at = len(harness.watcher.moments)
        change(harness, 301)
        assert [m.event for m in harness.watcher.moments[at:]] == ["MODIFIED"], "one update"
        assert harness.watcher.now.generation == 1
        assert harness.watcher.now.slices[:2] == before.slices[:2], "the other slices are unchanged"

        change(harness, 384)
        at = len(harness.watcher.moments)
        change(harness, 385)
        after = harness.watcher.moments[at:]
        assert {m.devices for m in after} <= {None, names(384), names(385)}, (
            "never complete and wrong"
        )
        assert None in {m.devices for m in after}, "four writes are several events"
        assert len(after) == 4, "each slice is written once"
        assert len(harness.slices()) == 4
        assert harness.watcher.now.generation == 2

    @pytest.mark.slow(keep=1)
    def test_profile_gpu_publishes_its_devices(
        self, harness: PublisherProcess, start_driver: Callable[..., Program]
    ) -> None:
        start_driver(
            "--option=count=1",
            f"--node-name={harness.node}",
            f"--kubeconfig={harness.proxy.kubeconfig}",
            f"--kubelet-root={harness.folder}",
            f"--cdi-dir={harness.folder / 'cdi'}",
        )
        harness.wait_for("gpu-0")
        ((name, _),) = harness.watcher.now.slices
        spec = harness.cluster.api("GET", f"{SLICES}/{name}")["spec"]
        uuid = spec["devices"][0]["attributes"].pop("uuid")
        assert uuid["string"].startswith("GPU-")
        assert len(uuid["string"]) == 40
        assert spec == {
            "driver": "gpu.example.com",
            "nodeName": harness.node,
            "pool": {"name": harness.node, "generation": 1, "resourceSliceCount": 1},
            "devices": [
                {
                    "name": "gpu-0",
                    "attributes": {
                        "model": {"string": "SIM-100"},
                        "driverVersion": {"version": "1.0.0"},
                        "index": {"int": 0},
                    },
                    "capacity": {"memory": {"value": "80Gi"}},
                }
            ],
        }


def test_only_one_of_two_instances_publishes(harness: PublisherProcess) -> None:
    """During a rolling update the new instance publishes after the old one has stopped."""
    start(harness, 2)
    old = harness.driver
    harness.set_pools(numbered(3))
    at = len(harness.watcher.moments)
    new = harness.run("--pod-uid=0b1d5f0a-8f2f-4c39-9d0c-7a1e5c2b9f01")
    new.wait_for("another instance is the publisher, standing by")
    new.wait_for("serving")
    assert harness.watcher.moments[at:] == []
    assert old.stop() == 0
    harness.watcher.wait_for(names(3), timeout=5.0)
    assert len(harness.watcher.moments) == at + 1, "one update"


def test_an_empty_pool_has_one_slice(harness: PublisherProcess) -> None:
    start(harness, 0)
    assert len(harness.slices()) == 1


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_restart_writes_nothing(harness: PublisherProcess, end: str) -> None:
    start(harness, 300)
    before = harness.watcher.now
    getattr(harness.driver, end)()
    start(harness, 300)
    harness.driver.wait_for("serving")
    # A change after the start shows that the driver has compared the slices.
    change(harness, 301)
    assert harness.watcher.now.slices[:2] == before.slices[:2]
    assert harness.watcher.now.generation == 1
    harness.driver.wait_for("pool published")
    assert len(harness.driver.events("pool published")) == 1


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(
    "which", [slice(0, 1), slice(1, 2), slice(0, 3)], ids=["first", "middle", "all"]
)
def test_deleted_slices_are_restored_within_5_seconds(
    harness: PublisherProcess, which: slice
) -> None:
    start(harness, 300)
    at = len(harness.watcher.moments)
    victims = harness.slices()[which]
    harness.delete_slices(*victims)
    wait_for("the deletion is seen", lambda: len(harness.watcher.moments) >= at + len(victims))
    harness.wait_for(*names(300), timeout=5.0)
    assert harness.watcher.now.generation == 1


def test_a_changed_slice_is_restored(harness: PublisherProcess) -> None:
    harness.start(numbered(2, attributes={"model": {"string": "A"}}))
    harness.wait_for(*names(2))
    path = f"{SLICES}/{harness.slices()[0]['metadata']['name']}"
    patch = [
        {"op": "remove", "path": "/spec/devices/1"},
        {"op": "replace", "path": "/spec/devices/0/attributes/model/string", "value": "B"},
        {"op": "add", "path": "/spec/devices/0/taints", "value": [{"key": "x", "effect": "None"}]},
    ]
    at = len(harness.watcher.moments)
    harness.cluster.api("PATCH", path, patch, patch="json")
    harness.watcher.saw(names(1), at)
    harness.watcher.wait_for(names(2), timeout=5.0)
    device = harness.cluster.api("GET", path)["spec"]["devices"][0]
    assert device["attributes"]["model"] == {"string": "A"}
    assert "taints" not in device


def test_slices_of_other_publishers_are_not_changed(harness: PublisherProcess) -> None:
    """Slices of another node, and of another driver on the same node."""
    others = {
        "other-node": {"driver": "pools.example.com", "nodeName": "elsewhere"},
        "other-driver": {"driver": "nic.example.com", "nodeName": harness.node},
    }
    pool = {"name": harness.node, "generation": 9, "resourceSliceCount": 1}
    made = {}
    for name, spec in others.items():
        body = {"metadata": {"name": name}, "spec": spec | {"pool": pool}}
        made[name] = harness.cluster.api("POST", SLICES, body)
    try:
        harness.start(numbered(1)).wait_for("pool published")
        for name, item in made.items():
            assert harness.cluster.api("GET", f"{SLICES}/{name}") == item
    finally:
        harness.delete_slices(*made.values())
