"""What one step of a policy has read. All its decisions rest on this."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from dra_core.control.device_repair import DeviceRepair
from dra_core.control.repair import Policy, Spec
from dra_core.control.repair_progress import Repair
from dra_core.wire import JSON
from dra_operator.repair.alerts import Alerts
from dra_operator.repair.card_state import CardState
from dra_operator.repair.fleet import Fault, Fleet, Symptom


@dataclass(frozen=True, slots=True)
class Observed:
    policy: Policy
    fleet: Fleet
    #: In whole seconds, as it is stored.
    now: datetime
    #: By name: all maintenances, and the pods of the repairs of all policies.
    maintenances: Mapping[str, JSON]
    pods: Mapping[str, JSON]
    #: The policy's DeviceRepairs that are not closed.
    records: Mapping[str, DeviceRepair]
    alerts: Alerts
    #: What the sources say now, and what latches and cordons keep.
    symptoms: Sequence[Symptom]
    faults: Sequence[Fault]

    @property
    def spec(self) -> Spec:
        return self.fleet.spec

    def card_of(self, repair: Repair) -> CardState:
        return CardState(repair, self.fleet.cards(repair.device.pool_id), self.maintenances)

    def is_paused(self, repair: Repair) -> bool:
        """A person can exempt a repair from a dry run, and with it the one that it takes over."""
        record = self.records.get(repair.successor or repair.name)
        return self.spec.dry_run and not (record and record.ignores_dry_run)
