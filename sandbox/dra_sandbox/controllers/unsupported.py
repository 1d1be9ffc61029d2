"""Creates Events for workloads that the sandbox does not support."""

from __future__ import annotations

from functools import partial
from typing import Final

from dra_sandbox.client import JSON, AsyncApiClient, Informers, Key, key
from dra_sandbox.events import record_event
from dra_sandbox.reconciling import Reconciler
from dra_sandbox.unsupported_workloads import WITHOUT_CONTROLLER, no_pods_warning

_RESOURCES: Final = [f"/apis/{group}/v1/{plural}" for group, plural in WITHOUT_CONTROLLER]


class Unsupported:
    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("unsupported workloads", self._reconcile)
        self.run = self._reconciler.run
        self._workloads = {
            resource: informers.get(resource, partial(self._changed, resource))
            for resource in _RESOURCES
        }

    def _changed(self, resource: str, kind: str, workload: JSON) -> None:
        if kind == "ADDED":
            self._reconciler.request((resource, key(workload)))

    async def _reconcile(self, name: tuple[str, Key]) -> None:
        workload = self._workloads[name[0]].objects.get(name[1])
        if workload is not None:
            component = "dragoman-sandbox"
            message = no_pods_warning(workload["kind"])
            await record_event(
                self._api, workload, "Warning", "NotSupported", message, component=component
            )
