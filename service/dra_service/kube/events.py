"""Events of ``events.k8s.io/v1``, as JSON data."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

from dra_core import times
from dra_core.errors import printable
from dra_service.kube.client import JSON, ApiClient

#: Limits of the API: bytes of ``note``, characters of ``reportingInstance`` and ``generateName``.
_NOTE, _INSTANCE, _NAME = 1024, 128, 200
#: Namespace of Events about objects without a namespace, such as Nodes.
_DEFAULT: Final = "default"


@dataclass(frozen=True, slots=True)
class EventSource:
    controller: str
    instance: str
    action: str

    def new_event(
        self, regarding: Mapping[str, str], kind: str, reason: str, note: str, *, name: str
    ) -> JSON:
        """Build an Event with the name prefix ``name``. ``kind`` is Normal or Warning."""
        namespace = regarding.get("namespace", _DEFAULT)
        return {
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"generateName": f"{name[:_NAME]}-", "namespace": namespace},
            "eventTime": micro_time(),
            "reportingController": self.controller,
            "reportingInstance": self.instance[:_INSTANCE],
            "action": self.action,
            "reason": reason,
            "type": kind,
            "note": truncate(note),
            "regarding": dict(regarding),
        }


def post_event(api: ApiClient, event: JSON) -> None:
    """Create the Event in the API server. Raises ApiError."""
    namespace = quote(event["metadata"]["namespace"], safe="")
    api.request("POST", f"/apis/events.k8s.io/v1/namespaces/{namespace}/events", None, event)


def micro_time() -> str:
    return times.micro_text(dt.datetime.now(dt.UTC))


def truncate(text: str) -> str:
    """Makes a text fit for the note of an Event or the message of a condition: 1024 bytes."""
    return printable(text, _NOTE)
