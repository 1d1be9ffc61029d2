"""Creates Kubernetes Events for the scheduler, the controllers and the kubelets."""

from __future__ import annotations

import uuid

import structlog

from dra_core.errors import ApiError
from dra_sandbox.client import JSON, AsyncApiClient, now

_log = structlog.get_logger(__name__)


async def record_event(
    api: AsyncApiClient, about: JSON, kind: str, reason: str, message: str, *, component: str
) -> None:
    """Create an Event of type ``kind``, Normal or Warning. API errors are logged, not raised."""
    metadata = about["metadata"]
    namespace = metadata.get("namespace", "default")
    time = now()
    reference = {
        "apiVersion": about["apiVersion"],
        "kind": about["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        **({"namespace": metadata["namespace"]} if "namespace" in metadata else {}),
    }
    event = {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": f"{metadata['name']}.{uuid.uuid4().hex[:16]}", "namespace": namespace},
        "involvedObject": reference,
        "type": kind,
        "reason": reason,
        "message": message[:1024],
        "source": {"component": component},
        "firstTimestamp": time,
        "lastTimestamp": time,
        "count": 1,
    }
    try:
        await api.request("POST", f"/api/v1/namespaces/{namespace}/events", event)
    except ApiError as error:
        _log.warning("failed to create event", reason=reason, error=str(error))
