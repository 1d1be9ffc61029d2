"""Recognises nodes whose kubelet is too old, or whose device plugin offers the same hardware."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from dra_core.allocation.placement.nodes import allocatable_of, offered
from dra_core.schema.servers import GATES
from dra_core.wire import JSON


def kubelet_minor(node: Mapping[str, Any]) -> int | None:
    """Returns the minor version that the node's kubelet reports, such as 36, or None."""
    match = re.match(r"v?1\.([0-9]{1,4})(?![0-9])", _kubelet_version(node))
    return int(match[1]) if match else None


def newest_minor(nodes: Iterable[Mapping[str, Any]]) -> int:
    """Returns the minor version of the newest kubelet, or 0 if no node tells one.

    The control plane is at least as new, because a kubelet must not be newer than it.
    """
    return max(filter(None, map(kubelet_minor, nodes)), default=0)


def _kubelet_version(node: Mapping[str, Any]) -> str:
    """Returns "" if the field is missing, or if one that leads to it has the wrong type."""
    value: object = node
    for field in ("status", "nodeInfo", "kubeletVersion"):
        if not isinstance(value, Mapping):
            return ""
        value = value.get(field)
    return str(value or "")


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
