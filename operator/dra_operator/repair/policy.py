"""Carries out one DeviceRepairPolicy: observe, decide, act, store.

A step first decides from the store, the operator's cache of watched objects. If that would change a
repair, a cordon or the policy's status, it reads from the API server and decides again. Only the
second decision is carried out (ADR 28).

Writing the status with the resourceVersion that was read enforces ``maxUnavailable``: two instances
cannot both start the last repair that it allows. The DeviceRepairs are written afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from dra_core import wire
from dra_core.errors import ApiError, ApiNotFound, InvalidValue
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase
from dra_core.repair.repair_steps import Wait
from dra_core.wire.pods import is_deleting
from dra_operator.cache.in_repair import InRepair
from dra_operator.repair import actions, coverage, guard_requests, guards, planning
from dra_operator.repair.actions import CreatePod, Step
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.history import History
from dra_operator.repair.observed import Observed, Setup
from dra_operator.repair.observer import Observer, Reads
from dra_operator.repair.reboot_queue import RebootQueue
from dra_operator.repair.reconciler import RepairReconciler
from dra_operator.repair.reporting import Reporter
from dra_operator.repair.setup_checks import SetupChecks
from dra_operator.repair.status import Plan, status

#: Seconds until the next step, after a step that has changed a repair.
_SOON: Final = 0.1
#: Seconds between steps while the pods of a repair are polled.
_BUSY: Final = 1.0
#: Seconds between steps while only nodes or the policy's setup are polled.
_WAITING: Final = 3.0
#: Seconds between steps otherwise.
_IDLE: Final = 60.0
#: Seconds for which requests may fail before the status says so.
_OUTAGE: Final = 10.0
#: The phases in which a repair's pods need no frequent polling.
_AT_REST: Final = (Phase.RECOVERING, Phase.FAILED, Phase.RETURNED)


class PolicyRunner:
    """Reconciles the policy of one name, even if it is recreated. Not thread-safe."""

    def __init__(
        self,
        name: str,
        dependencies: Dependencies,
        history: History,
        reboots: Callable[[], RebootQueue],
    ) -> None:
        self._name = name
        self._dependencies = dependencies
        self._client = dependencies.client
        self._history = history
        self._observer = Observer(name, dependencies, history, reboots)
        self._checks = SetupChecks(dependencies, history)
        #: When the current run of steps with a failed API request began, in monotonic time.
        self._failing_since: float | None = None
        #: Whether an API request has failed in the latest step. If none has, the run is over.
        self._has_failed = False
        #: The queue of new taints that the watches have seen. The controller appends to it.
        self.sightings = self._observer.sources.sightings
        #: The plan that the policy's status shows.
        self.plan = Plan()
        #: The devices and nodes that this plan has in hand.
        self.in_repair = InRepair()
        #: Why the last step could not carry on the repairs, or "".
        self.problem = ""

    def step(self) -> float:
        """Reconcile the policy once. Returns the seconds until the next step. Raises ApiError."""
        try:
            data = self._client.read_policy(self._name)
        except ApiNotFound:
            return _WAITING  # until the watch reports the deletion
        if is_deleting(data):
            return _IDLE
        policy = Policy.read(data)
        if not self._has_failed:
            self._failing_since = None
        self._has_failed = False
        reads = Reads(self._dependencies, self._history, self._observer)
        try:
            observed = self._observer.from_store(policy, reads)
        except (ApiError, InvalidValue) as error:
            return self._refuse(policy, error)
        moving = list(planning.moves(observed))
        guard_changes = guards.changes(observed)
        moving += [item.repair for item in guard_changes.missing]
        if not moving and guard_changes.is_empty:
            observed, plan = self._plan(observed, reads, {})
            if not _needs_write(observed, plan):
                return self._finish(observed, plan)
        with self._dependencies.write_lock:
            return self._act(observed, reads, moving)

    def _act(self, draft: Observed, reads: Reads, moving: Sequence[Repair]) -> float:
        """Decide again from fresh reads, and carry that out. Returns the seconds to wait.

        ``draft`` comes from the store, and ``moving`` are the repairs that had a step to take then.
        """
        try:
            observed = self._observer.afresh(draft, reads, moving)
        except (ApiError, InvalidValue) as error:
            return self._refuse(draft.policy, error)
        if observed is None:
            return _SOON
        observed = guard_requests.send(self._dependencies, observed, reads)
        moves = planning.moves(observed)
        results = {repair: self._perform(observed, repair, step) for repair, step in moves.items()}
        observed, plan = self._plan(observed, reads, results)
        if not self._dependencies.may_write():
            return _BUSY
        # Delete the cordons before storing the status, or a failure here would leak them.
        for name in plan.cordons_to_delete:
            self._client.delete_maintenance(name)
        return self._finish(observed, self._cordon(observed, plan))

    def _perform(self, observed: Observed, repair: Repair, step: Step) -> Repair | None:
        """Send the actions of a step. Returns the repair's new state, or None if it is over."""
        reconciler = RepairReconciler(observed, repair)
        created = []
        for action in step.actions:
            # A pod is created only once the API server has confirmed what the pod relies on.
            needs = action.needs if isinstance(action, CreatePod) else None
            doubt = self._dependencies.confirmations.doubt(needs) if needs else None
            if doubt:
                return repair if doubt.is_brief else reconciler.outcome(Wait(doubt.message))
            if not self._dependencies.may_write():
                return repair
            try:
                created.append(actions.perform(self._client, action))
            except (ApiError, InvalidValue) as error:
                return reconciler.outcome(Wait(str(error)))
        return reconciler.outcome(step.result, filter(None, created))

    def _plan(
        self, observed: Observed, reads: Reads, results: Mapping[Repair, Repair | None]
    ) -> tuple[Observed, Plan]:
        """Plans repeatedly, until all cards whose repair could start have been inspected.

        Of hundreds of faulty cards, only those are inspected that the plan has room for.
        """
        try:
            observed = self._checks.with_setup(observed, reads)
            plan = planning.plan(observed, results)
            while plan.to_inspect or plan.to_recall:
                if plan.to_inspect:
                    observed = self._checks.with_inspections(observed, reads, plan.to_inspect)
                else:
                    observed = self._checks.with_recalled(observed, reads, plan.to_recall)
                plan = planning.plan(observed, results)
            self._checks.forget_others(observed.recalled)
        except ApiError as error:  # the repairs that have begun go on
            observed = replace(observed, setup=Setup(self._refusal(error)))
            plan = planning.plan(observed, results)
        return observed, plan

    def _cordon(self, observed: Observed, plan: Plan) -> Plan:
        """Create the planned cordons, and return the plan with their UIDs."""
        latches = {latch.name: latch for latch in plan.latched}
        for latch in plan.to_cordon:
            try:
                cordon = observed.maintenances.get(latch.name)
                if not cordon:
                    cordon = self._client.create_maintenance(latch.cordon(self._name))
            except ApiError as error:
                plan = plan.with_details(f"{latch.device}: not cordoned: {error}")
                break
            latches[latch.name] = replace(latch, maintenance_uid=cordon["metadata"]["uid"])
        return replace(plan, latched=tuple(latches.values()))

    def _finish(self, observed: Observed, plan: Plan) -> float:
        """Store the status and the DeviceRepairs. Returns the seconds until the next step."""
        policy = observed.policy
        self.problem = ""
        if self._store(policy, planning.adopted(observed), plan):
            self.in_repair = coverage.in_repair(observed, plan, self._dependencies.store)
            self._observer.note_stored(policy, plan.latched)
            Reporter(self._dependencies, policy).report_dismissed(observed.latches.dismissed)
            self._history.record(observed, plan.repairs, plan.answers)
        deadlines = [fault.due_in for fault in observed.faults if not fault.has_lasted]
        if self._name in self._history.errors:
            deadlines.append(_WAITING)
        return min([_poll_interval(observed, plan), *deadlines])

    def _refuse(self, policy: Policy, error: ApiError | InvalidValue) -> float:
        """Mark the policy as Refused, which suspends its repairs. Returns the seconds to wait."""
        self.problem = self._refusal(error)
        stopped = tuple(replace(repair, waiting_since=None) for repair in policy.repairs)
        plan = Plan(stopped, policy.latched, policy.mass_fault, self.problem)
        self._store(policy, policy.repairs, plan.with_waiting_cards_of(policy))
        self.in_repair = InRepair()
        return _WAITING

    def _refusal(self, error: ApiError | InvalidValue) -> str:
        """Returns the status message for an error.

        An ApiError is raised again instead, until requests have failed for _OUTAGE seconds.
        """
        if isinstance(error, InvalidValue):
            return str(error)
        now = self._dependencies.clock.monotonic()
        self._has_failed = True
        if self._failing_since is None:
            self._failing_since = now
        if now < self._failing_since + _OUTAGE:
            raise error
        return f"a request keeps failing: {error}"

    def _store(self, policy: Policy, before: Sequence[Repair], plan: Plan) -> bool:
        """Write the status if it has changed. Returns False if this instance may not write."""
        if not self._dependencies.may_write():
            return False
        new_status = status(policy, plan, self._dependencies.clock.now())
        if new_status != policy.status:
            if dropped := wire.dropped_fields(
                new_status, self._client.write_status(policy, new_status)
            ):
                raise ApiError(
                    f"the API server drops status.{dropped[0]}; apply the CRD of this release"
                )
            Reporter(self._dependencies, policy).report(before, plan, new_status)
        self.plan = plan
        return True


def _needs_write(observed: Observed, plan: Plan) -> bool:
    """Returns whether the plan needs a write that must first be confirmed by fresh reads."""
    if plan.cordons_to_delete or plan.to_cordon:
        return True
    # A write is also due to answer a manual request, or to close a DeviceRepair whose maintenance
    # is gone.
    for name, record in observed.records.items():
        answer = plan.answers.get(name)
        if answer and answer.phase != record.phase:
            return True
        if not answer and name not in observed.maintenances:
            return True
    return status(observed.policy, plan, observed.now) != observed.policy.status


def _poll_interval(observed: Observed, plan: Plan) -> float:
    """Returns the seconds until the policy's pods, nodes and templates must be polled again.

    A change of a watched object queues the policy anyway.
    """
    has_new_request = any(not observed.records[name].state for name in plan.answers)
    if has_new_request or plan.repairs != observed.policy.repairs:
        return _SOON
    for repair in plan.repairs:
        is_resting = repair.phase in _AT_REST or observed.is_paused(repair)
        if not repair.node_deleted and (repair.pause or not is_resting):
            return _BUSY
    if observed.records or plan.out or plan.inherited or plan.refusal or observed.inspections:
        return _WAITING
    may_lose_node = any(not observed.fleet.cards(item.device.pool_id) for item in plan.latched)
    return _WAITING if may_lose_node else _IDLE
