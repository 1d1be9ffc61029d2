"""The resources that the API server serves, and the discovery documents that list them.

Both come from the discovery documents of real servers (``sandbox/record_discovery.py``).
"""

from __future__ import annotations

import hashlib
import json
import lzma
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

from dra_sandbox.apiserver import custom_resources, statuses
from dra_sandbox.apiserver.schema import JSON

#: Group and plural name: the key under which objects are stored, whatever their version.
GroupResource = tuple[str, str]

AGGREGATED: Final = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
#: Headers of OpenAPI documents: kubectl may cache them, since their URLs contain a hash.
CACHEABLE: Final = {"Cache-Control": "public, immutable, max-age=31536000"}

_DATA: Final = Path(__file__).parent / "data"
#: API versions that are not served, since their fields differ from those of the stored version.
_NOT_SERVED: Final = frozenset({("resource.k8s.io", "v1beta1"), ("autoscaling", "v1")})
#: Resources without stored objects.
_NO_OBJECTS: Final = frozenset({"bindings", "componentstatuses"})
#: The served subresources. Others need real containers, or no part of the sandbox uses them.
_SUBRESOURCES: Final = frozenset(
    {"binding", "eviction", "finalize", "log", "scale", "status", "token"}
)
#: Events are served in two groups, but stored in one.
_STORED_AS: Final[Mapping[GroupResource, GroupResource]] = {
    ("events.k8s.io", "events"): ("", "events")
}


@dataclass(frozen=True, slots=True)
class Subresource:
    """A subresource. Its ``kind`` may differ from the parent's: Eviction for ``pods/eviction``."""

    kind: str
    verbs: frozenset[str]


@dataclass(frozen=True, slots=True)
class Resource:
    group: str
    version: str
    plural: str
    kind: str
    namespaced: bool
    verbs: frozenset[str]
    subresources: Mapping[str, Subresource]
    #: For a custom resource: its item of ``spec.versions`` in the CustomResourceDefinition.
    custom: JSON | None = None

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def group_resource(self) -> GroupResource:
        """Group and plural name, which identify the stored objects of all API versions."""
        return _STORED_AS.get((self.group, self.plural), (self.group, self.plural))

    @property
    def gvk(self) -> tuple[str, str, str]:
        return self.group, self.version, self.kind


def _recorded(minor: int) -> JSON:
    recorded: JSON = json.loads(
        lzma.decompress((_DATA / f"discovery-{minor}.json.xz").read_bytes())
    )
    return recorded


@cache
def git_version(minor: int) -> str:
    """Returns the release that the sandbox imitates for a minor version, such as ``v1.36.3``."""
    return str(_recorded(minor)["version"]["gitVersion"])


class Catalog:
    def __init__(self, minor: int, disabled: frozenset[str] = frozenset()) -> None:
        """``disabled`` has the plural names of resources whose feature gate is off."""
        recorded = _recorded(minor)
        self.version: JSON = recorded["version"]
        self.columns: Mapping[str, list[JSON]] = recorded["columns"]
        self.core = _served(recorded["api"], disabled)
        self._built_in = _served(recorded["apis"], disabled)
        self.define(())

    def define(self, definitions: Iterable[JSON]) -> None:
        """Replace the served custom resources with those of these CustomResourceDefinitions."""
        entries: dict[str, dict[str, list[JSON]]] = {}
        custom = {}
        for definition in definitions:
            group = definition["spec"]["group"]
            for version in custom_resources.served_versions(definition):
                entry = custom_resources.discovery_entry(definition, version)
                entries.setdefault(group, {}).setdefault(version["name"], []).append(entry)
                custom[group, version["name"], entry["resource"]] = version
        added = [_aggregated(name, versions) for name, versions in entries.items()]
        self.groups: JSON = {**self._built_in, "items": [*self._built_in["items"], *added]}
        #: Changes with the OpenAPI documents, which kubectl caches by it.
        self._hash = hashlib.sha256(repr((self.version, custom)).encode()).hexdigest()
        self._resources = {
            key: replace(found, custom=custom.get(key))
            for document in (self.core, self.groups)
            for found in _resources(document)
            for key in [(found.group, found.version, found.plural)]
        }

    def find(self, group: str, version: str, plural: str) -> Resource:
        """Returns a resource of the API. Raises StatusError (404) if it is not served."""
        try:
            return self._resources[group, version, plural]
        except KeyError:
            raise statuses.unknown_path() from None

    def stored(self, resource: Resource) -> Resource:
        """Returns the resource under which the objects of ``resource`` are stored.

        This is ``resource`` itself, except that both Event APIs share one storage.
        """
        if resource.group_resource == (resource.group, resource.plural):
            return resource
        return self.find(resource.group_resource[0], "v1", resource.group_resource[1])

    def has(self, group: str, version: str, plural: str) -> bool:
        return (group, version, plural) in self._resources

    def document(self, path: str) -> JSON:
        """Returns the discovery document at the URL ``path``, or raises StatusError (404)."""
        match path.strip("/").split("/"):
            case ["api"]:
                return {"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []}
            case ["apis"]:
                groups = [_group(group) for group in self.groups["items"]]
                return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}
            case ["apis", name]:
                for group in self.groups["items"]:
                    if group["metadata"]["name"] == name:
                        return {"kind": "APIGroup", "apiVersion": "v1", **_group(group)}
            case ["api", version]:
                return _resource_list(self.core, "", version)
            case ["apis", name, version]:
                return _resource_list(self.groups, name, version)
        raise statuses.unknown_path()

    def openapi_paths(self) -> JSON:
        versions = dict.fromkeys((found.group, found.version) for found in self._resources.values())
        names = [f"apis/{group}/{v}" if group else f"api/{v}" for group, v in versions]
        urls = {
            name: {"serverRelativeURL": f"/openapi/v3/{name}?hash={self._hash}"} for name in names
        }
        return {"paths": urls}


def wants_aggregated(accept: str) -> bool:
    """Returns whether the client accepts aggregated discovery: one document with all API groups."""
    return any(
        "as=APIGroupDiscoveryList" in part and "v=v2;" in f"{part};" and "json" in part
        for part in accept.replace(" ", "").split(",")
    )


def is_document(path: str) -> bool:
    first, *rest = path.strip("/").split("/")
    return (first == "api" and len(rest) <= 1) or (first == "apis" and len(rest) <= 2)


def _aggregated(group: str, versions: Mapping[str, list[JSON]]) -> JSON:
    listed = [
        {"version": version, "resources": resources, "freshness": "Current"}
        for version, resources in versions.items()
    ]
    return {"metadata": {"name": group}, "versions": listed}


def _served(document: JSON, disabled: frozenset[str]) -> JSON:
    groups = []
    for group in document["items"]:
        name = group["metadata"].get("name", "")
        versions = [
            {**version, "resources": list(_served_resources(version, disabled))}
            for version in group["versions"]
            if (name, version["version"]) not in _NOT_SERVED
        ]
        versions = [version for version in versions if version["resources"]]
        if versions:
            groups.append({**group, "versions": versions})
    return {**document, "items": groups}


def _served_resources(version: JSON, disabled: frozenset[str]) -> Iterator[JSON]:
    for resource in version["resources"]:
        if resource["resource"] not in _NO_OBJECTS | disabled:
            found = [
                subresource
                for subresource in resource.get("subresources", ())
                if subresource["subresource"] in _SUBRESOURCES
            ]
            yield {**resource, "subresources": found}


def _resources(document: JSON) -> Iterator[Resource]:
    for group in document["items"]:
        for version in group["versions"]:
            for entry in version["resources"]:
                yield Resource(
                    group=group["metadata"].get("name", ""),
                    version=version["version"],
                    plural=entry["resource"],
                    kind=entry["responseKind"]["kind"],
                    namespaced=entry["scope"] == "Namespaced",
                    verbs=frozenset(entry["verbs"]),
                    subresources={
                        sub["subresource"]: Subresource(
                            sub["responseKind"]["kind"], frozenset(sub["verbs"])
                        )
                        for sub in entry["subresources"]
                    },
                )


def _group(group: JSON) -> JSON:
    name = group["metadata"]["name"]
    versions = [
        {"groupVersion": f"{name}/{version['version']}", "version": version["version"]}
        for version in group["versions"]
    ]
    return {"name": name, "versions": versions, "preferredVersion": versions[0]}


def _resource_list(document: JSON, name: str, version: str) -> JSON:
    for group in document["items"]:
        for found in group["versions"]:
            if (group["metadata"].get("name", ""), found["version"]) == (name, version):
                return {
                    "kind": "APIResourceList",
                    "apiVersion": "v1",
                    "groupVersion": f"{name}/{version}" if name else version,
                    "resources": [r for entry in found["resources"] for r in _entries(entry)],
                }
    raise statuses.unknown_path()


def _entries(entry: JSON) -> Iterator[JSON]:
    namespaced = entry["scope"] == "Namespaced"
    optional: JSON = {name: entry[name] for name in ("shortNames", "categories") if name in entry}
    yield {
        "name": entry["resource"],
        "singularName": entry["singularResource"],
        "namespaced": namespaced,
        "kind": entry["responseKind"]["kind"],
        "verbs": entry["verbs"],
        **optional,
    }
    for subresource in entry["subresources"]:
        kind = subresource["responseKind"]
        yield {
            "name": f"{entry['resource']}/{subresource['subresource']}",
            "singularName": "",
            "namespaced": namespaced,
            **{name: kind[name] for name in ("group", "version", "kind") if kind.get(name)},
            "verbs": subresource["verbs"],
        }
