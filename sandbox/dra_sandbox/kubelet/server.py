"""Serves container logs to the API server."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from aiohttp import web

from dra_sandbox import owner_only
from dra_sandbox.kubelet.pods import Logs

#: Seconds between checks whether a container has ended, while a client follows its log.
_POLL: Final = 0.2


@asynccontextmanager
async def log_server(logs: Sequence[Logs], certificate: Path | None) -> AsyncIterator[int]:
    """Serve container logs on 127.0.0.1. Yields the port.

    With ``certificate``, a PEM file with certificate and key, it serves HTTPS. A real API server
    fetches logs only over HTTPS.
    """
    tls = None
    if certificate is not None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate)

    async def respond(request: web.Request) -> web.StreamResponse:
        if reason := owner_only.refusal_of(request):
            raise web.HTTPForbidden(text=reason)
        key = (request.match_info["ns"], request.match_info["pod"], request.match_info["container"])
        node_logs = next((log for log in logs if key in log), None)
        if node_logs is None:
            raise web.HTTPNotFound(text=f"container {key[2]!r} of pod {key[0]}/{key[1]} not found")
        response = web.StreamResponse(headers={"Content-Type": "text/plain"})
        await response.prepare(request)
        await response.write(_tail(node_logs[key], request.query.get("tailLines")).encode())
        while request.query.get("follow") == "true" and key in node_logs:
            await asyncio.sleep(_POLL)
        await response.write_eof()
        return response

    app = web.Application()
    app.router.add_get("/containerLogs/{ns}/{pod}/{container}", respond)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
        await site.start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


def _tail(text: str, count: str | None) -> str:
    lines = text.splitlines(keepends=True)
    return text if count is None else "".join(lines[len(lines) - min(int(count), len(lines)) :])
