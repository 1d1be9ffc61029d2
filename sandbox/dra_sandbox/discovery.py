"""Discovers the resources of an API server."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import structlog

from dra_core.errors import ApiError
from dra_sandbox.client import JSON, AsyncApiClient

_log = structlog.get_logger(__name__)
_AGGREGATED: Final = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


@dataclass(frozen=True, slots=True)
class Resource:
    """A resource of the API. ``root`` is ``/api/v1`` or ``/apis/GROUP/VERSION``."""

    root: str
    name: str
    kind: str
    namespaced: bool
    verbs: frozenset[str]

    @property
    def path(self) -> str:
        return f"{self.root}/{self.name}"

    def path_in(self, namespace: str) -> str:
        return f"{self.root}/namespaces/{namespace}/{self.name}" if self.namespaced else self.path

    @property
    def group(self) -> str:
        return self.root.split("/")[2] if self.root.startswith("/apis/") else ""


async def wait_for_resources(api: AsyncApiClient) -> list[Resource]:
    """Returns the resources of the API server, and retries until the server answers."""
    while True:
        try:
            return await resources(api)
        except ApiError as error:
            _log.debug("failed to discover resources, will retry", error=str(error))
            await asyncio.sleep(0.5)


async def resources(api: AsyncApiClient) -> list[Resource]:
    """Returns each resource in the version that the API server prefers."""
    found: dict[tuple[str, str], Resource] = {}
    for root in ("/api", "/apis"):
        answer = await api.request("GET", root, accept=_AGGREGATED)
        for resource in _resources(root, answer):
            found.setdefault((resource.group, resource.name), resource)
    return list(found.values())


def _resources(root: str, answer: JSON) -> Iterator[Resource]:
    for group in answer["items"]:
        name = (group.get("metadata") or {}).get("name", "")
        for version in group["versions"]:
            path = f"{root}/{name}/{version['version']}".replace("//", "/")
            for item in version.get("resources") or []:
                yield Resource(
                    path,
                    item["resource"],
                    item["responseKind"]["kind"],
                    item["scope"] == "Namespaced",
                    frozenset(item["verbs"]),
                )
