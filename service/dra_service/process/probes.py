"""An HTTP server for ``/healthz``, ``/readyz`` and ``/metrics``."""

from __future__ import annotations

import contextlib
import errno
import json
import socket
import threading
import time
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import structlog

from dra_core.errors import StorageError
from dra_service.process import threads

_log = structlog.get_logger(__name__)

#: Seconds after which an idle connection is closed.
_IDLE: Final = 10.0
#: Pause in seconds after a connection could not be accepted.
_RETRY: Final = 0.2
#: Seconds to wait for the thread of the server to end.
_STOP: Final = 1.0


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check. If the check fails, ``message`` says why and how to fix it."""

    name: str
    ok: bool
    message: str


Check = Callable[[], Sequence[CheckResult]]
#: Returns a response: a text or, if that is large, its encoded pieces.
Page = Callable[[], str | Iterable[bytes]]


class ProbeServer:
    """An HTTP server for probes and metrics. It answers with status 503 if a check fails.

    ``checks`` maps URL paths such as ``/healthz`` to health checks, and ``texts`` maps paths such
    as ``/metrics`` to functions that return the response. If the host in ``address`` is empty, the
    server listens on all IPv4 and IPv6 addresses.
    """

    def __init__(
        self,
        address: tuple[str, int],
        checks: dict[str, Check],
        texts: Mapping[str, Page] | None = None,
    ) -> None:
        cached = {path: _Cached(check) for path, check in checks.items()}
        handler = type("_Handler", (_Handler,), {"checks": cached, "texts": texts or {}})
        try:
            self._server = _Server(address, handler)
        except OSError as error:
            raise StorageError(
                f"cannot listen on {address[0]}:{address[1]} for probes: {error.strerror}"
            ) from error
        self.port: int = self._server.server_address[1]
        self._thread: threading.Thread | None = None
        self._stopping = False

    def start(self) -> None:
        self._thread = threads.start("http", self._serve)
        _log.debug("probe server started", port=self.port)

    def stop(self) -> None:
        self._stopping = True
        with contextlib.suppress(OSError):
            self._server.socket.shutdown(socket.SHUT_RDWR)  # wakes the thread
        if self._thread is not None:
            self._thread.join(_STOP)
        self._server.server_close()

    def _serve(self) -> None:
        """Not ``serve_forever``, which wakes up twice a second."""
        while not self._stopping:
            try:
                self._server.handle_request()
            except OSError:  # it needs a file descriptor to wait
                time.sleep(_RETRY)


class _Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        host, port = address
        if not host and socket.has_dualstack_ipv6():
            host = "::"
        if ":" in host:
            self.address_family = socket.AF_INET6
        super().__init__((host, port), handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()

    def get_request(self) -> tuple[socket.socket, Any]:
        """Accept a connection. Sleep after an error such as EMFILE, to avoid a busy loop."""
        try:
            return super().get_request()
        except OSError as error:
            if error.errno != errno.EINVAL:  # the server stops
                time.sleep(_RETRY)
            raise

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore errors of a request, so that a closed connection prints no traceback."""


class _Cached:
    """Caches the result of a health check for one second."""

    def __init__(self, check: Check) -> None:
        self._check = check
        self._lock = threading.Lock()
        self._until = 0.0
        self._answer: Sequence[CheckResult] = ()

    def __call__(self) -> Sequence[CheckResult]:
        with self._lock:
            if time.monotonic() >= self._until:
                self._answer = self._check()
                self._until = time.monotonic() + 1.0
            return self._answer


class _Handler(BaseHTTPRequestHandler):
    checks: dict[str, Check]
    texts: Mapping[str, Page]
    timeout = _IDLE
    server_version = "dragoman"
    sys_version = ""

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path in self.texts:
            page = self.texts[path]()
            chunks = [page.encode()] if isinstance(page, str) else page
            self._send(200, chunks, "text/plain; version=0.0.4")
            return
        check = self.checks.get(path)
        if check is None:
            known = ", ".join(sorted([*self.checks, *self.texts]))
            self._answer(404, {"error": f"not found; use one of {known}"})
            return
        conditions = check()
        ok = all(condition.ok for condition in conditions)
        self._answer(200 if ok else 503, {"ok": ok, "conditions": [asdict(c) for c in conditions]})

    def _answer(self, status: int, body: object) -> None:
        self._send(status, [(json.dumps(body, indent=2) + "\n").encode()], "application/json")

    def _send(self, status: int, chunks: Iterable[bytes], kind: str) -> None:
        # The length comes first, and a page can have megabytes, so it waits in compressed form.
        length = 0
        packed = []
        for chunk in chunks:
            length += len(chunk)
            packed.append(zlib.compress(chunk, level=1))
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(length))
        self.end_headers()
        self.wfile.writelines(map(zlib.decompress, packed))

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - its names
        """Log nothing. The base class would write each request to standard error."""
