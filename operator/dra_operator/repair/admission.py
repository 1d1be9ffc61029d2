"""Decides which cards get a repair now: replacements, then requests of people, then faults."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from dra_core import times
from dra_core.control import device_repair, repair_steps
from dra_core.control.device_repair import PENDING, DeviceRepair, Outcome, State
from dra_core.control.latches import cordon_kind
from dra_core.control.maintenance import DEVICES_MAX
from dra_core.control.repair_progress import Repair, maintenance_name
from dra_core.control.repair_states import PERMANENT, Mode, Phase, Reason, Remedy, Trigger
from dra_core.errors import counted
from dra_core.model.devices import DeviceId
from dra_operator.repair.card_state import holders
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.fleet import Fault
from dra_operator.repair.history import DAY, History
from dra_operator.repair.nodes import Nodes
from dra_operator.repair.observed import Observed
from dra_operator.repair.record_status import Report
from dra_operator.repair.restarts import Restarts
from dra_operator.repair.setup_checks import SetupChecks
from dra_operator.repair.status import Plan


class Admission:
    """Serves one step of one policy. It writes nothing. Methods raise ApiError."""

    def __init__(
        self,
        dependencies: Dependencies,
        observed: Observed,
        *,
        nodes: Nodes,
        history: History,
        restarts: Restarts,
        checks: SetupChecks,
    ) -> None:
        self._cache = dependencies.cache
        self._observed = observed
        self._fleet = observed.fleet
        self._spec = observed.spec
        self._nodes = nodes
        self._history = history
        self._restarts = restarts
        self._checks = checks
        #: Each fault may have a cordon, so these are set apart once and not for each fault.
        self._cordons = {name for name, data in observed.maintenances.items() if cordon_kind(data)}
        self._drains = {
            name: data for name, data in observed.maintenances.items() if name not in self._cordons
        }

    def admit(self, plan: Plan) -> Plan:
        for repair in plan.out:
            if repair.replaced_by and not (plan.refusal or plan.dry_run):
                plan = self._admit_replacement(plan, repair)
        started = {repair.name for repair in (*self._observed.policy.repairs, *plan.repairs)}
        for record in sorted(self._observed.records.values(), key=lambda item: item.time):
            if record.is_request and record.name not in started:
                plan = self._admit_request(plan, record)
        return plan if plan.refusal else self._admit_faults(plan)

    def _new_repair(self, device: DeviceId, fault: str, trigger: Trigger) -> Repair:
        policy = self._observed.policy
        card = self._fleet.cards(device.pool_id)[device]
        return Repair(
            name=maintenance_name(device, [policy.uid, policy.resource_version]),
            device=device,
            devices=tuple(sorted(member.device for member in self._fleet.group(device))),
            holds=self._fleet.selectors(device),
            uuid=card.uuid,
            node=card.node,
            boot_id=self._nodes.read(card.node).boot_id,
            fault=fault,
            trigger=trigger,
            phase=Phase.DRAINING,
            since=self._observed.now,
            started_at=self._observed.now,
        )

    def _why_left_alone(self, device: DeviceId, but: Repair | None = None) -> str:
        group = self._fleet.group(device)
        cards = self._fleet.cards(device.pool_id)
        with self._cache() as cache:
            found = holders(group, cards, self._drains, cache) - self._cordons
        if others := [name for name in found if not (but and but.owns(name))]:
            return f"left alone, since DeviceMaintenance {min(others)} has it"
        if len(group) > DEVICES_MAX:
            text = f"{len(group)} devices belong together, the limit is {DEVICES_MAX}"
            return f"{text}; change spec.together"
        return ""

    def _past(self, repair: Repair) -> list[DeviceRepair]:
        return self._history.of_card(device_repair.spec_of(self._observed.policy.name, repair))

    # -- replacements

    def _admit_replacement(self, plan: Plan, old: Repair) -> Plan:
        """It needs no room, since the slot is out of service already."""
        card = self._observed.card_of(old)
        if card.replacement != old.replaced_by:
            return plan
        for other in plan.out:
            if other.uuid == old.replaced_by and other.device.pool_id == old.device.pool_id:
                return plan.with_successor(old, other)
        return plan.with_successor(old, self._replacement(min(card.own), old.uuid))

    def _replacement(self, device: DeviceId, old_uuid: str) -> Repair:
        repair = self._new_repair(device, f"replaces {old_uuid}", Trigger.REPLACEMENT)
        repair = replace(repair, mode=Mode.TEST_ONLY)
        for last in self._past(repair)[-1:]:
            if last.state != State.CLOSED and last.is_condemned:
                evidence = f"it is the card of {last.name}"
                return repair_steps.escalate(repair, Remedy.REPLACEMENT, evidence, repair.since)
        return repair

    # -- requests

    def _admit_request(self, plan: Plan, record: DeviceRepair) -> Plan:
        devices = self._fleet.among([record.card])
        device = self._fleet.selected(devices, record.device)
        holder = next((r for r in plan.out if devices & self._fleet.among(r.selectors)), None)
        if device is None:
            why = "the policy does not select the card" if devices else "the card is not published"
            return plan.with_answer(record, Report(Outcome.REFUSED, why))
        if why := self._why_invalid(record) or self._why_taken(device, holder):
            return plan.with_answer(record, Report(Outcome.REFUSED, why))
        if why := plan.refusal or plan.why_held_back(needs_room=holder is None):
            plan = plan.with_details(f"{device}: DeviceRepair {record.name} waits: {why}")
            return plan.with_answer(record, Report(PENDING, why))
        # Only a request that has been marked as seen is not started again after a restore.
        if not record.state:
            return plan.with_answer(record, Report(PENDING, "accepted"))
        repair = replace(
            self._new_repair(device, record.fault, Trigger.MANUAL),
            name=record.name,
            mode=record.mode,
            from_pods=holder is not None and holder.from_pods,
            # If it fails, the verdict stands, and no reboot returns the card.
            reason=holder.reason if holder and holder.reason in PERMANENT else None,
        )
        if why := self._checks.why_futile(self._observed, self._restarts, repair):
            return plan.with_answer(record, Report(PENDING, why))
        return plan.with_successor(holder, repair) if holder else plan.with_repair(repair)

    def _why_invalid(self, record: DeviceRepair) -> str:
        if record.mode is Mode.TEST_ONLY and not self._spec.test:
            return "the policy has no spec.test"
        if not (self._spec.test or self._spec.repair or self._spec.restart_driver):
            return "the policy has no repair and no test"
        if self._spec.dry_run and not record.ignores_dry_run:
            return "the policy is a dry run; to run this repair anyway, set spec.ignoreDryRun"
        if record.name in self._observed.maintenances:
            return f"DeviceMaintenance {record.name} exists; choose another name"
        return record.mistake

    def _why_taken(self, device: DeviceId, holder: Repair | None) -> str:
        if holder and holder.phase is not Phase.FAILED:
            return f"{holder.name} is repairing the card"
        if holder and device not in self._observed.card_of(holder).own:
            return f"the card is out together with {holder.device}; start the repair of that one"
        with self._cache() as cache:
            uses = cache.uses(self._fleet.group(device))
        if uses and self._spec.dry_run:
            return f"the policy is a dry run, which evicts nobody; claim {uses[0][0]} uses the card"
        return self._why_left_alone(device, but=holder)

    # -- faults

    def _admit_faults(self, plan: Plan) -> Plan:
        # The faults of a repair that has just ended were read before it did.
        known = [r for r in (*self._observed.policy.repairs, *plan.repairs) if r.is_open]
        in_repair = self._fleet.among({item for repair in known for item in repair.selectors})
        for fault in self._observed.faults:
            if fault.has_lasted and in_repair.isdisjoint(fault.group):
                plan = self._admit_fault(plan, fault)
        return plan

    def _admit_fault(self, plan: Plan, fault: Fault) -> Plan:
        if why := self._why_left_alone(fault.device):
            return plan.with_details(f"{fault.device}: {why}")
        if why := plan.why_held_back():
            plan = replace(plan, waiting=plan.waiting + 1)
            return plan.with_details(f"{fault.device}: {why}: {fault.text}")
        if why := self._checks.known_problem(fault.device):
            return plan.with_details(f"{fault.device}: not drained: {why}")
        returned = (repair for repair in plan.repairs if not repair.is_open)
        earlier = [repair for repair in returned if self._fleet.is_card_of(repair, fault.device)]
        repair = self._repair_of(fault, earlier)
        runs_pods = not repair.give_up_message
        if runs_pods and (why := self._checks.why_futile(self._observed, self._restarts, repair)):
            return plan.with_details(f"{fault.device}: not drained: {why}")
        if plan.dry_run:
            others = len(fault.group) - 1
            more = f" with {counted(others, 'other device')}" if others else ""
            plan = replace(plan, previewed=plan.previewed + 1)
            why = repair.give_up_message or fault.text
            return plan.with_details(f"{fault.device}: would be drained{more}: {why}")
        kept = tuple(item for item in plan.repairs if item not in earlier)
        return replace(plan, repairs=kept).with_repair(repair)

    def _repair_of(self, fault: Fault, earlier: Sequence[Repair]) -> Repair:
        if fault.replaced_uuid:
            return self._replacement(fault.device, fault.replaced_uuid)
        repair = self._new_repair(fault.device, fault.text, Trigger.FAULT)
        rebooted = fault.is_before_boot(repair.boot_id)
        repair = replace(
            repair,
            failed_at=fault.since.replace(microsecond=0),
            from_pods=fault.from_pods,
            is_latched=fault.is_kept,
            revocable=not fault.is_kept,
            rebooted=rebooted,
            mode=Mode.TEST_FIRST if rebooted and self._spec.retest_after_reboot else Mode.RESET,
        )
        if verdict := self._verdict(repair, earlier):
            reason, message = verdict
            repair = replace(repair, reason=reason, give_up_message=message, revocable=False)
        for symptom in fault.symptoms:
            repair = repair_steps.escalate(repair, symptom.needs, symptom.text, repair.since)
        return repair

    def _verdict(self, repair: Repair, earlier: Sequence[Repair]) -> tuple[Reason, str] | None:
        """Returns why the card's past keeps it out. The test of a sound card is no such past."""
        for item in reversed(earlier):
            if item.trigger is Trigger.FAULT:
                when = times.text(item.since)
                return Reason.RELAPSE, f"the fault came back after the return at {when}"
        if limit := self._spec.repeated_faults:
            oldest = times.add_seconds(self._observed.now, -limit.days * DAY)
            count = 1 + sum(item.is_fault and item.time > oldest for item in self._past(repair))
            if count >= limit.count:
                days = counted(limit.days, "day")
                return Reason.REPEATED_FAULTS, f"the card has had {count} faults in {days}"
        return None
