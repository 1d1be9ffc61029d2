"""``pods/log``: forwards container logs from the kubelet."""

from __future__ import annotations

import aiohttp
from aiohttp import web

from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.discovery import GroupResource
from dra_sandbox.apiserver.registry import Registry, Target

_NODES: GroupResource = ("", "nodes")


class Logs:
    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._session: aiohttp.ClientSession | None = None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def forward(self, target: Target, request: web.BaseRequest) -> web.StreamResponse:
        url = _location(self._registry, target, request.query.get("container", ""))
        if self._session is None:
            self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=None))
        return await _forward(self._session, request, url)


def _location(registry: Registry, target: Target, container: str) -> str:
    """Returns the URL of a log. All kubelets of the sandbox listen on 127.0.0.1."""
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


async def _forward(
    session: aiohttp.ClientSession, request: web.BaseRequest, url: str
) -> web.StreamResponse:
    query = {name: value for name, value in request.query.items() if name != "container"}
    try:
        async with session.get(url, params=query) as log:
            if log.status != 200:
                raise statuses.StatusError(log.status, "NotFound", (await log.text()).strip())
            response = web.StreamResponse(headers={"Content-Type": "text/plain"})
            await response.prepare(request)
            async for part in log.content.iter_any():
                await response.write(part)
            await response.write_eof()
            return response
    except aiohttp.ClientConnectorError as error:
        raise statuses.StatusError(500, "InternalError", f"kubelet unreachable: {error}") from error
