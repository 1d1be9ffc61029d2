"""Limits the memory that watch events for ``--handlers`` use, in kopf's queues and as garbage."""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, cast

import aiohttp
from kopf._cogs.clients import errors, watching

from dra_operator.cache.garbage import HandlerGarbage
from dra_operator.embedding.kopf_internals import wrapped

#: Turns of the event loop in which kopf handles an event, if no handler has to wait.
_TURNS: Final = 5
#: The most objects that are remembered between two pauses.
_OBJECTS_MAX: Final = 1000
#: The smallest event that can cause a pause, in bytes. Claims and most pods are smaller.
_LARGE_EVENT: Final = 32 * 2**10


class _Download:
    """Counts the bytes of a response. For a watch, it also stands in for ``response.content``.

    kopf reads changes faster than it handles those of one object, and queues them without limit.
    It handles different objects at the same time, so only a repeated object needs a pause.
    Small events cause no pause, because kopf runs a handler again if the event for its own patch
    arrives five seconds late.
    """

    def __init__(self, content: aiohttp.StreamReader) -> None:
        self._content = content
        self._counted = 0
        self._changed: set[str | None] = set()
        self._must_pause = False
        #: The bytes that kopf has read of the current event.
        self._event_size = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)

    def take_new_bytes(self) -> int:
        """Returns the number of bytes received since the last call."""
        new = self._content.total_bytes - self._counted
        self._counted += new
        return new

    def note_change(self, uid: str | None) -> None:
        """Note a changed object, and ask for a pause if a large one has changed repeatedly."""
        if self._event_size < _LARGE_EVENT:
            return
        if uid in self._changed or len(self._changed) >= _OBJECTS_MAX:
            self._changed.clear()
            self._must_pause = True
        self._changed.add(uid)

    async def iter_chunked(self, size: int) -> AsyncIterator[bytes]:
        """Gives kopf one event at a time, and pauses in between.

        The pause must happen while kopf is reading. kopf's inactivity timeout cancels the task, and
        a cancellation anywhere else would end the watch for good.
        """
        async for chunk in self._content.iter_chunked(size):
            for line in io.BytesIO(chunk):
                self._event_size += len(line)
                yield line
                if line.endswith(b"\n"):
                    self._event_size = 0
                if self._must_pause:
                    self._must_pause = False
                    for _ in range(_TURNS):
                        await asyncio.sleep(0)


#: The latest response in this task. kopf has a task for each watch.
_DOWNLOAD: Final[ContextVar[_Download]] = ContextVar("download")


@contextlib.contextmanager
def collecting() -> Iterator[None]:
    """Collect garbage by the bytes that kopf receives, and pace bursts of large events.

    Enter this context in the thread that runs the handlers' kopf.
    """
    watch = partial(_watch, HandlerGarbage())
    with wrapped(watching, "infinite_watch", watch), wrapped(errors, "check_response", _check):
        yield


async def _watch(
    garbage: HandlerGarbage, watch: Callable[..., AsyncIterator[Any]], **arguments: Any
) -> AsyncIterator[Any]:
    """Replaces kopf's ``infinite_watch``, to account for each event."""
    async for event in watch(**arguments):
        if download := _DOWNLOAD.get(None):
            garbage.count_bytes(download.take_new_bytes())
            if isinstance(event, dict) and event["type"] == "MODIFIED":
                download.note_change(event["object"].get("metadata", {}).get("uid"))
        yield event


async def _check(check: Callable[..., Awaitable[None]], response: aiohttp.ClientResponse) -> None:
    """Replaces kopf's ``check_response``, to attach a :class:`_Download` to each response."""
    await check(response)
    download = _Download(response.content)
    _DOWNLOAD.set(download)
    if "watch" in response.url.query:
        response.content = cast("aiohttp.StreamReader", download)
