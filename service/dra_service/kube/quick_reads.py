"""GET of one small object on a kept connection, with a third of the processor time of urllib3.

The driver reads a claim for each pod that starts. Anything unusual is left to the usual client.
"""

from __future__ import annotations

import contextlib
import io
import select
import socket
import ssl
import time
import weakref
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from urllib.parse import urlsplit

#: Bytes of a line and of a body. etcd stores objects of up to 1.5 MB.
_LINE_MAX, _BODY_MAX = 2**16, 2**23
_KEPT_MAX: Final = 8


class Answer(NamedTuple):
    status: int
    reason: str
    #: By their names in lower case.
    headers: dict[str, str]
    body: bytes


class _Connection(io.RawIOBase):
    """Reads until a deadline, however slowly the server sends."""

    def __init__(self, link: socket.socket, tls: ssl.SSLContext) -> None:
        self.link, self.tls, self.deadline = link, tls, 0.0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        self.link.settimeout(max(0.001, self.deadline - time.monotonic()))
        return self.link.recv_into(buffer)

    def close(self) -> None:
        self.link.close()
        super().close()


class QuickReads:
    """Thread-safe. ``options`` are those of ``setsockopt``."""

    def __init__(self, url: str, server_name: str, options: Sequence[tuple[int, int, int]]) -> None:
        self._url = urlsplit(url)
        self._server_name = server_name or self._url.hostname
        self._options = options
        self._kept: list[io.BufferedReader[_Connection]] = []
        weakref.finalize(self, _close, self._kept)

    def get(
        self, path: str, headers: Iterable[tuple[str, str]], tls: ssl.SSLContext, seconds: float
    ) -> Answer | None:
        """Returns None if the request should be sent the usual way. Raises TimeoutError."""
        lines = [f"GET {self._url.path}{path} HTTP/1.1", f"Host: {self._url.netloc}"]
        lines += [f"{name}: {value}" for name, value in headers]
        if not all(line.isascii() and line.isprintable() for line in lines):
            return None
        try:
            with contextlib.ExitStack() as failure:
                stream = failure.enter_context(self._take(tls) or self._connect(tls, seconds))
                stream.raw.deadline = time.monotonic() + seconds
                stream.raw.link.sendall("\r\n".join([*lines, "", ""]).encode())
                answer = _read(stream)
                if len(self._kept) < _KEPT_MAX and answer.headers.get("connection") != "close":
                    failure.pop_all()
                    self._kept.append(stream)
                return answer
        except TimeoutError:
            raise
        except (OSError, ValueError, LookupError):
            return None

    def _take(self, tls: ssl.SSLContext) -> io.BufferedReader[_Connection] | None:
        with contextlib.suppress(IndexError):
            while True:
                stream, idle = self._kept.pop(), select.poll()
                idle.register(stream.raw.link, select.POLLIN)
                if stream.raw.tls is tls and not idle.poll(0):  # or the server has closed it
                    return stream
                stream.close()
        return None

    def _connect(self, tls: ssl.SSLContext, seconds: float) -> io.BufferedReader[_Connection]:
        secure = self._url.scheme == "https"
        address = self._url.hostname, self._url.port or (443 if secure else 80)
        with contextlib.ExitStack() as failure:
            link = failure.enter_context(socket.create_connection(address, min(seconds, 5.0)))
            for option in self._options:
                link.setsockopt(*option)
            link = tls.wrap_socket(link, server_hostname=self._server_name) if secure else link
            failure.pop_all()
        return io.BufferedReader(_Connection(link, tls))


def _close(streams: Iterable[io.IOBase]) -> None:
    for stream in streams:
        stream.close()


def _read(stream: io.BufferedReader[_Connection]) -> Answer:
    """Raises ValueError or LookupError for what is not a whole answer in HTTP/1.1."""
    version, status, reason = _line(stream).split(" ", 2)
    headers: dict[str, str] = {}
    while line := _line(stream):
        name, value = line.split(":", 1)
        headers[name.lower()] = value.strip()
    if version != "HTTP/1.1" or "content-encoding" in headers:
        raise ValueError(version)
    if headers.get("transfer-encoding") != "chunked":
        return Answer(int(status), reason, headers, _bytes(stream, int(headers["content-length"])))
    body = b""
    while size := int(_line(stream), 16):
        body += _bytes(stream, size, len(body))
        _line(stream)
    if _line(stream):
        raise ValueError("trailers")
    return Answer(int(status), reason, headers, body)


def _line(stream: io.BufferedReader[_Connection]) -> str:
    line = stream.readline(_LINE_MAX)
    if not line.endswith(b"\r\n"):
        raise ValueError("the answer is cut off")
    return line[:-2].decode("latin-1")


def _bytes(stream: io.BufferedReader[_Connection], count: int, before: int = 0) -> bytes:
    if not 0 <= count <= _BODY_MAX - before or len(found := stream.read(count)) != count:
        raise ValueError("the answer is too large, or cut off")
    return found
