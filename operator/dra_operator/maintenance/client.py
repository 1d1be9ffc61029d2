"""API client for draining devices. All methods may raise ApiError."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from dra_core.control.maintenance import PATH, Maintenance
from dra_core.errors import ApiConflict, ApiNotFound
from dra_core.model.reduced import Pod
from dra_core.repair import repair_policy
from dra_core.wire.pods import is_deleting
from dra_operator.process.resources import (
    RULES,
    PathResolver,
    api_version,
    collection,
)
from dra_service.kube.client import JSON, MERGE, ApiClient
from dra_service.kube.snapshots import list_objects


class MaintenanceClient:
    def __init__(self, api: ApiClient, path: PathResolver) -> None:
        self._api = api
        self._path = path

    def read_maintenance(self, name: str) -> JSON:
        return self._api.request("GET", f"{PATH}/{name}")

    def read_policy(self, name: str) -> JSON:
        return self._api.request("GET", f"{repair_policy.PATH}/{name}")

    def write_status(self, maintenance: Maintenance, status: JSON) -> Maintenance:
        """Patch the status. Raises ApiConflict if the DeviceMaintenance changed after the read."""
        body = {"metadata": {"resourceVersion": maintenance.resource_version}, "status": status}
        path = f"{PATH}/{maintenance.name}/status"
        return Maintenance.read(self._api.request("PATCH", path, None, body, content=MERGE))

    def create_rule(self, rule: JSON) -> None:
        path = collection(self._path, RULES)
        with contextlib.suppress(ApiConflict):
            self._api.request("POST", path, None, {"apiVersion": api_version(path), **rule})

    def delete_rule(self, name: str) -> None:
        with contextlib.suppress(ApiNotFound):
            self._api.request("DELETE", f"{collection(self._path, RULES)}/{name}")

    def budgets(self, namespace: str) -> Iterator[JSON]:
        path = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets"
        return list_objects(self._api, path, "PodDisruptionBudget")

    def is_running(self, pod: Pod) -> bool:
        """Returns whether the pod exists and is not being deleted.

        It uses a list request, because the operator has no permission to get pods.
        """
        query = {"fieldSelector": f"metadata.name={pod.name}"}
        pods = list_objects(self._api, f"/api/v1/namespaces/{pod.namespace}/pods", "Pod", query)
        return any(item["metadata"]["uid"] == pod.uid and not is_deleting(item) for item in pods)

    def labelled_pods(self, namespace: str, label_selector: str) -> Iterator[JSON]:
        query = {"labelSelector": label_selector}
        return list_objects(self._api, f"/api/v1/namespaces/{namespace}/pods", "Pod", query)
