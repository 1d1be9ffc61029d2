"""A gRPC server on a unix socket, which creates its socket again if somebody removes it.

Sockets are removed when a kubelet is reinstalled or its directories are cleaned up. If the
directory was removed, too, the driver's container still mounts the deleted directory and cannot
create the socket. :attr:`UnixServer.last_error` then fails the liveness probe, which restarts the
container.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import quote

import grpc.aio
import structlog

from dra_core.errors import DraError, StorageError
from dra_driver.kubelet import sockets
from dra_service.process import threads

_log = structlog.get_logger(__name__)

#: How many seconds stop() waits for the server beyond its grace period.
_MARGIN: Final = 5.0

T = TypeVar("T")
Register = Callable[[grpc.aio.Server], None]


class EventLoop:
    """The thread that handles all calls. A call that waits needs no thread of its own."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threads.start("grpc", self._loop.run_forever)

    def run(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def stop(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class UnixServer:
    """A gRPC server on a unix socket. On stop, running calls get ``grace`` seconds to finish.

    ``prepare`` is called each time before the socket is created, and may raise DraError.
    """

    def __init__(
        self,
        path: Path,
        services: Sequence[Register],
        *,
        loop: EventLoop,
        grace: float,
        prepare: Callable[[], None] = lambda: None,
    ) -> None:
        self.path = path
        self._services = services
        self._loop = loop
        self._grace = grace
        self._prepare = prepare
        self._server: grpc.aio.Server | None = None
        #: One future for each server that is shutting down. It completes when the calls have ended.
        self._stopping: list[Future[None]] = []
        self._socket: os.stat_result | None = None
        self._error = ""

    def start(self) -> None:
        """Create the socket and serve on it. Raises DraError if it cannot be created."""
        self._prepare()
        sockets.check_directory(self.path.parent)
        sockets.remove_stale(self.path)
        # gRPC leaks the resources of a server that fails to start. That is why the directory and
        # the path are checked above, and why this checks that a thread can be started.
        if self._server is None:
            threads.start("probe", lambda: None).join()
        self._replace(self._loop.run(self._serve()).result())
        self._error = ""
        _log.debug("socket created", socket=str(self.path))

    def repair(self) -> None:
        """Create the socket again if somebody has removed it. Must be called periodically."""
        if self.is_intact():
            return
        if not self._error:
            _log.warning("socket removed, creating it again", socket=str(self.path))
        try:
            self.start()
        except DraError as error:
            if str(error) != self._error:
                _log.error(
                    "failed to create socket, will retry", socket=str(self.path), error=str(error)
                )
            self._error = str(error)
        else:
            _log.info("socket created again", socket=str(self.path))

    def stop(self) -> None:
        """Stop the server, and wait until running calls finish or the grace period ends."""
        intact = self.is_intact()
        self._replace(None)
        wait(self._stopping, self._grace + _MARGIN)
        if intact:
            self.path.unlink(missing_ok=True)

    def is_intact(self) -> bool:
        """Returns whether the file at ``path`` is still this server's socket."""
        try:
            file_stat = self.path.stat()
        except OSError:
            return False
        return self._socket is not None and os.path.samestat(file_stat, self._socket)

    @property
    def last_error(self) -> str:
        if self.is_intact():
            return ""
        return self._error or f"{self.path} was removed or replaced"

    async def _serve(self) -> grpc.aio.Server:
        """Start a gRPC server on a temporary path, and then rename its socket.

        gRPC deletes the file at its path when a server ends. Without the temporary path, an old
        server that ends late would delete the socket of the new server.
        """
        server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
        for register in self._services:
            register(server)
        # The name is no longer than "dra.sock", because the length of socket paths is limited.
        temporary = self.path.with_name(f".{os.urandom(3).hex()}")
        try:
            server.add_insecure_port(target(temporary))
            temporary.chmod(0o600)
            await server.start()
            self._socket = temporary.stat()
            temporary.rename(self.path)
        except (RuntimeError, OSError) as error:
            raise StorageError(f"cannot listen on {self.path}: {error}") from error
        return server

    def _replace(self, server: grpc.aio.Server | None) -> None:
        if self._server is not None:
            self._stopping = [future for future in self._stopping if not future.done()]
            self._stopping.append(self._loop.run(self._server.stop(self._grace)))
        self._server = server


def target(path: Path) -> str:
    return f"unix:{quote(str(path))}"
