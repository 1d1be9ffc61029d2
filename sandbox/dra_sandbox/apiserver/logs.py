"""Handles requests for container logs (``pods/log``) by forwarding them to the kubelet."""

from __future__ import annotations

import aiohttp
from aiohttp import web

from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.discovery import GroupResource
from dra_sandbox.apiserver.registry import Registry, Target

_NODES: GroupResource = ("", "nodes")
_UNLIMITED = aiohttp.ClientTimeout(total=None)


def _location(registry: Registry, target: Target, container: str) -> str:
    """Returns the URL of a container's log at its kubelet, which listens on 127.0.0.1."""
    pod = registry.get(target).decode()
    names = [found["name"] for found in pod["spec"]["containers"]]
    others = [found["name"] for found in pod["spec"].get("initContainers") or ()]
    if not container and len(names) > 1:
        choices = " ".join(names)
        raise statuses.bad_request(
            f"a container name must be specified for pod {target.name}, choose one of: [{choices}]"
        )
    container = container or names[0]
    if container not in [*names, *others]:
        raise statuses.bad_request(f"container {container} is not valid for pod {target.name}")
    node = registry.store.get(_NODES, ("", pod["spec"].get("nodeName") or ""))
    status = node.decode().get("status", {}) if node is not None else {}
    port = status.get("daemonEndpoints", {}).get("kubeletEndpoint", {}).get("Port")
    if not port or pod["status"].get("phase") == "Pending":
        raise statuses.bad_request(
            f'container "{container}" in pod "{target.name}" is waiting to start: ContainerCreating'
        )
    return f"http://127.0.0.1:{port}/containerLogs/{target.namespace}/{target.name}/{container}"


async def forward(
    registry: Registry, target: Target, request: web.BaseRequest
) -> web.StreamResponse:
    url = _location(registry, target, request.query.get("container", ""))
    query = {name: value for name, value in request.query.items() if name != "container"}
    try:
        async with aiohttp.request("GET", url, params=query, timeout=_UNLIMITED) as log:
            if log.status != 200:
                raise statuses.StatusError(log.status, "NotFound", (await log.text()).strip())
            response = web.StreamResponse(headers={"Content-Type": "text/plain"})
            await response.prepare(request)
            async for part in log.content.iter_any():
                await response.write(part)
            await response.write_eof()
            return response
    except aiohttp.ClientConnectorError as error:
        message = f"failed to connect to the kubelet of pod {target.name}: {error}"
        raise statuses.StatusError(500, "InternalError", message) from error
