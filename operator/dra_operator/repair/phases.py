"""Takes one repair through its phases: drain, repair, test, wait for the driver, return.

Each call does only what the *stored* phase stands for, and can be repeated. So another instance
can continue at any moment, and nothing is done that the brake has not counted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.control import maintenance, repair_pods
from dra_core.control.repair import Job, Phase, Repair, Spec
from dra_core.errors import ApiError, InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_core.wire.pods import container_states, has_ended, is_deleting, phase_of, status_of
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import devices_of
from dra_operator.repair.client import RepairClient

#: Seconds that the kubelet gets to end a pod at its time limit. That keeps its log.
_GRACE: Final = 10
#: Keys of the taints that dragoman's drivers give to a failed device.
_DRIVER_FAULTS: Final = ("/unhealthy", "/removed")


def holders(maintenances: Mapping[str, JSON]) -> dict[DeviceId, str]:
    """Returns the devices that a DeviceMaintenance names; they may have no taint yet."""
    return {
        DeviceId._make(map(item.get, DeviceId._fields)): name
        for name, data in maintenances.items()
        if not data["spec"].get("dryRun")
        for item in data["spec"]["devices"]
    }


@dataclass(frozen=True, slots=True)
class Round:
    """What all repairs of a policy share during one step. The objects were just read."""

    client: RepairClient
    cache: Callable[[], AbstractContextManager[ClusterCache]]
    policy: str
    spec: Spec
    now: datetime
    maintenances: Mapping[str, JSON]
    pods: Mapping[str, JSON]

    def advance(self, repair: Repair) -> Repair | None:
        """Returns the repair as it is to be stored; None if it was ended by hand, or must yield."""
        found = self.maintenances.get(repair.name)
        try:
            if repair.phase is Phase.RETURNING:
                return self._return(repair)
            if found is None and repair.maintenance_uid:
                return self._cancel(repair)
            if not repair.maintenance_uid:
                if not found and holders(self.maintenances).keys() & repair.device_ids:
                    return None  # another policy has noticed the fault at the same time
                body = repair.maintenance(self.policy, self.spec)
                found = found or self.client.create_maintenance(body)
                return replace(repair, maintenance_uid=found["metadata"]["uid"])
            steps = {
                Phase.DRAINING: self._drain,
                Phase.REPAIRING: self._run,
                Phase.TESTING: self._run,
                Phase.RECOVERING: self._recover,
            }
            return steps[repair.phase](repair) if repair.phase in steps else repair
        except (ApiError, InvalidValue) as error:
            return replace(repair, message=str(error))

    def _cancel(self, repair: Repair) -> Repair | None:
        """It keeps its place until its pod has ended, so that no other repair runs beside that."""
        pod = self.pods.get(repair.pod_name)
        if pod is None or has_ended(pod):
            return None
        if not is_deleting(pod):
            self.client.delete_pod(repair.pod_name)
        return replace(repair, message=f"returned by hand; pod {repair.pod_name} is terminating")

    def _in_use(self, repair: Repair) -> str:
        """Returns what the drain waits for, or "" if the devices are tainted and unused."""
        data = self.maintenances[repair.name]
        drain = maintenance.Maintenance.read(data)
        status = drain.status
        if "deletionTimestamp" in data["metadata"]:
            return f"DeviceMaintenance {repair.name} is being deleted"
        if status.get("observedGeneration") != drain.generation:
            return "the drain begins"
        if status["phase"] != maintenance.Phase.DONE.value:
            return "; ".join([status["message"], *status.get("details", ())[:1]])
        with self.cache() as cache:  # the status may be older than a claim that tolerates the taint
            uses = cache.uses(repair.device_ids)
        return f"claim {uses[0][0]} uses the device" if uses else ""

    def _drain(self, repair: Repair) -> Repair:
        spec = self.spec
        if waiting := self._in_use(repair):
            return replace(repair, message=waiting)
        if repair.hopeless:
            return self._give_up(repair, repair.hopeless)
        if repair.from_pods and not (spec.repair or spec.test):
            return self._give_up(repair, "the policy has no repair and no test")
        return repair.enter(Phase.REPAIRING, self.now) if spec.repair else self._repaired(repair)

    def _repaired(self, repair: Repair) -> Repair:
        return repair.enter(Phase.TESTING if self.spec.test else Phase.RECOVERING, self.now)

    def _job(self, repair: Repair) -> Job | None:
        return self.spec.test if repair.phase is Phase.TESTING else self.spec.repair

    def _run(self, repair: Repair) -> Repair:
        """Start the pod of the phase."""
        job, pod = self._job(repair), self.pods.get(repair.pod_name)
        if repair.pod_uid:
            return self._await(repair, pod)
        if pod is None:
            if job is None:  # the policy was changed
                return repair.enter(Phase.DRAINING, self.now)
            if waiting := self._in_use(repair):
                return replace(repair, message=waiting)
            pod = self._start(job, repair)
        return replace(repair, pod_uid=pod["metadata"]["uid"], since=self.now, message="")

    def _await(self, repair: Repair, pod: JSON | None) -> Repair:
        """Nothing else begins until the pod has ended, or is gone."""
        job, testing = self._job(repair), repair.phase is Phase.TESTING
        seconds = pod["spec"].get("activeDeadlineSeconds", 0) if pod else job and job.timeout
        late = self.now >= times.add_seconds(repair.since, (seconds or 0) + _GRACE)
        was = f"; it was pending: {repair.pending_reason}" if late and repair.pending_reason else ""
        if pod and not has_ended(pod):
            if is_deleting(pod):
                return replace(repair, message=f"pod {repair.pod_name} is terminating{was}")
            if late:
                self.client.delete_pod(repair.pod_name)
            text = f"pod {repair.pod_name} {_describe(pod)}"
            return replace(repair, message=text, pending_reason=_pending_reason(pod))
        if testing and not self.client.delete_claim(repair.pod_name):
            return replace(repair, message=f"claim {repair.pod_name} is being deleted{was}")
        if pod is None or phase_of(pod) == "Failed":
            gone = f"did not end within {seconds} s" if late else "was deleted"
            how = _describe(pod) if pod else gone
            return self._retry(repair, f"pod {repair.pod_name} {how}{was}")
        if testing:
            return repair.enter(Phase.RECOVERING, self.now, tested=True)
        return self._repaired(repair)

    def _start(self, job: Job, repair: Repair) -> JSON:
        template, neighbours = self.client.template(job.template), self._neighbours(repair)
        if job.device_class:
            claim = repair_pods.claim(job, self.policy, repair, neighbours, self.spec.taints)
            self.client.create_claim(claim)
        own = (item.device.attributes for item in neighbours if item.id == repair.device)
        body = repair_pods.pod(template, job, self.policy, repair, next(own, {}))
        return self.client.create_pod(body)

    def _neighbours(self, repair: Repair) -> list[PublishedDevice]:
        nodes = (repair.node, "") if repair.node else (None,)
        slices = (item for node in nodes for item in self.client.slices(repair.device.driver, node))
        devices = (device for item in slices for device in devices_of(item))
        return [d for d in devices if not repair.node or d.node_selection[0] in (None, repair.node)]

    def _retry(self, repair: Repair, why: str) -> Repair:
        if repair.attempt >= self.spec.attempts:
            return self._give_up(repair, f"{why} (attempt {repair.attempt})")
        return repair.enter(Phase.DRAINING, self.now, why, attempt=repair.attempt + 1)

    def _give_up(self, repair: Repair, why: str) -> Repair:
        text = f"{why}; to return the device, run: dra uncordon --name {repair.name}"
        return repair.enter(Phase.FAILED, self.now, text)

    def _recover(self, repair: Repair) -> Repair:
        if self.spec.test and not repair.tested:  # the policy was changed
            return repair.enter(Phase.TESTING, self.now)
        with self.cache() as cache:
            published = cache.has_device(repair.device)
            taints = [t.taint for d in sorted(repair.device_ids) for t in cache.taints_of(d)]
        if not published:
            return replace(repair, message="stays out until the driver publishes the device")
        for taint in taints:
            if taint.key in self.spec.taints or taint.key.endswith(_DRIVER_FAULTS):
                return replace(repair, message=f"stays out while it has the taint {taint}")
        return repair.enter(Phase.RETURNING, self.now)

    def _return(self, repair: Repair) -> Repair:
        if repair.name in self.maintenances:
            if self.spec.test and not repair.tested:
                return repair.enter(Phase.RECOVERING, self.now)
            self.client.delete_maintenance(repair.name)
            return repair
        with self.cache() as cache:
            taints = (t.taint for device in repair.device_ids for t in cache.taints_of(device))
            if any((t.key, t.value) == (maintenance.TAINT_KEY, repair.name) for t in taints):
                return replace(repair, message="Kubernetes deletes the DeviceTaintRules")
        return repair.enter(Phase.RETURNED, self.now, "back in service", devices=())


def _describe(pod: JSON) -> str:
    status, states = status_of(pod), container_states(pod)
    if phase_of(pod) == "Failed":
        codes = (state["terminated"]["exitCode"] for state in states if "terminated" in state)
        if status.get("reason") == "DeadlineExceeded":
            return f"did not end within {pod['spec']['activeDeadlineSeconds']} s"
        return f"failed: {status.get('reason') or f'exit code {max(codes, default=1)}'}"
    if why := _pending_reason(pod):
        return f"is pending: {why}"
    return "runs" if phase_of(pod) == "Running" else "is pending"


def _pending_reason(pod: JSON) -> str:
    if phase_of(pod) == "Running":
        return ""
    waiting = (state["waiting"] for state in container_states(pod) if "waiting" in state)
    unmet = (c for c in status_of(pod).get("conditions", ()) if c["status"] == "False")
    reasons = [*(item.get("reason") for item in waiting), *(c.get("message") for c in unmet)]
    return str(next(filter(None, reasons), ""))
