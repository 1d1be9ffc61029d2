"""Serves objects from their encoded text, since a real API server would need the whole machine.

It answers reads and watches of the kinds that it was given, with field selectors and pages, and
without TLS or compression. All other requests go on to another API server.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, urlsplit

from gpu_cluster import KINDS
from gpu_fleet import JSON

from testcluster.api import Api

_PATH = re.compile(r"/(?:api/v1|apis/[^/]+/[^/]+)(?:/namespaces/([^/]+))?/([a-z]+)(?:/([^/]+))?")
_JSON = "application/json"
_KINDS = {plural: kind for kind, (_, plural) in KINDS.items()}
#: Seconds between two bookmarks of a watch.
_BOOKMARKS = 60


class _Stored(NamedTuple):
    #: The values that a field selector can ask for.
    fields: dict[str, str]
    text: bytes


def _encode(value: JSON) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def _stored(item: JSON) -> _Stored:
    spec = item.get("spec", {})
    fields = {
        "metadata.name": item["metadata"]["name"],
        "metadata.namespace": item["metadata"].get("namespace", ""),
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.schedulerName": spec.get("schedulerName", "default-scheduler"),
        "spec.driver": spec.get("driver", ""),
        "spec.unschedulable": "false",
        "status.phase": item.get("status", {}).get("phase", ""),
        "reason": item.get("reason", ""),
        "involvedObject.kind": item.get("involvedObject", {}).get("kind", ""),
        "involvedObject.name": item.get("involvedObject", {}).get("name", ""),
    }
    return _Stored(fields, _encode(item))


class ReplayServer(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, items: Iterable[JSON], behind: Api) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.behind = behind
        self.objects: dict[str, list[_Stored]] = defaultdict(list)
        for item in items:
            self.objects[item["kind"]].append(_stored(item))
        #: The last selection, which each further page of its list needs again.
        self.selected: tuple[tuple[str, str], list[bytes]] = (("", ""), [])
        self.pod_events: list[bytes] = []
        self.changed = threading.Condition()
        #: The method and URL of each request.
        self.requests: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
        self.objects.clear()

    def touch(self, pod: JSON) -> bytes:
        """Sends an event for the pod to all watches of pods, and returns it."""
        with self.changed:
            metadata = pod["metadata"] | {"resourceVersion": str(len(self.pod_events) + 2)}
            event = _encode({"type": "MODIFIED", "object": pod | {"metadata": metadata}}) + b"\n"
            self.pod_events.append(event)
            self.changed.notify_all()
        return event


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: ReplayServer

    def log_message(self, *_: object) -> None:
        """Disables the log of requests."""

    def handle(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def do_GET(self) -> None:
        self.server.requests.append(f"{self.command} {self.path}")
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        match = _PATH.fullmatch(url.path)
        namespace, plural, name = match.groups("") if match else ("", "", "")
        kind = _KINDS.get(plural)
        if kind not in self.server.objects:
            kind = None
        # The programs select by label only the objects that they have made themselves.
        if self.command != "GET" or kind is None or "labelSelector" in query:
            self._pass_on()
        elif "watch" in query:
            self._answer(self._events(kind, int(query.get("resourceVersion") or 1)))
        elif not name:
            selected = self._select(kind, namespace, query.get("fieldSelector", ""))
            self._answer([self._page(kind, selected, query)])
        elif selected := self._select(kind, namespace, f"metadata.name={name}"):
            self._answer(selected)
        else:
            self._pass_on()

    do_POST = do_PUT = do_PATCH = do_DELETE = do_GET  # noqa: N815 - names of http.server

    def _select(self, kind: str, namespace: str, selector: str) -> list[bytes]:
        if namespace:
            selector += f",metadata.namespace={namespace}"
        asked, texts = self.server.selected
        if asked == (kind, selector):
            return texts
        items = self.server.objects[kind]
        for field, negation, value in re.findall(r"([\w.]+)(!?)=([^,]*)", selector):
            items = [item for item in items if (item.fields[field] == value) != bool(negation)]
        texts = [item.text for item in items]
        self.server.selected = (kind, selector), texts
        return texts

    def _page(self, kind: str, selected: list[bytes], query: dict[str, str]) -> bytes:
        first = int(query.get("continue", 0))
        end = first + int(query.get("limit", len(selected)))
        metadata: JSON = {"resourceVersion": str(len(self.server.pod_events) + 1)}
        if end < len(selected):
            metadata |= {"continue": str(end), "remainingItemCount": len(selected) - end}
        items = selected[first:end]
        if "PartialObjectMetadata" in self.headers.get("Accept", ""):
            items = [_encode({"metadata": json.loads(item)["metadata"]}) for item in items]
        head = _encode({"apiVersion": KINDS[kind][0], "kind": f"{kind}List", "metadata": metadata})
        return b'%b,"items":[%b]}' % (head[:-1], b",".join(items))

    def _events(self, kind: str, version: int) -> Iterator[bytes]:
        events = self.server.pod_events if kind == "Pod" else []

        def unsent() -> list[bytes]:
            return events[version - 1 :]

        while True:
            with self.server.changed:
                new = self.server.changed.wait_for(unsent, _BOOKMARKS)
            version += len(new)
            bookmark = {"metadata": {"resourceVersion": str(version)}}
            yield from new or [_encode({"type": "BOOKMARK", "object": bookmark}) + b"\n"]

    def _pass_on(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {n: self.headers[n] for n in ("Accept", "Content-Type") if n in self.headers}
        with contextlib.closing(self.server.behind.connect(timeout=3600)) as connection:
            connection.request(self.command, self.path, body or None, headers)
            response = connection.getresponse()
            content_type = response.getheader("Content-Type", _JSON)
            self._answer(iter(response.read1, b""), response.status, content_type)

    def _answer(
        self, chunks: Iterable[bytes], status: int = 200, content_type: str = _JSON
    ) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for chunk in chunks:
            self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
        self.wfile.write(b"0\r\n\r\n")
