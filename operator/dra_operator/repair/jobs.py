"""Prepares the pod that repairs or tests a card, by the slices that the server has now."""

from __future__ import annotations

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.control import repair_pods
from dra_core.control.repair import Job
from dra_core.control.repair_progress import Repair
from dra_core.errors import InvalidValue
from dra_core.pools.cards import cards
from dra_core.wire import JSON
from dra_operator.cache.store import devices_of
from dra_operator.repair.card_state import CardState
from dra_operator.repair.client import RepairClient


def prepare(client: RepairClient, job: Job, policy: str, repair: Repair) -> JSON | None:
    """Creates the claim. Returns the pod to create, or None if the card has changed again.

    Raises ApiError and InvalidValue.
    """
    template, neighbours = client.template(job.template), read_neighbours(client, repair)
    card = _card_state(repair, neighbours)
    if card.replacement or card.as_published() != repair:
        return None
    own = (item.device.attributes for item in neighbours if item.id in card.own & {repair.device})
    body = repair_pods.pod(template, job, policy, repair, next(own, {}))
    if job.device_class:
        client.create_pod(body, dry_run=True)  # or a refusal would leave a claim at each step
        client.create_claim(_claim(client, job, policy, card, neighbours))
    return body


def why_untestable(client: RepairClient, job: Job, repair: Repair) -> str:
    """Returns why no claim could get the card for its test, or "". Raises ApiError."""
    neighbours = read_neighbours(client, repair)
    card = _card_state(repair, neighbours)
    try:
        if card.own:
            _claim(client, job, "", card, neighbours)
    except InvalidValue as error:
        return str(error)
    return ""


def read_neighbours(client: RepairClient, repair: Repair) -> list[PublishedDevice]:
    """Reads the slices of the driver that the node can use from the server, not from a cache."""
    nodes = (repair.node, "") if repair.node else (None,)
    slices = (item for node in nodes for item in client.slices(repair.device.driver, node))
    devices = [device for item in slices for device in devices_of(item)]
    newest = {d.id.pool: d.slice.pool.generation for d in sorted(devices, key=_generation)}
    return [device for device in devices if _generation(device) == newest[device.id.pool]]


def _generation(device: PublishedDevice) -> int:
    return device.slice.pool.generation


def _card_state(repair: Repair, neighbours: list[PublishedDevice]) -> CardState:
    pool = {item.id: item.traits for item in neighbours if item.id.pool == repair.device.pool}
    return CardState(repair, cards(pool), {})


def _claim(
    client: RepairClient,
    job: Job,
    policy: str,
    card: CardState,
    neighbours: list[PublishedDevice],
) -> JSON:
    own = [item for item in neighbours if item.id in card.own]
    named = client.device_class(job.device_class)
    tested = repair_pods.tested_devices([named] if named else [], own, card.repair)
    tested = tested or repair_pods.tested_devices(client.device_classes(), own, card.repair)
    if not tested:
        raise InvalidValue("no DeviceClass selects a device of the card, so no claim can get it")
    node = card.repair.node
    usable = [item for item in neighbours if not node or item.node_selection[0] in (None, node)]
    return repair_pods.claim(policy, card.repair, tested, usable)
