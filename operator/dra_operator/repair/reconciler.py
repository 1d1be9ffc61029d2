"""Takes one repair through the phases of :mod:`dra_core.control.repair_states`.

Each call does only what the *stored* repair stands for, and can be repeated. So another instance
can continue at any moment, and nothing is done that the brake has not counted. This module
observes and acts; :mod:`dra_core.control.repair_steps` decides what follows.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from dra_core import times
from dra_core.control import repair_pods, repair_steps
from dra_core.control.maintenance import Maintenance, Selector
from dra_core.control.repair import NODE_GRACE, maintenance_of, supplement_of
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Phase, Remedy, Trigger
from dra_core.control.repair_steps import Wait
from dra_core.errors import ApiError, InvalidValue
from dra_core.model.health import HEALTHY
from dra_core.wire import reduced
from dra_core.wire.pods import has_ended, is_deleting
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.fleet import Symptom
from dra_operator.repair.nodes import Nodes
from dra_operator.repair.observed import Observed
from dra_operator.repair.pausing import Pauses
from dra_operator.repair.pod_runs import PodRun
from dra_operator.repair.restarts import Restarts

#: The repair as it is to be stored, why it waits, or None if it is over.
Step = Repair | Wait | None

_UNPUBLISHED: Final = Wait("the driver does not publish the card")


class RepairReconciler:
    """Serves one step of one repair."""

    def __init__(
        self,
        dependencies: Dependencies,
        observed: Observed,
        nodes: Nodes,
        restarts: Restarts,
        repair: Repair,
    ) -> None:
        self._client = dependencies.client
        self._cache = dependencies.cache
        self._observed = observed
        self._spec = observed.spec
        self._now = observed.now
        self._nodes = nodes
        self._restarts = restarts
        self._repair = repair
        self._card = observed.card_of(repair)
        self._pauses = Pauses(dependencies, observed, restarts)
        self._run = PodRun(dependencies, observed, restarts, self._card)

    def reconcile(self) -> Repair | None:
        """Returns the repair as it is to be stored, or None if it is over."""
        is_paused = self._observed.is_paused(self._repair)
        try:
            step = self._pauses.wind_down(self._repair) if is_paused else self._step()
        except (ApiError, InvalidValue) as error:
            step = Wait(str(error), pauses_timeout=is_paused)
        return self._wait(step) if isinstance(step, Wait) else step

    def _wait(self, wait: Wait) -> Repair | None:
        repair = self._repair
        with self._cache() as cache:
            is_held = self._card.other_holder(cache) is not None
        if self._is_handover_stuck:  # the two repairs would wait for each other
            wait = _UNPUBLISHED
            is_held = False
        if is_held or self._restarts.other_pause(repair):
            wait = wait._replace(pauses_timeout=True)
        after = repair_steps.after_wait(repair, self._spec, wait, self._now)
        has_timed_out = after.phase is not repair.phase
        if has_timed_out and repair.maintenance_uid and not self._has_maintenance:
            return None
        return after

    @property
    def _takes_over(self) -> bool:
        return any(other.successor == self._repair.name for other in self._observed.policy.repairs)

    @property
    def _is_handover_stuck(self) -> bool:
        if self._card.published or self._observed.is_paused(self._repair):
            return False
        return bool(self._repair.successor) or self._takes_over

    @property
    def _has_maintenance(self) -> bool:
        return self._repair.name in self._observed.maintenances

    def _step(self) -> Step:
        repair = self._repair
        if not repair.maintenance_uid:
            return self._begin()
        if not self._has_maintenance:
            return self._finish() if repair.phase is Phase.RETURNING else self._cancel()
        followed = self._follow_node()
        if followed != repair or repair.node_deleted:
            return followed
        if repair.successor:
            return self._hand_over()
        for follow in (self._follow_card, self._follow_boot, self._follow_faults):
            followed = follow()
            if followed != repair or repair.replaced_by:
                return followed
        return self._step_of_phase()

    def _step_of_phase(self) -> Step:
        repair = self._repair
        if repair.pause and repair.pause.ended_at:
            return self._pauses.resume(repair)
        if repair.phase is Phase.FAILED:
            return repair
        if repair.give_up_message and repair.phase is not Phase.DRAINING and not self._run.has_pod:
            return repair_steps.give_up(repair, repair.give_up_message, self._now)
        steps = {
            Phase.DRAINING: self._drain,
            Phase.REPAIRING: self._run.step,
            Phase.RESTARTING: self._restart,
            Phase.TESTING: self._run.step,
            Phase.RECOVERING: self._recover,
            Phase.RETURNING: self._return,
        }
        return steps[repair.phase]()

    # -- the beginning, and ends without a return

    def _begin(self) -> Step:
        repair = self._repair
        policy = self._observed.policy
        found = self._observed.maintenances.get(repair.name)
        if not found:
            with self._cache() as cache:
                if self._card.other_holder(cache) and not self._takes_over:
                    return None  # another policy has noticed the fault at the same time
            found = self._client.create_maintenance(maintenance_of(repair, policy.name, self._spec))
        return replace(repair, maintenance_uid=found["metadata"]["uid"])

    def _cancel(self) -> Step:
        """A cancelled repair counts for the brake until its pods and its taints are gone."""
        repair = self._repair
        self._delete_maintenances()
        if repair.node_deleted:
            return None
        if pod := self._stop_pods():
            text = f"returned by hand; pod {pod} is terminating"
        else:
            with self._cache() as cache:
                if not self._card.is_tainted(cache):
                    return None
            text = "Kubernetes deletes the DeviceTaintRules"
        since = repair.waiting_since or self._now
        if self._now >= times.add_seconds(since, self._spec.wait_timeout):
            return None
        if repair.phase is Phase.FAILED:  # its history keeps why
            text = repair.message
        return replace(repair, message=text, waiting_since=since)

    def _hand_over(self) -> Step:
        """Let go of the card only once the successor's taints keep pods off it."""
        repair = self._repair
        successors = [r for r in self._observed.policy.repairs if r.name == repair.successor]
        if not successors or not successors[0].is_open:
            return replace(repair, successor="")
        has_pods = bool(self._stop_pods())
        card = self._observed.card_of(successors[0])
        with self._cache() as cache:
            is_held = card.own_maintenances() and not card.untainted(cache, self._now)
        if is_held and card.published and not has_pods:
            self._delete_maintenances()
        elif successors[0].phase is Phase.FAILED and not card.own_maintenances():
            return replace(repair, successor="")
        elif not card.published:
            return _UNPUBLISHED
        return repair

    def _stop_pods(self) -> str:
        """Returns the name of a pod of the repair that has not ended, or ""."""
        left = ""
        for name, pod in self._observed.pods.items():
            if repair_pods.repair_of(pod) == self._repair.name and not has_ended(pod):
                left = name
                if not is_deleting(pod):
                    self._client.delete_pod(name)
        return left

    def _delete_maintenances(self) -> None:
        """The first owns the others, except after a restore."""
        for name in sorted(self._card.own_maintenances()):
            self._client.delete_maintenance(name)

    # -- what can change in any phase

    def _follow_node(self) -> Repair:
        repair = self._repair
        exists = self._nodes.state(repair.node).exists
        if exists:
            return replace(repair, node_seen=True, node_deleted=None)
        if repair.node_deleted:
            self._stop_pods()  # they would start on a new node of that name
            if self._now >= times.add_seconds(repair.node_deleted, NODE_GRACE):
                self._delete_maintenances()
            return repair
        has_never_registered = self._card.cards and not repair.node_seen
        if exists is None or has_never_registered:
            return repair
        return replace(
            repair,
            node_deleted=self._now,
            waiting_since=None,
            rerun_reason=f"node {repair.node} was deleted" if self._run.has_pod else "",
            tested=False,
            revocable=False,
        )

    def _follow_card(self) -> Repair:
        """Hold what has come to belong to the card. Names stay as a pod was told them."""
        repair = self._repair
        card = self._card
        with self._cache() as cache:
            if card.is_hidden_by_pause(cache):
                return repair
        if card.replacement or repair.replaced_by:
            return replace(repair, replaced_by=card.replacement, revocable=False)
        holds = self._observed.fleet.widened(repair, card.own)
        if holds != repair.holds:
            return replace(repair, holds=holds, revocable=False)
        own = card.own_maintenances().values()
        held = {Selector.read(item) for data in own for item in data["spec"]["devices"]}
        if missing := [item for item in repair.selectors if item not in held]:
            policy = self._observed.policy.name
            self._client.create_maintenance(supplement_of(repair, policy, self._spec, missing))
        return repair if self._run.has_pod else card.as_published()

    def _follow_boot(self) -> Repair:
        repair = self._repair
        if repair.boot_id and not self._card.cards:  # it may be a new machine, with other cards
            return repair
        boot_id = self._nodes.state(repair.node).boot_id
        return repair_steps.after_boot(repair, self._spec, boot_id, self._now)

    def _follow_faults(self) -> Repair:
        repair = self._repair
        for symptom in self._symptoms():
            if symptom.kept and repair.trigger is Trigger.FAULT:
                repair = replace(repair, is_latched=True, revocable=False)
            # A person overrules what is on record, but no source that still condemns the card.
            is_condemned = symptom.needs is Remedy.REPLACEMENT and not symptom.kept
            if repair.trigger is not Trigger.MANUAL or is_condemned:
                repair = repair_steps.escalate(repair, symptom.needs, symptom.text, self._now)
            # Other faults stay visible until the return; these would be wiped or overwritten.
            is_fleeting = symptom.kept or (
                repair.phase is Phase.RESTARTING and not symptom.from_pods
            )
            began = symptom.kept or symptom.since.replace(microsecond=0)
            if is_fleeting and began > (repair.repaired_at or times.LAST):
                repair = replace(repair, new_fault_at=repair.new_fault_at or began)
        return repair

    def _symptoms(self) -> Iterator[Symptom]:
        devices = self._card.devices
        for symptom in self._observed.symptoms:
            if symptom.device in devices and not symptom.replaced_uuid:
                yield symptom

    # -- the phases without a pod

    def _drain(self) -> Step:
        repair = self._repair
        if repair.revocable and self._call_off():
            return replace(repair, called_off=True, message="the fault has gone")
        with self._cache() as cache:
            if obstacle := self._card.obstacle(cache, self._now):
                return obstacle
            is_tainted = bool(self._card.fault_taints(cache, self._spec))
        return repair_steps.after_drain(repair, self._spec, self._now, has_fault_taint=is_tainted)

    def _call_off(self) -> bool:
        """Only if no pod has been evicted, and the source of the fault says that it has gone."""
        drain = Maintenance.read(self._observed.maintenances[self._repair.name])
        if drain.status.get("evicted") or drain.is_overdue(self._now):
            return False
        with self._cache() as cache:
            if self._card.broken(cache, self._spec) or self._card.has_key_of(cache, self._spec):
                return False
        if self._repair.from_pods and not self._is_healthy_for_its_pods():
            return False
        # The drain changes the status before it evicts, and then this fails.
        self._client.delete_maintenance(drain.name, drain.resource_version)
        return True

    def _is_healthy_for_its_pods(self) -> bool:
        device = self._repair.device
        with self._cache() as cache:
            uses = cache.uses({device})
        for claim, users in uses:
            for user in users:
                pod = self._client.pod(user.namespace, user.name)
                if pod is None or has_ended(pod):
                    continue
                for report in reduced.health_reports(pod, HEALTHY):
                    if report.claim == claim.name and report.candidates(claim.results) == [device]:
                        return True
        return False

    def _restart(self) -> Step:
        repair = self._repair
        is_wanted = self._spec.replaces_driver_pod or repair.driver_pod_uid  # policies can change
        if is_wanted and (unfinished := self._restarts.step(self._card)):
            return unfinished
        return repair_steps.after_restart(repair, self._spec, self._now)

    def _recover(self) -> Step:
        repair = self._repair
        if self._lacks_test:  # the policy or the node was changed
            return repair.enter(Phase.TESTING, self._now, run=repair.run + 1)
        if repair.new_fault_at:
            return repair_steps.after_new_fault(repair, self._spec, repair.new_fault_at, self._now)
        if wait := self._broken():
            return wait
        if self._run.needs_probe():
            why = "waits until the status of a pod calls the device Healthy"
            return repair.enter(Phase.TESTING, self._now, why, run=repair.run + 1, is_probing=True)
        return repair.enter(Phase.RETURNING, self._now)

    @property
    def _lacks_test(self) -> bool:
        return self._spec.test is not None and not self._repair.tested

    def _broken(self) -> Wait | None:
        repair = self._repair
        with self._cache() as cache:
            if wait := self._card.broken(cache, self._spec):
                return wait
        since = repair.since if repair.phase is Phase.RECOVERING else times.FIRST
        if repair.clients_ready_at:
            since = max(since, times.add_seconds(repair.clients_ready_at, self._spec.blind_after))
        return self._observed.alerts.obstacle(self._card.published, since)

    def _return(self) -> Step:
        repair = self._repair
        if is_deleting(self._observed.maintenances[repair.name]):
            return Wait(f"DeviceMaintenance {repair.name} is being deleted")
        if repair.new_fault_at or self._lacks_test or self._broken():
            return repair.enter(Phase.RECOVERING, self._now)
        self._client.delete_maintenance(repair.name)
        return repair

    def _finish(self) -> Step:
        repair = self._repair
        if repair.successor or repair.node_deleted:
            return self._cancel()
        self._delete_maintenances()
        with self._cache() as cache:
            if self._card.is_tainted(cache):
                return Wait("Kubernetes deletes the DeviceTaintRules")
        card = tuple(item for item in repair.holds[:1] if item.is_card)
        return repair.enter(
            Phase.RETURNED, self._now, "back in service", devices=(), holds=card, reason=None
        )
