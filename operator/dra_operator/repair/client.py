"""API client for repairs. All methods may raise ApiError."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from urllib.parse import quote

from dra_core.control import maintenance
from dra_core.control.repair import LABEL, PATH, Policy
from dra_core.errors import ApiConflict, ApiNotFound
from dra_operator.process.resources import SLICES, PathResolver, collection
from dra_service.kube.client import JSON, MERGE, ApiClient
from dra_service.kube.snapshots import CORE, RESOURCES, list_objects


class RepairClient:
    """Templates, pods and claims are those of ``namespace``, whatever a policy says."""

    def __init__(self, api: ApiClient, path: PathResolver, namespace: str) -> None:
        self._api = api
        self._path = path
        self._namespace = namespace
        self._pods = f"{CORE}/namespaces/{namespace}/pods"
        self._claims = f"{RESOURCES}/namespaces/{namespace}/resourceclaims"

    def read(self, name: str, uid: str) -> Policy | None:
        """Returns None if the policy is deleted or being deleted."""
        try:
            data = self._api.request("GET", f"{PATH}/{name}")
        except ApiNotFound:
            return None
        gone = data["metadata"]["uid"] != uid or "deletionTimestamp" in data["metadata"]
        return None if gone else Policy.read(data)

    def write_status(self, policy: Policy, status: JSON) -> None:
        """Raises ApiConflict if the policy has changed since it was read."""
        body = {"metadata": {"resourceVersion": policy.resource_version}, "status": status}
        self._api.request("PATCH", f"{PATH}/{policy.name}/status", None, body, content=MERGE)

    def slices(self, driver: str = "", node: str | None = None) -> Iterator[JSON]:
        """``node`` "" selects the slices that belong to no node."""
        terms = [f"spec.driver={driver}"] if driver else []
        if node is not None:
            terms.append(f"spec.nodeName={node}")
        query = {"fieldSelector": ",".join(terms)} if terms else {}
        return list_objects(self._api, collection(self._path, SLICES), "ResourceSlice", query)

    def maintenances(self) -> dict[str, JSON]:
        """All of them: one that has lost its label still holds its devices."""
        return self._by_name(maintenance.PATH, "DeviceMaintenance", {})

    def pods(self, policy: str) -> dict[str, JSON]:
        return self._by_name(self._pods, "Pod", {"labelSelector": f"{LABEL}={policy}"})

    def _by_name(self, path: str, kind: str, query: dict[str, str]) -> dict[str, JSON]:
        found = list_objects(self._api, path, kind, query)
        return {item["metadata"]["name"]: item for item in found}

    def create_maintenance(self, body: JSON) -> JSON:
        return self._api.request("POST", maintenance.PATH, None, body)

    def delete_maintenance(self, name: str) -> None:
        self._delete(f"{maintenance.PATH}/{name}")

    def template(self, name: str) -> JSON:
        try:
            path = f"{CORE}/namespaces/{self._namespace}/podtemplates/{name}"
            template: JSON = self._api.request("GET", path)["template"]
        except ApiNotFound as error:
            raise ApiNotFound(
                f"there is no PodTemplate {name!r} in namespace {self._namespace}; create it there"
            ) from error
        return template

    def has_class(self, name: str) -> bool:
        try:
            self._api.request("GET", f"{RESOURCES}/deviceclasses/{quote(name, safe='')}")
        except ApiNotFound:
            return False
        return True

    def create_pod(self, body: JSON, *, dry_run: bool = False) -> JSON:
        return self._api.request("POST", self._pods, {"dryRun": "All"} if dry_run else None, body)

    def delete_pod(self, name: str) -> None:
        self._delete(f"{self._pods}/{name}")

    def create_claim(self, body: JSON) -> None:
        with contextlib.suppress(ApiConflict):
            self._api.request("POST", self._claims, None, body)

    def delete_claim(self, name: str) -> bool:
        """Returns whether the claim was gone already."""
        return self._delete(f"{self._claims}/{name}")

    def _delete(self, path: str) -> bool:
        try:
            self._api.request("DELETE", path)
        except ApiNotFound:
            return True
        return False
