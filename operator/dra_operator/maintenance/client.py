"""API client for draining devices. All methods may raise ApiError."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from dra_core.control import repair
from dra_core.control.maintenance import PATH, Maintenance, Selector
from dra_core.errors import ApiConflict, ApiForbidden, ApiNotFound
from dra_core.model.usage import Pod
from dra_core.wire.pods import has_condition
from dra_operator.process.resources import (
    RULES,
    SLICES,
    SMALL_PAGES,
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

    def read(self, name: str, uid: str) -> Maintenance | None:
        """Returns the DeviceMaintenance, or None if it is deleted or being deleted."""
        try:
            data = self._api.request("GET", f"{PATH}/{name}")
        except ApiNotFound:
            return None
        gone = data["metadata"]["uid"] != uid or "deletionTimestamp" in data["metadata"]
        return None if gone else Maintenance.read(data)

    def is_paused(self, policy: str) -> bool:
        """A policy pauses its drains with ``dryRun``, a mistake, or by being deleted."""
        try:
            spec = repair.Policy.read(self._api.request("GET", f"{repair.PATH}/{policy}")).spec
        except ApiNotFound:
            return True
        except ApiForbidden:  # repairs were turned off
            return False
        return spec is None or spec.dry_run

    def write_status(self, maintenance: Maintenance, status: JSON) -> Maintenance:
        """Patch the status. Raises ApiConflict if the DeviceMaintenance changed after the read."""
        body = {"metadata": {"resourceVersion": maintenance.resource_version}, "status": status}
        path = f"{PATH}/{maintenance.name}/status"
        return Maintenance.read(self._api.request("PATCH", path, None, body, content=MERGE))

    def slices(self, selectors: Sequence[Selector]) -> Iterator[JSON]:
        drivers = {selector.driver for selector in selectors}
        driver = drivers.pop() if len(drivers) == 1 else ""
        query = {"fieldSelector": f"spec.driver={driver}"} if driver else {}
        query |= SMALL_PAGES
        return list_objects(self._api, collection(self._path, SLICES), "ResourceSlice", query)

    def named_slices(self, names: Sequence[str]) -> Iterator[JSON]:
        for name in names:
            with contextlib.suppress(ApiNotFound):
                yield self._api.request("GET", f"{collection(self._path, SLICES)}/{name}")

    def create_rule(self, rule: JSON) -> None:
        path = collection(self._path, RULES)
        with contextlib.suppress(ApiConflict):
            self._api.request("POST", path, None, {"apiVersion": api_version(path), **rule})

    def delete_rule(self, name: str) -> None:
        with contextlib.suppress(ApiNotFound):
            self._api.request("DELETE", f"{collection(self._path, RULES)}/{name}")

    def exceeded_budget(self, pods: Sequence[Pod]) -> str:
        """Returns a message if evicting all ``pods`` would violate a PodDisruptionBudget, or "".

        The Eviction API checks only one pod at a time. The pods must be in one namespace.
        """
        namespace, uids = pods[0].namespace, {pod.uid for pod in pods}
        budgets = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets"
        for budget in list_objects(self._api, budgets, "PodDisruptionBudget"):
            allowed = (budget.get("status") or {}).get("disruptionsAllowed", 0)
            selector = budget["spec"].get("selector")
            if selector is None or allowed >= len(pods):
                continue
            query = {"labelSelector": _label_selector(selector)}
            covered = list_objects(self._api, f"/api/v1/namespaces/{namespace}/pods", "Pod", query)
            needed = sum(
                pod["metadata"]["uid"] in uids and has_condition(pod, "Ready") for pod in covered
            )
            if needed > allowed:
                return (
                    f"the pods are evicted together, but PodDisruptionBudget "
                    f"{budget['metadata']['name']} allows {allowed} of {needed} evictions"
                )
        return ""


def _label_selector(selector: JSON) -> str:
    forms = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}
    terms = [f"{key}={value}" for key, value in (selector.get("matchLabels") or {}).items()]
    terms += [
        forms[term["operator"]].format(term["key"], ",".join(term.get("values") or ()))
        for term in selector.get("matchExpressions") or []
    ]
    return ",".join(terms)
