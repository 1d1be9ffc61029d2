"""Recognises a container that cannot start because of a device plugin that was removed.

Before Kubernetes 1.38, the kubelet takes an extended resource for one of a device plugin for as
long as it remembers a pod that got it from one, also if DRA now provides it.
"""

from __future__ import annotations

import re
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.wire import JSON

_MESSAGE: Final = re.compile(r"endpoint not found in cache for a registered resource: ([\w./-]+)")


def blocked_resource(pod: JSON) -> str | None:
    """Returns the extended resource for which a container of the pod waits in this way."""
    status = pod.get("status") or {}
    containers = [
        *(status.get("initContainerStatuses") or ()),
        *(status.get("containerStatuses") or ()),
    ]
    waits = (((item.get("state") or {}).get("waiting") or {}).get("message") for item in containers)
    match = next(filter(None, (_MESSAGE.search(text or "") for text in waits)), None)
    return match[1] if match else None


def blocked_by_former_plugin(pod: JSON, cluster: ClusterSnapshot) -> str | None:
    """Returns cause and remedy, or None. ``cluster`` should have all pods of the pod's node."""
    resource = blocked_resource(pod)
    if resource is None:
        return None
    node = pod["spec"].get("nodeName")
    cause = (
        f"the kubelet of {node} still takes {resource} for a resource of a removed device plugin"
    )
    holders = [
        "/".join(key)
        for key, other in cluster.objects.get("Pod", {}).items()
        if other["spec"].get("nodeName") == node and _has_from_plugin(other, resource)
    ]
    if holders:
        return f"{cause}; delete the pods that got it from the plugin: {listed(holders)}"
    return (
        f"{cause}; delete the pods that got it from the plugin, in all namespaces. Then profile "
        "host makes the kubelet forget it within a minute. With other drivers, stop the kubelet, "
        "delete /var/lib/kubelet/device-plugins/kubelet_internal_checkpoint and start it"
    )


def _has_from_plugin(pod: JSON, resource: str) -> bool:
    spec, status = pod["spec"], pod.get("status") or {}
    mappings = (status.get("extendedResourceClaimStatus") or {}).get("requestMappings") or ()
    containers = [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]
    limits = ((item.get("resources") or {}).get("limits") or {} for item in containers)
    return (
        status.get("phase") not in ("Succeeded", "Failed")
        and any(str(item.get(resource, 0)) != "0" for item in limits)
        and all(mapping.get("resourceName") != resource for mapping in mappings)
    )
