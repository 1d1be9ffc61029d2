"""Finds drivers that publish no devices because of an error. Only their Events say so."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.model.devices import REMOVED_ATTRIBUTE, Device
from dra_core.model.taints import UNREGISTERED_KEY
from dra_core.wire import JSON

_ERRORS: Final = (
    "DevicesRejected",
    "InvalidPool",
    "DiscoveryFailed",
    "PoolNameConflict",
    "StorageFailed",
)
NOT_REGISTERED: Final = "NotRegistered"
#: The Events with which a driver says why it offers nothing.
REASONS: Final = (*_ERRORS, NOT_REGISTERED)
#: The Events with which it says that the API server does not store all that it publishes.
DROPPED_FIELDS: Final = ("FeatureUnavailable", "FieldsDropped")


def by_driver(cluster: ClusterSnapshot) -> dict[str, str]:
    """Returns a text that quotes the last Event. Nodes that have devices again do not count."""
    events = list(filter(_is_error, cluster.objects.get("Event", {}).values()))
    if not events:
        return {}
    offering = offering_nodes(cluster)
    notes: defaultdict[str, dict[str, object]] = defaultdict(dict)
    for event in sorted(events, key=lambda event: str(event.get("eventTime")), reverse=True):
        about, driver = event.get("involvedObject") or {}, str(event.get("reportingComponent"))
        node = str(about.get("name")) if about.get("kind") == "Node" else ""
        is_gone = node and cluster.knows_nodes and not cluster.find("Node", "default", node)
        if (driver, node) not in offering and not is_gone:
            notes[driver].setdefault(node, f"Event {event['reason']}: {event.get('message')}")
    return {
        driver: f"offers no devices on {listed(sorted(filter(None, of_node))) or 'any node'}; "
        f"{next(iter(of_node.values()))}"
        for driver, of_node in notes.items()
    }


def _is_error(event: JSON) -> bool:
    # Other controllers use such reasons, too, for objects of their own kinds.
    group = str((event.get("involvedObject") or {}).get("apiVersion")).rpartition("/")[0]
    is_built_in = "." not in group or group.endswith(".k8s.io")
    reason = event.get("reason")
    return reason == "DevicesRejected" or (reason in _ERRORS and is_built_in)


def offering_nodes(cluster: ClusterSnapshot) -> set[tuple[str, str]]:
    """Returns each driver with each node on which it has devices, and with "" for any node."""
    return {
        (published.id.driver, node)
        for pool in cluster.devices.pools()
        for published in pool.devices
        if not _is_removed(published.device, published.id.driver)
        for node in ("", published.node_selection[0] or pool.id[1])
    }


def _is_removed(device: Device, driver: str) -> bool:
    """Whether it is published only because a claim still has it."""
    keys = [taint.key for taint in device.taints]
    if UNREGISTERED_KEY in keys:
        return True
    return REMOVED_ATTRIBUTE in device.attributes or f"{driver}/removed" in keys
