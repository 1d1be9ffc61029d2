"""Reads the Events which report that the API server has refused to update a claim's status."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.claims import Claim
from dra_core.wire import JSON

#: The operator's Event is about the claim.
OF_OPERATOR: Final = "DeviceConditionRefused"
#: A driver's Event is about its Node, and has the UID of the claim in its message.
OF_DRIVER: Final = "DeviceStatusFailed"
REASONS: Final = (OF_OPERATOR, OF_DRIVER)


def namespaces_with_conditions(cluster: ClusterSnapshot) -> set[str]:
    """Returns the namespaces in which a claim has a device with binding conditions."""
    namespaces = set()
    for (namespace, _), claim in cluster.objects.get("ResourceClaim", {}).items():
        allocation = (claim.get("status") or {}).get("allocation") or {}
        results = (allocation.get("devices") or {}).get("results") or ()
        if any(result.get("bindingConditions") for result in results):
            namespaces.add(namespace)
    return namespaces


def last_refusal(claim: Claim, cluster: ClusterSnapshot) -> Finding | None:
    """Quotes the latest refused write of the claim's status, if there is one.

    An Event outlives its cause, so call this only while the claim waits for a condition.
    """
    return _quote_latest(claim, _events(claim, cluster))


def missing_data(claim: Claim, cluster: ClusterSnapshot) -> Finding | None:
    """Quotes the last Event of a driver that has no data in the claim's status."""
    entries = claim.status.devices if claim.status else ()
    writers = {entry.driver for entry in entries if entry.data or entry.network_data}
    events = [
        event
        for event in _events(claim, cluster)
        if event["reason"] == OF_DRIVER and event.get("reportingComponent") not in writers
    ]
    return _quote_latest(claim, events)


def _quote_latest(claim: Claim, events: Sequence[JSON]) -> Finding | None:
    if not events:
        return None
    last = max(events, key=lambda event: str(event.get("eventTime")))
    text = f"Event {last['reason']}: {last.get('message')}"
    return Finding(Code.STATUS_REFUSED, text, {"claim": claim.metadata.name})


def _events(claim: Claim, cluster: ClusterSnapshot) -> list[JSON]:
    return [e for e in cluster.objects.get("Event", {}).values() if _is_about(e, claim)]


def _is_about(event: JSON, claim: Claim) -> bool:
    uid = claim.metadata.uid
    if not uid or event.get("reason") not in REASONS:
        return False
    about = event.get("involvedObject") or {}
    return about.get("uid") == uid or uid in str(event.get("message"))
