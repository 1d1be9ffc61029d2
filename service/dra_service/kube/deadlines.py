"""Ends the reading of an HTTP response at a deadline.

The timeouts of urllib3 begin anew with each byte, so a server that sends slowly outlasts them.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import socket
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any, Final

import urllib3

#: Neither ``kubernetes`` nor urllib3 passes an argument of ours on to the response.
_DEADLINE: Final[ContextVar[float | None]] = ContextVar("deadline", default=None)


@contextlib.contextmanager
def until(deadline: float) -> Iterator[None]:
    """Responses to the requests of this thread time out at ``deadline``, a monotonic time."""
    token = _DEADLINE.set(deadline)
    try:
        yield
    finally:
        _DEADLINE.reset(token)


def enforce_in(pool: urllib3.HTTPConnectionPool) -> None:
    """Make the new connections of ``pool`` obey :func:`until`."""
    base = pool.ConnectionCls  # HTTP, HTTPS and SOCKS each have their own
    pool.ConnectionCls = type(base.__name__, (base,), {"response_class": _Response})


class _Response(http.client.HTTPResponse):
    def __init__(self, sock: socket.socket, *args: Any, **kwargs: Any) -> None:
        super().__init__(sock, *args, **kwargs)
        deadline = _DEADLINE.get()
        if deadline is not None:
            self.fp.close()
            self.fp = io.BufferedReader(_Reader(sock, deadline))


class _Reader(io.RawIOBase):
    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self._socket = sock
        # The file keeps the socket open for the body of an answer with "Connection: close".
        self._file = sock.makefile("rb", buffering=0)
        self._deadline = deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        remaining = self._deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError("timed out")
        self._socket.settimeout(remaining)
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()
