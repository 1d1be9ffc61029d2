"""Lists and watches objects of the Kubernetes API."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import urllib3

from dra_core.errors import ApiError, ApiExpired, ApiUnavailable
from dra_service.kube.api_errors import error_kind
from dra_service.kube.client import JSON, ApiClient, json_object
from dra_service.process.backoff import Backoff

#: Seconds after which the server ends a watch. Since it sends a bookmark about every minute, a
#: connection without any data for this time is dead.
_WATCH: Final = 240
#: The same for a person who looks on, and should soon learn of a server that hangs.
_BRIEF: Final = 10
#: A watch has failed if it ends within the first number of seconds without an event. A watch has
#: worked if it lasts for the second number of seconds.
_SHORT, _WORKING = 1.0, 10.0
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
        raise ApiUnavailable(f"GET {path}: the answer is not a list: it has no resourceVersion")
    items = tuple(item for page in pages for item in page.get("items") or [])
    return ListResult(items, versions[-1])


def list_and_watch(
    read: Callable[[], ListResult],
    changes: Callable[[str], Iterable[WatchEvent]],
    failed: Callable[[Exception, int], None],
    clock: Callable[[], float] = time.monotonic,
) -> Iterator[ListResult | WatchEvent]:
    """Yields a list of objects, then the watch events for them. After an error it lists again.

    After each error, the function ``failed`` is called with the error and the number of consecutive
    failures. It must sleep to delay the retry, or raise an exception to give up.
    """
    failures = 0
    while True:
        began, events = math.inf, 0
        try:
            yield (listed := read())
            version = listed.resource_version
            while True:
                began, events = clock(), 0
                for event in changes(version):
                    events += 1
                    version = event.object.get("metadata", {}).get("resourceVersion", version)
                    if event.kind != "BOOKMARK":
                        yield event
                if not events and clock() - began < _SHORT:
                    raise ApiUnavailable("the server ended the watch immediately")  # noqa: TRY301
        except Exception as error:  # noqa: BLE001 - ``failed`` decides
            failures = 1 if events or clock() - began >= _WORKING else failures + 1
            failed(error, failures)


def follow(
    api: ApiClient,
    path: str,
    kind: str,
    pause: Callable[[float], None] = time.sleep,
    seen: Iterable[JSON] = (),
    *,
    report: Callable[[ApiError | None], None] = lambda _: None,
) -> Iterator[WatchEvent]:
    """Yields all objects of a kind, then their changes. Raises ApiError if a retry cannot help.

    In ``seen``, pass the metadata of objects that you have read before. A DELETED event is yielded
    for each of them that no longer exists. ``report`` gets each error that leaves the objects
    outdated, and None after each list.
    """

    def failed(error: Exception, failures: int) -> None:
        if not isinstance(error, ApiError) or not error.retryable:
            raise error
        if not isinstance(error, ApiExpired):
            report(error)
        pause(Backoff(maximum=8.0).delay(failures))

    known = {metadata["uid"]: metadata for metadata in seen}
    types = {"kind": kind, "apiVersion": "/".join(path.split("/")[2:4])}
    read = partial(list_all, api, path, {})
    changes = partial(watch, api, path, {}, seconds=_BRIEF)
    for found in list_and_watch(read, changes, failed):
        if isinstance(found, ListResult):
            report(None)
            before, known = known, {i["metadata"]["uid"]: i["metadata"] for i in found.items}
            for uid in before.keys() - known.keys():
                yield WatchEvent("DELETED", {**types, "metadata": before[uid]})
            yield from (WatchEvent("ADDED", {**item, **types}) for item in found.items)
        else:
            metadata = found.object["metadata"]
            known[metadata["uid"]] = metadata
            if found.kind == "DELETED":
                del known[metadata["uid"]]
            yield found


def watch(
    api: ApiClient,
    path: str,
    query: Mapping[str, str],
    resource_version: str,
    seconds: int = _WATCH,
) -> Iterator[WatchEvent]:
    """Returns events until the API server ends the watch, after ``seconds``."""
    full = dict(query) | {
        "watch": "1",
        "allowWatchBookmarks": "true",
        "resourceVersion": resource_version,
        "timeoutSeconds": str(seconds),
    }
    with api.open("GET", path, full, silence=seconds + 10.0) as response:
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
        raise ApiUnavailable(f"watch of {path}: expected a watch event, got {str(data)[:80]}")
    if kind_of_event == "ERROR":
        kind = error_kind(int(status.get("code", 500)), ApiUnavailable)
        raise kind(f"watch of {path}: {status.get('message', 'ended by the server')}")
    return WatchEvent(kind_of_event, status)
