"""Remembers a fault after its source stops reporting it, and keeps new pods off its card.

A *latch* is a fault that is stored in the status of its policy. The manual calls it a sticky fault.

A *cordon* is a DeviceMaintenance that evicts nothing, and that no repair waits for. A LATCHED
cordon covers a latched card until its repair begins. A WIPED cordon covers a card whose taints a
driver restart erases, and keeps a copy of those taints.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Self, cast

from dra_core import times
from dra_core.control import maintenance
from dra_core.control.maintenance import GROUP, POLICY_LABEL, Selector
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.repair.repair_states import Remedy
from dra_core.wire import JSON
from dra_core.wire.metadata import annotation_of, created_at, label_of

#: The label that marks a DeviceMaintenance as a cordon. Its value is LATCHED or WIPED.
CORDON_LABEL: Final = f"{GROUP}/cordon"
LATCHED = "latched"
WIPED = "wiped"
#: The annotation of a policy by which a person dismisses latches: their names, or a time.
DISMISSED: Final = "dragoman/dismissed"
#: The most latches per policy, because the size of its status is limited.
LATCHES_MAX: Final = 500
_TAINTS: Final = f"{GROUP}/wiped-taints"
#: The annotation in which a cordon keeps a copy of its latch, in case the policy loses its status.
_LATCH: Final = f"{GROUP}/latch"
_REASON_PREFIX: Final = "waits for repair: "


@dataclass(frozen=True, slots=True)
class Latch:
    """A remembered fault of one card, as stored in ``status.latched``."""

    device: DeviceId
    node: str
    #: Selects the devices that are drained together. The faulty card comes first.
    holds: tuple[Selector, ...]
    fault: str
    #: When the operator first saw the fault.
    since: datetime
    #: When the card's newest fault began, according to its source. ``times.FIRST`` if unknown.
    latest: datetime
    #: Whether the fault was reported in a pod's status.
    from_pods: bool
    #: The name of the latch, and of its cordon.
    name: str = ""
    #: Set once the cordon exists. If the cordon is missing later, the latch counts as dismissed.
    maintenance_uid: str = ""
    node_deleted: datetime | None = None
    #: The remedy that the fault needs. A card has a separate latch for each remedy.
    needs: Remedy = Remedy.RESET
    #: The node's boot ID when the newest fault was latched, if reboots matter to the policy.
    boot_id: str = ""

    @property
    def card(self) -> Selector:
        return self.holds[0]

    @property
    def began_at(self) -> datetime:
        """When the fault began: by its source if that is known, or else when it was first seen."""
        if self.latest == times.FIRST:
            return self.since
        return min(self.since, self.latest)

    def is_dismissed(self, annotation: str, now: datetime) -> bool:
        """Returns whether the annotation names this latch, or a past time at which it existed."""
        try:
            return self.since <= times.parse(annotation) <= now
        except ValueError:
            return self.name in _names(annotation)

    def cordon(self, policy: str) -> JSON:
        """Returns the manifest of the DeviceMaintenance that cordons the card."""
        body = _cordon(self.name, policy, LATCHED, self.holds, f"{_REASON_PREFIX}{self.fault}")
        body["metadata"]["annotations"] = {_LATCH: json.dumps(self.to_json())}
        return body

    @classmethod
    def of_cordon(cls, data: Mapping[str, Any]) -> Self:
        """Rebuilds a latch from the copy in its cordon's annotation.

        For a cordon without a valid copy, its spec is used.
        """
        try:
            latch = cls.read(json.loads(annotation_of(data, _LATCH)))
        except (LookupError, TypeError, ValueError, RecursionError):
            holds = tuple(map(Selector.read, data["spec"]["devices"]))
            card = holds[0]
            _, _, fault = data["spec"].get("reason", "").partition(_REASON_PREFIX)
            latch = cls(
                device=DeviceId._make((card.driver, card.pool, card.device or card.uuid)),
                node=card.node or card.pool,
                holds=holds,
                fault=fault or "a latched fault",
                since=created_at(data),
                latest=times.FIRST,
                from_pods=False,
            )
        metadata = data["metadata"]
        # Drop the copy's boot ID, because the card may have failed again after a later boot.
        return replace(latch, name=metadata["name"], maintenance_uid=metadata["uid"], boot_id="")

    def to_json(self) -> JSON:
        values = {
            "name": self.name,
            "node": self.node,
            "holds": [replace(item, driver="", pool="").to_json() for item in self.holds],
            "fault": self.fault,
            "needs": self.needs is not Remedy.RESET and self.needs.value,
            "bootID": self.boot_id,
            "fromPods": self.from_pods,
            "since": times.text(self.since),
            "latest": self.latest != times.FIRST and times.text(self.latest),
            "maintenanceUID": self.maintenance_uid,
            "nodeDeletedAt": self.node_deleted and times.text(self.node_deleted),
        }
        return self.device._asdict() | {key: value for key, value in values.items() if value}

    @classmethod
    def read(cls, data: Mapping[str, Any]) -> Self:
        pool = {"driver": data["driver"], "pool": data["pool"]}
        return cls(
            device=DeviceId(**pool, device=data["device"]),
            node=data.get("node", ""),
            holds=tuple(Selector.read(item | pool) for item in data["holds"]),
            fault=data["fault"],
            since=times.parse(data["since"]),
            latest=times.parse(data["latest"]) if "latest" in data else times.FIRST,
            from_pods=data.get("fromPods", False),
            needs=Remedy(data.get("needs", Remedy.RESET.value)),
            boot_id=data.get("bootID", ""),
            name=data["name"],
            maintenance_uid=data.get("maintenanceUID", ""),
            node_deleted=times.parse(data["nodeDeletedAt"]) if "nodeDeletedAt" in data else None,
        )


def is_dismissal(annotation: str, now: datetime) -> bool:
    """Returns whether a value of DISMISSED is a past time, or looks like the names of latches."""
    try:
        return times.parse(annotation) <= now
    except ValueError:
        return all(re.fullmatch(f"{LATCHED}-.*-[0-9a-f]{{8}}", name) for name in _names(annotation))


def _names(annotation: str) -> list[str]:
    return annotation.replace(",", " ").split()


def cordon_kind(data: Mapping[str, Any]) -> str:
    """Returns LATCHED or WIPED for a DeviceMaintenance that is a cordon, otherwise ""."""
    return label_of(data, CORDON_LABEL)


def cordon_for_restart(
    name: str, policy: str, card: Sequence[Selector], taints: Sequence[DeviceTaint]
) -> JSON:
    """Returns the manifest of a cordon that preserves a card's taints across a driver restart."""
    why = f"a restart of the driver wipes the taint {', '.join(map(str, taints))}"
    body = _cordon(name, policy, WIPED, card, why)
    rows = [[t.key, t.effect, t.value, times.text(t.time_added or times.FIRST)] for t in taints]
    body["metadata"]["annotations"] = {_TAINTS: json.dumps(rows)}
    return body


def wiped_taints(data: Mapping[str, Any]) -> list[DeviceTaint]:
    """Returns the taints that a cordon has kept; none if somebody has damaged the record."""
    try:
        rows = json.loads(data["metadata"]["annotations"][_TAINTS])
        return [
            DeviceTaint(str(key), cast("Any", str(effect)), str(value), times.parse(added))
            for key, effect, value, added in rows
        ]
    except (KeyError, TypeError, ValueError, RecursionError):
        return []


def _cordon(name: str, policy: str, kind: str, holds: Iterable[Selector], why: str) -> JSON:
    """Returns the manifest of a cordon. It has no owner, so that it outlives its policy."""
    spec = {
        "devices": [item.to_json() for item in holds][: maintenance.DEVICES_MAX],
        "evict": False,
        "maxTerminating": 1,
        "reason": f"DeviceRepairPolicy {policy}: {why}"[: maintenance.REASON_MAX],
    }
    metadata = {"name": name, "labels": {POLICY_LABEL: policy, CORDON_LABEL: kind}}
    return {**maintenance.KIND, "metadata": metadata, "spec": spec}
