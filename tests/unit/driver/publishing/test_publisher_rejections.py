"""publisher: invalid pools, devices that the API server rejects, and other clients."""

from __future__ import annotations

import enum
import gc
import itertools
from typing import Any
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiError, ApiForbidden, ApiInvalid, ApiUnavailable
from dra_core.model.devices import (
    AllocatableMapping,
    Counter,
    CounterConsumption,
    Device,
    NodeAllocatable,
)
from dra_core.model.slices import CounterSet, Nodes, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import PoolName
from dra_core.quantity import Quantity
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.pool_writer import RETRY_INTERVAL
from dra_driver.publishing.rules import features, layout
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_service.kube.watch import WatchEvent
from dra_testing.driver.publisher_in_memory import PublisherInMemory, copied, device, pool


def numbered(count: int, serial: int = 0) -> list[Device]:
    return [device(f"d-{n}", attributes={"serial": serial}) for n in range(count)]


@pytest.mark.parametrize(
    "invalid",
    [
        Pool(PoolName(5), ()),  # type: ignore[arg-type]
        Pool(PoolName("a"), None),  # type: ignore[arg-type]
        Pool(PoolName("a"), (None,)),  # type: ignore[arg-type]
        Pool(PoolName("a"), (device("x", attributes=None),)),
        Pool(PoolName("a"), (device("x", taints=(None,)),)),
        Pool(PoolName("a"), (device("x"),), None),  # type: ignore[arg-type]
        Pool(PoolName("a"), (device("x"),), (), "everywhere"),  # type: ignore[arg-type]
    ],
    ids=lambda invalid: repr(invalid)[:60],
)
def test_an_invalid_pool_does_not_affect_others(harness: PublisherInMemory, invalid: Pool) -> None:
    harness.publish(pool("a", "old"))
    harness.publish(invalid, pool("b", "y"))
    assert harness.api.names("b") == ["y"]
    pool_named = f"pool '{invalid.name}'" in harness.publisher.last_error
    device_counted = 'devices_rejected{by="validation",pool="a"} 1' in harness.metrics.text()
    assert pool_named != device_counted


def test_a_pool_that_is_invalid_from_the_start_stays_as_it_was_published(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", "x", "y"), pool("gone", "z"))
    harness.start()
    harness.prepared = {"x"}
    harness.publish(pool("a", "z", "z"))
    assert harness.api.names("a") == ["x", "y"]
    assert len(harness.api.items) == 1
    assert "two devices named 'z'" in harness.publisher.last_error
    harness.publish(pool("a", "z"))
    harness.prepared = set()
    harness.publish(pool("a", "z"))
    assert harness.api.names("a") == ["z"]


@pytest.mark.parametrize("more", [0, 1], ids=["two", "three"])
def test_of_pools_with_one_name_none_is_published(harness: PublisherInMemory, more: int) -> None:
    harness.publish(pool("a", "x"))
    harness.start()
    twice = [pool("a", device(f"y-{n}")) for n in range(2 + more)]
    for _ in range(2):
        harness.publish(*twice, pool("b", "z"))
        assert harness.api.names("a") == ["x"]
        assert harness.api.names("b") == ["z"]
        assert "two pools named 'a'" in harness.publisher.last_error


def test_a_fault_of_a_device_is_published_while_discovery_fails(harness) -> None:
    harness.publish(pool("a", "x"))
    broken = pool("a", device("x", taints=(DeviceTaint("a/broken", "NoSchedule"),)))
    harness.handle(DiscoveryResult((broken,), error="discovery failed"))
    harness.step()
    assert [taint["key"] for taint in harness.api.devices("a")[0]["taints"]] == ["a/broken"]


# -- rejected devices


def reject(harness: PublisherInMemory, *names: str) -> None:
    """From now on the server rejects devices with these names, and no others."""

    def check(body: Any) -> None:
        devices = body["spec"].get("devices", ())
        causes = [(f"spec.devices[{i}]", "no") for i, d in enumerate(devices) if d["name"] in names]
        if causes:
            raise ApiInvalid("rejected", tuple(causes))

    harness.api.check = check


def test_all_rejected_devices_of_many_slices_are_left_out(
    harness: PublisherInMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layout, "MAX_DEVICES", 2)
    reject(harness, *(f"d-{n}" for n in range(0, 40, 2)))
    assert harness.publish(pool("a", *numbered(40))) is None
    assert harness.api.names("a") == [f"d-{n}" for n in range(1, 40, 2)]
    assert harness.publisher.last_error == ""


def test_it_is_not_ready_while_no_device_is_accepted(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"))
    harness.prepared = {"x"}
    reject(harness, "y")
    harness.publish(pool("a", "y"), pool("empty"))
    assert harness.api.names("a") == ["x"], "a claim still has it"
    assert "all devices are rejected (DevicesRejected), e.g. 'y'" in harness.publisher.last_error
    harness.now += 3000
    harness.step()
    assert str(harness.notes).count("cannot be published") == 2, "Events expire after an hour"
    harness.publish(pool("a", "y"), pool("b", "z"))
    assert harness.publisher.last_error == ""
    harness.now += 3000
    harness.step()
    assert str(harness.notes).count("cannot be published") == 3, "also beside a valid device"


def test_a_device_that_is_accepted_again_returns_beside_one_that_is_not(harness) -> None:
    reject(harness, "x", "y")
    harness.publish(pool("a", "x", "y", "z"))
    reject(harness, "y")
    harness.now += RETRY_INTERVAL
    harness.step()
    assert harness.api.names("a") == ["x", "z"]


def test_a_rejected_device_is_retried_by_a_dry_run(
    harness: PublisherInMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rejected write would leave the pool incomplete for a moment."""
    monkeypatch.setattr(layout, "MAX_DEVICES", 2)
    reject(harness, "d-2")
    harness.publish(pool("a", *numbered(6)))
    left = [f"d-{n}" for n in (0, 1, 3, 4, 5)]
    assert harness.api.names("a") == left
    writes = len(harness.api.writes)
    harness.now += RETRY_INTERVAL - 1
    harness.relist()
    assert harness.step() is None
    assert harness.api.dry_runs == 0
    harness.now += 2
    for _ in range(2):
        assert harness.step() is None
        assert len(harness.api.writes) == writes
        assert harness.api.dry_runs == 1, "once in each interval"
    reject(harness)
    harness.now += RETRY_INTERVAL + 1
    assert harness.step() is None
    assert harness.api.names("a") == [f"d-{n}" for n in range(6)]
    assert 'devices_rejected{by="server",pool="a"} 0' in harness.metrics.text()
    tries = harness.api.dry_runs
    harness.publish(pool("a", *numbered(6, serial=1)))
    assert harness.api.dry_runs == tries, "it is accepted"


def test_a_device_that_is_rejected_again_is_reported_once(
    harness: PublisherInMemory, capsys: pytest.CaptureFixture[str]
) -> None:
    reject(harness, "x", "y")
    harness.publish(pool("a", *"xz"))
    harness.now += RETRY_INTERVAL / 2
    harness.publish(pool("a", *"xyz"))
    assert len(harness.notes) == 2
    for _ in range(6):
        harness.now += RETRY_INTERVAL / 2 + 1
        harness.step()
    assert harness.api.dry_runs >= 4
    assert harness.notes[2:] == [harness.notes[1]], "only repeated after half an hour"
    assert capsys.readouterr().out.count("device rejected") == 2


@pytest.mark.parametrize("pool_name", ["a", "old-{}"])
def test_removed_devices_and_pools_are_not_kept_in_memory(
    harness: PublisherInMemory, pool_name: str
) -> None:
    for n in range(50):
        reject(harness, f"old-{n}")
        harness.publish(pool(pool_name.format(n), f"old-{n}", "x"))
        harness.now += RETRY_INTERVAL
    gc.collect()
    names = {str(found.name) for found in gc.get_objects() if type(found) is Device}
    assert "old-49" in names
    assert not names & {f"old-{n}" for n in range(45)}


def test_a_rejected_device_is_left_out_until_it_changes(harness: PublisherInMemory) -> None:
    reject(harness, "x")
    harness.publish(pool("a", "x", "y"))
    reject(harness)
    harness.publish(pool("a", "x", "y"))
    assert harness.api.names("a") == ["y"]
    harness.publish(pool("a", device("x", attributes={"n": 1}), "y"))
    assert harness.api.names("a") == ["x", "y"]


@pytest.mark.parametrize("error", [ApiInvalid("a policy"), ApiForbidden("a webhook")], ids=repr)
def test_a_device_that_is_rejected_again_without_causes_does_not_block_others(
    harness: PublisherInMemory, error: ApiError, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layout, "MAX_DEVICES", 2)
    reject(harness, "d-4")
    same = {"attributes": {"serial": 0}}
    harness.publish(pool("a", *numbered(5)))

    def check(body: Any) -> None:
        if any(d["name"] == "d-4" for d in body["spec"]["devices"]):
            raise error

    harness.api.check = check
    for serial in (1, 2):
        harness.now += RETRY_INTERVAL + 1
        assert harness.publish(pool("a", *numbered(4, serial), device("d-4", **same))) is None
        assert harness.api.dry_runs == serial
        assert harness.api.names("a") == [f"d-{n}" for n in range(4)]


def test_a_refused_slice_leaves_the_pool_complete_and_goes_first_in_the_next_generation(
    harness: PublisherInMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layout, "MAX_DEVICES", 1)
    harness.publish(pool("a", *numbered(3)))
    published = copied(harness.api.items)

    def refuse_the_last_slice(body: Any) -> None:
        if body["spec"]["devices"][0]["name"] == "d-2":
            error = ApiForbidden("a policy")
            error.status = 403
            raise error

    harness.api.check = refuse_the_last_slice
    harness.publish(pool("a", *numbered(2), numbered(3, serial=1)[2]))
    assert harness.api.items == published
    harness.now += RETRY_INTERVAL
    harness.publish(pool("a", *numbered(3, serial=2)))
    assert harness.api.items == published

    harness.api.check = lambda _: None
    harness.now += RETRY_INTERVAL
    harness.step()
    assert [d["attributes"]["serial"] for d in harness.api.devices("a")] == [{"int": 2}] * 3


def test_rejected_devices_are_retried_after_an_upgrade_of_the_server(
    harness: PublisherInMemory,
) -> None:
    reject(harness, "x")
    harness.publish(pool("a", "x", "y"))
    reject(harness)
    harness.relist()
    harness.step()
    assert harness.api.names("a") == ["y"]
    harness.api.minor = 36
    harness.relist()
    harness.step()
    assert harness.api.names("a") == ["x", "y"]


def test_a_pool_that_the_server_keeps_rejecting_is_an_error(harness: PublisherInMemory) -> None:
    harness.api.dropped = {"taints"}
    reject(harness, "x")
    serials = itertools.count()
    fallbacks = {features.TAINTS: lambda _: device("x", attributes={"n": next(serials)})}
    tainted = device("y", taints=(DeviceTaint("a.b/c", "NoSchedule"),))
    assert harness.publish(pool("a", tainted, fallbacks=fallbacks)) is not None
    assert "pool 'a': the API server keeps rejecting" in harness.publisher.last_error


def test_a_removed_device_is_no_longer_counted_as_rejected(
    harness: PublisherInMemory,
) -> None:
    reject(harness, "x")
    harness.publish(pool("a", "x", "y"))
    assert 'devices_rejected{by="server",pool="a"} 1' in harness.metrics.text()
    harness.publish(pool("a", "y"))
    assert 'devices_rejected{by="server",pool="a"} 0' in harness.metrics.text()


def test_a_problem_that_returns_is_logged_again(
    harness: PublisherInMemory, capsys: pytest.CaptureFixture[str]
) -> None:
    wrong = device("x", attributes={"a": 1.5})
    for devices in ([wrong], [wrong], [device("x")], [wrong]):
        harness.publish(pool("a", *devices))
    assert capsys.readouterr().out.count("device rejected") == 2
    harness.prepared = {"v"}
    for devices in ([device("v")], [], [], [device("v")], []):
        harness.publish(pool("a", *devices))
    assert capsys.readouterr().out.count("removed device in use") == 2


def test_metrics_of_a_removed_pool_are_removed(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", device("x", attributes={"a": 1.5})), pool("b"))
    harness.publish(pool("b"))
    assert 'pool="a"' not in harness.metrics.text()
    assert 'pool="b"' in harness.metrics.text()


def test_the_name_of_a_pool_can_be_a_member_of_an_enum(harness: PublisherInMemory) -> None:
    class Names(str, enum.Enum):  # noqa: UP042
        A = "a"

    harness.publish(pool(Names.A, "x"))
    assert harness.api.names("a") == ["x"]


def test_pools_stay_after_a_failed_or_invalid_discovery(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"))
    for found in (DiscoveryResult(error="not now"), DiscoveryResult((pool("a", "y", "y"),))):
        harness.api.items.clear()
        harness.relist()
        harness.publisher.handle(found)
        harness.step()
        assert harness.api.names("a") == ["x"]
        assert harness.publisher.last_error


@pytest.mark.parametrize("minor", [35, 36, 37, 38])
def test_node_resources_have_the_shape_of_the_server(
    harness: PublisherInMemory, minor: int
) -> None:
    harness.api.minor = minor
    cpu = NodeAllocatable(AllocatableMapping(device_multiplier=Quantity.parse("1")))
    harness.publish(pool("a", device("x", node_allocatable={"cpu": cpu})))
    (found,) = harness.api.devices("a")
    assert ("nodeAllocatableResources" in found) == (minor >= 37)
    assert ("nodeAllocatableResourceMappings" in found) == (minor == 36)


@pytest.mark.parametrize(("minor", "names"), [(37, ["y"]), (38, ["x", "y"])])
def test_storage_is_a_node_resource_from_138_on(
    harness: PublisherInMemory, minor: int, names: list[str]
) -> None:
    """Also in the first report, which comes before the version of the server is known."""
    harness.api.minor = minor
    storage = NodeAllocatable(AllocatableMapping(device_multiplier=Quantity.parse("1Gi")))
    harness.publish(pool("a", device("x", node_allocatable={"ephemeral-storage": storage}), "y"))
    assert harness.api.names("a") == names


def test_a_pool_that_needs_an_unavailable_feature_is_withheld(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x", "y"))
    harness.api.dropped, harness.prepared = {"allNodes"}, {"y"}
    harness.publish(pool("a", "x"), pool("f", device("z", all_nodes=True), nodes=Nodes.EACH_DEVICE))
    assert [item["spec"]["pool"]["name"] for item in harness.api.items.values()] == ["a"]
    (note,) = [note for note in harness.notes if note.startswith("RemovedDevicesInUse")]
    assert "1 device of pool 'a'" in note


@pytest.mark.parametrize(
    ("error", "minor"), [(ApiForbidden("no"), 38), (ApiUnavailable("?"), None)]
)
def test_the_newest_version_is_assumed_only_if_reading_it_is_forbidden(
    harness: PublisherInMemory, error: ApiError, minor: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(harness.api, "minor_version", Mock(side_effect=error))
    harness.publish(pool("a", "x"))
    assert harness.publisher.features.minor == minor
    assert bool(harness.api.items) == bool(minor)


# -- the API server and other clients


def test_an_invalid_answer_to_a_write_is_not_stored(harness: PublisherInMemory) -> None:
    store = harness.api.store

    def invalid(verb: str, body: Any) -> Any:
        return {"metadata": store(verb, body)["metadata"]}

    harness.api.store = invalid  # type: ignore[method-assign]
    assert harness.publish(pool("a", "x")) is not None
    harness.api.store = store  # type: ignore[method-assign]
    assert harness.publish(pool("a", "y")) == CHECK_INTERVAL
    assert harness.api.names("a") == ["y"]


def test_the_server_version_is_read_again_after_a_list(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", "x"))
    harness.relist()
    harness.api.minor = 38
    harness.step()
    assert harness.publisher.features.minor == 38


def test_metadata_of_other_clients_is_kept(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"))
    (item,) = harness.api.items.values()
    kept = {"labels": {"a": "b"}, "finalizers": ["e.f/g"]}
    item["metadata"] |= kept
    item["metadata"]["annotations"]["c"] = "d"
    harness.relist()
    item["metadata"]["resourceVersion"] = "77"
    harness.relist()
    harness.publish(pool("a", "y"))
    (item,) = harness.api.items.values()
    assert harness.api.names("a") == ["y"]
    assert item["metadata"].items() >= kept.items()
    assert item["metadata"]["annotations"]["c"] == "d"


def test_a_device_in_use_that_another_client_published_twice_does_not_block_others(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool("a", "x"), pool("b", "y"))
    twice = next(i for i in harness.api.items.values() if i["spec"]["pool"]["name"] == "a")
    harness.api.items["00001-twice"] = copied(twice)
    harness.api.items["00001-twice"]["metadata"] |= {"name": "00001-twice", "uid": "t"}
    harness.relist()
    harness.prepared = {"x"}
    harness.publish(pool("a", "w"), pool("b", "y", "z"))
    assert harness.api.names("b") == ["y", "z"]
    assert harness.api.names("a") == ["w", "x"]
    assert harness.publisher.last_error == ""


def test_removed_devices_in_use_keep_their_counters(harness: PublisherInMemory) -> None:
    sets = tuple(CounterSet(f"gpu-{n}", {"m": Counter(Quantity.parse("2"))}) for n in range(2))
    devices = [
        device(
            f"part-{n}",
            consumes_counters=(CounterConsumption(f"gpu-{n}", sets[0].counters),),
        )
        for n in range(2)
    ]
    harness.publish(pool("a", *devices, shared_counters=sets))
    harness.prepared = {"part-1"}
    harness.publish(pool("a", devices[0], shared_counters=sets[:1]))
    assert harness.api.names("a") == ["part-0", "part-1"]
    harness.publish()
    assert harness.api.names("a") == ["part-1"]
    specs = [item["spec"] for item in harness.api.items.values()]
    assert [s["name"] for spec in specs for s in spec.get("sharedCounters", ())] == ["gpu-1"]


def test_node_resources_follow_what_a_restarted_kubelet_declares(
    harness: PublisherInMemory,
) -> None:
    def refuse(body: Any) -> None:
        if "nodeAllocatableResources" in body["spec"]["devices"][0]:
            raise ApiForbidden("the node does not declare the feature")

    def restart_kubelet() -> float | None:
        _, item = harness.api.items.popitem()
        harness.publisher.handle(WatchEvent("DELETED", item))
        return harness.step()

    def mapped() -> bool:
        return "nodeAllocatableResources" in harness.api.devices("a")[0]

    accept, harness.api.check = harness.api.check, refuse
    need = NodeAllocatable(AllocatableMapping(device_multiplier=Quantity.parse("1")))
    harness.publish(pool("a", device("x", node_allocatable={"cpu": need})))
    wait = restart_kubelet()
    assert not mapped()
    assert wait == 1
    harness.api.check, harness.now = accept, harness.now + wait
    harness.step()
    assert mapped()

    wait = restart_kubelet()  # the Node still declares what the last kubelet did
    assert mapped()
    harness.api.check, harness.now = refuse, harness.now + wait
    harness.step()
    assert not mapped()

    harness.api.check = accept
    waits = [restart_kubelet()]
    for _ in range(6):
        harness.now += waits[-1]
        waits.append(harness.step())
    assert waits == [1, 2, 4, 8, 16, 32, None]
    assert mapped()

    harness.api.check = refuse
    restart_kubelet()
    assert not mapped()


def test_only_the_publisher_counts_rejected_devices(harness: PublisherInMemory) -> None:
    counted = 'devices_rejected{by="validation",pool="a"} 1'
    for holds_lock in (True, False, True):
        harness.holds_lock = holds_lock
        harness.publish(pool("a", "valid", "Not Valid"))
        assert (counted in harness.metrics.text()) is holds_lock


def test_a_pool_is_counted_while_it_is_invalid(harness: PublisherInMemory) -> None:
    harness.publish(pool("Not Valid", "x"), pool("b", "y"))
    assert "pools_rejected 1.0" in harness.metrics.text()
    harness.publish(pool("b", "y"))
    assert "pools_rejected 0.0" in harness.metrics.text()
