"""Invalid pools and devices, and slices that other clients change, on a real API server."""

from __future__ import annotations

import signal

import pytest

from dra_testing.driver.publisher_process import SLICES, PublisherProcess, devices, numbered
from dra_testing.driver.slice_watcher import make_node
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane


def test_a_discovery_that_hangs_does_not_delay_a_repair(harness: PublisherProcess) -> None:
    harness.start(numbered(2))
    harness.wait_for("d-0", "d-1")
    harness.write({"hang": True})
    harness.driver.signal(signal.SIGHUP)
    harness.driver.wait_for("settings reloaded")
    at = len(harness.watcher.moments)
    harness.delete_slices()
    harness.watcher.saw(None, at)
    harness.wait_for("d-0", "d-1", timeout=5.0)


@pytest.mark.any_cluster
@pytest.mark.parametrize(
    "others", [[], [{"name": "broken", "devices": None}]], ids=["alone", "broken"]
)
def test_a_pool_from_a_generator_is_published_whatever_other_pools_contain(
    harness: PublisherProcess, others: list[object]
) -> None:
    harness.write({"pools": [*others, {"devices": devices("a")}], "lazy": True})
    harness.run()
    harness.wait_for("a")


def test_invalid_devices_are_left_out_and_logged_once(harness: PublisherProcess) -> None:
    harness.start({"devices": devices("valid"), "invalid": True})
    harness.wait_for("valid")
    harness.change_pools({"devices": devices("valid"), "invalid": True})
    harness.driver.wait_for("settings reloaded")
    harness.change_pools(devices("other"))
    harness.wait_for("other")
    rejected = harness.driver.events("device rejected")
    assert len(rejected) == len({record["subject"] for record in rejected}) == 7


def test_slices_belong_to_a_node_that_was_recreated(harness: PublisherProcess) -> None:
    """The garbage collector deletes the slices of the old Node."""
    harness.start(devices("a"))
    harness.wait_for("a")
    path = f"/api/v1/nodes/{harness.node}"
    harness.cluster.api("DELETE", path)
    make_node(harness.cluster, harness.node)
    uid = harness.cluster.api("GET", path)["metadata"]["uid"]

    def owned() -> bool:
        owners = [item["metadata"]["ownerReferences"][0]["uid"] for item in harness.slices()]
        return owners == [uid]

    wait_for("the slice belongs to the new Node", owned, timeout=60.0)
    harness.wait_for("a")


def test_a_pool_that_is_invalid_after_a_restart_stays_unchanged(harness: PublisherProcess) -> None:
    harness.start(devices("a", "b"))
    harness.wait_for("a", "b")
    before = [item["metadata"]["uid"] for item in harness.slices()]
    harness.driver.finish()
    other = {"name": f"{harness.node}/other", "devices": devices("c")}
    harness.set_pools(devices("a", "a"), other)
    harness.run()
    wait_for("the other pool is published", lambda: "c" in harness.published())
    ok, message = harness.driver.conditions()["Published"]
    assert not ok
    assert "two devices named 'a'" in message
    assert {"a", "b"} < set(harness.published())
    assert before[0] in [item["metadata"]["uid"] for item in harness.slices()]
    harness.change_pools(devices("a"), other)
    harness.wait_until_published()
    wait_for("the pool is changed", lambda: set(harness.published()) == {"a", "c"})
    assert before[0] in [item["metadata"]["uid"] for item in harness.slices()]


def test_metadata_of_other_clients_is_kept(harness: PublisherProcess) -> None:
    harness.start(devices("a"))
    harness.wait_for("a")
    path = f"{SLICES}/{harness.slices()[0]['metadata']['name']}"
    kept = {"labels": {"a": "b"}, "annotations": {"c": "d"}}
    harness.cluster.api("PATCH", path, {"metadata": kept}, patch="merge")
    harness.change_pools(devices("b"))
    harness.wait_for("b")
    metadata = harness.cluster.api("GET", path)["metadata"]
    assert all(metadata.get(key, {}).items() >= kept[key].items() for key in kept)


def test_a_slice_that_lost_its_owner_gets_it_back(harness: PublisherProcess) -> None:
    """``--cascade=orphan`` removes the owner, so that the slice would stay after its Node."""
    harness.start(devices("a"))
    harness.wait_for("a")
    path = f"{SLICES}/{harness.slices()[0]['metadata']['name']}"
    owners = harness.cluster.api("GET", path)["metadata"]["ownerReferences"]
    harness.cluster.api("PATCH", path, {"metadata": {"ownerReferences": None}}, patch="merge")
    wait_for(
        "it is owned again",
        lambda: harness.cluster.api("GET", path)["metadata"].get("ownerReferences") == owners,
    )
    assert harness.published().keys() == {"a"}
    harness.wait_until_published()


def test_a_slice_whose_deletion_is_delayed_by_a_finalizer_is_replaced(
    harness: PublisherProcess,
) -> None:
    """Until then its name cannot be used."""
    harness.start(devices("a"))
    harness.wait_for("a")
    path = f"{SLICES}/{harness.slices()[0]['metadata']['name']}"
    hold = {"metadata": {"finalizers": ["example.com/hold"]}}
    harness.cluster.api("PATCH", path, hold, patch="merge")
    harness.cluster.api("DELETE", path)
    harness.change_pools(devices("b"))
    wait_for("the change is published", lambda: set(harness.published()) == {"b"})
    harness.change_pools()
    harness.change_pools(devices("c"))
    harness.cluster.api("PATCH", path, {"metadata": {"finalizers": []}}, patch="merge")
    wait_for(
        "a new one is there",
        lambda: (
            set(harness.published()) == {"c"}
            and "deletionTimestamp" not in harness.slices()[0]["metadata"]
        ),
    )
    harness.wait_until_published()
