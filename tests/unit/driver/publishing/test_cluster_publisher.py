"""Publishing without a node: pool names, locks, profiles and settings."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from dra_core import names, wire
from dra_core.errors import ApiUnavailable, InvalidValue, UnknownDevice
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import Device
from dra_core.model.slices import Nodes, Pool, PublishedSlice
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_driver import api
from dra_driver.process import config, metrics
from dra_driver.process.config import ClusterSettings, NodeSettings, Profiles, Settings
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.profiles.cpu import CpuProfile
from dra_driver.profiles.gpu import GpuProfile
from dra_driver.profiles.ports import PortsProfile
from dra_driver.publishing.conflicts import MARK, NAMES_INTERVAL, PoolNames
from dra_driver.publishing.publisher_lock import LeaseLock, NodeLock
from dra_driver.publishing.rules.pool_validator import PoolValidator
from dra_service.kube.leader_election import LeaderElection, LeaseClient, LeaseRecord
from dra_testing.driver.publisher_in_memory import PublisherInMemory

DRIVER = DriverName("ports.example.com")


def pool(name: str = "fabric", devices: int = 1, nodes: Nodes = Nodes.ALL) -> Pool:
    listed = tuple(Device(DeviceName(f"d-{n}")) for n in range(devices))
    return Pool(PoolName(name), listed, nodes=nodes)


# -- names of pools


class Names:
    """Pool names that nodes use."""

    def __init__(self) -> None:
        self.now = 0.0
        self.in_use: dict[str, str] = {}
        self.reads = 0
        self.events: list[str] = []
        self.recorder = EventRecorder(
            lambda _, reason, note: self.events.append(f"{reason}: {note}"),
            lambda: None,
            lambda: self.now,
        )
        self.names = PoolNames(self._read, self.recorder, lambda: self.now)

    def _read(self, _names) -> Mapping[str, str]:
        self.reads += 1
        return dict(self.in_use)

    def publishable(self, *wanted: str) -> list[str]:
        found = self.names.without_conflicts([pool(name) for name in wanted])
        self.recorder.flush()
        return [str(p.name) for p in found]


def test_a_pool_waits_until_no_node_uses_its_name() -> None:
    harness = Names()
    harness.in_use = {"a": "slice 's' of node 'n1'"}
    assert harness.publishable("a", "b") == ["b"]
    assert "pool 'a'" in harness.names.last_error
    assert "slice 's' of node 'n1'" in harness.names.last_error
    assert harness.events == [f"PoolNameConflict: {harness.names.last_error}"]
    harness.in_use = {}
    assert harness.publishable("a", "b") == ["b"], "the names were read a moment ago"
    harness.now += NAMES_INTERVAL
    assert harness.publishable("a", "b") == ["a", "b"]
    assert harness.names.last_error == ""
    assert harness.reads == 2


def test_a_new_name_is_compared_immediately() -> None:
    harness = Names()
    assert harness.publishable("a") == ["a"]
    harness.in_use = {"b": "slice 's' of node 'n1'"}
    assert harness.publishable("a", "b") == ["a"]
    assert harness.publishable("a") == ["a"]
    assert harness.reads == 2


# -- which instance publishes


@pytest.fixture
def harness() -> PublisherInMemory:
    return PublisherInMemory(node=None)


def test_slices_without_a_node_have_neither_nodename_nor_owner(harness: PublisherInMemory) -> None:
    assert harness.publish(pool()) is None
    (item,) = harness.api.items.values()
    assert "ownerReferences" not in item["metadata"]
    assert item["spec"].keys() == {"driver", "pool", "devices", "allNodes"}
    assert item["metadata"]["name"].startswith("00000-memory.example.com-")


def test_a_pool_is_deleted_when_a_node_uses_its_name(harness: PublisherInMemory) -> None:
    assert harness.publish(pool("a", devices=200)) is None
    harness.api.pools_of_nodes = {"a": "slice 's' of node 'n1'"}
    assert harness.publish(pool("a", devices=200), pool("b")) is None
    assert [i["spec"]["pool"]["name"] for i in harness.api.items.values()] == ["b"]
    assert "pool 'a' is not published" in harness.publisher.last_error
    (note,) = harness.notes
    assert note.startswith("PoolNameConflict: pool 'a' is not published")


def test_an_instance_without_the_lock_writes_nothing(harness: PublisherInMemory) -> None:
    harness.holds_lock = False
    assert harness.publish(pool()) is not None, "it checks the lock again"
    assert harness.publisher.standby
    assert harness.publisher.last_error == ""
    assert harness.api.writes == []
    harness.holds_lock = True
    assert harness.step() is None
    harness.holds_lock = False
    harness.publisher.withdraw()
    assert harness.step() is not None
    assert len(harness.api.writes) == 1


def test_an_instance_that_loses_the_lock_stops_between_two_writes(
    harness: PublisherInMemory,
) -> None:
    def lose_lock(_: Any) -> None:
        harness.holds_lock = not harness.api.writes

    harness.api.check = lose_lock
    harness.publish(pool(devices=500))
    assert len(harness.api.writes) == 2, "of four"
    harness.step()
    assert harness.publisher.standby
    harness.api.check = lambda _: None
    harness.holds_lock = True
    assert harness.step() is None
    assert len(harness.api.items) == 4


class Lease(LeaseClient):
    """A Lease without other instances."""

    def __init__(self) -> None:
        self.record: LeaseRecord | None = None
        self.error = False

    def read(self) -> LeaseRecord | None:
        if self.error:
            raise ApiUnavailable("no answer")
        return self.record

    def write(self, holder: str, *_: object) -> LeaseRecord:
        self.record = LeaseRecord(holder, "now", "1")
        return self.record


def thread(name: str, work: Any) -> threading.Thread:
    made = threading.Thread(target=work, name=name, daemon=True)
    made.start()
    return made


def test_a_lease_is_held_until_the_end_and_then_released() -> None:
    lease, now = Lease(), [100.0]
    election = LeaderElection(lease, "me", metrics.Metrics().leading, lambda: now[0], lambda: None)
    lock = LeaseLock(election)
    assert not lock.is_held()
    lock.start(thread)
    lock.wait_until_known()
    assert lock.is_held()
    lock.stop()
    assert lock.is_held(), "so that writes can end"
    lock.release()
    assert not lock.is_held()
    assert lease.record is not None
    assert lease.record.holder == ""


def test_a_stop_does_not_wait_for_a_lease_that_cannot_be_read() -> None:
    lease = Lease()
    lease.error = True
    lock = LeaseLock(
        LeaderElection(lease, "me", metrics.Metrics().leading, lambda: 0.0, lambda: None)
    )
    lock.stop()
    lock.wait_until_known()
    lock.release()
    assert not lock.is_held()


def test_only_one_instance_holds_the_lock(tmp_path: Path) -> None:
    old, new = NodeLock(tmp_path / "lock"), NodeLock(tmp_path / "lock")
    assert [old.is_held(), new.is_held(), old.is_held()] == [True, False, True]
    old.stop()
    assert old.is_held()
    old.release()
    assert new.is_held()
    new.stop()
    new.release()


# -- pools and profiles


def test_a_pool_for_this_node_needs_a_node() -> None:
    validator = PoolValidator(DRIVER, None)
    with pytest.raises(
        InvalidValue, match=r"pool 'p' has nodes=Nodes\.THIS .* NodeSelector, Nodes"
    ):
        validator.validate(pool("p", nodes=Nodes.THIS))
    assert validator.validate(pool("p")).rejected == {}
    this = PublishedSlice("s", PoolName("p"), 1, 1)
    with pytest.raises(InvalidValue, match=r"pool 'p' is node-local \(Nodes\.THIS\), but"):
        wire.slice_to_json(this, DRIVER, None, None)


def test_slice_names_without_a_node_differ_from_those_of_nodes() -> None:
    found = {
        names.slice_name(0, owner, DRIVER, PoolName("p"))
        for owner in ("", "n", "fabric", "cluster")
    }
    assert len(found) == 4


def context(node: str | None, **options: str) -> api.Context:
    known = {option.name: option.default for option in PortsProfile.OPTIONS} | options
    name = NodeName(node) if node else None
    return api.Context(DRIVER, name, Path("/p") if node else None, lambda: known)


@pytest.mark.parametrize("profile", [GpuProfile, CpuProfile])
def test_profiles_that_need_a_node_reject_no_node(profile: type[api.Driver]) -> None:
    with pytest.raises(InvalidValue, match="needs a node name and cannot run with --no-node"):
        profile(context(None))  # type: ignore[call-arg]
    with pytest.raises(InvalidValue, match="needs a folder on the node"):
        _ = context(None).plugin_dir


def test_ports_are_published_without_a_node_and_prepared_on_one() -> None:
    (everywhere,) = PortsProfile(context(None, count="2")).pools()
    assert (everywhere.name, everywhere.nodes) == ("network", Nodes.ALL)
    assert [d.name for d in everywhere.devices] == ["port-0", "port-1"]
    zones = PortsProfile(context(None, zones="a,b")).pools()
    assert [p.name for p in zones] == ["network-a", "network-b"]
    for one in (everywhere, *zones):
        assert PoolValidator(DRIVER, None).validate(one).rejected == {}
    on_node = PortsProfile(context("n1"))
    assert on_node.pools() == []
    claim = wire.claim_from_json(
        {"metadata": {"name": "c", "namespace": "d", "uid": "u"}, "spec": {"devices": {}}}
    )
    result = AllocationResult("r", DRIVER, PoolName("network"), DeviceName("port-1"))
    (edits,) = on_node.prepare(claim, [result])
    assert edits.env == {"NETWORK_PORT_1": "network/port-1"}
    on_node.unprepare(api.ClaimReference("d", "c", api.ClaimUID("u")))
    wrong = AllocationResult("r", DRIVER, PoolName("network"), DeviceName("gpu-1"))
    with pytest.raises(UnknownDevice, match="devices are named port-<index>"):
        on_node.prepare(claim, [wrong])


@pytest.mark.parametrize("zones", ["A", "a,,b", "a,a"])
def test_invalid_zones_are_rejected(zones: str) -> None:
    with pytest.raises((InvalidValue, ValueError)):
        PortsProfile.OPTIONS[1].check(zones)


# -- settings


def parsed(*arguments: str) -> Settings:
    found = config.parse([*arguments, "--profile=ports"], Profiles())
    assert isinstance(found, Settings)
    return found


def test_settings_of_instances_with_and_without_a_node() -> None:
    on_node = parsed("--node-name=n1", "--kubelet-root=/k").instance
    assert isinstance(on_node, NodeSettings)
    assert on_node.plugin_dir == Path("/k/plugins/ports.example.com")
    replica = parsed("--no-node", "--lease-namespace=n").instance
    assert replica == ClusterSettings(None, "n", "ports.example.com-publisher")
    named = parsed("--no-node", "--lease-namespace=n", "--lease-name=l", "--identity=i").instance
    assert named == ClusterSettings("i", "n", "l")
    assert parsed("--no-node", "--no-leader-election").instance == ClusterSettings(None, None, None)


def test_the_settings_file_can_contain_no_node(tmp_path: Path) -> None:
    file = tmp_path / "settings.yaml"
    file.write_text("no-node: true\nleader-election: false\n")
    assert parsed(f"--config={file}").instance == ClusterSettings(None, None, None)


def test_a_released_lock_is_not_acquired_again(tmp_path: Path) -> None:
    lock = NodeLock(tmp_path / "lock")
    assert lock.is_held()
    lock.stop()
    assert lock.is_held(), "until the end"
    lock.release()
    assert not lock.is_held()
    lock.release()
    assert NodeLock(tmp_path / "lock").is_held()


def test_an_instance_that_loses_the_lock_before_it_marks_a_slice_stands_by(
    harness: PublisherInMemory,
) -> None:
    harness.publish(pool())
    (item,) = harness.api.items.values()
    item["metadata"]["annotations"] = {MARK: "2000-01-01T00:00:00Z other host"}
    harness.start()
    harness.lock_checks, harness.holds_lock = iter([True]), False
    assert harness.publish(pool()) == 0.0
    assert "failures_total 1" not in harness.metrics.text()
    harness.step()
    assert harness.publisher.standby


def test_a_lock_whose_file_was_deleted_has_one_holder(tmp_path: Path) -> None:
    old, new = NodeLock(tmp_path / "lock"), NodeLock(tmp_path / "lock")
    assert old.is_held()
    assert not new.is_held()
    (tmp_path / "lock").unlink()
    assert new.is_held()
    assert not old.is_held()
    new.release()
