"""Prepares a claim when its first pod on the node starts, and unprepares it when the last ends."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from dra_core.errors import PreparationFailed
from dra_core.schema.behaviours import KUBELET_KEEPS_CLAIMS_IN_USE
from dra_core.schema.servers import Server
from dra_core.wire.pods import has_ended
from dra_sandbox.client import JSON, AsyncApiClient, key
from dra_sandbox.kubelet.plugins import Plugins, PreparedDevice
from dra_sandbox.objects import is_reserved_for

CLAIMS = "/apis/resource.k8s.io/v1/namespaces/{}/resourceclaims/{}"
#: From this minor version on, a kubelet lets no pod join a claim that it has begun to unprepare.
_HOLDS_PODS_BACK_SINCE: Final = 37


@dataclass(slots=True)
class _Prepared:
    claim: JSON
    pods: set[str] = field(default_factory=set)
    devices: dict[str, tuple[PreparedDevice, ...]] = field(default_factory=dict)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_being_unprepared: bool = False


class Claims:
    """Prepares the claims of a node. A driver never gets two calls for one claim at a time."""

    def __init__(self, api: AsyncApiClient, plugins: Plugins, server: Server) -> None:
        self._holds_pods_back = server.minor >= _HOLDS_PODS_BACK_SINCE
        self._keeps_claims_in_use = KUBELET_KEEPS_CLAIMS_IN_USE.applies_to(server.minor)
        self._api = api
        self._plugins = plugins
        self._prepared: dict[str, _Prepared] = {}

    async def prepare(self, pod: JSON) -> dict[str, tuple[PreparedDevice, ...]]:
        """Prepare the pod's claims.

        Returns the devices of each claim, by the claim's name in ``spec.resourceClaims``. Raises
        PreparationFailed and ApiError.
        """
        claims = await self._checked_claims(pod)
        entries = {}
        for name, claim in claims.items():
            known = self._prepared.setdefault(claim["metadata"]["uid"], _Prepared(claim))
            # Before the lock, so that a running unprepare() keeps the entry.
            known.pods.add(pod["metadata"]["uid"])
            entries[name] = known
        devices = {}
        for name, known in entries.items():
            async with known.lock:
                for driver in _drivers(claims[name], "NodePrepareResources"):
                    if driver not in known.devices:
                        known.devices[driver] = await self._plugins.prepare(driver, claims[name])
            devices[name] = tuple(d for prepared in known.devices.values() for d in prepared)
        return devices

    async def _checked_claims(self, pod: JSON) -> dict[str, JSON]:
        """Reads the pod's claims. A pod that fails here is not tracked, so it can be deleted."""
        claims = {}
        for name, claim_name in claim_names(pod):
            path = CLAIMS.format(pod["metadata"]["namespace"], claim_name)
            claim = claims[name] = await self._api.request("GET", path)
            if not is_reserved_for(claim, pod):
                raise PreparationFailed(f"ResourceClaim {claim_name} is not reserved for the pod")
            for driver in _drivers(claim, "NodePrepareResources"):
                self._plugins.check_registered(driver)
        for claim in claims.values():
            known = self._prepared.get(claim["metadata"]["uid"])
            if known and known.is_being_unprepared and self._holds_pods_back:
                claim_name = claim["metadata"]["name"]
                raise PreparationFailed(f"ResourceClaim {claim_name} is being unprepared")
        return claims

    def forget_devices(self) -> None:
        """After a reboot each claim must be prepared again. It must still be unprepared later."""
        for known in self._prepared.values():
            known.devices.clear()
            known.is_being_unprepared = False

    async def unprepare_all(self) -> None:
        """Ask each driver once for each of its claims. A failure does not keep the others."""
        await self._plugins.scan()  # a driver may only just have restarted
        calls = [
            self._plugins.unprepare(driver, known.claim)
            for known in self._prepared.values()
            for driver in _drivers(known.claim, "NodeUnprepareResources")
        ]
        await asyncio.gather(*calls, return_exceptions=True)

    async def unprepare(self, pod: JSON) -> None:
        """Unprepare the claims that only this pod uses. After PreparationFailed, call it again.

        Up to 1.36, a kubelet only counts the pods of a claim. So the end of a pod that it has never
        tracked unprepares the claim of the one pod that it has.
        """
        pod_uid = pod["metadata"]["uid"]
        counted = set() if self._keeps_claims_in_use or has_ended(pod) else _claim_keys(pod)
        for claim_uid, known in list(self._prepared.items()):
            if pod_uid not in known.pods and key(known.claim) not in counted:
                continue
            async with known.lock:
                ending = {pod_uid}
                if len(known.pods) == 1:
                    ending |= known.pods
                    known.is_being_unprepared = True
                    for driver in _drivers(known.claim, "NodeUnprepareResources"):
                        await self._plugins.unprepare(driver, known.claim)
                        known.devices.pop(driver, None)
                known.is_being_unprepared = False
                known.pods -= ending
                if not known.pods:
                    self._prepared.pop(claim_uid, None)


def _claim_keys(pod: JSON) -> set[tuple[str, str]]:
    with contextlib.suppress(PreparationFailed):
        return {(pod["metadata"]["namespace"], name) for _, name in claim_names(pod)}
    return set()


def claim_names(pod: JSON) -> Iterator[tuple[str, str]]:
    """Yields two names for each claim of a pod: the name in the pod spec, and the object's name.

    The claim for extended resources is not in the pod spec, so that name is empty for it. Raises
    PreparationFailed if a claim has not been created from its template yet.
    """
    status = pod.get("status") or {}
    made = {
        item["name"]: item.get("resourceClaimName")
        for item in status.get("resourceClaimStatuses") or []
    }
    for claim in pod["spec"].get("resourceClaims") or []:
        name = claim.get("resourceClaimName")
        if name is None:
            if claim["name"] not in made:
                raise PreparationFailed(
                    f"claim {claim['name']!r} of the pod has not been created from its template yet"
                )
            name = made[claim["name"]]
        if name is not None:  # null: no claim is needed
            yield claim["name"], name
    extended = status.get("extendedResourceClaimStatus")
    if extended:
        yield "", extended["resourceClaimName"]


def cdi_ids(
    pod: JSON, container: JSON, devices: dict[str, tuple[PreparedDevice, ...]]
) -> Iterator[str]:
    wanted = {
        (claim["name"], claim.get("request"))
        for claim in (container.get("resources") or {}).get("claims") or []
    }
    extended = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    wanted |= {
        ("", mapping["requestName"])
        for mapping in extended.get("requestMappings") or []
        if mapping["containerName"] == container["name"]
    }
    ids = (
        cdi_id
        for name, request in sorted(wanted, key=str)
        for device in devices.get(name, ())
        if request is None or not device.requests or request in device.requests
        for cdi_id in device.cdi_ids
    )
    yield from dict.fromkeys(ids)


def _drivers(claim: JSON, operation: str) -> list[str]:
    """Returns the drivers of a claim, except those whose devices all skip the operation."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    results = (allocation.get("devices") or {}).get("results") or []
    return sorted(
        {r["driver"] for r in results if not {"*", operation} & {*r.get("skipNodeOperations", ())}}
    )
