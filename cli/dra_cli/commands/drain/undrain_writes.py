"""Shrinks or deletes a DeviceMaintenance, while other commands may do the same."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from dra_cli import terminal
from dra_cli.commands.drain import added_devices
from dra_cli.commands.drain.setup import read_maintenances
from dra_core.control.maintenance import (
    ADDED,
    DERIVED_NAME,
    DEVICES_MAX,
    PATH,
    Maintenance,
    Selector,
)
from dra_core.errors import ApiConflict, ApiNotFound, counted
from dra_core.wire import JSON

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Allows two conflicts for each item of ``spec.devices``: another command removes the item, and the
#: operator then updates the status.
_ATTEMPTS: Final = 2 * DEVICES_MAX
_MERGE: Final = "application/merge-patch+json"


def delete(client: ApiClient, maintenance: Maintenance, *, dry_run: bool) -> None:
    """Deletes the maintenance, but not a newer one of the same name."""
    if not dry_run:
        options = {"preconditions": {"uid": maintenance.uid}}
        with contextlib.suppress(ApiNotFound, ApiConflict):
            client.request("DELETE", f"{PATH}/{maintenance.name}", None, options)
    _print_result(maintenance, "deleted", dry_run=dry_run)


def disown_supplements(client: ApiClient, owner: Maintenance, items: Collection[Selector]) -> None:
    """Lets the supplements that hold more than ``items`` outlive the owner that these empty.

    That is so once somebody has removed a name with kubectl, but not what was added for it.
    """
    for maintenance in read_maintenances(client):
        if maintenance.owner_uid != owner.uid:
            continue
        staying, _ = added_devices.without(maintenance, items)
        if staying:
            body = {"metadata": {"ownerReferences": None}}
            with contextlib.suppress(ApiNotFound):
                client.request("PATCH", f"{PATH}/{maintenance.name}", None, body, content=_MERGE)


def remove_items(
    client: ApiClient,
    maintenance: Maintenance,
    items: Collection[Selector],
    *,
    is_unnamed: bool,
    dry_run: bool,
) -> None:
    """Removes items with those that they added, and deletes the maintenance if none are left.

    ``is_unnamed`` is stored, since the remaining items no longer show that its name was derived.
    Retries after a conflict. Raises ApiError.
    """
    for _ in range(_ATTEMPTS):
        try:
            _try_to_remove(client, maintenance, items, is_unnamed=is_unnamed, dry_run=dry_run)
        except ApiConflict:
            continue
        except ApiNotFound:
            _print_result(maintenance, "is deleted already", dry_run=dry_run)
        return
    raise ApiConflict(f"DeviceMaintenance {maintenance.name} keeps changing; try again")


def _try_to_remove(
    client: ApiClient,
    maintenance: Maintenance,
    items: Collection[Selector],
    *,
    is_unnamed: bool,
    dry_run: bool,
) -> None:
    stored = client.request("GET", f"{PATH}/{maintenance.name}")
    if stored["metadata"]["uid"] != maintenance.uid:
        raise ApiNotFound(maintenance.name)
    staying, added = added_devices.without(Maintenance.read(stored), items)
    staying_items = set(staying)
    rest = [item for item in stored["spec"]["devices"] if Selector.read(item) in staying_items]
    if not rest:
        if not dry_run:
            disown_supplements(client, maintenance, items)
        delete(client, maintenance, dry_run=dry_run)
        return
    if not dry_run:
        annotations = {ADDED: added or None}
        if is_unnamed:
            annotations[DERIVED_NAME] = maintenance.name
        _write_items(client, stored["metadata"], rest, annotations)
    _print_result(maintenance, f"configured, {counted(len(rest), 'item')} left", dry_run=dry_run)


def _write_items(client: ApiClient, metadata: JSON, items: list[JSON], annotations: JSON) -> None:
    """Replaces ``spec.devices``. Raises ApiConflict if the object has changed since it was read."""
    name = metadata["name"]
    guard = {"resourceVersion": metadata["resourceVersion"]}
    body = {"metadata": guard | {"annotations": annotations}, "spec": {"devices": items}}
    client.request("PATCH", f"{PATH}/{name}", None, body, content=_MERGE)


def _print_result(maintenance: Maintenance, what: str, *, dry_run: bool) -> None:
    terminal.line(f"devicemaintenance/{maintenance.name} {what}{' (dry run)' if dry_run else ''}")
