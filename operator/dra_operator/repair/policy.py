"""Carries out one DeviceRepairPolicy: starts repairs as far as its brake allows, and reports.

The status is the only record. It is written with the resourceVersion that was read, so two
instances cannot both start a repair in the last free place.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

import structlog

from dra_core import times
from dra_core.control import maintenance, repair_pods
from dra_core.control.repair import (
    DEVICES_MAX,
    KIND,
    LABEL,
    RETURNED_MAX,
    Phase,
    Policy,
    Repair,
    Spec,
    maintenance_name,
)
from dra_core.errors import ApiError, InvalidValue, counted
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import devices_of
from dra_operator.maintenance.status import MAX_DETAILS
from dra_operator.process.interfaces import Clock, EventRecorder, OwnObject
from dra_operator.process.metrics import Metrics
from dra_operator.repair.client import RepairClient
from dra_operator.repair.fleet import Fault, Fleet
from dra_operator.repair.phases import Round, holders
from dra_service.kube.events import truncate

_log = structlog.get_logger(__name__)

#: Seconds between steps while no fault comes or goes: if repairs only wait, and if there is none.
_WAITING, _IDLE = 3.0, 60.0
#: Seconds for which a check of the templates holds.
_RECHECK: Final = 10.0
#: Seconds for which requests may fail before the status says so.
_OUTAGE: Final = 10.0
_AT_REST: Final = (Phase.RECOVERING, Phase.FAILED, Phase.RETURNED)
_EVENTS: Final = {
    Phase.DRAINING: ("Warning", "RepairDraining"),
    Phase.REPAIRING: ("Normal", "RepairRunning"),
    Phase.TESTING: ("Normal", "RepairTesting"),
    Phase.RETURNED: ("Normal", "RepairSucceeded"),
    Phase.FAILED: ("Warning", "RepairFailed"),
}


@dataclass(frozen=True, slots=True)
class Dependencies:
    client: RepairClient
    #: Locks the cache of the cluster for the duration of a ``with`` block.
    cache: Callable[[], AbstractContextManager[ClusterCache]]
    #: Returns why no device can be drained in this cluster, or "".
    obstacle: Callable[[], str]
    events: EventRecorder
    metrics: Metrics
    clock: Clock
    #: Returns whether this instance leads and its caches are synced.
    may_write: Callable[[], bool]


@dataclass(slots=True)
class Outcome:
    """The content of the status."""

    repairs: list[Repair]
    refusal: str = ""
    dry_run: bool = False
    limit: int = 0
    #: Failed devices that the brake holds back.
    waiting: int = 0
    #: Devices that an earlier policy of this name has left out of service.
    inherited: int = 0
    details: list[str] = field(default_factory=list)

    @property
    def out(self) -> list[Repair]:
        return [repair for repair in self.repairs if repair.phase is not Phase.RETURNED]


class PolicyRunner:
    """Not thread-safe."""

    def __init__(self, name: str, uid: str, dependencies: Dependencies) -> None:
        self._subject = OwnObject(KIND["kind"], name, uid)
        self._dependencies = dependencies
        self.fleet: Fleet | None = None
        self._generation = 0
        self._checked: tuple[float, str] | None = None
        #: While the faults are these, no request is needed until this time.
        self._idle: tuple[float, list[Fault]] | None = None
        self._failing_since: float | None = None
        self.outcome = Outcome([])

    def wake(self) -> None:
        """Read the policy at the next step."""
        self._idle = None

    def step(self) -> bool:
        """Reconcile the policy once. Returns False if it is deleted. Raises ApiError."""
        d, subject = self._dependencies, self._subject
        if self._idle and d.clock.monotonic() < self._idle[0] and self._faults() == self._idle[1]:
            return True
        self._idle = None
        policy = d.client.read(subject.name, subject.uid)
        if policy is None:
            return False
        outcome = Outcome(list(policy.repairs), policy.mistake or d.obstacle())
        faults: list[Fault] = []
        if policy.spec and not outcome.refusal:
            try:
                fleet = self._load(policy.spec, policy.generation)
                faults = self._faults()
                self._reconcile(policy, policy.spec, fleet, faults, outcome)
                self._failing_since = None
            except InvalidValue as error:
                outcome.refusal = str(error)
            except ApiError as error:
                if self._failing_since is None:
                    self._failing_since = d.clock.monotonic()
                if d.clock.monotonic() < self._failing_since + _OUTAGE:
                    raise
                outcome.refusal = f"a request keeps failing: {error}"
        self._write(policy, outcome)
        self.outcome = outcome
        frozen = outcome.dry_run or not self.fleet
        if frozen or all(repair.phase in _AT_REST for repair in outcome.repairs):
            busy = outcome.out or outcome.refusal or faults
            self._idle = d.clock.monotonic() + (_WAITING if busy else _IDLE), faults
        return True

    def _load(self, spec: Spec, generation: int) -> Fleet:
        if self.fleet is None or generation != self._generation:
            self.fleet = self._checked = None
            fleet, drivers = Fleet(spec), {selector.driver for selector in spec.selectors}
            for item in self._dependencies.client.slices(min(drivers) if len(drivers) == 1 else ""):
                fleet.update(item["metadata"]["uid"], devices_of(item))
            self.fleet, self._generation = fleet, generation
        return self.fleet

    def _faults(self) -> list[Fault]:
        with self._dependencies.cache() as cache:
            return self.fleet.faults(cache, self._dependencies.clock.now()) if self.fleet else []

    def _reconcile(
        self, policy: Policy, spec: Spec, fleet: Fleet, faults: Sequence[Fault], outcome: Outcome
    ) -> None:
        d, now = self._dependencies, self._dependencies.clock.now().replace(microsecond=0)
        outcome.dry_run, outcome.limit = spec.dry_run, spec.limit(fleet.size())
        outcome.details += fleet.warnings()
        maintenances = d.client.maintenances() if faults or outcome.out else {}
        before = {device for repair in outcome.out for device in repair.device_ids}
        if outcome.out and not spec.dry_run:
            pods = d.client.pods(policy.name)
            step = Round(d.client, d.cache, policy.name, spec, now, maintenances, pods)
            advanced = (
                step.advance(repair) if repair in outcome.out and d.may_write() else repair
                for repair in outcome.repairs
            )
            outcome.repairs = list(filter(None, advanced))
        oldest = times.add_seconds(now, -spec.relapse_window - spec.patience)
        returned = [r for r in outcome.repairs if r.phase is Phase.RETURNED and r.since > oldest]
        outcome.repairs = outcome.out + sorted(returned, key=lambda r: r.since)[-RETURNED_MAX:]
        outcome.refusal = self._check_templates(policy.name, spec)
        own = {repair.name for repair in policy.repairs}
        for name in sorted(maintenances.keys() - own):
            if (maintenances[name]["metadata"].get("labels") or {}).get(LABEL) == policy.name:
                outcome.inherited += 1
                outcome.details.append(
                    "an earlier policy of this name left a device out, which counts towards "
                    f"maxUnavailable; to return it, run: dra uncordon --name {name}"
                )
        new = [fault for fault in faults if before.isdisjoint(fault.group)]
        if not outcome.refusal:
            self._admit(policy, self._startable(new, maintenances, outcome), now, outcome)

    def _startable(
        self, faults: Sequence[Fault], maintenances: Mapping[str, JSON], outcome: Outcome
    ) -> list[Fault]:
        """Leaves out the devices that an admin or another policy has taken out of service."""
        named, found = holders(maintenances), []
        with self._dependencies.cache() as cache:
            for fault in faults:
                taints = (item.taint for device in fault.group for item in cache.taints_of(device))
                others = [taint.value for taint in taints if taint.key == maintenance.TAINT_KEY]
                others += [named[device] for device in fault.group if device in named]
                if others:
                    text = f"left alone, since DeviceMaintenance {min(others)} has it"
                elif len(fault.group) > DEVICES_MAX:
                    text = (
                        f"{len(fault.group)} devices belong together, the limit is {DEVICES_MAX}; "
                        "change spec.together"
                    )
                else:
                    found.append(fault)
                    continue
                outcome.details.append(f"{fault.device}: {text}")
        return found

    def _admit(
        self, policy: Policy, faults: Sequence[Fault], now: datetime, outcome: Outcome
    ) -> None:
        room = max(0, outcome.limit - len(outcome.out) - outcome.inherited)
        outcome.waiting = len(faults[room:])
        for fault in faults[:room]:
            if outcome.dry_run:
                others = len(fault.group) - 1
                more = f" with {counted(others, 'other device')}" if others else ""
                outcome.details.append(f"{fault.device}: would be drained{more}: {fault.text}")
                continue
            earlier = [repair for repair in outcome.repairs if repair.device in fault.group]
            again = (
                earlier
                and f"the fault came back after the return at {times.text(earlier[-1].since)}"
            )
            repair = Repair(
                device=fault.device,
                node=fault.node,
                devices=tuple(sorted(device.device for device in fault.group)),
                fault=fault.text,
                name=maintenance_name(fault.device, [policy.uid, policy.resource_version]),
                phase=Phase.DRAINING,
                since=now,
                hopeless=again or "",
                from_pods=fault.from_pods,
            )
            outcome.repairs = [*(r for r in outcome.repairs if r not in earlier), repair]
        outcome.details += [
            f"{fault.device}: held back by maxUnavailable: {fault.text}"
            for fault in faults[room : room + MAX_DETAILS]
        ]

    def _check_templates(self, policy: str, spec: Spec) -> str:
        """No device is drained for a pod that the API server would refuse."""
        client, now = self._dependencies.client, self._dependencies.clock.monotonic()
        if self._checked is None or now >= self._checked[0] + _RECHECK:
            example = Repair(
                DeviceId._make(("driver", "pool", "device")),
                *("node", (), "", "check", Phase.TESTING, times.FIRST),
            )
            problem, name = "", spec.test.device_class if spec.test else ""
            if name and not client.has_class(name):
                problem = (
                    "no new repair starts: spec.test.deviceClassName: there is no DeviceClass "
                    f"{name!r}; see kubectl get deviceclasses"
                )
            for part, job in (("test", spec.test), ("repair", spec.repair)):
                try:
                    if job:
                        body = repair_pods.pod(
                            client.template(job.template), job, policy, example, {}
                        )
                        client.create_pod(body, dry_run=True)
                except ApiError as error:
                    if error.retryable:
                        raise
                    problem = f"no new repair starts: spec.{part}.template: {error}"
            self._checked = now, problem
        return self._checked[1]

    def _write(self, policy: Policy, outcome: Outcome) -> None:
        d = self._dependencies
        outcome.repairs = [replace(r, message=truncate(r.message)) for r in outcome.repairs]
        new = _status(policy, outcome, d.clock.now())
        if new == policy.status or not d.may_write():
            return
        d.client.write_status(policy, new)
        phases = {repair.name: repair.phase for repair in policy.repairs}
        for repair in outcome.repairs:
            if phases.pop(repair.name, None) is not repair.phase:
                self._announce(repair)
        for repair in policy.repairs:
            if phases.get(repair.name) not in (None, Phase.RETURNED):
                d.metrics.repairs_finished_total.labels(result="cancelled").inc()
                note = f"{repair.device}: DeviceMaintenance {repair.name} was deleted"
                if not repair.maintenance_uid:
                    note = f"{repair.device}: left alone, since another DeviceMaintenance has it"
                d.events.record(self._subject, "Normal", "RepairCancelled", note)
        if new["phase"] != policy.status.get("phase") and new["phase"] in ("Braking", "Refused"):
            reason = "RepairRefused" if outcome.refusal else "RepairBraking"
            d.events.record(self._subject, "Warning", reason, new["message"])

    def _announce(self, repair: Repair) -> None:
        text, phase = repair.message or repair.fault, repair.phase
        _log.info("repair changed phase", device=str(repair.device), phase=phase.value, reason=text)
        if phase in (Phase.RETURNED, Phase.FAILED):
            result = phase.value.lower()
            self._dependencies.metrics.repairs_finished_total.labels(result=result).inc()
        if phase in _EVENTS:
            note = f"{repair.device}, attempt {repair.attempt}: {text}"
            self._dependencies.events.record(self._subject, *_EVENTS[phase], note)


def _status(policy: Policy, outcome: Outcome, now: datetime) -> JSON:
    out = outcome.out
    failed = sum(repair.phase is Phase.FAILED for repair in out)
    first = next(iter(sorted(out, key=lambda repair: repair.phase is Phase.FAILED)), None)
    message = (
        f"{first.device}: {first.phase.value}: {first.message or first.fault}" if first else ""
    )
    if outcome.refusal:
        phase, message = "Refused", outcome.refusal
    elif outcome.dry_run:
        phase, message = "DryRun", next(iter(outcome.details), "no device has failed")
    elif outcome.waiting:
        phase = "Braking"
        message = (
            f"{counted(len(out) + outcome.inherited, 'device')} out of service, and "
            f"maxUnavailable allows {outcome.limit}; {outcome.waiting} more failed"
        )
    else:
        phase = "Repairing" if len(out) > failed else "Watching"
        message = message or next(iter(outcome.details), "no device has failed")
    ready = str(not outcome.refusal)
    unchanged = (c for c in policy.status.get("conditions", ()) if c["status"] == ready)
    condition = {
        "lastTransitionTime": times.text(now),
        **next(unchanged, {}),
        "type": "Ready",
        "status": ready,
        "reason": phase,
        "message": truncate(outcome.refusal),
        "observedGeneration": policy.generation,
    }
    return {
        "observedGeneration": policy.generation,
        "phase": phase,
        "message": truncate(message),
        "inRepair": len(out) - failed,
        "failed": failed,
        "waiting": outcome.waiting,
        "repairs": [repair.to_json() for repair in outcome.repairs],
        "details": [truncate(text) for text in outcome.details[:MAX_DETAILS]],
        "conditions": [condition],
    }
