"""Discovers which resources the API server serves and which of them the operator may watch."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from dra_core.control import maintenance
from dra_core.errors import ApiNotFound
from dra_core.wire.versions import GROUP, VERSIONS
from dra_operator.process import installation
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from dra_service.kube.client import ApiClient

_KINDS: Final[Mapping[str, str]] = {
    CLAIMS: "ResourceClaim",
    SLICES: "ResourceSlice",
    RULES: "DeviceTaintRule",
}
_NAMESPACED: Final = frozenset({PODS, CLAIMS})
#: Maximum digits of a resourceVersion, a uint64.
_DIGITS: Final = 20


@dataclass(frozen=True, slots=True)
class Resource:
    """A Kubernetes resource in the API version that the operator watches."""

    group: str
    version: str
    plural: str

    def path(self, namespace: str = "") -> str:
        root = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
        scope = f"/namespaces/{namespace}" if namespace else ""
        return f"{root}{scope}/{self.plural}"


@dataclass(frozen=True, slots=True)
class ServedResources:
    """Which API resources the operator can watch. ``unwatched`` says why it cannot watch others."""

    minor: int = 0
    watched: Mapping[str, Resource] = field(default_factory=dict)
    unwatched: Mapping[str, str] = field(default_factory=dict)


class ResourceDiscovery:
    """Finds the resources to watch in ``namespaces`` (all if empty). Methods may raise ApiError.

    ``custom_plurals`` names the operator's CRDs that are wanted. ``repeat`` retries each request
    separately, so that one failure does not restart the whole discovery.
    """

    def __init__(
        self,
        api: ApiClient,
        namespaces: tuple[str, ...],
        custom_plurals: Sequence[str],
        repeat: Callable[[Callable[[], Any]], Any],
    ) -> None:
        self._repeat = repeat
        self._api = api
        self._custom_plurals = custom_plurals
        self._namespaces = namespaces

    def discover(self) -> ServedResources:
        """Find the newest version of each resource, and whether RBAC allows watching it."""
        watched: dict[str, Resource] = {}
        unwatched: dict[str, str] = {}
        served = {PODS: Resource("", "v1", PODS), **self._served()}
        # The operator's CRDs are optional. They are used only if all namespaces are watched,
        # because devices in use could otherwise look drained.
        group_version = maintenance.GROUP, maintenance.VERSION
        installed = () if self._namespaces else self._plurals(*group_version)
        served |= {
            plural: Resource(*group_version, plural)
            for plural in self._custom_plurals
            if plural in installed
        }
        for plural in dict.fromkeys((PODS, *_KINDS, *served)):
            resource = served.get(plural)
            if resource is None:
                unwatched[plural] = f"the API server does not serve {plural} of {GROUP}"
            elif denied := self._denied(resource):
                unwatched[plural] = f"the operator's service account is not allowed to {denied}"
            else:
                watched[plural] = resource
        return ServedResources(self._repeat(self._api.minor_version), watched, unwatched)

    def has_all(self, served: ServedResources) -> bool:
        """Returns whether no resource is missing that a further discovery could find."""
        if served.unwatched:
            return False
        return bool(self._namespaces) or served.watched.keys() >= set(self._custom_plurals)

    def _served(self) -> dict[str, Resource]:
        try:
            group = self._repeat(partial(self._api.request, "GET", f"/apis/{GROUP}"))
        except ApiNotFound:
            return {}
        versions = {str(item.get("version")) for item in group.get("versions") or []}
        plurals = {version: self._plurals(GROUP, version) for version in versions}
        resources = {}
        for plural, kind in _KINDS.items():
            for version in VERSIONS[kind]:
                if plural in plurals.get(version, ()):
                    resources[plural] = Resource(GROUP, version, plural)
                    break
        return resources

    def _plurals(self, group: str, version: str) -> set[str]:
        try:
            listed = self._repeat(partial(self._api.request, "GET", f"/apis/{group}/{version}"))
        except ApiNotFound:
            return set()
        return {str(item.get("name")) for item in listed.get("resources") or []}

    def _denied(self, resource: Resource) -> str:
        """Returns the first permission that the operator lacks to watch the resource, or ""."""
        for namespace in self.scopes(resource):
            for verb in ("list", "watch"):
                if not self._is_allowed(resource, verb, namespace):
                    where = f" in namespace {namespace}" if namespace else ""
                    return f"{verb} {resource.plural}{where}"
        return ""

    def _is_allowed(self, resource: Resource, verb: str, namespace: str) -> bool:
        attributes = {"group": resource.group, "resource": resource.plural, "namespace": namespace}
        return bool(
            self._repeat(partial(installation.is_allowed, self._api, verb=verb, **attributes))
        )

    def scopes(self, resource: Resource) -> tuple[str, ...]:
        """Returns the namespaces that have a watch each; "" is the whole cluster."""
        return (self._namespaces or ("",)) if resource.plural in _NAMESPACED else ("",)


def resource_version(metadata: Mapping[str, Any]) -> int:
    """Returns resourceVersion as a comparable number (KEP-5504); 0 if it is missing or invalid."""
    text = str(metadata.get("resourceVersion"))
    return int(text) if text.isdecimal() and len(text) <= _DIGITS else 0
