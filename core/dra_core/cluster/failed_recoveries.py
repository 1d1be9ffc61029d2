"""Finds claims that a driver could not prepare again. Only its Events say so."""

from __future__ import annotations

import re
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.wire import JSON

#: The Event is about the Node, and names the claim in its message.
REASON: Final = "ClaimRecoveryFailed"
_UID: Final = re.compile(r"\(UID ([^)]+)\)")


def last_events(cluster: ClusterSnapshot) -> dict[str, JSON]:
    """Returns the newest Event for each UID of a claim. An Event outlives its cause."""
    events = [e for e in cluster.objects.get("Event", {}).values() if e.get("reason") == REASON]
    found = {}
    for event in sorted(events, key=lambda event: str(event.get("eventTime"))):
        if uid := _UID.search(str(event.get("message"))):
            found[uid[1]] = event
    return found
