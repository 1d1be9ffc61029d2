"""A client of the Kubernetes API that exchanges JSON data.

It uses the ``kubernetes`` package for credentials only: the models of that package would drop
fields that are newer than the package.
"""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Self
from urllib.parse import urlencode

import kubernetes.client
import kubernetes.client.rest
import structlog
import urllib3

from dra_core.errors import ApiError, ApiUnauthorized, ApiUnavailable, ApiUnreachable, InvalidValue
from dra_service.kube import credentials
from dra_service.kube.api_errors import api_error

_log = structlog.get_logger(__name__)

JSON = dict[str, Any]

_JSON: Final = "application/json"
#: Media types of patches, and of lists that have only metadata.
APPLY: Final = "application/apply-patch+yaml"
MERGE: Final = "application/merge-patch+json"
STRATEGIC: Final = "application/strategic-merge-patch+json"
METADATA_ONLY: Final = (
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"
)
#: Timeouts in seconds: to connect, and to receive a complete response.
_CONNECT, _ANSWER = 5.0, 20.0
#: Connections that are kept open for parallel requests.
_CONNECTIONS: Final = 16
_PAGE: Final = 500
_NOT_CONNECTED: Final = (
    urllib3.exceptions.NewConnectionError,
    urllib3.exceptions.ConnectTimeoutError,
)


class ApiClient:
    """A thread-safe Kubernetes API client. Failed requests raise a subclass of ApiError."""

    def __init__(
        self, configuration: kubernetes.client.Configuration, user_agent: str = "dragoman"
    ) -> None:
        configuration.socket_options = [
            *urllib3.connection.HTTPConnection.default_socket_options,
            (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
            (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 10),
            (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5),
            (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
        ]
        configuration.connection_pool_maxsize = _CONNECTIONS
        self._configuration = configuration
        self.user_agent = user_agent
        self.logs_warnings = True
        self._impersonation: list[tuple[str, str]] = []
        self._http: urllib3.PoolManager = kubernetes.client.rest.RESTClientObject(
            configuration
        ).pool_manager

    @classmethod
    def connect(
        cls, kubeconfig: Path | None, user_agent: str = "dragoman", context: str | None = None
    ) -> Self:
        """Create a client, but send no request. Raises InvalidValue for unusable credentials."""
        configuration = credentials.configuration(kubeconfig, context)
        try:
            return cls(configuration, user_agent)
        except Exception as error:  # e.g. for an invalid certificate
            raise credentials.unusable(kubeconfig, error) from error

    def impersonate(self, user: str | None, groups: Sequence[str]) -> None:
        """Send further requests as another user, like ``kubectl --as`` and ``--as-group``."""
        if groups and not user:
            raise InvalidValue("--as-group needs --as with the name of a user")
        named = [("User", user), *(("Group", group) for group in groups)] if user else []
        # Headers are sent as Latin-1, and the API server reads them as UTF-8.
        self._impersonation = [(f"Impersonate-{k}", v.encode().decode("latin-1")) for k, v in named]

    @property
    def url(self) -> str:
        host: str = self._configuration.host
        return host

    def tls(self) -> ssl.SSLContext:
        c = self._configuration
        context = ssl.create_default_context(cafile=c.ssl_ca_cert)
        if c.cert_file:
            context.load_cert_chain(c.cert_file, c.key_file)
        if not c.verify_ssl:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context

    def authorization(self) -> str | None:
        """Returns the value of the HTTP header ``Authorization``, or None if there is no token."""
        try:
            token: str | None = self._configuration.get_api_key_with_prefix(
                "BearerToken", "authorization"
            )
        except Exception as error:  # the package may raise anything
            raise ApiUnauthorized(f"cannot read credentials: {error}") from error
        return token

    def request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: Mapping[str, Any] | None = None,
        *,
        content: str = _JSON,
        accept: str = _JSON,
    ) -> JSON:
        what = f"{method} {path}"
        with self.open(
            method, path, query, body, content=content, accept=accept, silence=_ANSWER
        ) as response:
            whole = _content(what, response)
        for warning in response.headers.getlist("Warning") if self.logs_warnings else ():
            _log.warning("API server warning", path=path, warning=warning)
        return json_object(what, whole)

    def text(self, path: str) -> bytes:
        """Returns a document that is not JSON, such as ``/metrics``."""
        with self.open("GET", path, accept="text/plain", silence=_ANSWER) as response:
            return _content(f"GET {path}", response)

    def minor_version(self) -> int:
        found = self.request("GET", "/version")
        digits = "".join(c for c in str(found.get("minor")) if c.isascii() and c.isdigit())
        if not digits:
            raise ApiUnavailable(
                f"GET /version: the answer has no minor version: {str(found)[:80]}"
            )
        return int(digits)

    def pages(
        self, path: str, query: Mapping[str, str] | None = None, accept: str = _JSON
    ) -> Iterator[JSON]:
        """Yields the pages of a list. Raises ApiExpired if the ``continue`` token expires."""
        asked = {**(query or {}), "limit": str(_PAGE)}
        while True:
            page = self.request("GET", path, asked, accept=accept)
            yield page
            token = (page.get("metadata") or {}).get("continue")
            if not token:
                return
            asked = {**asked, "continue": token}

    def open(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: Mapping[str, Any] | None = None,
        *,
        content: str = _JSON,
        accept: str = _JSON,
        silence: float,
    ) -> urllib3.BaseHTTPResponse:
        """Send a request, and return the response without reading its body.

        Reading the body times out if the server sends nothing for ``silence`` seconds.
        """
        headers = urllib3.HTTPHeaderDict(self._impersonation)
        headers.update({"Accept": accept, "User-Agent": self.user_agent})
        if body is not None:
            headers["Content-Type"] = content
        if token := self.authorization():
            headers["Authorization"] = token
        what = f"{method} {path}"
        try:
            response = self._http.request(
                method,
                self.url + path + ("?" + urlencode(query) if query else ""),
                body=None if body is None else json.dumps(body).encode(),
                headers=headers,
                preload_content=False,
                retries=False,
                timeout=urllib3.Timeout(connect=_CONNECT, read=silence),
            )
        except _NOT_CONNECTED as error:
            raise ApiUnreachable(f"{what}: no answer: {error}") from error
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise ApiUnavailable(f"{what}: no answer: {error}") from error
        if response.status >= 300:
            with response:
                raise _error(what, response)
        return response


def _content(what: str, response: urllib3.BaseHTTPResponse) -> bytes:
    """Returns the response body. Raises ApiUnavailable if reading takes more than 20 seconds."""
    until = time.monotonic() + _ANSWER
    parts = []
    try:
        for part in response.stream(2**16):
            parts.append(part)
            if time.monotonic() > until:
                raise ApiUnavailable(f"{what}: no complete answer within {_ANSWER:g} s")
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise ApiUnavailable(f"{what}: connection lost: {error}") from error
    return b"".join(parts)


def json_object(what: str, content: bytes) -> JSON:
    """Parse a JSON object. Raises ApiUnavailable for anything else, e.g. a proxy's error page."""
    try:
        data = json.loads(content)
    except ValueError as error:
        raise ApiUnavailable(f"{what}: the answer is not JSON: {content[:40]!r}") from error
    if not isinstance(data, dict):
        raise ApiUnavailable(f"{what}: the answer is not an object: {content[:40]!r}")
    return data


def _error(what: str, response: urllib3.BaseHTTPResponse) -> ApiError:
    answer: JSON = {}
    with contextlib.suppress(urllib3.exceptions.HTTPError, OSError, ApiUnavailable):
        answer = json_object("", response.read(2**20))
    retry_after = response.headers.get("Retry-After", "")
    return api_error(what, response.status, answer, response.reason, retry_after)
