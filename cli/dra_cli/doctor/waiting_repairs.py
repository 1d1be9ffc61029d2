"""Says what a repair has long been waiting for, and what ends that wait."""

from __future__ import annotations

from typing import Final, NamedTuple

from dra_core import times
from dra_core.cluster import repair_phases
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_progress import Repair, repair_name
from dra_core.repair.repair_states import Phase, PolicyPhase
from dra_core.wire.pods import status_of

#: Seconds in one phase after which the alert DeviceRepairsStuck fires.
STUCK_AFTER: Final = 75 * 60
#: Seconds after which the alert DeviceRepairsDelayed fires for a repair that cannot start or end.
DELAYED_AFTER: Final = 24 * 3600


class LongWait(NamedTuple):
    cause: str
    advice: str


class WaitingRepairs:
    """The repairs of a cluster's policies, with what each depends on."""

    def __init__(self, cluster: ClusterSnapshot) -> None:
        self._cluster = cluster
        self._repairs: dict[str, Repair] = {}
        #: By the name of a repair: the name of its policy.
        self._policy_names: dict[str, str] = {}
        self._policies = {}
        for (_, name), policy in cluster.objects.get("DeviceRepairPolicy", {}).items():
            self._policies[name] = policy
            for repair in repair_phases.of_policy(policy):
                self._repairs[repair.name] = repair
                self._policy_names[repair.name] = name
        self._maintenances = {name for _, name in cluster.objects.get("DeviceMaintenance", {})}
        records = map(DeviceRepair, cluster.objects.get("DeviceRepair", {}).values())
        self._ignoring_dry_run = {record.name for record in records if record.ignores_dry_run}

    def long_wait(self, repair: Repair) -> LongWait | None:
        """Returns the wait of a repair that is not Failed, once it is old enough for its alert."""
        now = self._cluster.now
        is_stuck = now >= times.add_seconds(repair.since, STUCK_AFTER)
        # Each retry begins its phases anew.
        trouble_since = repair.retry.trouble_since or now
        if not (is_stuck or now >= times.add_seconds(trouble_since, DELAYED_AFTER)):
            return None
        if suspension := self._suspension(repair):
            return suspension
        has_running_pod = repair.pod.started_at and not repair.waiting_since
        if not repair.message or (has_running_pod and not self._holder(repair)):
            return None
        cause = repair.message
        if not is_stuck:
            cause += f"; it has been retried since {times.text(trouble_since)}"
        return LongWait(cause, self._advice(repair))

    def retry_delay(self, repair: Repair) -> str:
        """Returns what the policy's status says about a retry that is overdue, or ""."""
        if not repair.is_due(self._cluster.now):
            return ""
        policy = self._policies[self._policy_names[repair.name]]
        prefix = f"{repair.device}: "
        for detail in status_of(policy).get("details") or ():
            if detail.startswith(prefix):
                return str(detail.removeprefix(prefix))
        suspension = self._suspension(repair)
        return suspension.cause if suspension else ""

    def advice_for_retry(self, repair: Repair) -> str:
        """Returns what lets an overdue retry start, if a dry run or a maintenance is in its way."""
        if not repair.is_due(self._cluster.now) or repair.needs_reboot:
            return ""
        if suspension := self._suspension(repair):
            return suspension.advice
        holder = self._holder(repair)
        return self._advice_for_holder(holder) if holder else ""

    def _suspension(self, repair: Repair) -> LongWait | None:
        name = self._policy_names[repair.name]
        status = status_of(self._policies[name])
        policy = f"DeviceRepairPolicy {name}"
        if status.get("phase") == PolicyPhase.DRY_RUN and repair.name not in self._ignoring_dry_run:
            advice = (
                f"set spec.dryRun to false in {policy}; or return the card untested: "
                f"dra uncordon --name {repair.name}"
            )
            return LongWait(f"it is suspended, since {policy} is a dry run", advice)
        # A policy that only lacks a template is Refused too, and its repairs go on waiting.
        if status.get("phase") == PolicyPhase.REFUSED and not repair.waiting_since:
            cause = f"{policy} is refused: {status.get('message', '')}"
            if repair.phase is Phase.DRAINING and repair.message:
                advice = f"correct {policy}, and {_drain_advice(repair)}"
                return LongWait(f"{repair.message}; {cause}", advice)
            return LongWait(cause, f"correct {policy}")
        return None

    def _advice(self, repair: Repair) -> str:
        if holder := self._holder(repair):
            return self._advice_for_holder(holder)
        neighbour = self._busy_neighbour(repair)
        if neighbour and neighbour.pod_name in repair.message:
            return self._advice_for_repair(neighbour)
        if repair.waiting_since:
            return "mend the cause; otherwise the wait ends after the policy's waitTimeout"
        if repair.phase is Phase.DRAINING:
            return _drain_advice(repair)
        return self._advice_for_repair(neighbour) if neighbour else ""

    def _holder(self, repair: Repair) -> str:
        """Returns the DeviceMaintenance of somebody else that the repair says it waits for."""
        text = f"{repair.message} {self.retry_delay(repair)}"
        for name in sorted(self._maintenances.intersection(text.split())):
            if f"DeviceMaintenance {name} " in text and not repair.owns(name):
                return name
        return ""

    def _advice_for_holder(self, maintenance: str) -> str:
        if other := self._repairs.get(repair_name(maintenance)):
            return self._advice_for_repair(other)
        return f"once the work on the card is done, run: dra uncordon --name {maintenance}"

    def _advice_for_repair(self, other: Repair) -> str:
        advice = f"it goes on after DeviceRepair {other.name}"
        if suspension := self._suspension(other):
            return f"{advice}; for that one, {suspension.advice}"
        return f"{advice}; see kubectl describe devicerepair {other.name}"

    def _busy_neighbour(self, repair: Repair) -> Repair | None:
        """Returns another repair of the node that restarts the driver, or has a pod."""
        for other in self._repairs.values():
            is_neighbour = other.node == repair.node and other.name != repair.name
            if is_neighbour and (other.restart.driver_pod_uid or other.pod.uid):
                return other
        return None


def _drain_advice(repair: Repair) -> str:
    return (
        "let the card's pods end, or their PodDisruptionBudget allow an eviction; see "
        f"kubectl describe devicemaintenance {repair.name}"
    )
