"""Carries out one DeviceRepairPolicy: starts repairs as far as its brake allows, and reports.

The status is the only record. It is written with the resourceVersion that was read, so two
instances cannot both start a repair in the last free place.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

import structlog

from dra_core import times
from dra_core.control import repair_pods
from dra_core.control.maintenance import Selector
from dra_core.control.mass_faults import MassFault
from dra_core.control.repair import (
    DEVICES_MAX,
    KIND,
    LABEL,
    RETURNED_MAX,
    Policy,
    Repair,
    Spec,
    maintenance_name,
)
from dra_core.control.repair_states import Phase
from dra_core.errors import ApiError, ApiForbidden, InvalidValue, counted
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import devices_of
from dra_operator.process.interfaces import Clock, EventRecorder, OwnObject
from dra_operator.process.metrics import Metrics
from dra_operator.repair import jobs
from dra_operator.repair.client import RepairClient
from dra_operator.repair.fleet import Fault, Fleet
from dra_operator.repair.phases import Round
from dra_operator.repair.recent_faults import RecentFaults
from dra_operator.repair.standing import holders
from dra_operator.repair.status import Outcome, status
from dra_service.kube.events import truncate

_log = structlog.get_logger(__name__)

#: Seconds between steps while no fault comes or goes: if repairs only wait, and if there is none.
_WAITING, _IDLE = 3.0, 60.0
#: Seconds for which a check holds: of a node, of the templates, and of a card without a test.
_RECHECK_NODE, _RECHECK, _RECHECK_CARD = 3.0, 10.0, 60.0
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
_WARNINGS: Final = {"Braking": "RepairBraking", "Held": "RepairHeld", "Refused": "RepairRefused"}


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
        self._recent = RecentFaults()
        #: With the monotonic time of the check: whether each node exists, and why a card that is
        #: not being repaired cannot be tested.
        self._nodes: dict[str, tuple[float, bool | None]] = {}
        self._untestable: dict[DeviceId, tuple[float, str]] = {}
        self.outcome = Outcome([], MassFault())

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
        outcome = Outcome(list(policy.repairs), policy.mass_fault, policy.mistake or d.obstacle())
        faults: list[Fault] = []
        if policy.spec and not outcome.refusal:
            try:
                fleet = self._load(policy, policy.spec)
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
        if outcome.dry_run or (outcome.refusal and not outcome.has_advanced):  # no limit runs
            outcome.repairs = [replace(repair, waiting_since=None) for repair in outcome.repairs]
        self._write(policy, outcome)
        self.outcome = outcome
        frozen = outcome.dry_run or not self.fleet
        if frozen or all(r.phase in _AT_REST or r.node_deleted for r in outcome.repairs):
            busy = outcome.open or outcome.refusal or faults or outcome.mass_fault.holds
            self._idle = d.clock.monotonic() + (_WAITING if busy else _IDLE), faults
        return True

    def _load(self, policy: Policy, spec: Spec) -> Fleet:
        if self.fleet is None or policy.generation != self._generation:
            self.fleet = self._checked = None
            self._untestable.clear()
            drivers = {selector.driver for selector in spec.selectors}
            drivers |= {repair.device.driver for repair in policy.repairs}
            fleet = Fleet(spec, drivers)
            for item in self._dependencies.client.slices(min(drivers) if len(drivers) == 1 else ""):
                fleet.update(item["metadata"]["uid"], devices_of(item))
            self.fleet, self._generation = fleet, policy.generation
        return self.fleet

    def _faults(self) -> list[Fault]:
        with self._dependencies.cache() as cache:
            return self.fleet.faults(cache, self._dependencies.clock.now()) if self.fleet else []

    def _reconcile(
        self, policy: Policy, spec: Spec, fleet: Fleet, faults: Sequence[Fault], outcome: Outcome
    ) -> None:
        d, now = self._dependencies, self._dependencies.clock.now().replace(microsecond=0)
        outcome.dry_run, outcome.limit = spec.dry_run, spec.limit(fleet.sizes()[0])
        outcome.details += fleet.warnings()
        struck = self._recent.struck(faults, outcome.repairs, fleet, spec.mass_fault_percent, now)
        faulty = {f.device.driver for f in faults if f.has_lasted or outcome.mass_fault.holds}
        outcome.mass_fault = outcome.mass_fault.next(struck, faulty, policy.confirmed)
        faults = [fault for fault in faults if fault.has_lasted]
        maintenances = d.client.maintenances() if faults or outcome.open else {}
        before = {
            d for repair in outcome.open for d in repair.among(fleet.cards(repair.device[:2]))
        }
        if outcome.open and not spec.dry_run:
            objects = maintenances, d.client.pods(policy.name)
            step = Round(d.client, d.cache, policy.name, spec, fleet, now, *objects, self._has_node)
            advanced = (
                step.advance(repair)
                if repair.phase is not Phase.RETURNED and d.may_write()
                else repair
                for repair in outcome.repairs
            )
            outcome.repairs, outcome.has_advanced = list(filter(None, advanced)), True
        self._nodes = {k: v for k, v in self._nodes.items() if d.clock.monotonic() < v[0] + _IDLE}
        if any(exists is None for _, exists in self._nodes.values()):
            outcome.details.append("not allowed to get Nodes, so a deleted one is not noticed")
        oldest = times.add_seconds(now, -spec.relapse_window - spec.patience)
        returned = [r for r in outcome.repairs if r.phase is Phase.RETURNED and r.since > oldest]
        outcome.repairs = outcome.open + sorted(returned, key=lambda r: r.since)[-RETURNED_MAX:]
        outcome.refusal = self._check_templates(policy.name, spec)
        own = {repair.name for repair in policy.repairs}
        for name in sorted(maintenances.keys() - own):
            if self._is_inherited(maintenances[name], fleet):
                outcome.inherited += 1
                outcome.details.append(
                    "an earlier policy of this name left a device out, which counts towards "
                    f"maxUnavailable; to return it, run: dra uncordon --name {name}"
                )
        new = [fault for fault in faults if before.isdisjoint(fault.group)]
        if not outcome.refusal:
            startable = self._startable(new, fleet, maintenances, outcome)
            self._admit(policy, spec, fleet, startable, outcome)

    def _is_inherited(self, data: JSON, fleet: Fleet) -> bool:
        """One whose node is gone does not count. A pool is taken to be named after its node."""
        metadata, first = data["metadata"], Selector.read(data["spec"]["devices"][0])
        is_own = (metadata.get("labels") or {}).get(LABEL) == self._subject.name
        if not is_own or metadata.get("ownerReferences"):
            return False
        node = first.node or first.pool.partition("/")[0]
        return (
            bool(not node or fleet.cards((first.driver, first.pool)))
            or self._has_node(node) is not False
        )

    def _has_node(self, name: str) -> bool | None:
        now = self._dependencies.clock.monotonic()
        if name not in self._nodes or now >= self._nodes[name][0] + _RECHECK_NODE:
            try:
                self._nodes[name] = now, self._dependencies.client.has_node(name)
            except ApiForbidden:
                self._nodes[name] = now, None
        return self._nodes[name][1]

    def _startable(
        self,
        faults: Sequence[Fault],
        fleet: Fleet,
        maintenances: Mapping[str, JSON],
        outcome: Outcome,
    ) -> list[Fault]:
        """Leaves out the devices that an admin or another policy has taken out of service."""
        found = []
        with self._dependencies.cache() as cache:
            for fault in faults:
                if others := holders(
                    fault.group, fleet.cards(fault.device[:2]), maintenances, cache
                ):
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
        self, policy: Policy, spec: Spec, fleet: Fleet, faults: Sequence[Fault], outcome: Outcome
    ) -> None:
        now = self._dependencies.clock.now().replace(microsecond=0)
        room = outcome.limit - len(outcome.out) - outcome.inherited
        cause = "the mass fault" if outcome.mass_fault.holds else "maxUnavailable"
        for fault in faults:
            if room <= 0 or outcome.mass_fault.holds:
                outcome.waiting += 1
                outcome.details.append(f"{fault.device}: held back by {cause}: {fault.text}")
                continue
            earlier = [r for r in outcome.repairs if _is_relapse(fault, r, fleet)]
            repair = _new_repair(policy, fault, earlier, now)
            if why := self._why_untestable(spec, repair):
                outcome.details.append(f"{fault.device}: not drained: {why}")
                continue
            room -= 1
            if outcome.dry_run:
                others = len(fault.group) - 1
                more = f" with {counted(others, 'other device')}" if others else ""
                outcome.details.append(f"{fault.device}: would be drained{more}: {fault.text}")
            else:
                outcome.repairs = [*(r for r in outcome.repairs if r not in earlier), repair]

    def _why_untestable(self, spec: Spec, repair: Repair) -> str:
        """No pod is evicted for a repair whose test could never get the card."""
        d, now = self._dependencies, self._dependencies.clock.monotonic()
        known = {k: v for k, v in self._untestable.items() if now < v[0] + _RECHECK_CARD}
        if spec.test and spec.test.device_class and repair.device not in known:
            why = jobs.why_untestable(d.client, spec.test, repair)
            known |= {repair.device: (now, why)} if why else {}
        self._untestable = known
        return known.get(repair.device, (now, ""))[1]

    def _check_templates(self, policy: str, spec: Spec) -> str:
        """No device is drained for a pod that the API server would refuse."""
        client, now = self._dependencies.client, self._dependencies.clock.monotonic()
        if self._checked is None or now >= self._checked[0] + _RECHECK:
            example = Repair(
                DeviceId._make(("driver", "pool", "device")),
                *("node", (), "", "check", Phase.TESTING, times.FIRST),
            )
            problem, name = "", spec.test.device_class if spec.test else ""
            if name and not client.device_class(name):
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
        new = status(policy, outcome, d.clock.now())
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
                if repair.called_off:
                    note = f"{repair.device}: called off, since the fault went before any eviction"
                elif repair.node_deleted:
                    note = f"{repair.device}: node {repair.node} was deleted"
                elif not repair.maintenance_uid:
                    note = f"{repair.device}: left alone, since another DeviceMaintenance has it"
                d.events.record(self._subject, "Normal", "RepairCancelled", note)
        if new["phase"] != policy.status.get("phase") and new["phase"] in _WARNINGS:
            d.events.record(self._subject, "Warning", _WARNINGS[new["phase"]], new["message"])

    def _announce(self, repair: Repair) -> None:
        text, phase = repair.message or repair.fault, repair.phase
        _log.info("repair changed phase", device=str(repair.device), phase=phase.value, reason=text)
        if phase in (Phase.RETURNED, Phase.FAILED):
            result = phase.value.lower()
            self._dependencies.metrics.repairs_finished_total.labels(result=result).inc()
        if phase in _EVENTS:
            note = f"{repair.device}, attempt {repair.attempt}: {text}"
            self._dependencies.events.record(self._subject, *_EVENTS[phase], note)


def _is_relapse(fault: Fault, repair: Repair, fleet: Fleet) -> bool:
    """A card in the slot or with the name of a returned one has a history of its own."""
    if repair.phase is not Phase.RETURNED or repair.device[:2] != fault.device[:2]:
        return False
    if repair.uuid and fault.uuid and repair.holds:
        return repair.uuid == fault.uuid
    return not repair.among(fleet.cards(fault.device[:2])).isdisjoint(fault.group)


def _new_repair(policy: Policy, fault: Fault, earlier: Sequence[Repair], now: datetime) -> Repair:
    again = earlier and f"the fault came back after the return at {times.text(earlier[-1].since)}"
    return Repair(
        device=fault.device,
        node=fault.node,
        devices=tuple(sorted(device.device for device in fault.group)),
        fault=fault.text,
        name=maintenance_name(fault.device, [policy.uid, policy.resource_version]),
        phase=Phase.DRAINING,
        since=now,
        hopeless=again or "",
        from_pods=fault.from_pods,
        holds=fault.holds,
        uuid=fault.uuid,
        failed_at=fault.since.replace(microsecond=0),
        revocable=not again,
    )
