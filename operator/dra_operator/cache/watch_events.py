"""The body of a watch, as kopf gets it.

kopf parses the lines by itself. One that it cannot read, or an error other than 410, would end its
watch of that resource for good.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import Any, Final

import aiohttp

from dra_core.errors import ApiBusy, ApiError, ApiUnavailable
from dra_core.wire import JSON, json_text
from dra_operator.cache.garbage import Garbage
from dra_operator.cache.reflector import Reflector
from dra_service.kube.api_errors import api_error

#: After this event kopf lists the one resource again.
_EXPIRED: Final = {"type": "ERROR", "object": {"code": HTTPStatus.GONE}}
#: A watch has failed if it ends within this many seconds, and has brought no change.
_MIN_DURATION: Final = 1.0
#: After this many bytes of events, reading waits for kopf.
_QUEUED_BYTES: Final = 2**20
#: kopf has nothing to do if it delivers no object within this many turns of the event loop.
_TURNS: Final = 16


class WatchEvents:
    """Filters the events of a watch before kopf reads them. It replaces ``response.content``.

    When the watch ends, ``on_working`` is called if it has brought a change or lasted a second.
    ``on_error`` is then called if it has done neither, or if it ended with an error.
    """

    def __init__(
        self,
        content: aiohttp.StreamReader,
        reflector: Reflector,
        garbage: Garbage,
        *,
        on_working: Callable[[], None],
        on_error: Callable[[ApiError], None],
    ) -> None:
        self._content = content
        self._reflector = reflector
        self._garbage = garbage
        self._on_working = on_working
        self._on_error = on_error
        self._description = f"watch of {reflector.plural}"
        self._has_changes = False
        #: Bytes of events passed to kopf since it was last idle.
        self._queued_bytes = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)

    async def iter_chunked(self, size: int) -> AsyncIterator[bytes]:
        """Yields one event per line, and finally a 410 event if kopf has to list again.

        A line that the end of the watch has cut off is dropped. The next watch repeats it.
        """
        opened_at = time.monotonic()
        failure: ApiError | None = None
        partial_line = b""
        try:
            while not self._reflector.needs_list and (chunk := await self._read(size)):
                *lines, partial_line = (partial_line + chunk).split(b"\n")
                for line in filter(bytes.strip, lines):
                    yield self._filtered(line) + b"\n"
                await self._let_kopf_catch_up()
        except ApiError as error:
            failure = error
            if not isinstance(error, ApiBusy):  # resuming could meet the same line again
                self._reflector.needs_list = True
        finally:
            has_worked = self._has_changes or time.monotonic() >= opened_at + _MIN_DURATION
            if has_worked:
                self._on_working()
        if failure or not has_worked:
            self._on_error(failure or ApiUnavailable(f"{self._description}: it ended at once"))
        if self._reflector.needs_list:
            yield json.dumps(_EXPIRED).encode() + b"\n"

    async def _let_kopf_catch_up(self) -> None:
        """Pause reading after a megabyte of events, until kopf has delivered them.

        kopf's queue has no limit, and fills faster than the events of one object are handled.
        """
        await asyncio.sleep(0)  # the other watches run in this loop, too
        if self._queued_bytes < _QUEUED_BYTES:
            return
        self._queued_bytes = 0
        progressed_at = None
        while progressed_at != self._reflector.progressed_at:
            progressed_at = self._reflector.progressed_at
            for _ in range(_TURNS):
                await asyncio.sleep(0)

    async def _read(self, size: int) -> bytes:
        try:
            return await self._content.read(size)
        except aiohttp.ClientError:
            # The API server may be restored from a backup while it is unreachable.
            self._reflector.needs_comparison = True
            return b""

    def _filtered(self, line: bytes) -> bytes:
        """Returns the event, or a bookmark if it is unwanted. kopf can resume from either."""
        line = json_text.readable(line)
        try:
            event = json.loads(line)
            kind = event["type"]
            item = event["object"]
            if kind == "ERROR":
                raise self._error(item)
            is_wanted = self._reflector.receive_event(kind, item)
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise ApiUnavailable(f"{self._description}: a line is not an event") from error
        if kind != "BOOKMARK":
            self._has_changes = True
        if is_wanted:
            self._garbage.count_bytes(len(line))
            self._queued_bytes += len(line)
            return line
        metadata = {"resourceVersion": item["metadata"].get("resourceVersion")}
        return json.dumps({"type": "BOOKMARK", "object": {"metadata": metadata}}).encode()

    def _error(self, status: JSON) -> ApiError:
        seconds = (status.get("details") or {}).get("retryAfterSeconds", "")
        return api_error(self._description, status["code"], status, None, str(seconds))
