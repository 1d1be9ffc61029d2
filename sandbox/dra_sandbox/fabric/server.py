"""The fabric manager's HTTP API.

::

    GET    /v1/devices                 {"devices": ["fab-0", …]}
    GET    /v1/attachments[?node=N]    {"attachments": [{id, device, node, tag, state, link}, …]}
    POST   /v1/attachments             {device, node, tag} -> 202 and the attachment
    DELETE /v1/attachments/ID          202
    POST   /v1/faults                  {operation, kind, seconds, device, count}: faults to simulate
    PUT    /v1/settings                {latency, devices, slots, linksDown, stuck}: all optional

``tag`` contains key-value pairs with which the client identifies the owner of an attachment.
The optional ``guests`` of an attachment are the tags of its other users; each POST replaces them.
Errors are ``{reason, message}``.
"""

from __future__ import annotations

import ipaddress
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from dra_fabric_client import JSON, RequestError
from dra_sandbox import owner_only
from dra_sandbox.fabric.model import FAULTS, OPERATIONS, Fabric, Fault

_BODY_MAX: Final = 2**16


class _NoResponse(Exception):
    """Makes the server close the connection without a response, to simulate a lost message."""


class Service:
    """Handles requests to the simulated fabric. Thread-safe."""

    def __init__(self, fabric: Fabric) -> None:
        self._fabric = fabric
        self._lock = threading.Lock()

    def handle(self, method: str, path: str, query: dict[str, list[str]], body: JSON) -> JSON:
        """Returns the body of the response. Raises RequestError or _NoResponse."""
        if (method, path) == ("GET", "/v1/devices"):
            return {"devices": self._fabric.device_names()}
        if (method, path) == ("GET", "/v1/attachments"):
            return self._list(query.get("node", [""])[0])
        if (method, path) == ("POST", "/v1/attachments"):
            return self._attach(body)
        if method == "DELETE" and path.startswith("/v1/attachments/"):
            return self._detach(path.rpartition("/")[2])
        if (method, path) == ("POST", "/v1/faults"):
            return self._add_faults(body)
        if (method, path) == ("PUT", "/v1/settings"):
            return self._set(body)
        raise RequestError(404, "NotFound", f"{method} {path} is not supported")

    def _list(self, node: str) -> JSON:
        with self._lock:
            now = time.monotonic()
            items = [i for i in self._fabric.attachments(now) if node in ("", i.node)]
            return {"attachments": [self._fabric.to_json(item, now) for item in items]}

    def _attach(self, body: JSON) -> JSON:
        device, node, tag = body.get("device"), body.get("node"), body.get("tag")
        if not (isinstance(device, str) and isinstance(node, str) and isinstance(tag, dict)):
            raise RequestError(
                400,
                "Invalid",
                "the fields 'device' and 'node' must be strings, and 'tag' an object",
            )
        guests = body.get("guests", [])
        if not (isinstance(guests, list) and all(isinstance(guest, dict) for guest in guests)):
            raise RequestError(400, "Invalid", "the field 'guests' must be a list of objects")
        fault = self._simulate_fault("attach", device)
        with self._lock:
            now = time.monotonic()
            twice = fault == "twice"
            item = self._fabric.attach(device, node, tag, now, twice=twice)
            item.guests = guests
            answer = self._fabric.to_json(item, now)
        if fault == "lose-answer":
            raise _NoResponse
        return answer

    def _detach(self, number: str) -> JSON:
        if not number.isdecimal():
            raise RequestError(404, "NotFound", f"attachment {number!r} does not exist")
        with self._lock:
            found = [
                i for i in self._fabric.attachments(time.monotonic()) if i.number == int(number)
            ]
        fault = self._simulate_fault("detach", found[0].device if found else "")
        with self._lock:
            self._fabric.detach(int(number), time.monotonic())
        if fault == "lose-answer":
            raise _NoResponse
        return {}

    def _simulate_fault(self, operation: str, device: str) -> str:
        with self._lock:
            fault = self._fabric.next_fault(operation, device)
        if fault is None:
            return ""
        if fault.kind == "lose":
            raise _NoResponse
        if fault.kind == "refuse":
            raise RequestError(422, "PortDown", f"the port of {device} is down")
        if fault.kind == "late":
            threading.Event().wait(fault.seconds)
        return fault.kind

    def _add_faults(self, body: JSON) -> JSON:
        fault = Fault(
            str(body.get("operation", "attach")),
            str(body.get("kind")),
            float(body.get("seconds", 0.0)),
            str(body.get("device", "")),
        )
        if fault.kind not in FAULTS or fault.operation not in OPERATIONS:
            raise RequestError(
                400, "Invalid", f"kind must be one of {FAULTS}, and operation one of {OPERATIONS}"
            )
        with self._lock:
            self._fabric.faults.extend([fault] * int(body.get("count", 1)))
        return {}

    def _set(self, body: JSON) -> JSON:
        with self._lock:
            self._fabric.latency = float(body.get("latency", self._fabric.latency))
            self._fabric.devices = int(body.get("devices", self._fabric.devices))
            self._fabric.slots = int(body.get("slots", self._fabric.slots))
            if "linksDown" in body:
                self._fabric.links_down = set(map(str, body["linksDown"]))
            if "stuck" in body:
                self._fabric.stuck = set(map(str, body["stuck"]))
        return {}


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], service: Service) -> None:
        super().__init__(address, _Handler)
        self.service = service


class _Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    timeout = 60

    def _serve(self) -> None:
        try:
            self._check_sender()
            url = urlsplit(self.path)
            query = parse_qs(url.query)
            answer = self.server.service.handle(self.command, url.path, query, self._body())
        except _NoResponse:
            self.close_connection = True
        except RequestError as error:
            self._respond(error.status, {"reason": error.reason, "message": str(error)})
        except ValueError as error:
            self._respond(400, {"reason": "Invalid", "message": str(error)})
        else:
            self._respond(200 if self.command == "GET" else 202, answer)

    def _check_sender(self) -> None:
        """Refuse web pages. Whoever listens on another address than loopback wants other users."""
        headers = {name.title(): value for name, value in self.headers.items()}
        address = self.server.socket.getsockname()
        reason = owner_only.refusal_of_web_page(headers)
        if ipaddress.ip_address(address[0]).is_loopback:
            reason = owner_only.refusal(headers, self.client_address, address)
        if reason:
            self.close_connection = True  # the body stays unread
            raise RequestError(403, "Forbidden", reason)

    def _body(self) -> JSON:
        length = int(self.headers.get("Content-Length") or 0)
        if length > _BODY_MAX:
            raise RequestError(413, "TooLarge", f"the request body has more than {_BODY_MAX} bytes")
        body = json.loads(self.rfile.read(length) or b"{}")
        if not isinstance(body, dict):
            raise RequestError(400, "Invalid", "the request body must be a JSON object")
        return body

    do_GET = do_POST = do_PUT = do_DELETE = _serve  # noqa: N815 - names of the base class

    def _respond(self, status: int, body: JSON) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - the base class's
        """Do not log requests. The base class would print each of them."""
