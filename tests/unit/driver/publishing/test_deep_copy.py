"""discovery: drivers may keep and change the pools that they return."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from types import MappingProxyType
from typing import Any

import pytest

from dra_core.model.devices import Counter, CounterConsumption, Device, RawAttribute
from dra_core.model.slices import CounterSet, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import PoolName
from dra_core.quantity import Quantity
from dra_driver.publishing.discovery import Discovery, DiscoveryResult
from dra_testing.driver.publisher_in_memory import PublisherInMemory, device, pool
from testcluster.polling import wait_for


class RunningDiscovery:
    """Runs a discovery in a thread."""

    def __init__(self, pools: Callable[[], Sequence[Pool]]) -> None:
        self.found: list[DiscoveryResult] = []
        self.discovery = Discovery(pools, self.found.append, rescan=0.1)
        self.thread = threading.Thread(target=self.discovery.run, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.discovery.stop()
        self.thread.join(10.0)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
@pytest.mark.parametrize("error", [SystemExit(1), asyncio.CancelledError()], ids=repr)
def test_a_driver_that_raises_system_exit_is_called_again(error: BaseException) -> None:
    errors: list[BaseException] = [error]

    def pools() -> Sequence[Pool]:
        if errors:
            raise errors.pop()
        return [pool("a")]

    discovery = RunningDiscovery(pools)
    try:
        wait_for("called again", lambda: len(discovery.found) > 1, timeout=5.0)
    finally:
        discovery.stop()
    assert type(error).__name__ in discovery.found[0].error
    assert discovery.found[1].pools == (pool("a"),)


@pytest.mark.parametrize(
    "invalid", [None, 5, "ab", {"a": 1}, [None], [pool("a"), "b"]], ids=lambda v: type(v).__name__
)
def test_a_result_that_is_not_pools_is_a_failure(invalid: Any) -> None:
    discovery = RunningDiscovery(lambda: invalid)
    wait_for("called", lambda: bool(discovery.found), timeout=5.0)
    discovery.stop()
    assert "discovery failed" in discovery.found[0].error


def discovered(*pools: Pool) -> tuple[Pool, ...]:
    """The copies that the publisher gets."""
    return Discovery(lambda: pools, lambda _: None, rescan=1.0).discover().pools


def test_a_device_that_its_driver_changes_in_place_is_written(harness: PublisherInMemory) -> None:
    attributes: dict[str, Any] = {"health": "good"}
    counters = {"memory": Counter(Quantity.parse("1"))}
    sets = [CounterSet("c", counters)]
    mine = pool("a", device("x", attributes=attributes), shared_counters=sets)
    harness.publish(*discovered(mine))
    attributes["health"] = "bad"
    counters["memory"] = Counter(Quantity.parse("2"))
    harness.publish(*discovered(mine))
    assert harness.api.devices("a") == [{"name": "x", "attributes": {"health": {"string": "bad"}}}]
    shared = [s for i in harness.api.items.values() for s in i["spec"].get("sharedCounters", ())]
    assert shared == [{"name": "c", "counters": {"memory": {"value": "2"}}}]


def test_a_consumption_that_is_changed_in_place_is_written(harness):
    used = {"m": Counter(Quantity.parse("1"))}
    sets = [CounterSet("c", {"m": Counter(Quantity.parse("2"))})]
    part = device("x", consumes_counters=(CounterConsumption("c", used),))
    mine = pool("a", part, shared_counters=sets)
    harness.publish(*discovered(mine))
    used["m"] = Counter(Quantity.parse("2"))
    harness.publish(*discovered(mine))
    (published,) = harness.api.devices("a")
    assert published["consumesCounters"] == [{"counterSet": "c", "counters": {"m": {"value": "2"}}}]


def test_lists_instead_of_tuples_are_not_written_again_after_a_restart(
    harness: PublisherInMemory,
) -> None:
    consumed = [CounterConsumption("c", {"m": Counter(Quantity.parse("1"))})]
    lists = Pool(
        PoolName("a"),
        [device("x", consumes_counters=consumed, taints=[DeviceTaint("a.b/c", "None")])],  # type: ignore[arg-type]
        [CounterSet("c", {"m": Counter(Quantity.parse("1"))})],  # type: ignore[arg-type]
    )
    harness.publish(*discovered(lists))
    assert harness.api.names("a") == ["x"]
    writes = len(harness.api.writes)
    harness.start()
    harness.publish(*discovered(lists))
    assert len(harness.api.writes) == writes


def test_a_list_in_a_field_of_a_later_api_is_written_only_when_it_changes(
    harness: PublisherInMemory,
) -> None:
    lanes = [0]
    mine = pool("a", device("x", unknown={"lanes": lanes}))
    harness.publish(*discovered(mine))
    writes = len(harness.api.writes)
    harness.start()
    harness.publish(*discovered(mine))
    assert len(harness.api.writes) == writes

    lanes.append(1)
    harness.publish(*discovered(mine))
    assert harness.api.devices("a") == [{"name": "x", "lanes": [0, 1]}]


def test_unchanged_devices_are_the_same_objects() -> None:
    one = pool("a", *(device(f"d-{n}", attributes={"a": 1}) for n in range(3)))
    discovery = Discovery(lambda: [one], lambda _: None, rescan=1.0)
    first, second = discovery.discover().pools, discovery.discover().pools
    assert all(a is b for a, b in zip(first[0].devices, second[0].devices, strict=True))
    assert first == (one,)


def test_an_empty_map_that_is_filled_in_place_is_written(harness: PublisherInMemory) -> None:
    attributes: dict[str, Any] = {}
    mine = pool("a", device("x", attributes=MappingProxyType(attributes)))
    discovery = Discovery(lambda: [mine], lambda _: None, rescan=1.0)
    harness.publish(*discovery.discover().pools)
    attributes["health"] = "bad"
    harness.publish(*discovery.discover().pools)
    assert harness.api.devices("a") == [{"name": "x", "attributes": {"health": {"string": "bad"}}}]


def invalid_pools() -> list[Callable[[], Pool]]:
    """Functions, since a generator can be read only once."""
    wrong: Any = None
    return [
        lambda: Pool(PoolName("a"), (d for d in (wrong, device("y")))),  # type: ignore[arg-type]
        lambda: Pool(PoolName("a"), (device("y"),), fallbacks=["DRADeviceTaints"]),  # type: ignore[arg-type]
        lambda: Pool(PoolName("a"), (device("y", attributes={"a": RawAttribute("b")}),)),  # type: ignore[arg-type]
    ]


@pytest.mark.parametrize("invalid", invalid_pools(), ids=["generator", "fallbacks", "raw"])
def test_a_pool_that_cannot_be_copied_does_not_block_others(
    harness: PublisherInMemory, invalid: Callable[[], Pool]
) -> None:
    right = pool("a", device("x"))
    answers = [[right, pool("b")], [invalid(), pool("b", device("z"))]]
    discovery = Discovery(lambda: answers.pop(0), lambda _: None, rescan=1.0)
    for _ in range(2):
        harness.publisher.handle(discovery.discover())
        harness.step()
    assert harness.api.names("a") == ["x"]
    assert harness.api.names("b") == ["z"]
    assert "pool 'a' is not valid" in harness.publisher.last_error


def test_a_pool_that_was_invalid_is_copied_again_once_it_is_valid(
    harness: PublisherInMemory,
) -> None:
    attributes: dict[str, Any] = {"health": "good"}
    wrong: Any = None
    right = pool("a", device("x", attributes=attributes))
    answers = [[pool("a", wrong)], [right], [right]]
    discovery = Discovery(lambda: answers.pop(0), lambda _: None, rescan=1.0)
    for health in ("good", "good", "bad"):
        attributes["health"] = health
        harness.publisher.handle(discovery.discover())
        harness.step()
    assert harness.api.devices("a") == [{"name": "x", "attributes": {"health": {"string": "bad"}}}]


def test_devices_of_a_fallback_can_change_in_place(harness: PublisherInMemory) -> None:
    attributes: dict[str, Any] = {"health": "good"}

    def instead(given: Device) -> Device:
        given.attributes.pop("mine")  # type: ignore[attr-defined]
        return device("x", attributes=attributes)

    def drop_taints(body: Any) -> Any:
        devices = [{k: v for k, v in d.items() if k != "taints"} for d in body["spec"]["devices"]]
        return body | {"spec": body["spec"] | {"devices": devices}}

    harness.api.dry_run = drop_taints  # type: ignore[method-assign]
    tainted = device("x", taints=(DeviceTaint("a.b/c", "NoSchedule"),), attributes={"mine": 1})
    mine = pool("a", tainted, fallbacks={"DRADeviceTaints": instead})
    for health in ("good", "bad"):
        attributes["health"] = health
        assert harness.publish(mine) is None
    assert harness.api.devices("a") == [{"name": "x", "attributes": {"health": {"string": "bad"}}}]
