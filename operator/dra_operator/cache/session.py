"""The HTTP session of kopf. It reaches the API server in the same way as all other requests."""

from __future__ import annotations

import asyncio
import weakref
from http import HTTPStatus
from typing import Any, Final, cast

import aiohttp
import aiohttp_socks

from dra_core.errors import ApiError
from dra_service.kube.client import ApiClient

#: kopf repeats a request only after errors of aiohttp.
_SOCKS_ERRORS: Final = (
    aiohttp_socks.ProxyError,
    aiohttp_socks.ProxyConnectionError,
    aiohttp_socks.ProxyTimeoutError,
)


def create_session(
    api: ApiClient,
    transports: weakref.WeakSet[asyncio.Transport],
    observer: aiohttp.ClientMiddlewareType,
) -> aiohttp.ClientSession:
    """``transports`` gets each connection, so that they can be closed when kopf stops."""
    credentials = api.credentials
    socks = credentials.proxy.startswith("socks5:")

    async def authorize(
        request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        try:  # for each request, because tokens are renewed
            headers = credentials.headers()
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
        return response

    options: dict[str, Any] = {"limit": 0, "ssl": credentials.tls()}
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
        middlewares=(observer, authorize),
    )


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
