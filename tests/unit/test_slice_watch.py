"""SliceWatch: which events it reports, and how soon it lists again after failures."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from dra_core.errors import ApiExpired, ApiUnavailable
from dra_driver.publishing import slice_client
from dra_driver.publishing.slice_client import Relisted, SliceClient, SliceWatch
from dra_driver.publishing.slice_store import Scope
from dra_service.kube.watch import ListResult, WatchEvent

Stream = Callable[[], Iterator[WatchEvent]]


def event(version: int, kind: str = "MODIFIED") -> WatchEvent:
    return WatchEvent(kind, {"metadata": {"name": "s", "resourceVersion": str(version)}})


class Api(SliceClient):
    """Lists are empty; each watch is the next of ``streams``, and stops the test after the last."""

    def __init__(self) -> None:
        self.streams: list[Stream] = []
        self.now = 0.0
        self.lists = 0
        self.versions: list[str] = []
        self.reported: list[Relisted | WatchEvent] = []
        self.slice_watch = SliceWatch(
            self, Scope.NODE, self.reported.append, clock=lambda: self.now
        )

    def list(self, scope: Scope) -> ListResult:
        assert scope is Scope.NODE
        self.lists += 1
        return ListResult((), str(self.lists * 100))

    def watch(self, scope: Scope, resource_version: str) -> Iterator[WatchEvent]:
        assert scope is Scope.NODE
        self.versions.append(resource_version)
        if not self.streams:
            self.slice_watch.stop()
            self.now += 120.0
            return
        yield from self.streams.pop(0)()

    def lost(
        self, *events: WatchEvent, after: float = 0.1, by: type[Any] = ApiUnavailable
    ) -> Stream:
        def stream() -> Iterator[WatchEvent]:
            yield from events
            self.now += after
            raise by("connection lost")

        return stream

    def ended(self, *events: WatchEvent, after: float = 120.0) -> Stream:
        def stream() -> Iterator[WatchEvent]:
            yield from events
            self.now += after

        return stream


@pytest.fixture
def api() -> Api:
    return Api()


@pytest.fixture
def failures(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of consecutive failures before each pause."""
    seen: list[int] = []

    def backoff(count: int) -> float:
        seen.append(count)
        return 0.0

    monkeypatch.setattr(slice_client, "backoff", backoff)
    return seen


def test_a_watch_that_the_server_ends_continues_from_its_last_version(
    api: Api, failures: list[int]
) -> None:
    api.streams = [
        api.ended(event(101), event(107, "BOOKMARK")),
        api.ended(),
        api.ended(event(109)),
    ]
    api.slice_watch.run()
    assert api.lists == 1
    assert api.versions == ["100", "107", "107", "109"]
    assert [t.kind for t in api.reported if isinstance(t, WatchEvent)] == ["MODIFIED", "MODIFIED"]
    assert failures == []


def test_consecutive_failures_wait_longer(api: Api, failures: list[int]) -> None:
    api.streams = [api.lost() for _ in range(4)]
    api.streams += [api.lost(by=ApiExpired), api.lost(by=RuntimeError)]
    api.slice_watch.run()
    assert failures == [1, 2, 3, 4, 5, 6]
    assert api.lists == 7


@pytest.mark.parametrize("after", [0.1, 30.0])
def test_a_watch_that_worked_resets_the_failures(
    api: Api, failures: list[int], after: float
) -> None:
    """Otherwise failures of months would add up to the maximum delay."""
    working = api.lost(*([event(101)] if after < 1 else []), after=after)
    api.streams = [api.lost(), api.lost(), *[working] * 20, api.lost()]
    api.slice_watch.run()
    assert failures == [1, 2, *[1] * 20, 2]


def test_a_watch_that_ends_immediately_is_a_failure(api: Api, failures: list[int]) -> None:
    api.streams = [api.ended(after=0.2)] * 3
    api.slice_watch.run()
    assert failures == [1, 2, 3]
