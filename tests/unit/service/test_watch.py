"""An endless watch continues after errors, and reports what happened in the meantime."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator
from typing import Any

import pytest

from dra_core.errors import ApiExpired, ApiForbidden, ApiUnavailable
from dra_service.kube import watch
from dra_service.kube.watch import ListResult, WatchEvent

PATH = "/apis/resource.k8s.io/v1/resourceslices"


def item(name: str) -> dict[str, Any]:
    return {"metadata": {"name": name, "uid": name, "resourceVersion": "1"}}


def test_objects_deleted_between_two_watches_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    lists = iter([("old", "kept"), ("kept", "new")])
    errors = iter([ApiExpired("too old"), ApiForbidden("not allowed")])
    added = {"kind": "ResourceSlice", **item("later")}

    def watched(*_: object, **__: object) -> Iterator[WatchEvent]:
        yield WatchEvent("ADDED", added)
        raise next(errors)

    listed = lambda *_: ListResult(tuple(map(item, next(lists))), "1")  # noqa: E731
    monkeypatch.setattr(watch, "list_all", listed)
    monkeypatch.setattr(watch, "watch", watched)
    pauses: list[float] = []
    api: Any = None
    events = watch.follow(api, PATH, "ResourceSlice", pauses.append)
    found = [(e.kind, e.object["metadata"]["name"]) for e in itertools.islice(events, 8)]
    assert found[:3] == [("ADDED", "old"), ("ADDED", "kept"), ("ADDED", "later")]
    assert sorted(found[3:5]) == [("DELETED", "later"), ("DELETED", "old")]
    assert found[5:] == [("ADDED", "kept"), ("ADDED", "new"), ("ADDED", "later")]
    with pytest.raises(ApiForbidden):
        next(events)
    assert len(pauses) == 1


def test_a_silent_server_is_reported_within_seconds_and_an_expired_version_is_not() -> None:
    errors = [ApiExpired("too old"), ApiUnavailable("timed out"), ApiForbidden("not allowed")]
    reports, silences = [], []

    class Api:
        def pages(self, *_):
            return [{"metadata": {"resourceVersion": "1"}}]

        def open(self, *_, silence):
            silences.append(silence)
            raise errors[len(silences) - 1]

    with contextlib.suppress(ApiForbidden):
        next(watch.follow(Api(), PATH, "ResourceSlice", lambda _: None, report=reports.append))
    assert reports == [None, None, errors[1], None]
    assert silences == [20, 20, 20]


def event(version: int, kind: str = "MODIFIED") -> WatchEvent:
    return WatchEvent(kind, {"metadata": {"resourceVersion": str(version)}})


class Run:
    """Each stream is one watch: its events, seconds that pass, and perhaps an error."""

    def __init__(self, *streams: list[WatchEvent | float | Exception]) -> None:
        self.streams, self.now = list(streams), 0.0
        self.streams.append([event(0)])
        self.versions: list[str] = []
        self.failures: list[int] = []
        found = watch.list_and_watch(
            lambda: ListResult((), "100"),
            self.changes,
            lambda _, count: self.failures.append(count),
            lambda: self.now,
        )
        self.found = list(itertools.takewhile(lambda one: one != event(0), found))

    def changes(self, version: str) -> Iterator[WatchEvent]:
        self.versions.append(version)
        for part in self.streams.pop(0):
            if isinstance(part, Exception):
                raise part
            if isinstance(part, WatchEvent):
                yield part
            else:
                self.now += part


def test_a_watch_that_the_server_ends_continues_from_its_last_version() -> None:
    run = Run([event(101), event(107, "BOOKMARK")], [120.0], [event(109)])
    assert run.versions == ["100", "107", "107", "109"]
    assert run.found == [ListResult((), "100"), event(101), event(109)]


def test_errors_and_watches_that_end_immediately_are_failures() -> None:
    run = Run([ApiUnavailable("lost")], [ApiExpired("old")], [RuntimeError()], [0.2])
    assert run.failures == [1, 2, 3, 4]
    assert len(run.found) == 5


@pytest.mark.parametrize("sign", [event(101), 30.0])
def test_a_watch_that_worked_resets_the_failures(sign: WatchEvent | float) -> None:
    """Otherwise failures of months would add up to the maximum delay."""
    lost = ApiUnavailable("lost")
    assert Run([lost], [lost], [sign, lost], [sign, lost], [lost]).failures == [1, 2, 1, 1, 2]
