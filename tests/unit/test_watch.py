"""An endless watch reports what happened while it was interrupted."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

import pytest

from dra_core.errors import ApiExpired, ApiForbidden
from dra_service.kube import watch
from dra_service.kube.watch import ListResult, WatchEvent

PATH = "/apis/resource.k8s.io/v1/resourceslices"


def item(name: str) -> dict[str, Any]:
    return {"metadata": {"name": name, "uid": name, "resourceVersion": "1"}}


def test_objects_deleted_between_two_watches_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    lists = iter([("old", "kept"), ("kept", "new")])
    errors = iter([ApiExpired("too old"), ApiForbidden("not allowed")])
    added = {"kind": "ResourceSlice", **item("later")}

    def watched(*_: object) -> Iterator[WatchEvent]:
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
