"""Keeps a sandbox that uses an existing API server away from real nodes and their pods."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core.errors import ApiNotFound, InvalidValue
from dra_core.wire import JSON
from dra_sandbox.client import AsyncApiClient
from dra_sandbox.kubelet.kubelet import OS_IMAGE


async def check_names(api: AsyncApiClient, simulated: Sequence[str]) -> None:
    """Raises InvalidValue if a real node has one of these names, which a kubelet would take."""
    for name in simulated:
        try:
            node = await api.request("GET", f"/api/v1/nodes/{name}")
        except ApiNotFound:
            continue
        if _is_real(node):
            raise InvalidValue(
                f"the real node {name} has the name of a simulated node; use an API server "
                "without real nodes, or give the simulated node another name"
            )


async def check_none(api: AsyncApiClient) -> None:
    """Raises InvalidValue if the cluster has a real node."""
    nodes = await api.request("GET", "/api/v1/nodes")
    for node in nodes["items"]:
        if _is_real(node):
            raise InvalidValue(
                f"it has the real node {node['metadata']['name']}, and the sandbox's controllers "
                "and scheduler would replace and place its pods; use an API server without real "
                "nodes, or the embedded one"
            )


def _is_real(node: JSON) -> bool:
    """Returns True unless a simulated kubelet runs the node, so also if it has no status yet."""
    node_info = node.get("status", {}).get("nodeInfo", {})
    return bool(node_info.get("osImage") != OS_IMAGE)
