"""Recognises a container that cannot start because of a device plugin that was removed.

Before Kubernetes 1.38, the kubelet assumes that an extended resource belongs to a device plugin as
long as it remembers a pod that got it from that plugin, even if DRA now provides the resource.
"""

from __future__ import annotations

import re
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.wire import JSON
from dra_core.wire.pods import (
    container_states,
    containers_of,
    extended_claim_status,
    has_ended,
    node_of,
)

_MESSAGE: Final = re.compile(r"endpoint not found in cache for a registered resource: ([\w./-]+)")


def blocked_resource(pod: JSON) -> str | None:
    """Returns the extended resource whose removed device plugin blocks a container, or None."""
    messages = ((state.get("waiting") or {}).get("message") for state in container_states(pod))
    match = next(filter(None, (_MESSAGE.search(text or "") for text in messages)), None)
    return match[1] if match else None


def blocked_by_former_plugin(pod: JSON, cluster: ClusterSnapshot) -> str | None:
    """Returns cause and remedy, or None. ``cluster`` should have all pods of the pod's node."""
    resource = blocked_resource(pod)
    if resource is None:
        return None
    node = node_of(pod)
    cause = (
        f"the kubelet of {node} still takes {resource} for a resource of a removed device plugin"
    )
    holders = [
        "/".join(key)
        for key, other in cluster.objects.get("Pod", {}).items()
        if node_of(other) == node and _has_from_plugin(other, resource)
    ]
    if holders:
        return f"{cause}; delete the pods that got it from the plugin: {listed(holders)}"
    return (
        f"{cause}; delete the pods that got it from the plugin, in all namespaces. Then profile "
        "host makes the kubelet forget it within a minute. With other drivers, stop the workloads "
        "of all device plugins on the node, and delete kubelet_internal_checkpoint as in "
        "docs/use/device-plugins.md#a-container-does-not-start"
    )


def _has_from_plugin(pod: JSON, resource: str) -> bool:
    """Returns whether a pod that has not ended got the resource from a device plugin."""
    mappings = extended_claim_status(pod).get("requestMappings") or ()
    limits = ((item.get("resources") or {}).get("limits") or {} for item in containers_of(pod))
    return (
        not has_ended(pod)
        and any(str(item.get(resource, 0)) != "0" for item in limits)
        and all(mapping.get("resourceName") != resource for mapping in mappings)
    )
