"""Finds the card, the policy and the repairs that a user of ``dra repair`` means.

A *card* is a physical device, such as a GPU, with all its partitions. A *record* is a DeviceRepair.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dra_cli.inputs import card_uuids
from dra_cli.inputs.named_devices import NamedDevices, is_card_of
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import Selector
from dra_core.errors import ApiForbidden, ApiNotFound, InvalidValue, listed
from dra_core.model.devices import DeviceId
from dra_core.pools.cards import Card
from dra_core.repair import device_repair, pauses, repair_policy
from dra_core.repair.device_repair import DeviceRepair, Outcome
from dra_core.repair.repair_policy import Policy, Spec
from dra_core.wire import JSON
from dra_service.kube.snapshots import CORE, list_objects

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient


@dataclass(frozen=True, slots=True)
class Target:
    """The card to repair, the device by which it was named, and its policy."""

    card: Card
    device: DeviceId
    #: The named device, those that the policy drains together with it, and their twins.
    devices: frozenset[DeviceId]
    policy: Policy
    spec: Spec


def policies(client: ApiClient) -> list[Policy]:
    return [Policy.read(item) for item in _list(client, repair_policy.PATH, "DeviceRepairPolicy")]


def find(
    snapshot: ClusterSnapshot,
    lookup: NamedDevices,
    existing: Sequence[Policy],
    name: str,
    policy_name: str,
) -> Target:
    """Returns the card and policy that the arguments name. Raises InvalidValue."""
    selectors = lookup.selectors([name])
    # An address also names the card's twins, which are drained with it and need no repair.
    twins = lookup.twins(selectors)
    named = lookup.selected([item for item in selectors if item.is_card or not _is_in(item, twins)])
    cards = lookup.cards(named)
    if not named & cards.keys():
        raise InvalidValue(f"{name} is not published, so no pod can test it; see its driver's log")
    if len({device.driver for device in named}) > 1:
        named = _with_policy(snapshot, named, existing) or named
    if len({device.driver for device in named}) > 1:
        raise InvalidValue(f"several drivers publish {name}; add --driver")
    device = min(named & cards.keys())
    card = cards[device]
    (pool,) = (item.devices for item in snapshot.devices.pools() if item.id == device.pool_id)
    card_devices = [item for item in pool if item.id in card.devices]
    policy = _policy(existing, policy_name, card, card_devices)
    if policy.spec is None:
        raise InvalidValue(f"DeviceRepairPolicy {policy.name} has a mistake: {policy.mistake}")
    devices = policy.spec.groups({item.id: policy.spec.links(item) for item in pool}, cards)[device]
    whole_cards = {cards[item] for item in devices if cards[item].devices <= devices}
    twins = lookup.twins(list(filter(None, map(Selector.of_card, whole_cards))))
    return Target(card, device, devices | twins, policy, policy.spec)


def _with_policy(
    snapshot: ClusterSnapshot, devices: set[DeviceId], existing: Sequence[Policy]
) -> set[DeviceId]:
    """Returns those of the devices that a policy selects."""
    published = (item for pool in snapshot.devices.pools() for item in pool.devices)
    named = (item for item in published if item.id in devices)
    return {item.id for item in named if any(_selects(policy, [item]) for policy in existing)}


def _is_in(item: Selector, devices: set[DeviceId]) -> bool:
    return any(map(item.has_names_of, devices))


def _policy(
    existing: Sequence[Policy], name: str, card: Card, devices: Sequence[PublishedDevice]
) -> Policy:
    """Returns the policy that selects the card. Raises InvalidValue unless there is exactly one.

    Among several, one that keeps the card out of service is preferred, and then a valid one.
    """
    matching = [item for item in existing if name in ("", item.name) and _selects(item, devices)]
    card_by_device = dict.fromkeys(card.devices, card)
    repairing = [
        item for item in matching if any(r.is_out and r.among(card_by_device) for r in item.repairs)
    ]
    valid = [item for item in matching if item.spec]
    matching = repairing or valid or matching
    if not matching:
        which = f"DeviceRepairPolicy {name!r}" if name else "DeviceRepairPolicy"
        names = listed((item.name for item in existing), 10) or "none"
        raise InvalidValue(f"no {which} selects {min(card.devices)}; existing policies: {names}")
    if len(matching) > 1:
        names = listed((item.name for item in matching), 10)
        raise InvalidValue(f"several policies select the card: {names}; choose one with --policy")
    return matching[0]


def _selects(policy: Policy, devices: Sequence[PublishedDevice]) -> bool:
    """Returns whether the policy selects one of the devices. An invalid policy may select any."""
    if policy.spec is None:
        return True
    for selector in policy.spec.selectors:
        for device in devices:
            try:
                if selector.selects(device):
                    return True
            except CelError:
                continue
    return False


def running_repair(client: ApiClient, target: Target) -> DeviceRepair | None:
    """Returns the DeviceRepair of the target's card that has no outcome yet, if there is one."""
    card_by_device = dict.fromkeys(target.card.devices, target.card)
    for record in unfinished(client):
        if record.card.among(card_by_device):
            return record
    return None


def unfinished(client: ApiClient) -> list[DeviceRepair]:
    """Returns the DeviceRepairs that have no outcome yet."""
    records = _records(client, device_repair.NOT_CLOSED)
    return [record for record in records if record.phase not in tuple(Outcome)]


def stopped_pods(
    client: ApiClient, policy: Policy, driver: str, node: str, *, only_driver: bool
) -> list[str]:
    """Returns the pods of the driver and its clients that the repair takes off the node.

    The result is for display. Pods whose names are unknown are described in words.
    """
    if not (policy.spec and policy.spec.replaces_driver_pod):
        return []
    daemon_sets = policy.status.get("daemonSets", ())
    names = [item["name"] for item in daemon_sets if item["driver"] == driver]
    if not names:
        return ["those of the driver and its clients, which the policy's status does not name yet"]
    if only_driver:
        names = names[-1:]  # the status lists the driver after its clients
    query = {"fieldSelector": f"spec.nodeName={node}"}
    try:
        on_node = list(list_objects(client, f"{CORE}/pods", "Pod", query))
    except ApiForbidden:
        return [f"that of DaemonSet {name}" for name in names]
    pods = (pod["metadata"] for name in names for pod in pauses.pods_of(name, on_node))
    return [f"{metadata['namespace']}/{metadata['name']}" for metadata in pods]


def history(client: ApiClient, card: str | None, node: str, policy: str) -> list[DeviceRepair]:
    """Returns the repairs that match the filters, oldest first."""
    stored = card_uuids.completed(client, _records(client, ""))
    records = [record for record in stored if matches(record, card, node, policy)]
    return sorted(records, key=lambda record: (record.time, record.name))


def matches(record: DeviceRepair, card: str | None, node: str, policy: str) -> bool:
    """Applies the filters of ``dra repair list``."""
    if policy not in ("", record.policy):
        return False
    if node and node != record.found_card.get("node"):
        return False
    return card is None or is_named(record, card)


def is_named(record: DeviceRepair, text: str) -> bool:
    """Returns whether ``text`` names the repair's card by UUID, PCI address or device name."""
    found = record.found_card
    card = Selector(uuid=found.get("uuid", ""), address=found.get("pciAddress", ""))
    return is_card_of(card, text) or f"/{record.device}".endswith(f"/{text}")


def _records(client: ApiClient, selector: str) -> list[DeviceRepair]:
    """Returns the DeviceRepairs that match a label selector. "" matches all."""
    return list(map(DeviceRepair, _list(client, device_repair.PATH, "DeviceRepair", selector)))


def _list(client: ApiClient, path: str, kind: str, selector: str = "") -> list[JSON]:
    try:
        return list(
            list_objects(client, path, kind, {"labelSelector": selector} if selector else {})
        )
    except ApiNotFound as error:
        raise ApiNotFound(
            f"the {kind} CRD is not installed; install this release with repair: with Helm, set "
            "operator.repair.enabled=true; with kustomize, add components/operator-repair"
        ) from error
