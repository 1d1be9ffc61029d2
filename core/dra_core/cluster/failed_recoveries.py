"""Reads the Events with which drivers report claims that they failed to recover."""

from __future__ import annotations

import re
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.wire import JSON

#: The Event is about the Node, and names the claim in its message.
REASON: Final = "ClaimRecoveryFailed"
_UID: Final = re.compile(r"\(UID ([^)]+)\)")


def last_events(cluster: ClusterSnapshot) -> dict[str, JSON]:
    """Returns the newest such Event for each claim UID. The failure may have ended since."""
    events = [e for e in cluster.objects.get("Event", {}).values() if e.get("reason") == REASON]
    by_uid = {}
    for event in sorted(events, key=lambda event: str(event.get("eventTime"))):
        if uid := _UID.search(str(event.get("message"))):
            by_uid[uid[1]] = event
    return by_uid
