"""Recognises nodes whose kubelet is too old, or whose device plugin offers the same hardware."""

from __future__ import annotations

import re

from dra_core.allocation.placement.nodes import allocatable_of, offered
from dra_core.schema.servers import GATES
from dra_core.wire import JSON


def old_kubelet(node: JSON) -> str:
    """Returns the version of the kubelet if it does not know ``resource.k8s.io/v1``, or ""."""
    version = ((node.get("status") or {}).get("nodeInfo") or {}).get("kubeletVersion")
    match = re.match(r"v?(1\.(\d{1,4}))", str(version))
    if match and int(match[2]) < min(GATES):
        return match[1]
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
