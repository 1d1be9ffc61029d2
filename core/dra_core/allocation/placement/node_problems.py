"""Recognises nodes whose kubelet is too old, or whose device plugin offers the same hardware."""

from __future__ import annotations

import re

from dra_core.allocation.placement.nodes import allocatable_of, offered
from dra_core.schema.servers import GATES
from dra_core.wire import JSON


def kubelet_minor(node: JSON) -> int | None:
    """Returns the minor version that the node's kubelet reports, such as 36, or None."""
    version = ((node.get("status") or {}).get("nodeInfo") or {}).get("kubeletVersion")
    match = re.match(r"v?1\.(\d{1,4})", str(version))
    return int(match[1]) if match else None


def old_kubelet(node: JSON) -> str:
    """Returns the version of the kubelet if it does not know ``resource.k8s.io/v1``, or ""."""
    minor = kubelet_minor(node)
    if minor is not None and minor < min(GATES):
        return f"1.{minor}"
    return ""


def plugin_resources(node: JSON, driver: str) -> list[str]:
    """Returns the extended resources with which a device plugin offers the driver's hardware.

    This is guessed from the names: ``nvidia.com/gpu`` and ``nvidia.com/mig-1g.5gb`` belong to the
    driver ``gpu.nvidia.com``, and ``gpu.intel.com/i915`` to ``gpu.intel.com``.
    """
    resources = []
    for resource in allocatable_of(node):
        domain, _, name = resource.partition("/")
        if not name:
            continue
        kind = re.split(r"[.-]", name)[0]
        drivers = (domain, f"{'gpu' if kind == 'mig' else kind}.{domain}")
        if driver in drivers and offered(node, resource) > 0:
            resources.append(resource)
    return resources
