"""Combines symptoms into one fault for each group of devices that are drained together.

A *symptom* is one report: a taint, an alert, a pod's status, or a remembered fault (a *latch*).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple, Self

from dra_core import times
from dra_core.control.maintenance import Selector
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.repair.repair_policy import Spec
from dra_core.repair.repair_progress import Cause, Repair
from dra_core.repair.repair_states import Phase, Remedy
from dra_operator.repair.fleet import Fleet


class Symptom(NamedTuple):
    """One source says that a device has a fault."""

    since: datetime
    device: DeviceId
    text: str
    from_pods: bool = False
    needs: Remedy = Remedy.RESET
    #: If the source is a latch or a cordon: when the newest fault that it keeps began.
    latest_fault_at: datetime | None = None
    #: For a latch: the boot ID of the node at the fault, if it is known.
    boot_id: str = ""
    #: For a latch whose card has been replaced by this one: the UUID of the old card.
    replaced_uuid: str = ""
    #: Whether the symptom only shows that the node needs a reboot, and does not blame this card.
    is_of_node: bool = False

    @property
    def is_latched(self) -> bool:
        return self.latest_fault_at is not None

    @classmethod
    def of_taint(cls, device: DeviceId, taint: DeviceTaint, since: datetime, spec: Spec) -> Self:
        return cls(since, device, f"taint {taint}", needs=spec.needs(taint))


@dataclass(frozen=True, slots=True)
class Target:
    """A card that may get a repair."""

    device: DeviceId
    #: The device, and those that are drained with it.
    group: frozenset[DeviceId]
    selectors: tuple[Selector, ...]
    uuid: str
    node: str
    #: Whether to check before the drain that the repair could restart the driver and test the card.
    #: False, for example, if the fault needs a reboot: the card is drained even if it could not.
    runs_pods: bool = True

    @classmethod
    def of(cls, fleet: Fleet, device: DeviceId, *, runs_pods: bool = True) -> Self:
        card = fleet.cards(device.pool_id)[device]
        selectors = fleet.selectors(device)
        return cls(device, fleet.group(device), selectors, card.uuid, card.node, runs_pods)

    def new_repair(self, name: str, fault: Cause, now: datetime) -> Repair:
        return Repair(
            name=name,
            device=self.device,
            devices=tuple(sorted(member.device for member in self.group)),
            holds=self.selectors,
            uuid=self.uuid,
            node=self.node,
            fault=fault,
            phase=Phase.DRAINING,
            since=now,
            started_at=now,
        )

    def is_card_of(self, repair: Repair, fleet: Fleet) -> bool:
        """Returns whether a repair concerns this card, and not an earlier one in its slot."""
        if repair.device.pool_id != self.device.pool_id:
            return False
        if repair.uuid and self.uuid and repair.holds:
            return repair.uuid == self.uuid
        return not fleet.among(repair.selectors).isdisjoint(self.group)


@dataclass(frozen=True, slots=True)
class Fault:
    """All symptoms of one group of devices that are drained together."""

    target: Target
    #: The symptom that describes the fault in messages.
    first: Symptom
    symptoms: tuple[Symptom, ...]
    #: When the fault began, for each faulty card of the group.
    failed: dict[Selector, datetime]
    #: Seconds until the fault has lasted for ``when.for``. Zero or negative once it has.
    due_in: float

    @property
    def device(self) -> DeviceId:
        return self.target.device

    @property
    def has_lasted(self) -> bool:
        """Whether the fault has lasted for ``when.for``."""
        return self.due_in <= 0

    @property
    def is_latched(self) -> bool:
        """Whether the fault is sticky, and so cannot clear by itself."""
        return any(item.is_latched for item in self.symptoms)

    @property
    def is_of_node(self) -> bool:
        """Whether all symptoms are attributed to the node, and none to the card."""
        return all(item.is_of_node for item in self.symptoms)

    @property
    def needs_reboot(self) -> bool:
        return any(item.is_of_node or item.needs is Remedy.REBOOT for item in self.symptoms)

    def is_before_boot(self, boot_id: str) -> bool:
        """Returns whether there are latched symptoms, and all predate the node's current boot."""
        boots = {item.boot_id for item in self.symptoms if item.is_latched}
        return bool(boot_id and boots) and boots.isdisjoint({"", boot_id})


def needs_reset(symptoms: Sequence[Symptom]) -> bool:
    """Returns whether there is a fault beside those for which the node reboots."""
    # A stored latch can have one alert once for each item of the policy that it matches.
    for_reboot = {item.text for item in symptoms if item.needs is Remedy.REBOOT}
    return any(item.text not in for_reboot for item in symptoms)


def has_had_reboot(symptoms: Iterable[Symptom], boot_id: str) -> bool:
    """Returns whether a fault that needs a reboot is on record from before this boot."""
    boots = {item.boot_id for item in symptoms if item.needs is Remedy.REBOOT}
    return bool(boot_id and boots - {"", boot_id})


def faults_of(symptoms: Iterable[Symptom], fleet: Fleet, now: datetime) -> list[Fault]:
    """Returns one fault for each group, the oldest first."""
    by_group: dict[frozenset[DeviceId], list[Symptom]] = {}
    for item in sorted(symptoms, key=lambda item: (item.since, item.device, item.text)):
        if fleet.is_selected(item.device):
            by_group.setdefault(fleet.group(item.device), []).append(item)
    before = times.add_seconds(now, -fleet.spec.min_fault_seconds)
    return [_fault(group, fleet, before) for group in by_group.values()]


def _fault(symptoms: Sequence[Symptom], fleet: Fleet, before: datetime) -> Fault:
    """Builds a group's fault. Symptoms that began by ``before`` have lasted for ``when.for``."""
    # The latches of a replaced card count only if the new card has no symptom of its own.
    relevant = [item for item in symptoms if not item.replaced_uuid] or symptoms
    # Prefer a taint or an alert, which is still visible once the pods are evicted.
    lasting = [item for item in relevant if item.since <= before and not item.from_pods]
    # Among those, take the oldest that blames the card, or else the oldest.
    first = min(lasting or relevant, key=lambda item: item.is_of_node)
    runs_pods = bool(first.replaced_uuid) or all(item.needs is Remedy.RESET for item in relevant)
    return Fault(
        target=Target.of(fleet, first.device, runs_pods=runs_pods),
        first=first,
        symptoms=tuple(relevant),
        # The symptoms are sorted by time, so in reverse each card ends up with its oldest.
        failed={fleet.card_key(item.device): item.since for item in reversed(relevant)},
        due_in=(first.since - before).total_seconds(),
    )
