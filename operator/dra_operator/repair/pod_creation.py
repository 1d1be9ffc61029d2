"""Makes the pod that repairs or tests a card, and its claim, from the card as it is published."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.errors import InvalidValue
from dra_core.model.requests import DeviceClass
from dra_core.repair import repair_pods
from dra_core.repair.repair_policy import Job
from dra_core.wire import JSON
from dra_operator.cache.pools import StoredPool
from dra_operator.repair.actions import CreatePod
from dra_operator.repair.card_state import CardState
from dra_operator.repair.observed import Observed


def create(observed: Observed, job: Job, card: CardState) -> CreatePod:
    """Returns the action that creates a job's pod and claim. Raises ApiError and InvalidValue."""
    repair = card.repair
    template = observed.templates[job.template]
    failed_devices = card.card_devices & {repair.device}
    attributes = (
        d.device.attributes for d in _devices([card.state.pool]) if d.id in failed_devices
    )
    body = repair_pods.pod(template, job, observed.policy.name, repair, next(attributes, {}))
    if not job.device_class:
        return CreatePod(body, needs=card.as_drained())
    return CreatePod(body, _claim(observed, job, card, observed.device_classes), card.as_drained())


def why_untestable(
    observed: Observed, job: Job, card: CardState, classes: Sequence[DeviceClass]
) -> str:
    """Returns why no claim could get the card for its test, or ""."""
    try:
        if card.card_devices:
            _claim(observed, job, card, classes)
    except InvalidValue as error:
        return str(error)
    return ""


def _devices(pools: Iterable[StoredPool]) -> list[PublishedDevice]:
    return [device for pool in pools for item in pool.current for device in item.devices()]


def _claim(observed: Observed, job: Job, card: CardState, classes: Sequence[DeviceClass]) -> JSON:
    """Returns the claim for a test, through the job's DeviceClass or else any that fits."""
    repair = card.repair
    neighbours = _devices(observed.fleet.pools_near(repair))
    card_devices = [item for item in neighbours if item.id in card.card_devices]
    preferred_classes = [item for item in classes if item.metadata.name == job.device_class]
    tested = repair_pods.tested_devices(preferred_classes, card_devices, repair)
    if not tested:
        tested = repair_pods.tested_devices(classes, card_devices, repair)
    if not tested:
        raise InvalidValue("no DeviceClass selects a device of the card, so no claim can get it")
    if repair.node:
        neighbours = [item for item in neighbours if item.node_selection[0] in (None, repair.node)]
    return repair_pods.claim(observed.policy.name, repair, tested, neighbours)
