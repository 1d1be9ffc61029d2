"""server_features: unavailable features are detected by dry runs and reported once."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dra_core.errors import ApiForbidden, ApiInvalid, ApiUnavailable
from dra_core.model.devices import Device, NodeAllocatable
from dra_core.model.slices import PublishedSlice
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName, PoolName
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.publishing.rules import features
from dra_driver.publishing.server_features import RETRY_DROPPED, RETRY_REJECTED, ServerFeatures

PLAIN = Device(DeviceName("d"))
TAINTED = replace(PLAIN, taints=(DeviceTaint("k", "NoSchedule"),))
LISTED = replace(PLAIN, attributes={"ports": (1, 2)})
MAPPED = replace(PLAIN, node_allocatable={"cpu": NodeAllocatable()})
BOTH = replace(LISTED, node_allocatable={"cpu": NodeAllocatable()})


def a_slice(*devices: Device) -> PublishedSlice:
    return PublishedSlice("00000-x", PoolName("p"), 1, 1, devices)


class Harness:
    """A server that drops or rejects the fields of features."""

    def __init__(self) -> None:
        self.now = 0.0
        self.dropping: set[str] = set()
        self.rejecting: dict[str, type[Exception]] = {}
        self.dry_runs: list[PublishedSlice] = []
        self.events: list[str] = []
        self.recorder = EventRecorder(
            lambda _, reason, __: self.events.append(reason), lambda: None, lambda: self.now
        )
        self.features = ServerFeatures(lambda: self.now, self.recorder)

    def dry_run(self, wanted: PublishedSlice) -> PublishedSlice:
        self.dry_runs.append(wanted)
        for gate, error in self.rejecting.items():
            if gate in features.used_gates(wanted):
                raise error(f"no {gate} here")
        devices = wanted.devices
        for gate in self.dropping:
            devices = tuple(map(features.FEATURES[gate].strip, devices))
        return replace(wanted, devices=devices)

    def probe(self, *devices: Device) -> bool:
        found = self.features.probe(a_slice(*devices), self.dry_run)
        self.recorder.flush()
        return found


@pytest.fixture
def harness() -> Harness:
    return Harness()


def test_a_slice_without_features_needs_no_dry_run(harness: Harness) -> None:
    assert not harness.probe(PLAIN)
    assert harness.dry_runs == []


def test_an_available_feature_is_tried_once(harness: Harness) -> None:
    assert not harness.probe(TAINTED)
    assert not harness.probe(TAINTED, LISTED)
    assert not harness.probe(TAINTED, LISTED)
    assert len(harness.dry_runs) == 2
    assert harness.events == []
    assert harness.features.reasons() == {}


def test_a_dropped_feature_is_reported_once_and_retried(harness: Harness) -> None:
    harness.dropping = {"DRADeviceTaints"}
    assert harness.probe(TAINTED)
    assert set(harness.features.unavailable) == {"DRADeviceTaints"}
    assert not harness.probe(TAINTED), "known already"
    assert len(harness.dry_runs) == 1
    for _ in range(3):
        harness.now += RETRY_DROPPED - 1
        harness.features.expire()
        assert set(harness.features.unavailable) == {"DRADeviceTaints"}
        harness.now += 1
        harness.features.expire()
        assert harness.features.unavailable == {}
        assert harness.probe(TAINTED)
    assert len(harness.dry_runs) == 4
    assert len(harness.events) == 2, "repeated after half an hour, since Events expire"
    assert "DRADeviceTaints" in harness.features.reasons()


def test_a_rejection_with_a_different_message_is_not_reported_again(harness: Harness) -> None:
    """The message contains the name of the slice."""
    for number in range(3):
        name = f'ResourceSlice "dry-run-{number}" is forbidden'

        def reject(wanted: PublishedSlice, why: str = name) -> PublishedSlice:
            if features.NODE_ALLOCATABLE in features.used_gates(wanted):
                raise ApiForbidden(why)
            return wanted

        harness.features.expire()
        assert harness.features.probe(a_slice(MAPPED), reject)
        assert name in harness.features.reasons()[features.NODE_ALLOCATABLE]
        harness.now += RETRY_REJECTED + 1
    harness.recorder.flush()
    assert len(harness.events) == 1


def test_a_feature_can_become_available(harness: Harness) -> None:
    harness.dropping = {"DRADeviceTaints"}
    harness.probe(TAINTED)
    harness.dropping = set()
    harness.now += RETRY_DROPPED
    harness.features.expire()
    assert not harness.probe(TAINTED)
    assert harness.features.reasons() == {}


@pytest.mark.parametrize(
    ("device", "rejected"),
    [
        (LISTED, {"DRAListTypeAttributes": ApiInvalid}),
        (MAPPED, {"DRANodeAllocatableResources": ApiForbidden}),
        (
            BOTH,
            {"DRAListTypeAttributes": ApiInvalid, "DRANodeAllocatableResources": ApiForbidden},
        ),
        (BOTH, {"DRANodeAllocatableResources": ApiForbidden}),
    ],
    ids=["list", "node", "both", "one of two"],
)
def test_the_feature_that_causes_a_rejection_is_found(
    harness: Harness, device: Device, rejected: dict[str, type[Exception]]
) -> None:
    harness.rejecting = rejected
    assert harness.probe(device)
    assert set(harness.features.unavailable) == set(rejected)
    assert all("rejected: no DRA" in reason for reason in harness.features.reasons().values())
    harness.now += RETRY_REJECTED
    harness.features.expire()
    assert harness.features.unavailable == {}


def test_a_rejection_for_another_reason_is_left_to_the_write(harness: Harness) -> None:
    def reject(_: PublishedSlice) -> PublishedSlice:
        raise ApiInvalid("the name is wrong")

    assert not harness.features.probe(a_slice(BOTH), reject)
    assert harness.features.unavailable == {}


def test_without_an_answer_nothing_is_known_about_features(harness: Harness) -> None:
    def fail(_: PublishedSlice) -> PublishedSlice:
        raise ApiUnavailable("no answer")

    with pytest.raises(ApiUnavailable):
        harness.features.probe(a_slice(TAINTED), fail)
    assert harness.features.unavailable == {}
    assert not harness.probe(TAINTED), "it is tried again"
    assert len(harness.dry_runs) == 1


def test_answers_to_writes_are_compared(harness: Harness) -> None:
    """The feature gate was disabled later."""
    harness.probe(TAINTED)
    assert harness.features.compare(a_slice(TAINTED), a_slice(PLAIN))
    assert set(harness.features.unavailable) == {"DRADeviceTaints"}
