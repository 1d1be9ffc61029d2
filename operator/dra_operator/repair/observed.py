"""What one step of a policy has read. It never changes, and decisions read nothing else."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Generic, TypeVar

from dra_core import times
from dra_core.errors import ApiError
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse
from dra_core.model.requests import DeviceClass
from dra_core.pools.taints import EffectiveTaint
from dra_core.repair import repair_pods
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_policy import Policy, Spec
from dra_core.repair.repair_progress import Repair
from dra_core.wire import JSON
from dra_core.wire.pods import has_ended
from dra_operator.cache.pools import PoolId, PoolState
from dra_operator.repair.alerts import Alerts
from dra_operator.repair.card_state import CardState
from dra_operator.repair.dependencies import RepairSettings
from dra_operator.repair.faults import Fault, Symptom, Target
from dra_operator.repair.fleet import Fleet
from dra_operator.repair.latching import Latches
from dra_operator.repair.nodes import NodePods, NodeState
from dra_operator.repair.reboot_queue import RebootLine

T = TypeVar("T")


class NotRead(AssertionError):
    """A mistake in the operator: what has not been read must not pass for empty."""

    def __init__(self, what: str) -> None:
        super().__init__(f"a decision needs {what}, which repair/observer.py has not read")


class Answers(Generic[T]):
    """What the API server has said for each key. An error stops only those who need its answer."""

    def __init__(self, what: str, request: Callable[[str], T], keys: Iterable[str]) -> None:
        self._what = what
        self._answers: dict[str, T | ApiError] = {}
        for key in sorted(set(keys)):
            try:
                self._answers[key] = request(key)
            except ApiError as error:
                self._answers[key] = error

    def __getitem__(self, key: str) -> T:
        """Raises ApiError."""
        if key not in self._answers:
            raise NotRead(f"{self._what} {key}")
        answer = self._answers[key]
        if isinstance(answer, ApiError):
            raise answer
        return answer

    def get(self, key: str, default: T) -> T:
        answer = self._answers.get(key, default)
        return default if isinstance(answer, ApiError) else answer


@dataclass(frozen=True, slots=True)
class Setup:
    #: Why no repair can start.
    refusal: str = ""
    #: What a restart or a pause would meet.
    warnings: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Inspection:
    """What is read about a card before its repair begins."""

    boot_id: str
    #: Its earlier repairs, the newest last.
    past: Sequence[DeviceRepair]
    #: Why the repair could not run its pods, restart the driver or test.
    problem: str
    #: The repairs on its node, of any card.
    node_past: Sequence[DeviceRepair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    policy: Policy
    settings: RepairSettings
    #: In whole seconds, as it is stored.
    now: datetime

    # -- what is watched
    fleet: Fleet
    #: Of the pools with a repair, a request or a fault, and the others of a repair's node.
    pools: Mapping[PoolId, PoolState]
    #: All of them, by name.
    maintenances: Mapping[str, JSON]
    taints: Sequence[tuple[DeviceId, EffectiveTaint]]
    other_policies: Sequence[Policy]
    #: Those of other policies, even deleted ones, and those that have moved earlier in this step.
    other_repairs: Sequence[Repair]
    #: The repairs that must not move, since their slices are not known to be the server's.
    unconfirmed: frozenset[str]

    # -- faults
    alerts: Alerts
    latches: Latches
    #: What the sources say now, and what latches and cordons keep.
    symptoms: Sequence[Symptom]
    faults: Sequence[Fault]
    #: By driver.
    mass_fault_messages: Mapping[str, str]
    warnings: Sequence[str]
    #: About broken cards that another node publishes.
    moved: Sequence[str]

    # -- what is polled, as far as the phases of the repairs need it
    #: The policy's DeviceRepairs that are not closed; and if it has no status, the returned ones.
    records: Mapping[str, DeviceRepair]
    returned: Sequence[DeviceRepair]
    #: By name: the pods and the claims of the repairs of all policies.
    pods: Mapping[str, JSON]
    read_claims: Mapping[str, ClaimInUse] | None
    read_classes: Sequence[DeviceClass] | None
    templates: Answers[JSON]
    nodes: Answers[NodeState]
    node_pods: Answers[NodePods]
    #: By ``namespace/name``: the pods whose status can say that a fault has gone.
    workloads: Answers[JSON | None]
    reboots: RebootLine

    # -- for new repairs
    setup: Setup = Setup()
    inspections: Mapping[Target, Inspection] = field(default_factory=dict)

    @property
    def spec(self) -> Spec:
        return self.fleet.spec

    @property
    def claims(self) -> Mapping[str, ClaimInUse]:
        if self.read_claims is None:
            raise NotRead("the claims of repairs")
        return self.read_claims

    @property
    def device_classes(self) -> Sequence[DeviceClass]:
        if self.read_classes is None:
            raise NotRead("the DeviceClasses")
        return self.read_classes

    @property
    def oldest_return(self) -> datetime:
        """A fault is a relapse if its card has returned after this time."""
        return times.add_seconds(self.now, -self.spec.relapse_window - self.spec.min_fault_seconds)

    def card_of(self, repair: Repair) -> CardState:
        return CardState(repair, self.pools[repair.device.pool_id], self.maintenances, self.now)

    def is_paused(self, repair: Repair) -> bool:
        """A person can exempt a repair from a dry run, and with it the one that it takes over."""
        record = self.records.get(repair.successor or repair.name)
        return self.spec.dry_run and not (record and record.ignores_dry_run)

    def live_pods(self, repair: Repair) -> dict[str, JSON]:
        """Returns the pods of a repair that have not ended."""
        return {
            name: pod
            for name, pod in self.pods.items()
            if repair_pods.repair_of(pod) == repair.name and not has_ended(pod)
        }

    def driver_pod(self, repair: Repair) -> JSON:
        """Raises ApiError and InvalidValue."""
        return self.node_pods[repair.node].driver_pod(repair.device.driver, self.settings)

    def neighbours(self, repair: Repair) -> list[Repair]:
        """Returns the other repairs on its node, across policies."""
        repairs = (*self.other_repairs, *self.policy.repairs)
        return [item for item in repairs if item.node == repair.node and item.name != repair.name]
