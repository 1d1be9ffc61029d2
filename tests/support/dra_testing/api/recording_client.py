"""An ApiClient whose requests are kept as they would go out, and answered by the test."""

import io
import json
import re
from collections import deque
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, urlsplit

import urllib3

from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target


@dataclass
class Request:
    method: str
    path: str
    body: object = None
    query: dict = field(default_factory=dict)
    content: str = "application/json"


@dataclass(frozen=True, eq=False)
class Text:
    """Equals each text that matches the pattern, such as a time or a generated name."""

    pattern: str
    __hash__ = None

    def __eq__(self, other):
        return isinstance(other, str) and re.fullmatch(self.pattern, other) is not None


class RecordingClient(ApiClient):
    """A request for which no answer is waiting gets its own body back."""

    def __init__(self):
        super().__init__(Credentials(Target({"server": "http://127.0.0.1:1"})))
        self.requests = []
        self._answers = deque()

    @property
    def writes(self):
        return [request for request in self.requests if request.method != "GET"]

    def answer(self, body, status=200, headers=None):
        self._answers.append((body, status, headers))

    def refuse(self, status, message="refused", headers=None):
        self.answer({"kind": "Status", "code": status, "message": message}, status, headers)

    def _send(self, _what, method, url, body, *, headers, **_):
        parts = urlsplit(url)
        content = headers.get("Content-Type", "application/json")
        data = body
        if not content.endswith("protobuf"):
            data = json.loads(body if isinstance(body, bytes) else json.dumps(body))
        request = Request(method, parts.path, data, dict(parse_qsl(parts.query)), content)
        self.requests.append(request)
        answer, status, fields = self._answers.popleft() if self._answers else self.serve(request)
        stream = io.BytesIO(answer if isinstance(answer, bytes) else json.dumps(answer).encode())
        return urllib3.HTTPResponse(stream, fields, status, preload_content=False)

    def serve(self, request):
        """Returns body, status and headers for a request without a waiting answer."""
        return request.body or {}, 200, None
