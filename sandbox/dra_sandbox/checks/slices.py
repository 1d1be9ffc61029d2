"""What the API server has seen of a driver's devices."""

from __future__ import annotations

import contextlib
from typing import Final

from dra_core import wire
from dra_core.errors import ApiError
from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import ResourceSlice
from dra_core.pools.pool_state import PoolState, pool_states
from dra_sandbox.cluster import JSON, Cluster

#: Reasons of Events about devices that are not published as the driver has found them.
_NOT_PUBLISHED: Final = (
    "DevicesRejected", "DiscoveryFailed", "FeatureUnavailable", "FieldsDropped", "InvalidPool",
)  # fmt: skip


def listed(cluster: Cluster, driver: str) -> list[JSON]:
    kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
    return [kind | s for s in cluster.objects("ResourceSlice") if s["spec"]["driver"] == driver]


def pools(cluster: Cluster, driver: str) -> list[PoolState]:
    found = map(wire.read, listed(cluster, driver))
    return pool_states(item for item in found if isinstance(item, ResourceSlice))


def devices(cluster: Cluster, driver: str) -> dict[DeviceId, Device]:
    """Returns the devices of the pools from which the scheduler allocates."""
    return {
        DeviceId(pool.driver, pool.name, device.name): device
        for pool in pools(cluster, driver)
        for item in (pool.slices if pool.usable else ())
        for device in item.spec.devices
    }


def loss(before: Device, now: Device | None) -> str:
    """Returns what the scheduler could allocate of a device before, but now cannot."""
    if now is None:
        return f"the driver no longer publishes {before.name}"
    known = {taint.key for taint in before.taints}
    for taint in now.taints:
        if taint.key not in known and taint.effect != "None":
            return f"{before.name} keeps the taint {taint.key}"
    for key, capacity in before.capacity.items():
        if key not in now.capacity or now.capacity[key].value < capacity.value:
            return f"{before.name} has less {key} than the {capacity.value} of before"
    return ""


def problems(cluster: Cluster) -> list[str]:
    """Returns why devices are missing: the driver's Events, and refused or trimmed writes."""
    found = warnings(cluster, *_NOT_PUBLISHED)
    with contextlib.suppress(ApiError):  # only the sandbox's own API server keeps them
        found += cluster._api.request("GET", "/debug/refused-slices")["messages"]  # noqa: SLF001
    return found


def warnings(cluster: Cluster, *reasons: str) -> list[str]:
    events = cluster._events("default")  # noqa: SLF001
    return [str(e.get("note") or e.get("message")) for e in events if e.get("reason") in reasons]
