"""Recognises nodes whose kubelet is too old, or whose device plugin offers the same hardware."""

from __future__ import annotations

import re

from dra_core.allocation.placement.nodes import allocatable_of, offered
from dra_core.schema.servers import GATES
from dra_core.wire import JSON


def kubelet_minor(node: JSON) -> int | None:
    """Returns the minor version that the node's kubelet reports, such as 36, or None."""
    match = re.match(r"v?1\.(\d{1,4})", _kubelet_version(node))
    return int(match[1]) if match else None


def _kubelet_version(node: JSON) -> str:
    return str(((node.get("status") or {}).get("nodeInfo") or {}).get("kubeletVersion"))


def deadlocking_kubelet(node: JSON) -> str:
    """Returns the version of the kubelet if an idle connection to a driver can hang it, or ""."""
    match = re.match(r"v?(1\.34\.[01])(?!\d)", _kubelet_version(node))
    return match[1] if match else ""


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
