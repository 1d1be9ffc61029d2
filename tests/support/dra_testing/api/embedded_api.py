"""The API server of the sandbox in a thread of the test process."""

from __future__ import annotations

import asyncio
import http.server
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from dra_sandbox.apiserver import ApiServer
from testcluster.api import Api


@contextmanager
def kubelet(api: Api, node: str, log: str) -> Iterator[None]:
    """A node whose kubelet returns this log for every container."""

    class Logs(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"{self.path}\n{log}".encode())

        def log_message(self, *_arguments: object) -> None:
            """Disable the log of requests."""

    server = http.server.HTTPServer(("127.0.0.1", 0), Logs)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        endpoints = {"kubeletEndpoint": {"Port": server.server_port}}
        status = {"daemonEndpoints": endpoints, "conditions": [{"type": "Ready", "status": "True"}]}
        api.ok("POST", "/api/v1/nodes", {"metadata": {"name": node}, "status": status})
        yield
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@contextmanager
def serve(minor: int = 37, **gates: bool) -> Iterator[Api]:
    """A new API server."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, name="embedded-api")
    thread.start()
    server = ApiServer(minor, gates)
    try:
        yield Api(asyncio.run_coroutine_threadsafe(server.start(), loop).result())
    finally:
        asyncio.run_coroutine_threadsafe(server.close(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@pytest.fixture
def embedded_api() -> Iterator[Api]:
    """A new API server of Kubernetes 1.37."""
    with serve() as api:
        yield api
