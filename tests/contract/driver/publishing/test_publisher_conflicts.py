"""Conflicts between publishers are detected and reported.

Drivers are processes with the rights of their service accounts on a real control plane.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.driver.cluster_publisher import ClusterPublisherHarness, install
from dra_testing.driver.publisher_process import PublisherProcess, devices, numbered
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

Start = Callable[..., Program]


@pytest.fixture
def harnesses(
    control_plane: Cluster, short_path: Path, start_driver: Start
) -> Iterator[tuple[PublisherProcess, PublisherProcess]]:
    """Two machines."""
    made = []
    for name in ("1", "2"):
        (short_path / name).mkdir()
        made.append(PublisherProcess(control_plane, short_path / name, start_driver))
    yield made[0], made[1]
    for harness in made:
        harness.close()


def reasons(harness: PublisherProcess) -> set[str]:
    return {event["reason"] for event in harness.events()}


def test_of_two_nodes_with_one_pool_name_one_publishes(
    harnesses: tuple[PublisherProcess, PublisherProcess],
) -> None:
    first, second = harnesses
    shared = {"name": f"gpus-{first.node}", "devices": numbered(2)}
    first.start(shared, rescan=0.2)
    first.wait_until_published()
    second.start(shared, {"devices": devices("own")}, rescan=0.2)
    wait_for("the other pool is published", lambda: set(second.published()) == {"own"})
    ok, message = second.driver.conditions()["Published"]
    assert not ok
    assert "first stop the workloads that use a pool of this name" in message
    assert f"then rename it to '{second.node}/{shared['name']}'" in message
    assert f"of node '{first.node}'" in message
    wait_for("an Event", lambda: "PoolNameConflict" in reasons(second))
    assert second.driver.events("pool name conflict")
    assert first.driver.conditions()["Published"][0]
    second.set_pools({**shared, "name": f"{second.node}/{shared['name']}"})
    second.wait_until_published()
    # The condition covers the desired pools. The driver deletes the other pool afterwards.
    wait_for("the other pool is deleted", lambda: "own" not in second.published())
    assert len(second.published()) == len(first.published()) == 2


def test_of_two_nodes_that_start_with_one_pool_name_one_publishes(
    harnesses: tuple[PublisherProcess, PublisherProcess],
) -> None:
    """Each reads the names in use before the other has published."""
    shared = {"name": f"gpus-{harnesses[0].node}", "devices": numbered(2)}
    for harness in harnesses:
        harness.set_pools(shared)
        harness.run(rescan=0.5)

    def one_is_refused() -> bool:
        found = [harness.driver.conditions()["Published"] for harness in harnesses]
        assert sorted(ok for ok, _ in found) == [False, True], found
        return True

    wait_for("one of them publishes", one_is_refused)
    wait_for("its slices are deleted", lambda: sorted(len(s.slices()) for s in harnesses) == [0, 1])


def test_a_node_gives_up_the_name_of_another_node_that_starts_later(
    harnesses: tuple[PublisherProcess, PublisherProcess],
) -> None:
    """The other node does not look for conflicts, because its pool has its own name."""
    first, second = harnesses
    first.start({"name": second.node, "devices": numbered(2)}, rescan=0.2)
    first.wait_until_published()

    def lists() -> int:
        return sum(
            "spec.driver" in c.query and "nodeName" not in c.query for c in first.proxy.calls
        )

    wait_for("it has checked before, after, and once more", lambda: lists() == 3, timeout=30.0)
    second.start(numbered(3))
    wait_for("an Event", lambda: "PoolNameConflict" in reasons(first), timeout=40.0)
    wait_for("its slices are deleted", lambda: not first.slices())
    assert len(second.published()) == 3


def test_two_machines_with_one_node_name_do_not_overwrite_each_other(
    harnesses: tuple[PublisherProcess, PublisherProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = harnesses
    monkeypatch.setattr(second, "node", first.node)
    first.start(numbered(200), rescan=0.2)
    first.wait_until_published()
    at = len(first.watcher.moments)
    second.start(devices("other"), rescan=0.2)
    wait_for(
        "the conflict is reported",
        lambda: "another publisher" in second.driver.conditions()["Published"][1],
    )
    assert not second.driver.conditions()["Published"][0]
    assert "--node-name" in second.driver.conditions()["Published"][1]
    wait_for("an Event", lambda: "PublisherConflict" in reasons(first))
    assert second.driver.events("publisher conflict")
    first.wait_until_published()
    writes = len(first.proxy.writes()) + len(second.proxy.writes())
    first.change_pools([*numbered(200), *devices("new")])
    wait_for("the change is published", lambda: "new" in first.published())
    assert len(first.proxy.writes()) + len(second.proxy.writes()) == writes + 1
    names = tuple(f"d-{n}" for n in range(200))
    assert {m.devices for m in first.watcher.moments[at:]} <= {names, (*names, "new")}
    assert second.driver.stop() == 0


def test_a_machine_without_pools_does_not_delete_the_slices_of_another_one(
    harnesses: tuple[PublisherProcess, PublisherProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = harnesses
    monkeypatch.setattr(second, "node", first.node)
    first.start()
    first.wait_until_published()
    started = int(time.time())
    wait_for("the second machine is younger", lambda: time.time() >= started + 1)
    second.start(devices("other"))
    wait_for(
        "the conflict is reported",
        lambda: "publishes nothing" in first.driver.conditions()["Published"][1],
    )
    second.wait_until_published()
    assert {moment.devices for moment in first.watcher.moments} == {("other",)}


def test_a_machine_that_replaces_another_one_publishes(
    harnesses: tuple[PublisherProcess, PublisherProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = harnesses
    monkeypatch.setattr(second, "node", first.node)
    first.start(numbered(3))
    first.wait_until_published()
    first.driver.kill()
    second.start(devices("other"))
    first.wait_for("other", timeout=30.0)
    second.wait_until_published()


def test_of_two_publishers_without_a_common_lease_one_publishes(
    control_plane: Cluster, short_path: Path, start_driver: Start
) -> None:
    install(control_plane)
    harness = ClusterPublisherHarness(control_plane, short_path, start_driver)
    pool: dict[str, Any] = {"name": "fabric", "nodes": "all", "devices": numbered(2)}
    try:
        first = harness.run(pool)
        first.wait_until_published()
        second = harness.run({**pool, "devices": numbered(3)}, more=("--no-leader-election",))
        wait_for(
            "the conflict is reported",
            lambda: "another publisher" in second.process.conditions()["Published"][1],
        )
        assert "--lease-name" in second.process.conditions()["Published"][1]
        first.wait_until_published()
        assert harness.watcher.now.devices == ("d-0", "d-1")
    finally:
        for publisher in (first, second):
            publisher.process.stop()
        harness.close()
