"""Sends the same requests to two API servers and compares their responses."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from dra_testing.differential.api_requests import NAMES, Request, Resource
from testcluster.api import Api, Session

JSON = dict[str, Any]
#: Different values by path: that of the first server and that of the second.
Differences = dict[str, tuple[Any, Any]]

#: Fields whose values the servers choose; only their presence is compared.
_OWN: Final = {"uid", "creationTimestamp", "deletionTimestamp", "time", "timeAdded"}
_MISSING: Final = "(missing)"
#: Seconds that both servers need for a response.
_ROOM: Final = 0.15


class Server:
    """One of the two API servers. ``live`` has its current objects by name."""

    def __init__(self, api: Api) -> None:
        self.api = Session(api)
        self.live: dict[str, JSON] = {}
        self._former: dict[str, JSON] = {}

    def close(self) -> None:
        self.api.close()

    def send(self, request: Request) -> tuple[int, Any]:
        """The status and the decoded body of the response."""
        body = self._onto_live(request) if request.onto_live else request.body
        data = None if body is None else _text(request, body)
        query: dict[str, Any] = request.query
        reply = self.api.call(request.method, request.path, data, patch=request.patch, **query)
        return reply.code, reply.body

    def answer(self, request: Request) -> JSON:
        """The comparable response, with its status as ``code``."""
        code, body = self.send(request)
        return {"code": code, **self.plain(body)}

    def read(self, path: str, name: str) -> JSON:
        """The comparable stored object, which also becomes the current one in ``live``."""
        code, obj = self.send(Request("GET", f"{path}/{quote(str(name))}"))
        plain = {"code": code, **self.plain(obj)}
        if name in self.live:
            self._former[name] = self.live.pop(name)
        if code == 200:
            self.live[name] = obj
        return plain

    def events(self, path: str, version: str, selector: dict[str, str]) -> list[JSON]:
        """The events of a resource since a resourceVersion."""
        query = {"resourceVersion": version, "timeoutSeconds": "1", **selector}
        with self.api.watch(path, **query) as events:
            return list(events)

    def plain(self, value: Any) -> Any:
        """A response without values that always differ between servers."""
        if isinstance(value, list):
            return [self.plain(item) for item in value]
        if not isinstance(value, dict):
            return value
        if value.get("kind") == "Status":
            details = value.get("details") or {}
            causes = {(c.get("reason"), c.get("field")) for c in details.get("causes", ())}
            return {"code": value.get("code"), "reason": value.get("reason"),
                    "causes": sorted(causes, key=str),
                    "metadata": self.plain(value.get("metadata"))}  # fmt: skip
        if "items" in value and "metadata" in value:  # the version of a list is that of the server
            value = {**value, "metadata": {**value["metadata"], "resourceVersion": "(any)"}}
        return {key: self._plain_field(key, item) for key, item in value.items()}

    def _plain_field(self, key: str, value: Any) -> Any:
        if key in _OWN and value:
            return "(set)"
        if key == "resourceVersion":
            versions = {obj["metadata"]["resourceVersion"] for obj in self.live.values()}
            return "(unchanged)" if value in versions else "(new)"
        if key == "managedFields":
            entries = [self.plain(entry) for entry in value]
            return {
                f"{e['manager']} {e['operation']} {e.get('subresource', '')}": e for e in entries
            }
        return self.plain(value)

    def _onto_live(self, request: Request) -> JSON:
        name = request.name
        live = self.live[name]
        metadata = request.body.get("metadata", {})
        if isinstance(metadata, dict):
            metadata = {**live["metadata"], **metadata}
            if request.stale and name in self._former:
                metadata["resourceVersion"] = self._former[name]["metadata"]["resourceVersion"]
        return {**live, **request.body, "metadata": metadata}


class Pair:
    """The objects of one resource on both servers."""

    def __init__(self, real: Server, ours: Server, resource: Resource) -> None:
        self._servers = real, ours
        self._resource = resource
        self._since = ["", ""]
        self.reset()

    @property
    def live(self) -> dict[str, JSON]:
        """The current objects by name."""
        return self._servers[1].live

    def send(self, request: Request) -> Differences:
        """The differences of the responses or, if there are none, of the stored objects.

        Both servers must write in the same second, since ``managedFields`` contain times. Otherwise
        the request is ignored and all objects are deleted.
        """
        left = 1 - time.time() % 1
        if left < _ROOM:
            time.sleep(left)
        second = int(time.time())
        real, ours = [server.answer(request) for server in self._servers]
        if int(time.time()) != second:
            self.reset()
            return {}
        found = differences(real, ours)
        if request.method == "GET":
            return found
        name = request.name
        real, ours = [server.read(self._resource.path, name) for server in self._servers]
        return found or {f"stored {path}": both for path, both in differences(real, ours).items()}

    def events(self, selector: dict[str, str]) -> Differences:
        """The differences of the events since the last reset, for a watch with that selector."""
        real, ours = [
            server.plain(server.events(self._resource.path, since, selector))
            for server, since in zip(self._servers, self._since, strict=True)
        ]
        return differences(real, ours)

    def reset(self) -> None:
        """Delete all objects on both servers."""
        path = self._resource.path
        for number, server in enumerate(self._servers):
            for name in NAMES:
                unfinished = {"metadata": {"finalizers": None}}
                server.send(Request("PATCH", f"{path}/{name}", {}, unfinished, "merge"))
                server.send(Request("DELETE", f"{path}/{name}", {"gracePeriodSeconds": "0"}))
                server.live.pop(name, None)
            _, listed = server.send(Request("GET", path))
            self._since[number] = listed["metadata"]["resourceVersion"]


def _text(request: Request, body: Any) -> bytes:
    separators = None if request.spaced else (",", ":")
    return json.dumps(body, ensure_ascii=False, separators=separators, sort_keys=True).encode()


def differences(real: Any, ours: Any) -> Differences:
    """The smallest parts in which two values differ, by path."""
    return dict(_differences(real, ours, ""))


def _differences(real: Any, ours: Any, path: str) -> Iterator[tuple[str, tuple[Any, Any]]]:
    if isinstance(real, dict) and isinstance(ours, dict):
        for key in sorted(real | ours):
            inner = f"{path}.{key}" if path else key
            yield from _differences(real.get(key, _MISSING), ours.get(key, _MISSING), inner)
    elif isinstance(real, list) and isinstance(ours, list) and len(real) == len(ours):
        for index, (one, other) in enumerate(zip(real, ours, strict=True)):
            yield from _differences(one, other, f"{path}[{index}]")
    elif type(real) is not type(ours) or real != ours:
        yield path, (real, ours)


@dataclass(frozen=True)
class Allowed:
    """A known difference between the servers. The response to the last of ``requests`` shows it."""

    reason: str
    requests: tuple[Request, ...]
    #: The first minor version of Kubernetes that agrees with the sandbox, if there is one.
    until: int | None = None


_CLAIMS: Final = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
_CONFIG: Final = {"opaque": {"driver": "gpu.example.com", "parameters": {"a": 1}}}
_CLAIM: Final = {"metadata": {"name": "one"}, "spec": {"devices": {"config": [_CONFIG]}}}

_RULES: Final = "/apis/resource.k8s.io/v1/devicetaintrules"
_TIME: Final = "2026-01-02T03:04:05"
_TAINT: Final = {"key": "example.com/a", "effect": "NoSchedule", "timeAdded": f"{_TIME}Z"}
_RULE: Final = {"metadata": {"name": "one"}, "spec": {"taint": _TAINT}}


def _taint(**changes: str) -> Request:
    return Request("PATCH", f"{_RULES}/one", body={"spec": {"taint": changes}}, patch="merge")


def _allocated(time: str) -> Request:
    status = {"allocation": {"allocationTimestamp": time}}
    return Request("PATCH", f"{_CLAIMS}/one/status", body={"status": status}, patch="merge")


ALLOWED: Final = (
    Allowed(
        "Outside of resource.k8s.io the sandbox checks types and metadata, but few values. Random "
        "requests therefore have no other mistakes.",
        requests=(
            Request(
                "POST",
                "/api/v1/namespaces/default/events",
                body={"metadata": {"name": "one"}, "involvedObject": {"namespace": "other"}},
            ),
        ),
    ),
    Allowed(
        "A real server compares fractions of a second that it does not store: a new "
        "effect with the old time and such a fraction keeps that time. Here it gets a new one.",
        requests=(
            Request("POST", _RULES, body=_RULE),
            _taint(effect="NoExecute", timeAdded=f"{_TIME}.6Z"),
            _taint(timeAdded=f"{_TIME}Z"),
        ),
    ),
    Allowed(
        "For the same reason a real server rejects the time of an allocation as changed if only "
        "such a fraction was added.",
        requests=(
            Request("POST", _CLAIMS, body=_CLAIM),
            _allocated(f"{_TIME}Z"),
            _allocated(f"{_TIME}.6Z"),
        ),
    ),
    Allowed(
        "A real server compares opaque parameters byte by byte. If a client wrote them with "
        "spaces or unsorted keys, it treats a patch of labels as a change of the spec.",
        requests=(
            Request("POST", _CLAIMS, body=_CLAIM, spaced=True),
            Request(
                "PATCH", f"{_CLAIMS}/one", body={"metadata": {"labels": {"a": "b"}}}, patch="merge"
            ),
        ),
        until=38,
    ),
)
