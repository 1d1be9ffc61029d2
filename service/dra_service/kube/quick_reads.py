"""GET of one small object on a kept connection, with less processor time than urllib3.

The driver reads a claim for each pod that starts. Anything unusual is left to the usual client.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import select
import socket
import ssl
import time
import weakref
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

_KEPT_MAX: Final = 8


class Answer(NamedTuple):
    status: int
    reason: str
    headers: http.client.HTTPMessage
    body: bytes


class _Reader(io.RawIOBase):
    """Reads until a deadline, however slowly the server sends. ``makefile`` is for http.client."""

    def __init__(self, link: socket.socket, seconds: float) -> None:
        self._link, self._deadline = link, time.monotonic() + seconds

    def makefile(self, _: str) -> io.BufferedReader[_Reader]:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._link.settimeout(max(0.001, self._deadline - time.monotonic()))
        return self._link.recv_into(buffer)


class _Link(NamedTuple):
    socket: socket.socket
    tls: ssl.SSLContext


class QuickReads:
    """Thread-safe. ``options`` are those of ``setsockopt``."""

    def __init__(self, url: str, server_name: str, options: Sequence[tuple[int, int, int]]) -> None:
        self._url = urlsplit(url)
        self._server_name = server_name or self._url.hostname
        self._options = options
        self._kept: list[_Link] = []
        weakref.finalize(self, _close, self._kept)

    def get(
        self, path: str, headers: Iterable[tuple[str, str]], tls: ssl.SSLContext, seconds: float
    ) -> Answer | None:
        """Returns None if the request should be sent the usual way. Raises TimeoutError."""
        try:
            with contextlib.ExitStack() as failure:
                link = failure.enter_context(self._take(tls) or self._connect(tls, seconds))
                self._send(link, path, headers)
                reader: Any = _Reader(link, seconds)
                with http.client.HTTPResponse(reader) as response:
                    response.begin()
                    body = response.read()
                if len(self._kept) < _KEPT_MAX and not response.will_close:
                    failure.pop_all()
                    self._kept.append(_Link(link, tls))
                return Answer(response.status, response.reason, response.headers, body)
        except TimeoutError:
            raise
        except (OSError, ValueError, http.client.HTTPException):
            return None

    def _send(self, link: socket.socket, path: str, headers: Iterable[tuple[str, str]]) -> None:
        connection = http.client.HTTPConnection(self._url.netloc)
        connection.sock = link
        connection.putrequest("GET", self._url.path + path, skip_host=True)
        for name, value in (("Host", self._url.netloc), *headers):
            connection.putheader(name, value)
        connection.endheaders()

    def _take(self, tls: ssl.SSLContext) -> socket.socket | None:
        with contextlib.suppress(IndexError):
            while True:
                link, idle = self._kept.pop(), select.poll()
                idle.register(link.socket, select.POLLIN)
                if link.tls is tls and not idle.poll(0):  # or the server has closed it
                    return link.socket
                link.socket.close()
        return None

    def _connect(self, tls: ssl.SSLContext, seconds: float) -> socket.socket:
        secure = self._url.scheme == "https"
        address = self._url.hostname, self._url.port or (443 if secure else 80)
        with contextlib.ExitStack() as failure:
            link = failure.enter_context(socket.create_connection(address, min(seconds, 5.0)))
            for option in self._options:
                link.setsockopt(*option)
            link = tls.wrap_socket(link, server_hostname=self._server_name) if secure else link
            failure.pop_all()
        return link


def _close(links: Iterable[_Link]) -> None:
    for link in links:
        link.socket.close()
