"""Finds a taint that would evict the pod of a running claim, however briefly it is published."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from typing import Final

from dra_core import wire
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import ResourceSlice
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.pools.taints import tolerates
from dra_sandbox.checks.claims import Claim
from dra_sandbox.checks.outcomes import Failed
from dra_sandbox.checks.trial import Trial
from dra_sandbox.cluster import JSON

_SLICES: Final = "/apis/resource.k8s.io/v1/resourceslices"
#: Seconds after the block in which the driver may still publish what has happened in it.
_AFTERWARDS: Final = 1


@contextlib.contextmanager
def not_evicted(trial: Trial, event: str, claim: Claim) -> Iterator[None]:
    """Fails if a device of the claim has a NoExecute taint at any time during the block.

    ``event`` names the block in the message. A taint that the claim tolerates does not count.
    """
    api = trial.sandbox._api  # noqa: SLF001
    listing = api.request("GET", _SLICES)
    yield
    # The watch begins in the past, so it replays each version of the slices since the list.
    since = listing["metadata"]["resourceVersion"]
    query = {"watch": "1", "resourceVersion": since, "timeoutSeconds": str(_AFTERWARDS)}
    with api.open("GET", _SLICES, query, silence=trial.settings.timeout + _AFTERWARDS) as response:
        changes = [json.loads(line) for line in response.read().splitlines()]
    versions = list(listing["items"] or ())
    versions += [change["object"] for change in changes if change["type"] in ("ADDED", "MODIFIED")]
    results = {result.device_id: result for result in claim.results}
    for name, device in _devices(versions):
        if name in results and (taint := _evicting_taint(device, results[name])):
            raise Failed(
                f"during {event}, {name.device} gets the taint {taint.key}:NoExecute, which evicts "
                "the pod of its running claim; keep a prepared device published and healthy"
            )


def _devices(slices: list[JSON]) -> Iterator[tuple[DeviceId, Device]]:
    for item in slices:
        found = wire.read({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", **item})
        if isinstance(found, ResourceSlice):
            for device in found.spec.devices:
                yield DeviceId(found.spec.driver, found.spec.pool.name, device.name), device


def _evicting_taint(device: Device, result: AllocationResult) -> DeviceTaint | None:
    for taint in device.taints:
        is_tolerated = any(tolerates(toleration, taint) for toleration in result.tolerations)
        if taint.known_effect is Effect.NO_EXECUTE and not is_tolerated:
            return taint
    return None
