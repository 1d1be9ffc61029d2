"""The API writes that a repair can make. Decisions return them, and :func:`perform` sends them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from dra_core.errors import ApiForbidden
from dra_core.repair import pauses
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_steps import Wait
from dra_core.wire import JSON
from dra_operator.cache.confirmations import Drained
from dra_operator.repair.client import RepairClient


@dataclass(frozen=True, slots=True)
class CreateMaintenance:
    body: JSON


@dataclass(frozen=True, slots=True)
class DeleteMaintenance:
    name: str
    #: If set, the deletion fails for a maintenance that has changed since.
    resource_version: str = ""


@dataclass(frozen=True, slots=True)
class CreatePod:
    body: JSON
    claim: JSON | None = None
    #: What the API server must confirm first, for a pod that touches the card.
    needs: Drained | None = None


@dataclass(frozen=True, slots=True)
class DeletePod:
    name: str


@dataclass(frozen=True, slots=True)
class DeleteClaim:
    name: str


@dataclass(frozen=True, slots=True)
class EvictClient:
    """Evicts a DaemonSet pod that keeps the card open, such as the driver's."""

    pod: JSON


Action = CreateMaintenance | DeleteMaintenance | CreatePod | DeletePod | DeleteClaim | EvictClient


@dataclass(frozen=True, slots=True)
class Step:
    """The API writes to make for one repair, and its state once they have all succeeded."""

    #: The repair as it is to be stored, why it waits, or None if it is over.
    result: Repair | Wait | None
    actions: Sequence[Action] = ()


def perform(client: RepairClient, action: Action) -> JSON | None:
    """Send an action, and return the created object, if any. Raises ApiError and InvalidValue."""
    match action:
        case CreateMaintenance():
            return client.create_maintenance(action.body)
        case CreatePod():
            return _create_pod(client, action)
        case DeleteMaintenance():
            client.delete_maintenance(action.name, action.resource_version)
        case DeletePod():
            client.delete_pod(action.name)
        case DeleteClaim():
            client.delete_claim(action.name)
        case EvictClient():
            client.evict_pod(action.pod)
    return None


def try_pod(client: RepairClient, body: JSON) -> JSON:
    """Check a pod by creating it as a dry run. Returns the manifest that was admitted.

    Raises ApiError if it is rejected, and InvalidValue if the kubelet could kill other pods for it.
    """
    try:
        admitted = client.create_pod(body, dry_run=True)
    except ApiForbidden as error:
        # A quota wants amounts. They are not sent at first: a LimitRange's minimum refuses zero.
        if "must specify" not in str(error) or not pauses.is_placeholder(body):
            raise
        body = pauses.with_zero_amounts(body)
        admitted = client.create_pod(body, dry_run=True)
    if body["spec"].get("nodeName"):  # no scheduler checks that the pod fits
        pauses.check_harmless(admitted)
    return body


def _create_pod(client: RepairClient, action: CreatePod) -> JSON:
    body = try_pod(client, action.body)  # first, so that a rejected pod leaves no claim behind
    if action.claim:
        client.create_claim(action.claim)
    return client.create_pod(body)
