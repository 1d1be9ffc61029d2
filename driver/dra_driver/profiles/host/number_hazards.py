"""Decides what to evict or withhold when a claim's device numbers no longer match its devices.

If the kernel has reused a number for other hardware, the claim's pods are evicted. If the hardware
is the same but now belongs to another exclusive device, that device is withheld.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from dra_driver.profiles.host.claim_numbers import ClaimRecord
from dra_driver.profiles.host.host_device import HostDevice
from dra_driver.profiles.host.scans import Scan


@dataclass(frozen=True, slots=True)
class Hazards:
    """The devices to taint or withhold, by name. Times are on the monotonic clock."""

    #: Devices whose pods can reach other hardware: why, and when the pods are to be evicted.
    reasons: dict[str, str] = field(default_factory=dict)
    deadlines: dict[str, float] = field(default_factory=dict)
    withheld: set[str] = field(default_factory=set)
    problems: dict[str, str] = field(default_factory=dict)
    #: The UIDs of the claims that cause all this.
    claims: set[str] = field(default_factory=set)


def find(
    records: Mapping[str, ClaimRecord],
    scan: Scan,
    current: Callable[[str], HostDevice | None],
    grace: Callable[[str], float],
) -> Hazards:
    """Compares the device numbers of all prepared claims with a scan.

    ``current`` returns the present device for a name, and ``grace`` its seconds until eviction.
    """
    hazards = Hazards()
    for uid, record in records.items():
        for reuse in record.reused:
            device = current(reuse.device)
            reason = f"the number of {reuse.path} now belongs to other hardware ({reuse.now})"
            deadline = reuse.since + grace(reuse.device)
            for name in {reuse.device, device.name if device else reuse.device}:
                hazards.reasons.setdefault(name, reason)
                hazards.deadlines[name] = min(deadline, hazards.deadlines.get(name, deadline))
            hazards.problems[f"device {reuse.device} of claim {record.claim}"] = (
                f"{reason}, which its running containers can reach; its pods are evicted if the "
                "cluster has device taints, otherwise delete them"
            )
            hazards.claims.add(uid)
        for device in _devices_still_held(record, scan, current):
            hazards.withheld.add(device.name)
            hazards.problems[f"device {device.name}"] = (
                f"withheld, because claim {record.claim} still has one of its nodes as part of "
                "another device; delete the pods of that claim"
            )
            hazards.claims.add(uid)
    return hazards


def _devices_still_held(
    record: ClaimRecord, scan: Scan, current: Callable[[str], HostDevice | None]
) -> Iterator[HostDevice]:
    """Returns the exclusive devices with a node that the claim has from a device that is gone."""
    numbers = {
        node.number
        for node in record.given
        if node.own and scan.owners.get(node.number) == node.owner and not current(node.device)
    }
    return (
        d
        for d in scan.devices.values()
        if numbers and d.device_set.exclusive and d.own_numbers & numbers
    )
