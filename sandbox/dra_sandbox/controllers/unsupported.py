"""Creates Events for workloads that the sandbox does not support."""

from __future__ import annotations

from functools import partial
from typing import Final

from dra_sandbox.client import JSON, AsyncApiClient, Informers, Key, key
from dra_sandbox.events import record_event
from dra_sandbox.reconciling import Reconciler

_RESOURCES: Final = (
    "/apis/apps/v1/daemonsets",
    "/apis/apps/v1/statefulsets",
    "/apis/batch/v1/cronjobs",
    "/apis/batch/v1/jobs",
)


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
            kind, component = workload["kind"], "dragoman-sandbox"
            message = (
                f"The sandbox does not create pods for a {kind}. Use a Deployment or Pods instead."
            )
            await record_event(
                self._api, workload, "Warning", "NotSupported", message, component=component
            )
