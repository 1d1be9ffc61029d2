"""Answers the requests with which kopf and other clients find the resources of an API server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

JSON = dict[str, Any]

_NAMESPACED = {"pods", "resourceclaims"}
_VERBS = ["create", "delete", "get", "list", "patch", "update", "watch"]


@dataclass(frozen=True)
class Discovery:
    #: Of Kubernetes, such as "1.34.2".
    version: str
    #: By group version, such as "resource.k8s.io/v1": the kind of each plural name.
    served: dict[str, dict[str, str]]

    def answer(self, path: str) -> JSON | None:
        """The response to a GET, or None if the path is not one of discovery."""
        major, minor, _ = self.version.split(".")
        groups = self._groups()
        documents = {
            "/version": {"major": major, "minor": minor, "gitVersion": f"v{self.version}"},
            "/api": {"kind": "APIVersions", "versions": ["v1"]},
            "/apis": {"kind": "APIGroupList", "groups": groups},
        }
        for group in groups:
            documents[f"/apis/{group['name']}"] = group
        for group_version in self.served:
            root = "/api" if group_version == "v1" else "/apis"
            documents[f"{root}/{group_version}"] = self._resources(group_version)
        return documents.get(path)

    def _groups(self) -> list[JSON]:
        """The first version of each group is the preferred one."""
        by_group: dict[str, list[JSON]] = {}
        for group_version in self.served:
            group, _, version = group_version.rpartition("/")
            if group:
                entry = {"groupVersion": group_version, "version": version}
                by_group.setdefault(group, []).append(entry)
        return [
            {"name": group, "versions": versions, "preferredVersion": versions[0]}
            for group, versions in by_group.items()
        ]

    def _resources(self, group_version: str) -> JSON:
        resources = [
            {
                "name": plural,
                "singularName": kind.lower(),
                "namespaced": plural in _NAMESPACED,
                "kind": kind,
                "verbs": _VERBS,
            }
            for plural, kind in self.served[group_version].items()
        ]
        return {"kind": "APIResourceList", "groupVersion": group_version, "resources": resources}
