"""Requests to an API server, for tests that need no client library."""

from __future__ import annotations

import http.client
import json
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from .errors import ApiError, NotFound

#: Content types of a PATCH.
PATCHES = {
    "apply": "application/apply-patch+yaml",
    "json": "application/json-patch+json",
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
}
#: For ``Accept``: objects without spec and status, which cost both sides less.
METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
#: Seconds after which a connection is not used again, since the server closes idle ones.
_IDLE = 20.0


class Reply(NamedTuple):
    """The response of the server. The body is decoded if it is JSON."""

    code: int
    body: Any
    headers: Mapping[str, str]


class Api:
    """Sends requests to the server at ``url``, each over a new connection."""

    def __init__(self, url: str, tls: ssl.SSLContext | None = None) -> None:
        self.url = url
        self.tls = tls

    def connect(self, timeout: float = 30) -> http.client.HTTPConnection:
        """A new connection; ``timeout`` is in seconds and applies to each read."""
        address = urlsplit(self.url).netloc
        if self.tls is None:
            return http.client.HTTPConnection(address, timeout=timeout)
        return http.client.HTTPSConnection(address, context=self.tls, timeout=timeout)

    def _connection(self) -> AbstractContextManager[http.client.HTTPConnection]:
        return closing(self.connect())

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        patch: str = "merge",
        headers: Mapping[str, str] | None = None,
        **query: str,
    ) -> Reply:
        """Send a request; returns the reply, whatever its status is. Raises OSError without reply.

        ``patch`` is the kind of a PATCH. The body of a watch is the list of its events.
        """
        kind = PATCHES[patch] if method == "PATCH" else "application/json"
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        sent = {"Content-Type": kind, "User-Agent": "test/1", **(headers or {})}
        with self._connection() as connection:
            connection.request(method, f"{path}?{urlencode(query)}" if query else path, data, sent)
            response = connection.getresponse()
            answer: Any = response.read().decode()
            if "watch" in query and response.status == 200:
                answer = [json.loads(line) for line in answer.splitlines()]
            elif answer and response.headers.get_content_type() == "application/json":
                answer = json.loads(answer)
            return Reply(response.status, answer, dict(response.headers))

    def ok(
        self, method: str, path: str, body: Any = None, *, patch: str = "merge", **options: Any
    ) -> Any:
        """Send a request; returns the body, and raises ApiError if the status is 400 or more."""
        reply = self.call(method, path, body, patch=patch, **options)
        if reply.code >= 400:
            raise (NotFound if reply.code == 404 else ApiError)(
                method, path, reply.code, reply.body
            )
        return reply.body

    @contextmanager
    def watch(self, path: str, **query: str) -> Iterator[Iterator[dict[str, Any]]]:
        """The events of a watch."""
        with closing(self.connect()) as connection:
            connection.request("GET", f"{path}?{urlencode({'watch': 'true', **query})}")
            response = connection.getresponse()
            assert response.status == 200, response.read()
            yield (json.loads(line) for line in response)


class Session(Api):
    """Keeps a connection open for each thread, for tests that send many requests."""

    def __init__(self, api: Api) -> None:
        super().__init__(api.url, api.tls)
        #: The connection of each thread, and when it was last used.
        self._kept: dict[int, tuple[http.client.HTTPConnection, float]] = {}

    @contextmanager
    def _connection(self) -> Iterator[http.client.HTTPConnection]:
        thread, now = threading.get_ident(), time.monotonic()
        connection, used = self._kept.get(thread) or (self.connect(timeout=60), now)
        self._kept[thread] = connection, now
        if now - used > _IDLE:
            connection.close()  # the next request opens it again
        try:
            yield connection
        except BaseException:
            connection.close()
            raise

    def close(self) -> None:
        for connection, _ in self._kept.values():
            connection.close()
