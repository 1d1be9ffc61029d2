"""Lists and watches of the sandbox's API server."""

from __future__ import annotations

import asyncio
import json
import time

from dra_core.schema.servers import Server
from dra_sandbox.apiserver import lists
from dra_sandbox.apiserver.discovery import Catalog
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.registry import Registry, Target
from dra_sandbox.apiserver.selection import selectable
from dra_sandbox.apiserver.store import Store
from dra_sandbox.apiserver.views import MetadataView
from testcluster.api import Api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def create(api: Api, name: str, **labels: str) -> None:
    api.ok("POST", CONFIG_MAPS, {"metadata": {"name": name, "labels": labels}})


def relabel(api: Api, name: str, **labels: str) -> None:
    api.ok("PATCH", f"{CONFIG_MAPS}/{name}", {"metadata": {"labels": labels}}, patch="merge")


def summary(event: dict[str, dict[str, dict[str, str]]]) -> tuple[object, str]:
    return event["type"], event["object"]["metadata"]["name"]


def test_a_watch_continues_where_the_list_ended(embedded_api: Api) -> None:
    create(embedded_api, "a")
    version = embedded_api.ok("GET", CONFIG_MAPS)["metadata"]["resourceVersion"]
    create(embedded_api, "b")
    with embedded_api.watch(CONFIG_MAPS, resourceVersion=version) as events:
        assert summary(next(events)) == ("ADDED", "b")
        embedded_api.ok("DELETE", f"{CONFIG_MAPS}/a")
        assert summary(next(events)) == ("DELETED", "a")


def test_a_watch_with_a_selector_adds_and_deletes_relabelled_objects(embedded_api: Api) -> None:
    create(embedded_api, "a", app="x")
    with embedded_api.watch(CONFIG_MAPS, labelSelector="app=x") as events:
        assert summary(next(events)) == ("ADDED", "a")
        relabel(embedded_api, "a", app="y")
        assert summary(next(events)) == ("DELETED", "a")
        relabel(embedded_api, "a", app="x")
        assert summary(next(events)) == ("ADDED", "a")


def test_initial_events_end_with_a_bookmark(embedded_api: Api) -> None:
    create(embedded_api, "a")
    options = {
        "sendInitialEvents": "true",
        "resourceVersionMatch": "NotOlderThan",
        "allowWatchBookmarks": "true",
    }
    with embedded_api.watch(CONFIG_MAPS, **options) as events:
        assert summary(next(events)) == ("ADDED", "a")
        bookmark = next(events)
    assert bookmark["type"] == "BOOKMARK"
    annotations = bookmark["object"]["metadata"]["annotations"]
    assert annotations == {"k8s.io/initial-events-end": "true"}


def test_a_watch_from_before_the_server_started_has_expired(embedded_api: Api) -> None:
    [error] = embedded_api.ok("GET", CONFIG_MAPS, watch="1", resourceVersion="7")
    assert (error["type"], error["object"]["code"]) == ("ERROR", 410)
    assert error["object"]["reason"] == "Expired"


def test_all_pages_of_a_list_show_the_same_state(embedded_api: Api) -> None:
    for name in "abc":
        create(embedded_api, name)
    first = embedded_api.ok("GET", CONFIG_MAPS, limit="2")
    assert first["metadata"]["remainingItemCount"] == 1
    create(embedded_api, "bb")
    embedded_api.ok("DELETE", f"{CONFIG_MAPS}/c")
    token = {"continue": first["metadata"]["continue"]}
    rest = embedded_api.ok("GET", CONFIG_MAPS, limit="2", **token)
    names = [item["metadata"]["name"] for item in [*first["items"], *rest["items"]]]
    assert names == ["a", "b", "c"]
    assert rest["metadata"] == {"resourceVersion": first["metadata"]["resourceVersion"]}


def test_label_and_field_selectors(embedded_api: Api) -> None:
    create(embedded_api, "a", app="x", tier="1")
    create(embedded_api, "b", app="y")
    create(embedded_api, "c")
    expected = {
        "app=x": "a", "app!=x": "bc", "app in (x,y)": "ab", "app notin (x, y)": "c", "app": "ab",
        "!app": "c", "app in (x,y),tier": "a", "app==y": "b", "tier>0": "a", "tier<1": "",
    }  # fmt: skip
    for selector, names in expected.items():
        found = embedded_api.ok("GET", CONFIG_MAPS, labelSelector=selector)["items"]
        assert "".join(item["metadata"]["name"] for item in found) == names, selector
    [found] = embedded_api.ok("GET", CONFIG_MAPS, fieldSelector="metadata.name=b")["items"]
    assert found["metadata"]["name"] == "b"
    for watch in ("0", "1"):
        reply = embedded_api.call("GET", CONFIG_MAPS, fieldSelector="data.k=v", watch=watch)
        assert reply.code == 400


def test_a_bookmark_does_not_skip_a_change_at_the_moment_of_the_timeout() -> None:
    """Without HTTP, so that timeout and change fall into the same turn of the event loop."""
    store, resource = Store(selectable), Catalog(37).find("", "v1", "configmaps")
    registry = Registry(store, Server(37), Types(37))
    query = {"resourceVersion": str(store.version), "allowWatchBookmarks": "true"}

    async def watch() -> list[str]:
        loop, target = asyncio.get_running_loop(), Target(resource)
        late = {"metadata": {"name": "late", "namespace": "default"}}
        # These run once the watch waits. The busy loop then finds both timers due.
        loop.call_soon(loop.call_later, 1.0, store.write, resource.group_resource, late)
        loop.call_soon(time.sleep, 1.1)
        lines = lists.watch(registry, target, query | {"timeoutSeconds": "1"}, MetadataView())
        return [line.decode() async for line in lines]

    events = [json.loads(line) for line in asyncio.run(watch())]
    assert store.get(resource.group_resource, ("default", "late"))
    # The client continues after the last event: it must have the change, or be before it.
    latest = str(store.version)
    reached = [e for e in events if e["object"]["metadata"]["resourceVersion"] == latest]
    assert not reached or reached[0]["type"] == "ADDED"
