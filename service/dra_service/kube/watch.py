"""Lists and watches objects of the Kubernetes API."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

import urllib3

from dra_core.errors import ApiError, ApiExpired, ApiUnavailable
from dra_service.kube.api_errors import error_kind
from dra_service.kube.client import JSON, ApiClient, json_object

#: Seconds after which the server ends a watch. Since it sends a bookmark about every minute, a
#: connection without any data for this time is dead.
_WATCH: Final = 120
#: Seconds after which a failed watch starts again.
_RETRY: Final = 1.0
_EVENTS: Final = ("ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR")


@dataclass(frozen=True, slots=True)
class ListResult:
    """Listed objects. A watch for later changes must start at ``resource_version``."""

    items: tuple[dict[str, Any], ...]
    resource_version: str


@dataclass(frozen=True, slots=True)
class WatchEvent:
    """A change reported by a watch. ``kind`` is ADDED, MODIFIED, DELETED or BOOKMARK."""

    kind: str
    object: dict[str, Any]


def list_all(api: ApiClient, path: str, query: Mapping[str, str]) -> ListResult:
    try:
        pages = list(api.pages(path, query))
    except ApiExpired:
        # The continue token has expired (410): read the list again without pages.
        pages = [api.request("GET", path, query)]
    versions = [str((p.get("metadata") or {}).get("resourceVersion", "")) for p in pages]
    if not all(versions):  # an empty list would mean that all objects were deleted
        raise ApiUnavailable(f"GET {path}: the answer is not a list")
    items = tuple(item for page in pages for item in page.get("items") or [])
    return ListResult(items, versions[-1])


def follow(
    api: ApiClient, path: str, kind: str, pause: Callable[[float], None] = time.sleep
) -> Iterator[WatchEvent]:
    """Yields all objects of a kind, then their changes. Raises ApiError for permanent errors."""
    known: dict[str, JSON] = {}
    while True:
        try:
            found = list_all(api, path, {})
            yield from _differences(found.items, known, kind, "/".join(path.split("/")[2:4]))
            yield from _changes(api, path, known, found.resource_version)
        except ApiError as error:
            if not error.retryable:
                raise
            pause(_RETRY)


def _differences(
    items: Iterable[JSON], known: dict[str, JSON], kind: str, version: str
) -> Iterator[WatchEvent]:
    """Yields watch events for the differences between a new list and the ``known`` objects."""
    types = {"kind": kind, "apiVersion": version}
    found = {item["metadata"]["uid"]: item["metadata"] for item in items}
    for uid in known.keys() - found.keys():
        yield WatchEvent("DELETED", {**types, "metadata": known.pop(uid)})
    known.update(found)
    for item in items:
        yield WatchEvent("ADDED", {**item, **types})


def _changes(
    api: ApiClient, path: str, known: dict[str, JSON], version: str
) -> Iterator[WatchEvent]:
    while True:
        for event in watch(api, path, {}, version):
            metadata = event.object["metadata"]
            version = metadata["resourceVersion"]
            if event.kind == "DELETED":
                known.pop(metadata["uid"], None)
            elif event.kind != "BOOKMARK":
                known[metadata["uid"]] = metadata
            if event.kind != "BOOKMARK":
                yield event


def watch(
    api: ApiClient, path: str, query: Mapping[str, str], resource_version: str
) -> Iterator[WatchEvent]:
    """Returns events until the API server ends the watch, after about two minutes."""
    full = dict(query) | {
        "watch": "1",
        "allowWatchBookmarks": "true",
        "resourceVersion": resource_version,
        "timeoutSeconds": str(_WATCH),
    }
    with api.open("GET", path, full, silence=_WATCH + 10.0) as response:
        try:
            for line in _lines(response):
                yield _event(path, json_object(f"watch of {path}", line))
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise ApiUnavailable(f"watch of {path}: connection lost: {error}") from error


def _lines(response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
    rest = b""
    for chunk in response.stream(2**16):
        *lines, rest = (rest + chunk).split(b"\n")
        yield from (line for line in lines if line.strip())


def _event(path: str, data: JSON) -> WatchEvent:
    kind_of_event, status = data.get("type"), data.get("object")
    if not isinstance(status, dict) or kind_of_event not in _EVENTS:
        raise ApiUnavailable(f"watch of {path}: {str(data)[:80]} is not a watch event")
    if kind_of_event == "ERROR":
        kind = error_kind(int(status.get("code", 500)), ApiUnavailable)
        raise kind(f"watch of {path}: {status.get('message', 'ended by the server')}")
    return WatchEvent(kind_of_event, status)
