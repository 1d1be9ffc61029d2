"""``dra undrain`` and ``uncordon`` put the named devices back into service, and no others."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.commands.drain_setup import (
    api_errors,
    connect_and_tell,
    device_options,
    dry_run_option,
    read_devices,
    read_maintenances,
    read_taints,
    refuse_empty_flags,
)
from dra_cli.commands.undrain_split import hand_over
from dra_cli.inputs import completions
from dra_cli.inputs.holdings import Holdings
from dra_core.control.maintenance import PATH, Maintenance, Selector
from dra_core.errors import ApiNotFound, InvalidValue, listed
from dra_core.model.devices import DeviceId
from dra_core.repair.repair_progress import repair_name

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests.
_POLL: Final = 0.5
#: Seconds without progress after which the command gives up.
_NO_PROGRESS: Final = 90.0
#: How many devices a message names at most.
_NAMED: Final = 32


@click.command()
@device_options(completions.held_devices)
@dry_run_option("Only show which devices would return. client and server do the same.")
def undrain(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    dry_run: str,
    **connection: object,
) -> int:
    """Put drained or cordoned devices back into service.

    Name the devices as for dra drain, or the DeviceMaintenance with --name. Other devices that were
    drained with them stay out, under a new DeviceMaintenance. A drain of a whole node or card ends
    only as a whole. Only --name ends a repair.

    Exit status: 0 if the devices are in service, 1 if one is still under maintenance, 2 for invalid
    options.
    """
    refuse_empty_flags()
    if bool(devices or node or driver) == bool(name):
        raise click.UsageError("specify either devices (DEVICE, --node, --driver) or --name")
    client = connect_and_tell(connection)
    with api_errors():
        holdings = _read(client)
        if name:
            return _end_by_name(client, name, holdings, dry_run=bool(dry_run))
        selectors, in_service = holdings.named(devices, node, driver)
        terminal.lines(f"{text} is not under maintenance" for text in in_service)
        if not selectors:
            return 0
        return _return(client, selectors, holdings, dry_run=bool(dry_run))


uncordon = click.Command(
    "uncordon",
    params=undrain.params,
    callback=undrain.callback,
    help="Put cordoned or drained devices back into service. The same as dra undrain.",
)


def _read(client: ApiClient) -> Holdings:
    return Holdings(read_maintenances(client), read_devices(client))


def _with_name(name: str, holdings: Holdings) -> set[str]:
    """A repair can have further maintenances, which end with it."""
    return {
        item.name
        for item in holdings.maintenances.values()
        if item.name == name or (item.policy and repair_name(item.name) == name)
    }


def _end_by_name(client: ApiClient, name: str, holdings: Holdings, *, dry_run: bool) -> int:
    ended = _with_name(name, holdings)
    if not ended:
        names = ", ".join(holdings.maintenances) or "none"
        raise InvalidValue(f"no DeviceMaintenance matches; existing ones: {names}")
    for one in sorted(ended):
        _delete(client, one, dry_run=dry_run)
    return _finish(client, holdings.held_by(ended), (), ended, holdings, dry_run=dry_run)


def _return(
    client: ApiClient, selectors: set[Selector], holdings: Holdings, *, dry_run: bool
) -> int:
    wanted = holdings.devices.selected(selectors)
    # Those that are deleted already keep their rules for a moment.
    ended = _holders(wanted, selectors, holdings) - holdings.maintenances.keys()
    for item in holdings.maintenances.values():
        if item.policy or selectors.isdisjoint(item.selectors):
            continue
        has_others = not selectors.issuperset(item.selectors)
        if has_others and item.dry_run:
            continue
        if has_others and dry_run:
            terminal.line(f"a new DeviceMaintenance would hold the other devices of {item.name}")
            rest = holdings.devices.selected(set(item.selectors) - selectors)
            if kept := rest & wanted:
                terminal.notice(f"it would also hold {_listed(kept)}")
            wanted -= rest
        elif has_others:
            hand_over(client, item, selectors, holdings)
        _delete(client, item.name, dry_run=dry_run)
        ended.add(item.name)
    if not ended and not _holders(wanted, selectors, holdings):
        terminal.line("none of the devices is under maintenance")
        return 0
    return _finish(client, wanted, selectors, ended, holdings, dry_run=dry_run)


def _delete(client: ApiClient, name: str, *, dry_run: bool) -> None:
    if not dry_run:
        with contextlib.suppress(ApiNotFound):  # that of a repair can own another
            client.request("DELETE", f"{PATH}/{name}")
    terminal.line(f"devicemaintenance/{name} deleted{' (dry run)' if dry_run else ''}")


def _finish(
    client: ApiClient,
    wanted: set[DeviceId],
    selectors: Collection[Selector],
    ended: set[str],
    holdings: Holdings,
    *,
    dry_run: bool,
) -> int:
    """Waits for the end of the taints, and names what still holds a device. Returns the status."""
    has_ended = True
    if ended and not dry_run:
        _name_finalizers(client, ended)
        has_ended = _wait_untainted(client, ended)
        holdings = _read(client)
    others = _holders(wanted, selectors, holdings) & holdings.maintenances.keys() - ended
    if dry_run:
        freed = (wanted & holdings.held_by(ended)) - holdings.held_by(others)
        terminal.line(f"would return {_listed(freed) or 'no device'}")
    for name in sorted(others):
        terminal.notice(_advice(holdings.maintenances[name], wanted, others | ended, holdings))
    return int(not has_ended or bool(others))


def _holders(
    devices: set[DeviceId], selectors: Collection[Selector], holdings: Holdings
) -> set[str]:
    """A repair also holds a card that is not published, which only its selector tells."""
    found = {name for name, held in holdings.held.items() if not held.isdisjoint(devices)}
    repairs = (item for item in holdings.maintenances.values() if item.policy)
    return found | {item.name for item in repairs if not set(selectors).isdisjoint(item.selectors)}


def _advice(
    holder: Maintenance, wanted: set[DeviceId], ending: set[str], holdings: Holdings
) -> str:
    """Names the further devices that return once the maintenances ``ending`` are gone."""
    own = _with_name(holder.name, holdings)
    held = holdings.held_by(own)
    further = held - wanted - holdings.held_by(holdings.held.keys() - ending - own)
    what = f"DeviceMaintenance {holder.name} still holds {_listed(held & wanted)}"
    if holder.policy:
        what = f"a repair keeps the card out ({holder.reason})"
    command = f"run: dra undrain --name {holder.name}"
    if not further:
        return f"{what}; {command}"
    return (
        f"{what}; ending it also returns {_listed(further)}. Cordon those that must stay out, and "
        f"then {command}"
    )


def _listed(devices: Collection[DeviceId]) -> str:
    """Leaves out the driver if all have the same."""
    first = 1 if len({device.driver for device in devices}) == 1 else 0
    return listed(("/".join(device[first:]) for device in sorted(devices)), _NAMED)


def _wait_untainted(client: ApiClient, names: set[str]) -> bool:
    """Waits until the taints of the named DeviceMaintenances are gone. Returns False on timeout."""
    fewest, end = math.inf, math.inf
    while time.monotonic() < end:
        left = sum(owner in names for _, owner in read_taints(client))
        if not left:
            return True
        if left < fewest:
            fewest, end = left, time.monotonic() + _NO_PROGRESS
        time.sleep(_POLL)
    if not _name_finalizers(client, names):
        terminal.notice(
            "the DeviceTaintRules were not deleted; check that kube-controller-manager is running"
        )
    return False


def _name_finalizers(client: ApiClient, names: set[str]) -> bool:
    """Warns of the finalizers that keep deleted DeviceMaintenances. Returns whether any does."""
    every = (item["metadata"] for page in client.pages(PATH) for item in page["items"] or ())
    kept = [item for item in every if item["name"] in names and item.get("finalizers")]
    for metadata in kept:
        terminal.notice(
            f"devicemaintenance/{metadata['name']} keeps its devices out until the finalizer "
            f"{', '.join(metadata['finalizers'])} is removed; check that its controller is running"
        )
    return bool(kept)
