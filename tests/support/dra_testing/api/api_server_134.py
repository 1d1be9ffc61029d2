"""A fake Kubernetes 1.34 API server with constant objects, for tests of the operator.

Kubernetes 1.34 serves DeviceTaintRules as v1alpha3. These have selectors by class and by CEL
expression, which later versions lack, and no status. The fake server allows every access review.
"""

from __future__ import annotations

import contextlib
import json
import threading
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

from dra_testing.api.discovery import Discovery
from dra_testing.api.http_stub import JsonHandler, serve
from testcluster import kubeconfig

JSON = dict[str, Any]

_GROUP: Final = "resource.k8s.io"
#: Resources by group version: their plural and kind.
_SERVED: Final = {
    "v1": {"namespaces": "Namespace", "pods": "Pod"},
    f"{_GROUP}/v1": {"resourceclaims": "ResourceClaim", "resourceslices": "ResourceSlice"},
    f"{_GROUP}/v1alpha3": {"devicetaintrules": "DeviceTaintRule"},
}
_DISCOVERY: Final = Discovery("1.34.2", _SERVED)


class ApiServer134:
    """``objects`` has JSON objects by plural name, ``posted`` the path and body of each POST."""

    def __init__(self, folder: Path, **objects: list[JSON]) -> None:
        self.posted: list[tuple[str, JSON]] = []
        self.closing = threading.Event()
        self._objects = objects
        handler = type("_Own", (_Handler,), {"server_134": self})
        self._stack = contextlib.ExitStack()
        server = self._stack.enter_context(serve(handler))
        self.kubeconfig = kubeconfig.write(folder / "kubeconfig-1.34", server.url)

    def close(self) -> None:
        self.closing.set()
        self._stack.close()

    def evicted(self) -> set[str]:
        """Names of the pods for which an eviction was requested."""
        return {path.split("/")[-2] for path, _ in self.posted if path.endswith("/eviction")}

    def events(self) -> list[tuple[str, str, str]]:
        """Reason, subject and note of each Event."""
        found = [body for path, body in self.posted if path.endswith("/events")]
        return [(e["reason"], e["regarding"]["name"], e["note"]) for e in found]

    def answer(self, path: str) -> JSON | None:
        """The response to a GET that is not a watch; None is 404."""
        if document := _DISCOVERY.answer(path):
            return document
        version, _, rest = path.removeprefix("/apis/").removeprefix("/api/").partition("/")
        if version == _GROUP:
            version, _, rest = rest.partition("/")
            version = f"{_GROUP}/{version}"
        if version not in _SERVED:
            return None
        return self._resource(version, rest)

    def _resource(self, version: str, rest: str) -> JSON | None:
        plural, _, name = rest.partition("/")
        if plural not in _SERVED[version]:
            return None
        kind = _SERVED[version][plural]
        items = self._objects.get(plural, [])
        if not name:
            metadata = {"resourceVersion": "100"}
            return {
                "kind": f"{kind}List",
                "apiVersion": version,
                "metadata": metadata,
                "items": items,
            }
        found = (item for item in items if item["metadata"]["name"] == name)
        return next(({"kind": kind, "apiVersion": version, **item} for item in found), None)


class _Handler(JsonHandler):
    server_134: ApiServer134

    def do_GET(self) -> None:  # noqa: N802
        url = urlsplit(self.path)
        if parse_qs(url.query).get("watch", [""])[0] in ("1", "true"):
            self._watch()
            return
        found = self.server_134.answer(url.path)
        self.answer(404 if found is None else 200, found or {"kind": "Status", "code": 404})

    def do_POST(self) -> None:  # noqa: N802
        body = json.loads(self.read_body())
        if body["kind"] == "SelfSubjectAccessReview":
            self.answer(201, {**body, "status": {"allowed": True}})
            return
        self.server_134.posted.append((urlsplit(self.path).path, body))
        self.answer(201, {"kind": "Status", "status": "Success", "code": 201})

    def do_PATCH(self) -> None:  # noqa: N802
        self.read_body()
        self.answer(404, {"kind": "Status", "code": 404})

    def _watch(self) -> None:
        """A watch without events."""
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.server_134.closing.wait(600)
        self.close_connection = True
