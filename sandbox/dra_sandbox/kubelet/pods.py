"""Starts and stops the pods of one node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Final

import structlog

from dra_core.errors import ApiConflict, ApiError, ApiNotFound, DraError
from dra_core.schema import behaviours
from dra_core.wire.pods import has_ended, is_deleting
from dra_sandbox import containers
from dra_sandbox.client import (
    JSON,
    STRATEGIC_PATCH,
    AsyncApiClient,
    Informer,
    key,
    object_path,
)
from dra_sandbox.events import record_event
from dra_sandbox.kubelet import cdi, runtime, statuses
from dra_sandbox.kubelet.claims import Claims, cdi_ids
from dra_sandbox.kubelet.health import HealthCache
from dra_sandbox.kubelet.plugins import PreparedDevice
from dra_sandbox.objects import PODS

_log = structlog.get_logger(__name__)

#: Seconds between attempts to start or stop a pod.
_RETRY: Final = 0.5
_FAILED: Final = "FailedPrepareDynamicResources"

#: The text of container logs by namespace, pod and container.
Logs = dict[tuple[str, str, str], str]
#: By the name of a claim in the pod.
Devices = Mapping[str, Sequence[PreparedDevice]]
#: No command runs, so annotations say how a pod ends: with which code, after how many seconds.
_EXIT_CODE, _EXIT_AFTER = (
    "sandbox.dragoman.internal/exit-code",
    "sandbox.dragoman.internal/exit-after",
)


class Pods:
    def __init__(
        self,
        api: AsyncApiClient,
        node: str,
        claims: Claims,
        cdi_folders: Sequence[Path],
        health: HealthCache,
        *,
        folder: Path,
        minor: int,
        check_paths: bool = False,
    ) -> None:
        self._sorts_health = behaviours.KUBELET_SORTS_HEALTH.applies_to(minor)
        self._check_paths = check_paths
        self._folder = folder
        self._health = health
        self._api = api
        self._node = node
        self._claims = claims
        self._cdi = cdi_folders
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._group = asyncio.TaskGroup()
        self._informer = Informer(
            api, PODS, self._changed, {"fieldSelector": f"spec.nodeName={node}"}
        )
        self._stopping = False
        self.logs: Logs = {}

    async def run(self) -> None:
        async with self._group:
            await self._informer.run()

    def _changed(self, kind: str, pod: JSON) -> None:
        if self._stopping:
            return
        uid = pod["metadata"]["uid"]
        ending = kind == "DELETED" or is_deleting(pod)
        task = self._tasks.get(uid)
        if ending and (task is None or task.get_name() != "end"):
            if task is not None:
                task.cancel()
            self._tasks[uid] = self._group.create_task(self._end(pod, task), name="end")
        elif task is None and not has_ended(pod):
            self._tasks[uid] = self._group.create_task(self._run(pod), name="start")
        if kind == "DELETED":
            self._tasks.pop(uid, None)

    async def stop(self) -> None:
        """End all containers, and unprepare their claims. No pod starts after this."""
        self._stopping = True
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        await self._claims.unprepare_all()

    async def reboot(self) -> None:
        """End all containers, and start those of the pods that have not finished again."""
        pods = [
            (pod, task)
            for pod in self._informer.objects.values()
            if (task := self._tasks.get(pod["metadata"]["uid"])) and task.get_name() == "start"
            if not has_ended(pod)
        ]
        for _, task in pods:
            task.cancel()
        await asyncio.gather(*(task for _, task in pods), return_exceptions=True)
        self._claims.forget_devices()
        for pod, task in pods:
            await self._set_status(pod, statuses.restarting(pod))
            if self._tasks.get(uid := pod["metadata"]["uid"]) is task:  # it was not deleted
                self._tasks[uid] = self._group.create_task(self._run(pod), name="start")

    async def _run(self, pod: JSON) -> None:
        devices, status = await self._start(pod)
        if status["phase"] == "Failed":
            await self._finish(pod, status)
            return
        if ending := _ending(pod):
            await asyncio.sleep(ending[1])
            await self._finish(pod, statuses.finished(status, ending[0]))
            return
        reported = status["containerStatuses"]
        while any(devices.values()):
            changed = self._health.next_change()
            current = [
                item | {"allocatedResourcesStatus": found} if found else item
                for item, spec in zip(
                    status["containerStatuses"], pod["spec"]["containers"], strict=True
                )
                for found in [self._health_of(spec, devices)]
            ]
            if current != reported:
                await self._set_status(pod, {"containerStatuses": current})
                reported = current
            await changed.wait()

    async def _finish(self, pod: JSON, status: JSON) -> None:
        """Report that the containers have exited. The phase follows after the unprepare."""
        await self._set_status(pod, {k: v for k, v in status.items() if k != "phase"})
        await self._unprepare(pod)
        await self._set_status(pod, {"phase": status["phase"]})

    def _health_of(self, container: JSON, devices: Devices) -> list[JSON]:
        found: list[JSON] = []
        for claim in (container.get("resources") or {}).get("claims") or []:
            name, request = claim["name"], claim.get("request")
            resources = {
                resource: {"resourceID": resource, **self._health.of(*device.id)}
                for device in reversed(devices.get(name, ()))
                if not (request and device.requests) or request in device.requests
                for resource in [next(iter(device.cdi_ids), "/".join(device.id))]
            }
            if resources:
                called = f"claim:{name}/{request}" if request else f"claim:{name}"
                found.append({"name": called, "resources": [*reversed(resources.values())]})
        if self._sorts_health:
            found.sort(key=itemgetter("name"))
            for status in found:
                status["resources"].sort(key=itemgetter("resourceID"))
        return found

    async def _set_status(self, pod: JSON, status: JSON) -> None:
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
        while True:
            try:
                with contextlib.suppress(ApiNotFound, ApiConflict):  # deleted or replaced
                    await self._informer.patch(pod, patch, STRATEGIC_PATCH)
            except ApiError as error:
                _log.warning("failed to update pod", pod=pod["metadata"]["name"], error=str(error))
                await asyncio.sleep(_RETRY)
            else:
                return

    async def _start(self, pod: JSON) -> tuple[Devices, JSON]:
        """Returns the devices of the pod, and its status."""
        reported = ""
        known: Mapping[str, runtime.Refusal] = {}
        while True:
            pod = self._informer.objects.get(key(pod), pod)
            try:
                devices = await self._claims.prepare(pod)
                edits = {
                    container["name"]: cdi.edits(
                        self._cdi, cdi_ids(pod, container, devices), strict=self._check_paths
                    )
                    for container in _containers(pod)
                }
                if refused := self._refusals(pod, edits):
                    status = statuses.refused(pod, self._node, refused)
                    if refused != known:
                        known = refused
                        await self._report(pod, refused, status)
                    if status["phase"] == "Failed":
                        return devices, status
                    await asyncio.sleep(_RETRY)
                    continue
                containers.write(self._folder, pod["metadata"]["uid"], edits)
                for name, changes in edits.items():
                    self.logs[*key(pod), name] = _log_text(cdi.describe(changes))
                same = {"metadata": {"uid": pod["metadata"]["uid"]}}
                status = statuses.running(pod, self._node)
                await self._informer.patch(pod, same | {"status": status}, STRATEGIC_PATCH)
            except ApiNotFound as error:
                problem = str(error)
            except DraError as error:
                problem = f"Failed to prepare dynamic resources: {error}"
            else:
                return devices, status
            if problem != reported:
                reported = problem
                await record_event(self._api, pod, "Warning", _FAILED, problem, component="kubelet")
            await asyncio.sleep(_RETRY)

    def _refusals(
        self, pod: JSON, edits: Mapping[str, containers.Edits]
    ) -> dict[str, runtime.Refusal]:
        """Returns the containers that do not start. Without ``check_paths`` it only notes them."""
        found = {name: why for name, item in edits.items() if (why := runtime.refusal(item))}
        if self._check_paths:
            return found
        for name, why in found.items():
            text = f"a node would not start container {name} of pod {'/'.join(key(pod))}"
            containers.note_refusal(self._folder, f"{text}: {why.message}")
        return {}

    async def _report(
        self, pod: JSON, refused: Mapping[str, runtime.Refusal], status: JSON
    ) -> None:
        for why in refused.values():
            text = f"Error: {why.message}"
            await record_event(self._api, pod, "Warning", "Failed", text, component="kubelet")
        if status["phase"] != "Failed":  # that one follows when the claims are unprepared
            await self._set_status(pod, status)

    async def _end(self, pod: JSON, starting: asyncio.Task[None] | None) -> None:
        """Wait for the pod's startup task to end, then unprepare its claims and delete the pod."""
        if starting is not None:
            await asyncio.wait({starting})
        await self._unprepare(pod)
        for container in _containers(pod):
            self.logs.pop((*key(pod), container["name"]), None)
        containers.remove(self._folder, pod["metadata"]["uid"])
        await self._set_final_phase(pod)
        await self._delete(pod)

    async def _set_final_phase(self, pod: JSON) -> None:
        """Finish a deleted pod that a finalizer keeps, so that its claims can be deallocated."""
        current = self._informer.objects.get(key(pod))
        if current is None or current["metadata"]["uid"] != pod["metadata"]["uid"]:
            return
        if current["metadata"].get("finalizers") and not has_ended(current):
            await self._set_status(current, statuses.killed(current))

    async def _unprepare(self, pod: JSON) -> None:
        metadata = pod["metadata"]
        while True:
            try:
                await self._claims.unprepare(pod)
                break
            except DraError as error:
                _log.warning("failed to unprepare claims", pod=metadata["name"], error=str(error))
                await asyncio.sleep(_RETRY)

    async def _delete(self, pod: JSON) -> None:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        while True:
            try:
                with contextlib.suppress(ApiNotFound, ApiConflict):  # deleted or replaced
                    await self._api.request("DELETE", object_path(PODS, pod), options)
            except ApiError as error:
                _log.warning("failed to delete pod", pod=pod["metadata"]["name"], error=str(error))
                await asyncio.sleep(_RETRY)
            else:
                return


def _containers(pod: JSON) -> list[JSON]:
    return [*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())]


def _log_text(lines: list[str]) -> str:
    text = "\n".join(lines) or "(none)"
    return f"Simulated container: its command does not run. CDI devices would add:\n{text}\n"


def _ending(pod: JSON) -> tuple[int, int] | None:
    annotations = pod["metadata"].get("annotations") or {}
    try:
        return int(annotations[_EXIT_CODE]), int(annotations.get(_EXIT_AFTER, 0))
    except (KeyError, ValueError):
        return None
