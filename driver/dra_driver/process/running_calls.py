"""Tracks the running calls of a vendor's methods, so that a call that hangs can be found.

A call only adds an entry to a dict. The main thread looks for slow calls when it wakes anyway, and
their age is computed when Prometheus asks for it.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
import traceback
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import FrameType
from typing import Final

import structlog

_log = structlog.get_logger(__name__)

#: Seconds after which the stack of a call is logged.
SLOW = 30.0
#: How many of the innermost frames are logged.
_FRAMES: Final = 50


@dataclass(slots=True)
class _Call:
    method: str
    began: float
    log_fields: Mapping[str, str]
    is_logged: bool = False


class RunningCalls:
    """Any thread may track a call or read an age, but only one may call :meth:`log_slow`."""

    def __init__(self) -> None:
        self._by_thread: dict[int, _Call] = {}

    @contextlib.contextmanager
    def track(self, method: str, **log_fields: str) -> Iterator[None]:
        thread = threading.get_ident()
        call = _Call(method, time.monotonic(), log_fields)
        self._by_thread[thread] = call
        try:
            yield
        finally:
            del self._by_thread[thread]
            if call.is_logged:
                _log.info("slow driver call ended", **_describe(call))

    def oldest_age(self, method: str) -> float:
        """Returns the seconds for which the oldest call of a method has run, or 0 if none runs."""
        calls = self._by_thread.copy().values()
        now = time.monotonic()
        return max((now - call.began for call in calls if call.method == method), default=0.0)

    def log_slow(self) -> None:
        """Log the stack of each slow call, once."""
        for thread, call in self._by_thread.copy().items():
            if call.is_logged or time.monotonic() < call.began + SLOW:
                continue
            stack = _stack_of(thread)
            if self._by_thread.get(thread) is call:  # otherwise the call ended in the meantime
                call.is_logged = True
                _log.warning("driver call is still running", **_describe(call), stack=stack)


def _describe(call: _Call) -> dict[str, object]:
    seconds = round(time.monotonic() - call.began)
    return {"method": call.method, "seconds": seconds, **call.log_fields}


def _stack_of(thread: int) -> str:
    innermost = sys._current_frames().get(thread)  # noqa: SLF001 - documented, despite its name
    if innermost is None:
        return ""
    frames = list(traceback.walk_stack(innermost))
    return format_stack(frames[::-1])


def format_stack(frames: Sequence[tuple[FrameType, int]]) -> str:
    """Formats frames and their line numbers, the outermost first, for the log.

    Variables and source text are left out, because they may contain credentials.
    """
    return "\n".join(
        f'File "{frame.f_code.co_filename}", line {number}, in {frame.f_code.co_name}'
        for frame, number in frames[-_FRAMES:]
    )
