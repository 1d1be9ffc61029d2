"""The HTTP client of the simulated fabric manager, which attaches devices to nodes.

It stands for a vendor's library, which the profile and the attacher ``fabric`` use.
"""

from __future__ import annotations

import http.client
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote, urlsplit

JSON = dict[str, Any]

_ANSWER_MAX: Final = 2**24


class Unreachable(Exception):
    """The fabric manager did not answer, but may have processed the request."""


class RequestError(Exception):
    """The fabric manager rejected the request. ``reason`` is one word, such as ``Busy``."""

    def __init__(self, status: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason


@dataclass(frozen=True, slots=True)
class Attachment:
    """The attachment of a device to a node.

    ``state`` is ``attaching``, ``attached`` or ``detaching``. ``link`` is ``up`` or ``down``.
    ``tag`` contains key-value pairs with which the client identifies the attachment's owner.
    ``guests`` identify its other users in the same way.
    """

    id: int
    device: str
    node: str
    tag: Mapping[str, str]
    state: str
    link: str
    guests: Sequence[Mapping[str, str]] = ()


def _address(url: str) -> tuple[str, int] | None:
    """Returns the host and the port, or None if the URL is not valid."""
    try:
        parts = urlsplit(url)
        port = parts.port or 80
    except ValueError:  # its text may show a password
        return None
    if parts.scheme != "http" or not parts.hostname or parts.path not in ("", "/"):
        return None
    if "@" in parts.query + parts.fragment:  # the host and the port are then parts of the login
        return None
    return parts.hostname, port


class Client:
    """A thread-safe client with timeouts in seconds. Raises ValueError for an invalid URL."""

    def __init__(self, url: str) -> None:
        address = _address(url)
        if address is None:
            shown = re.sub(r"(?s)^(\w+://)?.*@", r"\1***@", url)  # without a password
            raise ValueError(f"the URL {shown!r} is not valid; use http://HOST:PORT")
        self._host, self._port = address

    def devices(self, timeout: float) -> list[str]:
        return [str(name) for name in self._call("GET", "/v1/devices", timeout)["devices"]]

    def attachments(self, timeout: float, node: str = "") -> list[Attachment]:
        query = f"?node={quote(node, safe='')}" if node else ""
        found = self._call("GET", f"/v1/attachments{query}", timeout)["attachments"]
        return [Attachment(**item) for item in found]

    def attach(
        self,
        device: str,
        node: str,
        tag: Mapping[str, str],
        timeout: float,
        guests: Sequence[Mapping[str, str]] = (),
    ) -> Attachment:
        """Start to attach a device to a node. A repeated request only replaces the guests."""
        body = {"device": device, "node": node, "tag": dict(tag), "guests": list(map(dict, guests))}
        return Attachment(**self._call("POST", "/v1/attachments", timeout, body))

    def detach(self, number: int, timeout: float) -> None:
        self._call("DELETE", f"/v1/attachments/{number}", timeout)

    def add_fault(self, **fault: Any) -> None:
        """Make a later request fail. The arguments are the fields of ``POST /v1/faults``."""
        self._call("POST", "/v1/faults", 10.0, fault)

    def update_settings(self, **settings: Any) -> None:
        """Change the simulation. The arguments are the fields of ``PUT /v1/settings``."""
        self._call("PUT", "/v1/settings", 10.0, settings)

    def _call(self, method: str, path: str, timeout: float, body: JSON | None = None) -> JSON:
        connection = http.client.HTTPConnection(self._host, self._port, timeout=timeout)
        try:
            content = None if body is None else json.dumps(body)
            connection.request(method, path, content, {"Content-Type": "application/json"})
            response = connection.getresponse()
            data: JSON = json.loads(response.read(_ANSWER_MAX))
        except (OSError, http.client.HTTPException, ValueError) as error:
            where = f"{self._host}:{self._port}"
            detail = str(error) or type(error).__name__
            raise Unreachable(f"{method} {path} at {where}: no answer: {detail}") from error
        finally:
            connection.close()
        if response.status >= 300:
            raise RequestError(response.status, str(data.get("reason")), str(data.get("message")))
        return data
