"""conflicts: two pools with one name, two publishers of the same slices."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from dra_core.names import NodeName
from dra_driver.process.event_recorder import EventRecorder
from dra_driver.publishing.conflicts import (
    ANSWER_TIMEOUT,
    MARK,
    RETRY_INTERVAL,
    NodePool,
    PublisherConflicts,
    names_in_use,
)
from dra_service.kube.watch import WatchEvent
from dra_testing.driver.publisher_in_memory import copied, pool

A, B = NodeName("a"), NodeName("b")


@pytest.mark.parametrize(
    ("slices", "in_conflict"),
    [
        pytest.param([("1", "a", "x")], [B], id="used by another node"),
        pytest.param([("1", "a", "x"), ("2", "b", "x")], [B], id="used by another node first"),
        pytest.param([("2", "a", "x"), ("1", "b", "x")], [A], id="used by this node first"),
        pytest.param([("1", "b", "x"), ("1", "a", "x")], [B], id="used at the same moment"),
        pytest.param([("1", "a", "b"), ("2", "b", "b")], [A], id="name of a node"),
        pytest.param(
            [("1", "a", "b/x"), ("2", "b", "b/x")], [A], id="prefix is the name of a node"
        ),
    ],
)
def test_of_two_nodes_one_keeps_the_name_of_a_pool(
    slices: list[tuple[str, str, str]], in_conflict: list[NodeName]
) -> None:
    listed = [NodePool(created, node, "s", pool) for created, node, pool in slices]
    assert [node for node in (A, B) if names_in_use(listed, node)] == in_conflict
    assert names_in_use(listed, None).keys() == {pool for _, _, pool in slices}, (
        "a publisher without a node uses none of them"
    )


class Cluster:
    """The slices that several publishers write."""

    def __init__(self, *names: str) -> None:
        self.now = 0.0
        self.slices: dict[str, dict[str, Any]] = {n: {"metadata": {"name": n}} for n in names}
        self.writes = 0

    def mark(self, name: str, mark: str) -> None:
        self.writes += 1
        self.slices[name]["metadata"]["annotations"] = {MARK: mark}


class Machine:
    """A publisher that writes its mark into each slice."""

    def __init__(self, cluster: Cluster, identity: str) -> None:
        self.cluster = cluster
        self.events: list[str] = []
        self._recorder = EventRecorder(
            lambda _, __, note: self.events.append(note), lambda: None, lambda: cluster.now
        )
        self.conflicts = PublisherConflicts(
            identity,
            f"host-{identity}",
            "do this",
            events=self._recorder,
            clock=lambda: cluster.now,
            now=lambda: datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=cluster.now),
        )

    def round(self) -> float:
        """Publish if that is allowed; returns the delay otherwise."""
        slices = self.cluster.slices
        again = self.conflicts.resolve(
            slices.values(), lambda name: self.cluster.mark(name, self.conflicts.mark)
        )
        wait = 0.0 if again.is_done else again.seconds
        if not wait:
            for name, item in slices.items():
                if self.conflicts.is_foreign(item) or "annotations" not in item["metadata"]:
                    self.cluster.mark(name, self.conflicts.mark)
        self._recorder.flush()
        return wait

    def publishes(self) -> bool:
        marks = [s["metadata"].get("annotations", {}) for s in self.cluster.slices.values()]
        return all(mark.get(MARK) == self.conflicts.mark for mark in marks)


@pytest.mark.parametrize("slices", ["s", "st"])
def test_the_younger_of_two_publishers_stops(slices: str) -> None:
    cluster = Cluster(*slices)
    first = Machine(cluster, "2")
    assert first.round() == 0.0
    cluster.now += 100.0
    second = Machine(cluster, "1")
    assert second.round() == ANSWER_TIMEOUT
    assert first.round() == 0.0
    assert first.publishes()
    assert second.round() == RETRY_INTERVAL
    assert "since 2026-01-01T00:00:00Z on host host-2" in second.conflicts.last_error
    assert second.conflicts.last_error.endswith("publishes nothing; do this")
    assert second.events == [second.conflicts.last_error]
    assert (
        "on host host-1, tried to write the same slices and was stopped; do this" in first.events[0]
    )
    writes = cluster.writes
    for _ in range(100):
        cluster.now += 1.0
        first.round()
        second.round()
    assert cluster.writes == writes, "the publishers do not overwrite each other"


def test_a_stopped_publisher_is_replaced() -> None:
    cluster = Cluster("s", "t")
    Machine(cluster, "1").round()
    cluster.now += 100.0
    second = Machine(cluster, "2")
    assert second.round() == ANSWER_TIMEOUT
    cluster.now += ANSWER_TIMEOUT / 2
    assert second.round() == ANSWER_TIMEOUT / 2
    assert not second.publishes()
    cluster.now += ANSWER_TIMEOUT / 2
    assert second.round() == 0.0
    assert second.publishes()
    assert second.events == []


def test_a_publisher_that_returns_after_it_was_replaced_continues() -> None:
    """It had lost its connection to the API server, and does not know about the other one."""
    cluster = Cluster("s")
    first, second = Machine(cluster, "1"), Machine(cluster, "2")
    first.round()
    cluster.now += 100.0
    second.round()
    cluster.now += ANSWER_TIMEOUT
    second.round()
    assert second.publishes()
    for _ in range(5):
        first.round()
        second.round()
    assert first.publishes()
    assert second.conflicts.last_error


def test_a_restart_is_not_a_conflict() -> None:
    cluster = Cluster("s")
    Machine(cluster, "1").round()
    writes = cluster.writes
    cluster.now += 100.0
    assert Machine(cluster, "1").round() == 0.0
    assert cluster.writes == writes


# -- what a publisher does with the slices of another one

OLDER, YOUNGER = "2000-01-01T00:00:00Z other host", "2999-01-01T00:00:00Z other host"


def mark_slices(harness, mark):
    """Another publisher puts its mark on all slices."""
    for item in list(harness.api.items.values()):
        marked = copied(item)
        marked["metadata"]["annotations"] = {MARK: mark}
        harness.handle(WatchEvent("MODIFIED", harness.api.update(marked)))


def start_beside(harness, mark):
    """Start a publisher while the pools a and b have the slices of another one."""
    harness.publish(pool("a", "x"), pool("b", "y"))
    mark_slices(harness, mark)
    harness.start()


def test_the_slices_of_an_older_publisher_that_still_runs_are_not_changed(harness):
    start_beside(harness, OLDER)
    harness.publish(pool("a", "other"))
    assert "checking if another instance" in harness.publisher.last_error
    mark_slices(harness, OLDER)
    harness.run_for(2 * ANSWER_TIMEOUT)
    assert harness.api.names("a") == ["x"]
    assert harness.api.names("b") == ["y"]
    assert "so this one publishes nothing" in harness.publisher.last_error
    assert not harness.publisher.withdrawn.is_set()


def test_a_publisher_takes_over_all_slices_once_the_older_one_has_stopped(harness):
    start_beside(harness, OLDER)
    harness.publish(pool("a", "x"), pool("b", "y"))
    mark_slices(harness, OLDER)
    harness.run_for(RETRY_INTERVAL + ANSWER_TIMEOUT)
    assert harness.publisher.last_error == ""
    marks = {item["metadata"]["annotations"][MARK] for item in harness.api.items.values()}
    assert OLDER not in marks


def test_a_publisher_does_not_give_way_to_a_younger_one(harness):
    start_beside(harness, YOUNGER)
    harness.publish(pool("a", "x", "new"), pool("b", "y"))
    assert harness.api.names("a") == ["x", "new"]


@pytest.mark.parametrize("has_devices", [False, True], ids=["no pools", "cannot prepare claims"])
def test_a_publisher_with_nothing_to_offer_gives_way_even_to_a_younger_one(harness, has_devices):
    start_beside(harness, YOUNGER)
    harness.publisher.limit_to_devices_in_use(has_devices)
    harness.publish(*([pool("a", "x")] if has_devices else []))
    mark_slices(harness, YOUNGER)
    harness.run_for(2 * ANSWER_TIMEOUT)
    assert harness.api.names("a") == ["x"]
    assert harness.api.names("b") == ["y"]


def test_a_withdrawal_ends_at_once_and_leaves_the_slices_of_another_publisher(harness):
    start_beside(harness, OLDER)
    harness.publisher.withdraw()
    harness.step()
    assert harness.publisher.withdrawn.is_set()
    assert len(harness.api.items) == 2
