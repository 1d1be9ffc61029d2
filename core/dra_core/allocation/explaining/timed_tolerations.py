"""Finds the devices that a pod can get, but from which a NoExecute taint then evicts it.

The scheduler ignores ``tolerationSeconds``, and the time counts from when the taint was added. So a
toleration that is meant as a grace period also admits new pods to the broken device.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from dra_core.allocation.allocator import gates
from dra_core.allocation.allocator.devices import Devices, PublishedDevice
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.reasons import AllocatorFailed, Code, Finding
from dra_core.model.claims import AllocationResult, Claim
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint, DeviceToleration, Effect
from dra_core.pools.taints import TolerationSemantics, tolerates, toleration_seconds
from dra_core.schema import behaviours


@dataclass(frozen=True, slots=True)
class Eviction:
    """A NoExecute taint of a device, and the tolerations that do not keep the pod there."""

    device: DeviceId
    taint: DeviceTaint
    tolerations: Sequence[DeviceToleration]
    seconds: float

    def __str__(self) -> str:
        tainted = f"device {self.device} has the taint {self.taint}"
        if self._lacks_effect:
            return f"{tainted}, and before Kubernetes 1.38 its toleration needs effect: NoExecute"
        return f"{tainted}, which is tolerated only for {self.seconds:.0f} s after it was added"

    @property
    def _lacks_effect(self) -> bool:
        return self.seconds != toleration_seconds(self.tolerations, self.taint)

    def finding(self, verdict: str, *, is_new_pod: bool = True) -> Finding:
        """Returns a finding whose text begins with ``verdict``, such as "it would be evicted"."""
        facts = {"device": str(self.device), "taint": str(self.taint), "seconds": int(self.seconds)}
        details = []
        no_schedule = replace(self.taint, effect=Effect.NO_SCHEDULE.value)
        if is_new_pod and not any(tolerates(item, no_schedule) for item in self.tolerations):
            text = f"to keep new pods off the device, add a DeviceTaintRule with {no_schedule}"
            details.append(Finding(Code.ADVICE, text))
        return Finding(Code.TOLERATION_ENDS, f"{verdict}: {self}", facts, tuple(details))


def tolerated_seconds(
    tolerations: Iterable[DeviceToleration], taint: DeviceTaint, devices: Devices
) -> float:
    """Returns for how long kube-controller-manager lets a pod stay despite a NoExecute taint."""
    empty_effect = behaviours.EMPTY_EFFECT_TOLERATES_EVICTION.applies_to(devices.minor)
    return toleration_seconds(tolerations, taint, TolerationSemantics(empty_effect))


def _evicting_taints(published: PublishedDevice, devices: Devices) -> Iterator[DeviceTaint]:
    if gates.TAINTS in devices.gates_off:
        return
    for taint, rule in devices.taints_of(published):
        is_ignored = bool(rule) and gates.RULES in devices.gates_off
        if taint.known_effect is Effect.NO_EXECUTE and not is_ignored:
            yield taint


def _evictions(
    published: PublishedDevice, tolerations: Sequence[DeviceToleration], devices: Devices
) -> Iterator[Eviction]:
    for taint in _evicting_taints(published, devices):
        seconds = tolerated_seconds(tolerations, taint, devices)
        if math.isfinite(seconds) and any(tolerates(item, taint) for item in tolerations):
            yield Eviction(published.id, taint, tolerations, seconds)


def _first(evictions: Iterable[Eviction]) -> Eviction | None:
    return min(evictions, key=lambda eviction: eviction.seconds, default=None)


def of_results(results: Iterable[AllocationResult], devices: Devices) -> Eviction | None:
    """Returns what evicts a pod with these allocated devices, or None."""
    evictions: list[Eviction] = []
    for result in results:
        if result.tolerations and (published := devices.find(result.device_id)):
            evictions += _evictions(published, result.tolerations, devices)
    return _first(evictions)


def has_tolerations(claims: Iterable[Claim]) -> bool:
    requests = (request for claim in claims for request in claim.spec.devices.requests)
    return any(o.tolerations for r in requests for o in (r.exactly, *r.first_available) if o)


def tainted_devices(devices: Devices) -> list[PublishedDevice]:
    """Returns the devices that have a NoExecute taint."""
    published = (device for pool in devices.pools() for device in pool.devices)
    return [device for device in published if any(_evicting_taints(device, devices))]


def by_node(
    claims: Sequence[Claim], tainted: Iterable[PublishedDevice], context: SchedulingContext
) -> dict[str, Eviction]:
    """Returns the nodes on which the claims would get one of the ``tainted`` devices for a time."""
    nodes = {n["metadata"]["name"]: n for device in tainted for n in context.nodes_for(device)}
    found = {}
    for name, node in nodes.items():
        try:
            attempt = context.attempt(claims, node)
        except AllocatorFailed:
            continue
        evictions: list[Eviction] = []
        for option, published in attempt.answer.choices if attempt.fits else ():
            evictions += _evictions(published, option.request.tolerations, context.devices)
        if eviction := _first(evictions):
            found[name] = eviction
    return found
