"""Asks a real API server whether objects are valid, to compare the answers with our validation::

    api = ApiServer(cluster)
    verdict = api.create("/apis/resource.k8s.io/v1/resourceslices", slice_)
    difference(problems, verdict)      # "" if the verdicts are equal

    api.store(old)                     # directly into etcd
    api.update(path_of(old), new)
    api.delete(old)

By default requests are dry runs, which include admission, defaults and validation, and take about
3 ms.

To test updates of objects that are no longer valid, or that have fields whose feature gate is off
(as after a downgrade), create these objects with :meth:`ApiServer.store`: it does not validate.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Self

from dra_core import wire
from dra_core.errors import InvalidObject
from dra_core.schema.servers import GATES, Server
from dra_core.validation.problems import Problem
from testcluster import versions
from testcluster.api import Api, Session
from testcluster.cluster import Cluster

JSON = dict[str, Any]

#: Plural of each kind, and whether it has a namespace.
KINDS = {
    "ResourceSlice": ("resourceslices", False),
    "DeviceClass": ("deviceclasses", False),
    "DeviceTaintRule": ("devicetaintrules", False),
    "ResourceClaim": ("resourceclaims", True),
    "ResourceClaimTemplate": ("resourceclaimtemplates", True),
}
#: The ``status`` where the server closed the connection without an answer, as it does after a
#: panic in its own rules.
PANIC = 0
#: ``make test-versions`` compares with 1.34, 1.35, 1.38. Their errors name other fields at times,
#: so only acceptance and the stored object count.
OLDER = bool(os.environ.get("DRAGOMAN_OLDER"))
VERSIONS = versions.OTHERS if OLDER else ("1.37.2", "1.36.3")
#: A UID for stored objects: an update needs one, which one does not matter.
UID = "6c1c8dd4-7f0e-4a6c-9c51-000000000001"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The server's response to a write.

    ``causes`` are the pairs (field, reason) of ``status.details.causes``, empty for other errors
    such as 400 and 409. ``stored`` is the object as the server would store it.
    """

    accepted: bool
    causes: frozenset[tuple[str, str]]
    stored: JSON | None
    status: int
    message: str = ""


def server_of(cluster: Cluster) -> Server:
    """Version and gates of a cluster, for offline validation."""
    version = versions.find(cluster.version)
    chosen = versions.gates(version, cluster.record.options.gates)
    return Server(version.minor, {g: on for g, on in chosen.items() if g in GATES[version.minor]})


def server_with_all_gates(cluster: Cluster) -> Server:
    """The server with every gate that was set, also those that are not about this API."""
    version = versions.find(cluster.version)
    return Server(version.minor, versions.gates(version, cluster.record.options.gates))


def path_of(obj: Mapping[str, Any], *, collection: bool = False) -> str:
    """The URL path of an object, from its apiVersion, kind and metadata."""
    plural, namespaced = KINDS[obj["kind"]]
    namespace = f"/namespaces/{_namespace(obj)}" if namespaced else ""
    tail = "" if collection else f"/{urllib.parse.quote(obj['metadata']['name'], safe='')}"
    return f"/apis/{obj['apiVersion']}{namespace}/{plural}{tail}"


def difference(problems: Iterable[Problem], verdict: Verdict, old: JSON | None = None) -> str:
    """Empty if ``problems`` equal the server's causes, otherwise one line per difference."""
    if verdict.status not in {200, 201, 422}:
        return f"the server answered {verdict.status}: {verdict.message}"
    ours = {(p.field, p.type.value): p.detail for p in problems}
    if OLDER and ours and not verdict.accepted:
        return ""
    missing = [f"missing {c}" for c in sorted(verdict.causes - ours.keys())]
    more = [f"too much {c}: {ours[c]}" for c in sorted(ours.keys() - verdict.causes)]
    if verdict.accepted == bool(ours):
        more.append(f"accepted by the server: {verdict.accepted}")
    if verdict.stored and (changed := round_trip_difference(verdict.stored, old)):
        more.append(changed)
    text = "\n".join([*missing, *more])
    return f"{text}\nthe server: {verdict.message}" if text else ""


def round_trip_difference(stored: JSON, old: JSON | None = None) -> str:
    """Empty if the codec reads and writes a stored object without changing it.

    ``old`` went past validation into etcd. If it lacks a required field, an update can keep that
    gap, which no cluster has. The codec may then refuse the result, too.
    """
    if old is not None and not _is_readable(stored) and not _is_readable(old):
        return ""
    version = stored["apiVersion"].partition("/")[2]
    written = _without_empty(wire.from_v1(wire.write(wire.read(stored)), version))
    return "" if written == _without_empty(stored) else f"the codec changes {stored} to {written}"


def _is_readable(obj: JSON) -> bool:
    try:
        wire.read(obj)
    except InvalidObject:
        return False
    return True


def _without_empty(data: Any) -> Any:
    """The codec omits empty values, some of which the server writes."""
    if isinstance(data, dict):
        found = {key: _without_empty(value) for key, value in data.items()}
        return {key: value for key, value in found.items() if value not in (None, "", [], {})}
    return [_without_empty(item) for item in data] if isinstance(data, list) else data


class ApiServer:
    """One connection to an API server as administrator; not thread-safe."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.server = server_of(cluster)
        self._api = Session(cluster.client)
        self._etcd = Session(Api(f"http://127.0.0.1:{cluster.record.ports['etcd']}"))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._api.close()
        self._etcd.close()

    def create(self, path: str, obj: Any, *, dry_run: bool = True) -> Verdict:
        return self.request("POST", path, obj, dry_run=dry_run)

    def update(self, path: str, obj: Any) -> Verdict:
        return self.request("PUT", path, obj)

    def request(
        self, method: str, path: str, obj: Any, *, dry_run: bool = True, strict: bool = False
    ) -> Verdict:
        """``obj`` is JSON data or bytes; ``strict`` refuses unknown and duplicate fields."""
        query: JSON = {"dryRun": "All"} if dry_run else {}
        query |= {"fieldValidation": "Strict"} if strict else {}
        try:
            status, body, _ = self._api.call(method, path, obj, **query)
        except http.client.RemoteDisconnected:
            return Verdict(False, frozenset(), None, PANIC, "closed the connection: it panicked")
        answer = body if isinstance(body, dict) else {"message": body}
        if status < 300:
            return Verdict(True, frozenset(), answer, status)
        details = answer.get("details") or {}
        causes = frozenset(
            (str(c.get("field", "")), str(c.get("reason", ""))) for c in details.get("causes") or []
        )
        return Verdict(False, causes, None, status, str(answer.get("message", answer)))

    def store(self, obj: JSON) -> JSON:
        """Write an object into etcd; returns it with uid, creationTimestamp and namespace."""
        metadata = {"uid": UID, "creationTimestamp": "2026-01-01T00:00:00Z", **obj["metadata"]}
        if KINDS[obj["kind"]][1]:
            metadata["namespace"] = _namespace(obj)
        stored = {**obj, "metadata": metadata}
        entry = {"key": _encoded(_key(obj)), "value": _encoded(json.dumps(stored))}
        self._etcd.ok("POST", "/v3/kv/put", entry)
        return stored

    def delete(self, obj: JSON) -> None:
        """Delete an object from etcd."""
        self._etcd.ok("POST", "/v3/kv/deleterange", {"key": _encoded(_key(obj))})


@contextlib.contextmanager
def nodes(cluster: Cluster, *names: str) -> Iterator[None]:
    """Nodes that support nodeAllocatableResources, which admission of 1.37 requires."""
    status = {
        "declaredFeatures": ["DRAExtraNodeAllocatableResources", "DRANodeAllocatableResources"]
    }
    for name in names:
        cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": name}, "status": status})
    try:
        yield
    finally:
        for name in names:
            cluster.api("DELETE", f"/api/v1/nodes/{name}")


def update_verdict(api: ApiServer, old: JSON, new: JSON) -> Verdict:
    """The verdict on an update from ``old``, which may be invalid, to ``new`` of the same name."""
    before = api.store(old)
    try:
        body = {**new, "metadata": {"uid": before["metadata"]["uid"], **new["metadata"]}}
        return api.update(path_of(old), body)
    finally:
        api.delete(old)


def _namespace(obj: Mapping[str, Any]) -> str:
    return str(obj["metadata"].get("namespace") or "default")


def _key(obj: Mapping[str, Any]) -> str:
    plural, namespaced = KINDS[obj["kind"]]
    namespace = f"{_namespace(obj)}/" if namespaced else ""
    return f"/registry/{plural}/{namespace}{obj['metadata']['name']}"


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
