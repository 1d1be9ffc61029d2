"""Tells from kopf's HTTP requests, and the objects that it delivers, whether its watches work.

With little processor time, kopf can take minutes for one page of a list, or for the events that it
has received before a watch was closed. It sends no request meanwhile.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

import aiohttp

#: Seconds without any request or object after which kopf has given up a watch. It retries within 5.
SILENCE: Final = 8.0
#: Seconds that kopf may take for its first request of a resource: a few others come before it.
START_LIMIT: Final = 45.0
#: Seconds between a page of a list and the next request.
_GAP: Final = 3.0


@dataclass(slots=True)
class _Requests:
    """The requests that list and watch one URL. Times are monotonic."""

    given_up_at: float = field(default_factory=lambda: time.monotonic() + START_LIMIT)
    listed_at: float = float("-inf")
    #: When the last page or object arrived.
    progressed_at: float = float("-inf")
    #: Whether the last request that has ended was for a page.
    is_listing: bool = False
    running: int = 0
    watch: aiohttp.ClientResponse | None = None

    @property
    def is_watching(self) -> bool:
        return self.watch is not None and not self.watch.closed


class WatchRequests:
    """A middleware for aiohttp that follows the requests of one run of kopf. Not thread-safe.

    ``paths`` has the resource for each URL path: with several namespaces a resource has several.
    """

    def __init__(self, paths: Mapping[str, str]) -> None:
        self._paths = paths
        self._requests = {path: _Requests() for path in paths}
        #: By resource and namespace, which is "" for the whole cluster.
        self._by_scope = {
            (plural, _namespace(path)): self._requests[path] for path, plural in paths.items()
        }
        #: Why the last request failed, if it did.
        self.error = ""

    async def __call__(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        # The URL of an API server behind a proxy has a path of its own.
        path = next((path for path in self._paths if request.url.path.endswith(path)), None)
        if path is None:
            return await handler(request)
        state = self._requests[path]
        state.running += 1
        try:
            response = await handler(request)
        except (aiohttp.ClientError, TimeoutError) as error:
            self.error = f"GET {path}: no answer: {error}"
            raise
        finally:
            state.running -= 1
            state.is_listing = "watch" not in request.url.query
            state.given_up_at = time.monotonic() + SILENCE
        self.error = "" if response.ok else f"GET {path}: {response.status} {response.reason}"
        if response.status == HTTPStatus.TOO_MANY_REQUESTS:
            state.given_up_at += START_LIMIT  # kopf waits as long as the server asks it to
        elif response.ok and not state.is_listing:
            state.watch = response
        elif response.ok:
            state.listed_at = time.monotonic()
            state.progressed_at = state.listed_at
            state.given_up_at += START_LIMIT  # the body is still to be read
        return response

    def note_object(self, plural: str, namespace: str) -> None:
        state = self._by_scope.get((plural, namespace)) or self._by_scope[plural, ""]
        state.progressed_at = time.monotonic()
        state.given_up_at = max(state.given_up_at, state.progressed_at + SILENCE)

    def postpone(self, seconds: float) -> None:
        """The event loop has stood still for so long, and with it kopf."""
        for state in self._requests.values():
            state.given_up_at += seconds

    def listing(self) -> frozenset[str]:
        return frozenset(self._paths[p] for p, state in self._requests.items() if state.is_listing)

    def progressed_at(self, plural: str) -> float:
        """Returns when a page or object last arrived, in any namespace."""
        return max(state.progressed_at for state in self._of(plural))

    def alive_at(self, plural: str) -> float:
        """Returns when every namespace last had a watch or made progress."""
        waiting = [state.progressed_at for state in self._of(plural) if not state.is_watching]
        return min(waiting, default=time.monotonic())

    def _of(self, plural: str) -> list[_Requests]:
        return [state for path, state in self._requests.items() if self._paths[path] == plural]

    def not_working(self) -> set[str]:
        """Returns the resources that are neither being watched nor being listed quickly."""
        now = time.monotonic()
        return {
            self._paths[path]
            for path, state in self._requests.items()
            if not state.is_watching and now > state.listed_at + _GAP
        }

    def given_up(self) -> set[str]:
        """Returns the resources for which kopf sends no requests. Call this every second."""
        now = time.monotonic()
        for state in self._requests.values():
            if state.running or state.is_watching:
                state.given_up_at = now + SILENCE
        return {self._paths[p] for p, state in self._requests.items() if now > state.given_up_at}


def _namespace(path: str) -> str:
    return path.partition("/namespaces/")[2].partition("/")[0]
