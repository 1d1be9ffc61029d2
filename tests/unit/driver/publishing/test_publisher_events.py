"""publisher: Events and log messages; slices without an owner."""

from __future__ import annotations

from typing import Any

import pytest

from dra_core.errors import ApiUnavailable
from dra_core.model.taints import DeviceTaint
from dra_driver.process.event_recorder import BURST, INTERVAL
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.server_features import RETRY_DROPPED
from dra_service.kube.watch import WatchEvent
from dra_testing.driver.publisher_in_memory import PublisherInMemory, copied, device, pool


def fail_discovery(harness: PublisherInMemory, why: str) -> None:
    harness.publisher.handle(DiscoveryResult(error=f"discovery failed: {why}"))
    harness.step()


def test_a_failed_discovery_is_reported_once_even_before_anything_is_published(
    harness: PublisherInMemory,
) -> None:
    for _ in range(3):
        fail_discovery(harness, "no module")
    note = "DiscoveryFailed: discovery failed: no module; published pools stay unchanged"
    assert harness.notes == [note]
    fail_discovery(harness, "no permission")
    assert len(harness.notes) == 2, "another error"
    harness.publish(pool("a", "x"))
    fail_discovery(harness, "no permission")
    assert len(harness.notes) == 3, "it has returned"
    assert harness.api.names("a") == ["x"]


def test_thousands_of_devices_make_one_event(harness: PublisherInMemory) -> None:
    invalid = [device(f"d-{n}", attributes={"a": 1.5}) for n in range(2000)]
    for _ in range(3):
        harness.publish(pool("a", *invalid))
    (note,) = harness.notes
    assert note.startswith("DevicesRejected: 2000 devices of pool 'a' cannot be published, e.g. 'd")


def test_events_are_limited_if_their_text_changes_every_time(harness: PublisherInMemory) -> None:
    for n in range(200):
        harness.now += 0.2
        harness.publish(pool("a", device("x", attributes={"temperature": 40.5 + n})))
    assert len(harness.notes) == BURST
    harness.now += INTERVAL
    harness.publish(pool("a", device("x", attributes={"temperature": 40.5 + n})))
    assert f"{40.5 + n}" in harness.notes[-1], "the newest"
    harness.publish(pool("a", device("x", attributes={"temperature": 40})))
    assert len(harness.notes) == BURST + 1


def test_removed_devices_and_invalid_pools_are_reported_once(harness: PublisherInMemory) -> None:
    harness.prepared = {"x"}
    harness.publish(pool("a", "x", "y"))
    for _ in range(3):
        harness.publish(pool("a", "y"))
    for _ in range(2):
        harness.publish(pool("a", "y", "y"))
    for _ in range(2):
        harness.publish(pool("a", "x"), pool("a", "y"))
    assert harness.notes[0].startswith("RemovedDevicesInUse: 1 device of pool 'a' removed while")
    assert "with a taint" in harness.notes[0]
    assert "two devices named 'y'" in harness.notes[1]
    assert "two pools named 'a'" in harness.notes[2]
    assert len(harness.notes) == 3
    harness.prepared = set()
    harness.publish(pool("a", "y"))
    for _ in range(2):
        harness.publish()
        harness.publish(pool("a", "y", "y"))
    assert len(harness.notes) == 5, "the removal of the pool has solved the problem"


def test_an_event_waits_until_the_node_can_be_read(harness: PublisherInMemory) -> None:
    harness.api.owner_error = ApiUnavailable("no answer")
    fail_discovery(harness, "no module")
    assert harness.notes == []
    harness.api.owner_error = None
    fail_discovery(harness, "no module")
    fail_discovery(harness, "no module")
    assert len(harness.notes) == 1
    harness.api.owner_error = ApiUnavailable("no answer")
    fail_discovery(harness, "no permission")
    harness.publisher.handle(DiscoveryResult((pool("a"),)))
    harness.api.owner_error = None
    harness.step()
    assert len(harness.notes) == 1, "a solved problem is not reported"


def test_a_slice_that_lost_its_owner_gets_it_back(harness: PublisherInMemory) -> None:
    """Otherwise it would stay after its Node was deleted."""
    harness.publish(pool("a", "x"))
    (item,) = harness.api.items.values()
    item["metadata"].pop("ownerReferences")
    item["metadata"]["resourceVersion"] = "100"
    harness.api.version = 100
    assert harness.handle(WatchEvent("MODIFIED", copied(item))) is not None
    writes = len(harness.api.writes)
    assert harness.step() is None
    (item,) = harness.api.items.values()
    assert [o["uid"] for o in item["metadata"]["ownerReferences"]] == ["u"]
    assert item["spec"]["pool"]["generation"] == 1
    assert harness.step() is None
    assert len(harness.api.writes) == writes + 1


def test_an_owner_that_the_server_drops_is_not_written_forever(
    harness: PublisherInMemory,
) -> None:
    store = harness.api.store

    def drop_owner(verb: str, body: Any) -> Any:
        metadata = {k: v for k, v in body["metadata"].items() if k != "ownerReferences"}
        return store(verb, body | {"metadata": metadata})

    harness.api.store = drop_owner  # type: ignore[method-assign]
    harness.publish(pool("a", "x"))
    harness.start()
    for _ in range(3):
        harness.now += 60.0
        assert harness.publish(pool("a", "x")) is None
    assert len(harness.api.writes) == 2, "one more after the restart"


def test_a_feature_that_stays_unavailable_is_logged_once(
    harness: PublisherInMemory, capsys: pytest.CaptureFixture[str]
) -> None:
    def drop_taints(body: Any) -> Any:
        devices = [{k: v for k, v in d.items() if k != "taints"} for d in body["spec"]["devices"]]
        harness.api.dry_runs += 1
        return body | {"spec": body["spec"] | {"devices": devices}}

    harness.api.dry_run = drop_taints  # type: ignore[method-assign]
    for _ in range(4):
        harness.now += RETRY_DROPPED + 1
        harness.publish(pool("a", device("x", taints=(DeviceTaint("a.b/c", "NoSchedule"),))))
    assert harness.api.dry_runs == 4
    log = capsys.readouterr().out
    assert log.count("pool published without unsupported features") == 1
    assert "unsupported features no longer left out" not in log
    harness.publish(pool("a", "x"))
    assert "unsupported features no longer left out" in capsys.readouterr().out
