"""Answers the common questions about the metadata and conditions of an object in JSON."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from dra_core import times
from dra_core.wire.codec import JSON


def label_of(data: Mapping[str, Any], key: str) -> str:
    return str((data["metadata"].get("labels") or {}).get(key, ""))


def annotation_of(data: Mapping[str, Any], key: str) -> str:
    return str((data["metadata"].get("annotations") or {}).get(key, ""))


def owner_name(data: Mapping[str, Any]) -> str:
    """Returns the name of the first owner, or ""."""
    owners = data["metadata"].get("ownerReferences")
    return str(owners[0]["name"]) if owners else ""


def created_at(data: Mapping[str, Any]) -> datetime:
    return times.parse(data["metadata"]["creationTimestamp"])


def next_condition(
    status: Mapping[str, Any], kind: str, now: datetime, *, is_true: bool, reason: str, message: str
) -> JSON:
    """Returns a condition. It keeps its time if ``status`` has it with the same value."""
    since = times.text(now)
    for item in status.get("conditions") or ():
        if item["type"] == kind and item["status"] == str(is_true):
            since = item.get("lastTransitionTime", since)
    return {
        "type": kind,
        "status": str(is_true),
        "reason": reason,
        "message": message,
        "lastTransitionTime": since,
    }
