"""The HTTP session of kopf. It reaches the API server in the same way as all other requests."""

from __future__ import annotations

import asyncio
import json
import ssl
import weakref
from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import Any, Final, cast
from urllib.parse import urlsplit

import aiohttp
import aiohttp_socks

from dra_core.errors import ApiError
from dra_core.wire import JSON, json_text
from dra_operator.process.resources import PODS
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials

#: kopf repeats a request only after errors of aiohttp.
_SOCKS_ERRORS: Final = (
    aiohttp_socks.ProxyError,
    aiohttp_socks.ProxyConnectionError,
    aiohttp_socks.ProxyTimeoutError,
)

#: Gets a resource and the objects on a page of its list. Returns those that kopf is to handle.
PageFilter = Callable[[str, list[JSON]], list[JSON]]
#: Gets the type of an event and its pod. Returns whether kopf is to handle it.
PodFilter = Callable[[str, JSON], bool]


def create_session(
    api: ApiClient,
    transports: weakref.WeakSet[asyncio.Transport],
    observer: aiohttp.ClientMiddlewareType,
    page_filter: PageFilter | None = None,
    pod_filter: PodFilter | None = None,
) -> aiohttp.ClientSession:
    """``transports`` gets each connection, so that they can be closed when kopf stops."""
    credentials = api.credentials
    socks = credentials.proxy.startswith("socks5:")
    tls = _CurrentTls.of(credentials)

    async def authorize(
        request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        try:  # for each request, because tokens are renewed
            headers = credentials.headers()
            tls.current = credentials.tls()
        except ApiError as error:
            raise aiohttp.ClientConnectionError(str(error)) from error
        for name, _ in headers:
            request.headers.popall(name, None)
        # aiohttp encodes headers as UTF-8 by itself.
        request.headers.extend([(name, text.encode("latin-1").decode()) for name, text in headers])
        try:
            response = await handler(request)
        except _SOCKS_ERRORS as error:
            raise aiohttp.ClientConnectionError(f"proxy: {error}") from error
        if response.status == HTTPStatus.UNAUTHORIZED:  # kopf then asks for a new session
            credentials.renew(request.headers.get("Authorization", ""))
        if response.status == HTTPStatus.GONE and "continue" in request.url.query:
            # After this error kopf repeats the one list. The status would end all of its watches.
            response.close()
            raise aiohttp.ClientPayloadError("the list has expired")
        cast("_Response", response).page_filter = page_filter
        if response.ok and "watch" in request.url.query:
            events = _Events(response.content, pod_filter if request.url.name == PODS else None)
            response.content = cast("aiohttp.StreamReader", events)
        return response

    options: dict[str, Any] = {"limit": 0, "ssl": tls}
    connector = (
        _SocksConnector.from_url(credentials.proxy, rdns=True, **options)
        if socks
        else _Connector(**options)
    )
    cast("_Connector", connector).opened = transports
    return aiohttp.ClientSession(
        connector=connector,
        proxy=None if socks else credentials.proxy or None,
        headers={"User-Agent": api.user_agent},
        skip_auto_headers=() if credentials.compresses else ("Accept-Encoding",),
        middlewares=(observer, authorize),
        response_class=_Response,
    )


class _Response(aiohttp.ClientResponse):
    page_filter: PageFilter | None = None

    async def json(self, **_: Any) -> Any:
        """kopf reads lists with this, which must not fail for what one user has stored."""
        data = json_text.loads(await self.read())
        if self.page_filter and self.ok and "items" in data:
            data["items"] = self.page_filter(self.url.name, data["items"] or [])
        return data


class _Events:
    """The body of a watch, whose lines kopf parses by itself. Makes each of them readable."""

    def __init__(self, content: aiohttp.StreamReader, is_wanted: PodFilter | None) -> None:
        self._is_wanted = is_wanted
        self._content = content

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)

    async def iter_chunked(self, size: int) -> AsyncIterator[bytes]:
        rest = b""
        async for chunk in self._content.iter_chunked(size):
            *lines, rest = (rest + chunk).split(b"\n")
            for line in lines:
                yield self._filtered(line) + b"\n"
            await asyncio.sleep(0)  # the other watches run in this loop, too
        yield self._filtered(rest)

    def _filtered(self, line: bytes) -> bytes:
        """In place of an unwanted event kopf gets a bookmark, from which it resumes the watch."""
        line = json_text.readable(line)
        if self._is_wanted is None or not line:
            return line
        event = json.loads(line)
        is_change = event["type"] in ("ADDED", "MODIFIED", "DELETED")
        if not is_change or self._is_wanted(event["type"], event["object"]):
            return line
        metadata = {"resourceVersion": event["object"]["metadata"].get("resourceVersion")}
        return json.dumps({"type": "BOOKMARK", "object": {"metadata": metadata}}).encode()


class _CurrentTls(ssl.SSLContext):
    """A connector keeps its context, but authority and client certificate can change.

    This also gives asyncio the ``tls-server-name``, which connectors for proxies do not pass on.
    """

    current: ssl.SSLContext
    names: dict[Any, str]

    @classmethod
    def of(cls, credentials: Credentials) -> _CurrentTls:
        made, name = cls(ssl.PROTOCOL_TLS_CLIENT), credentials.server_name
        made.names = {urlsplit(credentials.url).hostname: name} if name else {}
        return made

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        name = self.names.get(server_hostname, server_hostname)
        return self.current.wrap_bio(incoming, outgoing, server_side, name, session)


class _Connector(aiohttp.TCPConnector):
    opened: weakref.WeakSet[asyncio.Transport]

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Any], timeout: aiohttp.ClientTimeout
    ) -> aiohttp.connector.Connection:
        connection = await super().connect(req, traces, timeout)
        if connection.transport is not None:
            self.opened.add(connection.transport)
        return connection


class _SocksConnector(_Connector, aiohttp_socks.ProxyConnector):
    pass
