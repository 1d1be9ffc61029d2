"""Keeps the events of ``--handlers`` from piling up, in kopf's queues and then as garbage."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import aiohttp
from kopf._cogs.clients import errors, watching

from dra_operator.cache.garbage import HandlerGarbage
from dra_operator.embedding.kopf_internals import wrapped

#: Turns of the event loop in which kopf handles an event, if no handler has to wait.
_TURNS: Final = 5
#: The most objects that are remembered between two pauses.
_OBJECTS_MAX: Final = 1000


@dataclass(slots=True)
class _Download:
    content: aiohttp.StreamReader
    counted: int = 0

    def take_new_bytes(self) -> int:
        new = self.content.total_bytes - self.counted
        self.counted += new
        return new


class _Pace:
    """kopf reads changes faster than it handles those of one object, and queues them without limit.

    It handles different objects at the same time, so only a repeated object needs a pause.
    """

    def __init__(self) -> None:
        self._changed: set[str | None] = set()

    async def wait(self, uid: str | None) -> None:
        if uid in self._changed or len(self._changed) >= _OBJECTS_MAX:
            self._changed.clear()
            for _ in range(_TURNS):
                await asyncio.sleep(0)
        self._changed.add(uid)


#: The latest response in this task. kopf has a task for each watch.
_DOWNLOAD: Final[ContextVar[_Download]] = ContextVar("download")


@contextlib.contextmanager
def collecting() -> Iterator[None]:
    """Enter this in the thread of the handlers' kopf."""
    watch = partial(_watch, HandlerGarbage())
    with wrapped(watching, "infinite_watch", watch), wrapped(errors, "check_response", _check):
        yield


async def _watch(
    garbage: HandlerGarbage, watch: Callable[..., AsyncIterator[Any]], **arguments: Any
) -> AsyncIterator[Any]:
    pace = _Pace()
    async for event in watch(**arguments):
        if download := _DOWNLOAD.get(None):
            garbage.expect(download.take_new_bytes())
        if isinstance(event, dict) and event["type"] == "MODIFIED":
            await pace.wait(event["object"].get("metadata", {}).get("uid"))
        yield event


async def _check(check: Callable[..., Awaitable[None]], response: aiohttp.ClientResponse) -> None:
    await check(response)
    _DOWNLOAD.set(_Download(response.content))
