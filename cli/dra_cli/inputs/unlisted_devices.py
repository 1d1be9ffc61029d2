"""Finds the devices that are in use, but that ``dra devices`` cannot list.

The list comes from ResourceSlices, which the kubelet deletes when a driver is down. An empty list
would then suggest that the driver can be removed, although pods need it to terminate.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from dra_cli.doctor.unpublished_devices import hidden_devices
from dra_cli.doctor.view import View
from dra_cli.inputs.device_filters import Filters
from dra_cli.inputs.named_devices import has_name
from dra_core.cluster import driver_pods
from dra_core.cluster.inventory import ListedDevice, State
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import ApiError, counted, listed
from dra_core.model.devices import DeviceId
from dra_core.wire import reduced
from dra_core.wire.model_codecs import ALLOCATION
from dra_core.wire.pods import status_of
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

_STATES_IN_USE: Final = frozenset({State.USED.value, State.SHARED.value})
_MAX_USERS: Final = 10
#: Up to this many nodes, a request for each is cheaper than listing the pods of the whole cluster.
_MAX_NODE_REQUESTS: Final = 20


@dataclass(frozen=True, slots=True)
class UnlistedDevice:
    """An allocated device that has no row, with its claims as ``namespace/name``."""

    id: DeviceId
    claims: Sequence[str]


def find(
    snapshot: ClusterSnapshot,
    rows: Sequence[ListedDevice],
    filters: Filters,
    client: ApiClient | None = None,
) -> list[UnlistedDevice]:
    """Returns the devices in use that are not among ``rows``, and that may match the filters.

    Devices that a network driver may hide are left out, unless that driver's pod is down. With a
    ``client``, those pods are added to the snapshot first.
    """
    if filters.free or (filters.states and _STATES_IN_USE.isdisjoint(filters.states)):
        return []
    devices = []
    for device in sorted(snapshot.devices.allocated() - {row.published.id for row in rows}):
        claims = _matching_claims(device, snapshot, filters)
        if claims:
            devices.append(UnlistedDevice(device, claims))
    if not devices:
        return []
    view = View(snapshot, datetime.now(UTC))
    candidates = [device.id for device in devices]
    hidden = hidden_devices(view, candidates)
    if client is not None:
        published = {pool.id for pool in snapshot.devices.pools()}
        missing = {device.pool_id for device in hidden} - published
        # Doctor looks for the driver on the node that the pool is named after.
        _read_driver_pods(client, snapshot, {pool for _, pool in missing})
        hidden = hidden_devices(view, candidates)
    return [device for device in devices if device.id not in hidden]


def notices(devices: Sequence[UnlistedDevice], snapshot: ClusterSnapshot) -> Iterator[str]:
    """Yields a line for each driver, which names the users of its unlisted devices."""
    by_driver: dict[str, list[UnlistedDevice]] = defaultdict(list)
    for device in devices:
        by_driver[device.id.driver].append(device)
    for driver, own_devices in by_driver.items():
        claims = {claim for device in own_devices for claim in device.claims}
        users = {user for claim in claims for user in _users(claim, snapshot)}
        yield (
            f"not listed: {counted(len(own_devices), 'device')} that {driver} does not publish, "
            f"in use by {listed(sorted(users), _MAX_USERS)}; "
            "check with dra doctor that the driver runs"
        )


def _matching_claims(device: DeviceId, snapshot: ClusterSnapshot, filters: Filters) -> list[str]:
    """Returns the device's claims that pass the filters.

    The selectors of a class cannot be evaluated without a ResourceSlice, so they exclude nothing.
    """
    if filters.driver not in (None, device.driver) or filters.pool not in (None, device.pool):
        return []
    if filters.names and not any(has_name(device, name) for name in filters.names):
        return []
    claims = []
    for claim in snapshot.devices.claims(device):
        if filters.namespace not in (None, claim.partition("/")[0]):
            continue
        if filters.node is None or filters.node == _node_of(claim, device, snapshot):
            claims.append(claim)
    return claims


def _node_of(claim: str, device: DeviceId, snapshot: ClusterSnapshot) -> str:
    """Returns the node of a claim's allocation, or else the one that its pool is named after."""
    namespace, _, name = claim.partition("/")
    stored = snapshot.find("ResourceClaim", namespace, name) or {}
    allocation = status_of(stored).get("allocation") or {}
    placement = {"nodeSelector": allocation.get("nodeSelector")}
    selector = ALLOCATION.read(placement, "status.allocation").node_selector
    return reduced.single_node(selector) or device.pool.partition("/")[0]


def _users(claim: str, snapshot: ClusterSnapshot) -> list[str]:
    namespace = claim.partition("/")[0]
    pods = [f"pod {namespace}/{name}" for name in snapshot.pods_of_claim(claim)]
    return pods or [f"claim {claim}"]


def _read_driver_pods(client: ApiClient, snapshot: ClusterSnapshot, nodes: set[str]) -> None:
    """Adds the pods of the drivers on these nodes, as far as they can be read.

    Only the notice needs them, so an error must not keep the user from seeing the devices.
    """
    selectors = [f"spec.nodeName={node}" for node in sorted(nodes)]
    if len(selectors) > _MAX_NODE_REQUESTS:
        selectors = [""]
    with contextlib.suppress(ApiError):
        for selector in selectors:
            query = {"fieldSelector": selector}
            pods = snapshots.list_objects(client, f"{snapshots.CORE}/pods", "Pod", query)
            snapshot.add(filter(driver_pods.is_driver, pods))
