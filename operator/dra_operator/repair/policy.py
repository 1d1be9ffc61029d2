"""Carries out one DeviceRepairPolicy: observe, advance the repairs, admit new ones, store.

The status is the lock of the brake. It is written with the resourceVersion that was read, so two
instances cannot both start a repair in the last free place. The DeviceRepairs follow it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.control import repair_pods, repair_sources
from dra_core.control.latches import cordon_kind
from dra_core.control.maintenance import Selector
from dra_core.control.mass_faults import MassFault
from dra_core.control.repair import LABEL, RETURNED_MAX, Policy, Spec
from dra_core.control.repair_progress import Repair, repair_name
from dra_core.control.repair_states import Phase
from dra_core.errors import ApiError, InvalidValue
from dra_core.names import DriverName
from dra_core.wire.metadata import label_of
from dra_operator.cache.store import devices_of
from dra_operator.repair import adoption
from dra_operator.repair.admission import Admission
from dra_operator.repair.alerts import Alerts
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.fleet import Fault, Fleet, Symptom
from dra_operator.repair.history import History
from dra_operator.repair.latching import Latches
from dra_operator.repair.nodes import Nodes
from dra_operator.repair.observed import Observed
from dra_operator.repair.pausing import hanging_resets
from dra_operator.repair.recent_faults import RecentFaults
from dra_operator.repair.reconciler import RepairReconciler
from dra_operator.repair.reporting import Reporter
from dra_operator.repair.restarts import Restarts
from dra_operator.repair.setup_checks import SetupChecks
from dra_operator.repair.sources import Peers, Sources
from dra_operator.repair.standby import SeenTaint
from dra_operator.repair.status import Plan, status
from dra_operator.repair.whereabouts import Whereabouts
from dra_service.kube.events import truncate

#: Seconds between steps while the sources say nothing new: if something waits, and otherwise.
_WAITING: Final = 3.0
_IDLE: Final = 60.0
#: Seconds for which requests may fail before the status says so.
_OUTAGE: Final = 10.0
_AT_REST: Final = (Phase.RECOVERING, Phase.FAILED, Phase.RETURNED)


@dataclass(frozen=True, slots=True)
class _News:
    """What is known without a request. If it changes, a step is due."""

    faults: Sequence[Fault] = ()
    warnings: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()


class PolicyRunner:
    """Serves the policies of one name, so it outlives one that is recreated. Not thread-safe."""

    def __init__(
        self,
        name: str,
        dependencies: Dependencies,
        history: History,
        peers: Peers,
        missed: Sequence[SeenTaint],
    ) -> None:
        self._name = name
        self._dependencies = dependencies
        self._client = dependencies.client
        self._clock = dependencies.clock
        self._history = history
        self._missed = missed
        self._nodes = Nodes(self._client, self._clock)
        self._latches = Latches(self._client, self._nodes)
        self._sources = Sources(dependencies, self._latches, peers)
        self._whereabouts = Whereabouts(name, history, self._clock)
        self._recent = RecentFaults()
        self._checks = SetupChecks(dependencies)
        #: The UID and generation of the policy for which ``fleet`` was read.
        self._loaded = ("", 0)
        self._news = _News()
        self._due_at = float("-inf")
        self._failing_since: float | None = None
        self.fleet: Fleet | None = None
        self.plan = Plan()
        #: Why the last step could not carry on the repairs, or "".
        self.problem = ""

    def wake(self) -> None:
        self._due_at = float("-inf")

    def step(self, uid: str) -> bool:
        """Reconcile the policy if that is due. Returns False if it is deleted. Raises ApiError."""
        if self._clock.monotonic() < self._due_at and not self._has_news():
            self._latches.stored()
            return True
        self.wake()
        policy = self._client.read(self._name, uid)
        if policy is None:
            return False
        requeue_after = self._reconcile(policy)
        self._due_at = self._clock.monotonic() + requeue_after
        return True

    def _reconcile(self, policy: Policy) -> float:
        """Returns the seconds until the next step."""
        try:
            observed = self._observe(policy)
            adopted = self._adopt(observed)
            restarts = Restarts(self._dependencies, observed)
            plan = self._plan(observed, self._advance(observed, adopted, restarts))
        except (ApiError, InvalidValue) as error:
            self.problem = self._refusal(error)
            stopped = tuple(replace(repair, waiting_since=None) for repair in policy.repairs)
            plan = Plan(stopped, policy.latched, policy.mass_fault, self.problem)
            self._store(policy, policy.repairs, plan)
            return _WAITING
        self.problem = ""
        try:
            plan = self._admit(observed, plan, restarts)
            self._failing_since = None
        except ApiError as error:  # the repairs that have begun go on
            plan = replace(plan, refusal=self._refusal(error))
        if self._store(policy, adopted, plan):
            self._latches.stored()
            Reporter(self._dependencies, policy).report_dismissed(self._latches.dismissed)
            self._history.record(observed, plan.repairs, plan.answers)
        return self._requeue_after(observed, plan)

    def _refusal(self, error: ApiError | InvalidValue) -> str:
        """Raises an ApiError again until requests have failed for some time."""
        if isinstance(error, InvalidValue):
            return str(error)
        now = self._clock.monotonic()
        if self._failing_since is None:
            self._failing_since = now
        if now < self._failing_since + _OUTAGE:
            raise error
        return f"a request keeps failing: {error}"

    def _requeue_after(self, observed: Observed, plan: Plan) -> float:
        has_new_request = any(not observed.records[name].state for name in plan.answers)
        if has_new_request or plan.repairs != observed.policy.repairs:
            return 0.0
        for repair in plan.repairs:
            is_resting = repair.phase in _AT_REST or observed.is_paused(repair)
            if not repair.node_deleted and (repair.pause or not is_resting):
                return 0.0
        is_waiting = observed.records or observed.faults or plan.latched or plan.inherited
        has_problem = plan.refusal or plan.mass_fault.holds or self._name in self._history.errors
        return _WAITING if is_waiting or has_problem or plan.out else _IDLE

    # -- observe

    def _observe(self, policy: Policy) -> Observed:
        """Raises InvalidValue if the policy cannot work."""
        problem = policy.mistake or self._dependencies.obstacle()
        if problem or policy.spec is None:
            raise InvalidValue(problem)
        if policy.spec.alerts and not self._dependencies.prometheus:
            raise InvalidValue(
                "spec.when.alerts needs the operator's setting --prometheus-url (in the chart: "
                "operator.repair.prometheus.url)"
            )
        records = {
            item.name: item for item in self._history.unclosed() if item.policy == self._name
        }
        fleet = self._load(policy, policy.spec, {item.device.driver for item in records.values()})
        self._sources.catch_up(fleet, self._missed, self._history)
        self._missed = ()
        present, alerts = self._sources.look(fleet, policy.repairs)
        now = self._clock.now().replace(microsecond=0)
        maintenances = self._client.maintenances()
        self._latches.load(policy, fleet, maintenances, now)
        self._whereabouts.refresh()
        symptoms = [*present, *self._on_record(fleet)]
        self._news = self._read_news(fleet, symptoms, alerts, policy.repairs)
        return Observed(
            policy=policy,
            fleet=fleet,
            now=now,
            maintenances=maintenances,
            pods=self._client.pods(),
            records=records,
            alerts=alerts,
            symptoms=symptoms,
            faults=self._news.faults,
        )

    def _load(self, policy: Policy, spec: Spec, drivers: set[DriverName]) -> Fleet:
        version = policy.uid, policy.generation
        if self.fleet is None or version != self._loaded:
            self.fleet = None
            self._checks = SetupChecks(self._dependencies)
            wanted = {*drivers, *(selector.driver for selector in spec.selectors)}
            wanted |= {repair.device.driver for repair in policy.repairs}
            wanted |= {latch.device.driver for latch in policy.latched}
            fleet = Fleet(spec, wanted, self._sources.latch)
            for item in self._client.slices(min(wanted) if len(wanted) == 1 else ""):
                fleet.update(item["metadata"]["uid"], devices_of(item))
            self.fleet = fleet
            self._loaded = version
        return self.fleet

    def _on_record(self, fleet: Fleet) -> list[Symptom]:
        return [*self._latches.symptoms(fleet), *self._whereabouts.symptoms(fleet)]

    def _read_news(
        self, fleet: Fleet, symptoms: Sequence[Symptom], alerts: Alerts, repairs: Sequence[Repair]
    ) -> _News:
        unmatched = self._sources.unmatched(fleet)
        return _News(
            faults=fleet.faults(symptoms, self._clock.now()),
            warnings=(*alerts.problems, *fleet.warnings(), *alerts.warnings[:5], *unmatched),
            moved=tuple(self._whereabouts.moved(fleet, repairs)),
        )

    def _has_news(self) -> bool:
        fleet = self.fleet
        if fleet is None:
            return False
        present, alerts = self._sources.look(fleet, self.plan.repairs)
        news = self._read_news(fleet, present + self._on_record(fleet), alerts, self.plan.repairs)
        return news != self._news or self._latches.has_news(fleet)

    # -- decide and act

    def _adopt(self, observed: Observed) -> list[Repair]:
        repairs = adoption.repairs(observed)
        if not observed.policy.status:
            returned = self._history.returned(self._name)
            repairs += adoption.returns(returned, _oldest_return(observed))
        return repairs

    def _advance(
        self, observed: Observed, repairs: Sequence[Repair], restarts: Restarts
    ) -> list[Repair]:
        """A repair that was adopted in this step is stored before it goes on."""
        stored = {repair.name: repair for repair in observed.policy.repairs}
        advanced = []
        dealt_with = []
        for repair in repairs:
            is_due = repair.is_open and stored.get(repair.name) == repair
            if not (is_due and self._dependencies.may_write()):
                advanced.append(repair)
                continue
            reconciler = RepairReconciler(
                self._dependencies, observed, self._nodes, restarts, repair
            )
            new = reconciler.reconcile()
            if new:
                advanced.append(replace(new, message=truncate(new.message)))
            has_ended = new is None or not new.is_open
            if has_ended and repair.maintenance_uid and not (repair.called_off or repair.successor):
                dealt_with.append(new or repair)
        # Before the status says so, or a failure here would leave their cordons for good.
        self._latches.release(dealt_with, observed.fleet, observed.maintenances)
        return advanced

    def _plan(self, observed: Observed, repairs: Sequence[Repair]) -> Plan:
        spec = observed.spec
        total = observed.fleet.sizes()[0]
        inherited = list(self._inherited(observed, repairs))
        running = [item for item in repairs if item.is_out and item.phase is not Phase.FAILED]
        return Plan(
            repairs=_without_old_returns(repairs, observed),
            latched=tuple(self._latches.items),
            mass_fault=self._mass_fault(observed, repairs),
            dry_run=spec.dry_run,
            paused=sum(map(observed.is_paused, running)),
            limit=spec.limit(total),
            failed_limit=spec.failed_limit(total),
            inherited=len(inherited),
            details=tuple(self._details(observed, inherited)),
            hints=tuple(map(" ".join, repair_sources.items_without_effects(spec.taints))),
            daemon_sets=self._stopped_daemon_sets(spec),
            moved=self._news.moved,
            hanging=tuple(_hanging(observed)),
            alerts_error=next(iter(observed.alerts.problems), ""),
        )

    def _stopped_daemon_sets(self, spec: Spec) -> tuple[tuple[str, str], ...]:
        settings = self._dependencies
        found = []
        for driver in settings.daemon_sets if spec.replaces_driver_pod else ():
            clients = settings.clients_of(driver)
            found += [(driver, name) for name in (clients if spec.pause_clients else clients[-1:])]
        return tuple(found)

    def _mass_fault(self, observed: Observed, repairs: Sequence[Repair]) -> MassFault:
        before = observed.policy.mass_fault
        faults = [fault for fault in observed.faults if not fault.replaced_uuid]
        percent = observed.spec.mass_fault_percent
        messages = self._recent.struck(faults, repairs, observed.fleet, percent, observed.now)
        faulty = {f.device.driver for f in faults if f.has_lasted or f.is_kept or before.holds}
        return before.next(messages, faulty, observed.policy.confirmed)

    def _inherited(self, observed: Observed, repairs: Sequence[Repair]) -> Iterator[str]:
        """Yields the maintenances that an earlier policy left without a record, on living nodes."""
        known = {repair.name for repair in (*observed.policy.repairs, *repairs)}
        for name, data in sorted(observed.maintenances.items()):
            is_repair = label_of(data, LABEL) == self._name and not cordon_kind(data)
            if not is_repair or name in known or name != repair_name(name):
                continue
            first = Selector.read(data["spec"]["devices"][0])
            node = first.node or first.pool.partition("/")[0]  # pools are named after their nodes
            is_published = observed.fleet.cards((first.driver, first.pool))
            if is_published or self._nodes.state(node).exists is not False:
                yield name

    def _details(self, observed: Observed, inherited: Sequence[str]) -> Iterator[str]:
        yield from map(": ".join, repair_sources.keys_with_star(observed.spec.taints))
        yield from self._news.warnings
        if self._nodes.is_forbidden:
            yield "not allowed to get Nodes, so a deleted one is not noticed"
        if error := self._history.errors.get(self._name):
            yield error
        for name in inherited:
            yield (
                "an earlier policy of this name left a device out, which counts towards "
                f"maxUnavailable; to return it, run: dra uncordon --name {name}"
            )
        yield from self._latches.details(observed)

    def _admit(self, observed: Observed, plan: Plan, restarts: Restarts) -> Plan:
        plan = replace(plan, refusal=self._checks.refusal(observed, restarts))
        if not plan.refusal and len(plan.out) == plan.failed:
            plan = plan.with_details(*self._checks.warnings(observed, restarts))
        admission = Admission(
            self._dependencies,
            observed,
            nodes=self._nodes,
            history=self._history,
            restarts=restarts,
            checks=self._checks,
        )
        plan = admission.admit(plan)
        plan = plan.with_details(*self._latches.without_source(observed, plan.repairs))
        if not (plan.dry_run or plan.mass_fault.holds) and self._dependencies.may_write():
            plan = plan.with_details(*self._latches.cordon(observed, plan.repairs))
        return replace(plan, latched=tuple(self._latches.items))

    # -- store

    def _store(self, policy: Policy, before: Sequence[Repair], plan: Plan) -> bool:
        """Returns whether the server has the status now, and this instance may act on it."""
        if not self._dependencies.may_write():
            return False
        new = status(policy, plan, self._clock.now())
        if new != policy.status:
            self._client.write_status(policy, new)
            Reporter(self._dependencies, policy).report(before, plan, new)
        self.plan = plan
        return True


def _oldest_return(observed: Observed) -> datetime:
    spec = observed.spec
    return times.add_seconds(observed.now, -spec.relapse_window - spec.min_fault_seconds)


def _without_old_returns(repairs: Sequence[Repair], observed: Observed) -> tuple[Repair, ...]:
    """Each return is stored at least once, so that it is reported."""
    oldest = _oldest_return(observed)
    returned = [
        repair
        for repair in repairs
        if not repair.is_open and (repair.since > oldest or repair.name in observed.records)
    ]
    returned.sort(key=lambda repair: repair.since)
    return *(repair for repair in repairs if repair.is_open), *returned[-RETURNED_MAX:]


def _hanging(observed: Observed) -> Iterator[str]:
    for pod in hanging_resets(observed.pods, observed.now):
        if label_of(pod, LABEL) == observed.policy.name:
            yield (
                f"the reset {pod['metadata']['name']} hangs, and keeps the driver and its clients "
                f"off node {repair_pods.target_node(pod)}; reboot that node"
            )
