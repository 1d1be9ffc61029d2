"""``dra undrain`` and ``uncordon`` put the named devices back into service, and no others.

A DeviceMaintenance *holds* the devices that it keeps out of service. Its *items* are the entries of
``spec.devices``, and its *owner* is the tool that manages them, such as Helm. A maintenance
with a ``policy`` belongs to a repair. One is *unnamed* if ``dra drain`` has derived its name. Any
other is changed only if ``--name`` means it.

In the functions below, ``selectors`` are the items that the user has named, and ``wanted`` are the
devices that should return to service.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.commands.drain import added_devices
from dra_cli.commands.drain.derived_names import is_derived
from dra_cli.commands.drain.maintenance_holdings import Holdings
from dra_cli.commands.drain.names import is_part_of, may_be_part_of
from dra_cli.commands.drain.setup import (
    api_errors,
    connect_and_tell,
    device_options,
    dry_run_option,
    list_maintenances,
    read_devices,
    refuse_empty_flags,
)
from dra_cli.commands.drain.undrain_progress import wait_untainted
from dra_cli.commands.drain.undrain_writes import delete, disown_supplements, remove_items
from dra_cli.inputs import completions
from dra_core.control.maintenance import Maintenance, Selector
from dra_core.errors import InvalidValue, listed
from dra_core.model.devices import DeviceId
from dra_core.repair.repair_progress import repair_name
from dra_service import help_pages

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: How many devices a message names at most.
_LISTED_MAX: Final = 32


@click.command(cls=help_pages.Command)
@device_options(completions.held_devices)
@dry_run_option(
    "Only show which devices would return to service. The values 'client' and 'server' have the "
    "same effect."
)
def undrain(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    dry_run: str,
    **connection: object,
) -> int:
    """Return drained or cordoned devices to service.

    Specify the devices as you did for "dra drain". The devices that the drain added for them return
    too. Others that were drained with them stay out of service, and their drain continues. However,
    a drain of a whole node or card, or one that is refused and has not begun, can only be undone as
    a whole.

    A DeviceMaintenance whose name somebody chose is changed only with --name. By itself, --name
    ends the maintenance, which also cancels a repair. With devices, it returns only those.

    Without DEVICE, --node and --driver undo only the drains and cordons that selected devices with
    the same flags. Any other DeviceMaintenance that covers one of the devices is kept and reported.

    Exit status: 0 if none of the devices is under maintenance any more, 1 if one still is, 2 for
    invalid options. Other taints are reported, but do not affect the status.

    Examples:
      # Return gpu-0 on node-1 to service
      dra undrain gpu-0 --node node-1

      # Undo the drain of a whole node
      dra undrain --node node-1

      # Return only gpu-0 from the DeviceMaintenance firmware
      dra undrain gpu-0 --node node-1 --name firmware

      # Show which devices would return without the DeviceMaintenance firmware
      dra undrain --name firmware --dry-run
    """
    refuse_empty_flags()
    if not (devices or node or driver or name):
        raise click.UsageError("specify devices (DEVICE, --node, --driver), --name, or both")
    client = connect_and_tell(connection)
    with api_errors():
        holdings = _read(client)
        if name and not (devices or node or driver):
            return _end_by_name(client, name, holdings, dry_run=bool(dry_run))
        named = _parts_named(name, holdings) if name else set()
        selectors, in_service = holdings.named(devices, node, driver, named)
        terminal.lines(f"{text} is not under maintenance" for text in in_service)
        if in_service:
            unheld = holdings.with_names(in_service, node, driver)
            _report_other_taints(unheld, holdings)
            _report_refused(unheld, holdings)
        if not selectors:
            return 0
        return _return_to_service(client, selectors, named, holdings, dry_run=bool(dry_run))


uncordon = help_pages.Command(
    "uncordon",
    params=undrain.params,
    callback=undrain.callback,
    help="""Return cordoned or drained devices to service.

    This command is an alias of "dra undrain", whose help has the details.

    Examples:
      # Make gpu-0 on node-1 schedulable again
      dra uncordon gpu-0 --node node-1

      # Undo the cordon of one driver's devices on a node
      dra uncordon --node node-1 --driver gpu.example.com
    """,
)


def _read(client: ApiClient) -> Holdings:
    return Holdings(list_maintenances(client), read_devices(client))


def _maintenances_named(name: str, holdings: Holdings) -> set[str]:
    """Returns the maintenance of this name and, for a repair, the others that end with it."""
    return {
        item.name
        for item in holdings.maintenances.values()
        if item.name == name or (item.policy and repair_name(item.name) == name)
    }


def _supplements(names: Collection[str], holdings: Holdings) -> set[str]:
    """Returns the maintenances that have only devices which were added for those of ``names``."""
    maintenances = holdings.maintenances.values()
    return {m.name for m in maintenances if m.part_of in names and not added_devices.given(m)}


def _parts_named(name: str, holdings: Holdings) -> set[str]:
    """Returns the maintenances of the drain with this name. Raises InvalidValue if it has none."""
    parts = {item.name for item in holdings.maintenances.values() if is_part_of(item, name)}
    parts |= _maintenances_named(name, holdings)
    if not parts:
        raise _unknown_name(holdings)
    return parts | _supplements(parts, holdings)


def _unknown_name(holdings: Holdings) -> InvalidValue:
    names = ", ".join(holdings.maintenances) or "none"
    return InvalidValue(f"no DeviceMaintenance matches; existing ones: {names}")


def _end_by_name(client: ApiClient, name: str, holdings: Holdings, *, dry_run: bool) -> int:
    """Deletes the maintenances that ``--name`` means, and returns the exit status."""
    ended = _maintenances_named(name, holdings) | _supplements([name], holdings)
    # Further parts of the drain are reported, not deleted: a separate cordon can share them.
    parts = {item.name for item in holdings.maintenances.values() if may_be_part_of(item, name)}
    wanted = holdings.held_by(ended | parts)
    if not (ended or wanted):
        raise _unknown_name(holdings)
    for maintenance in sorted(ended):
        _end(client, maintenance, holdings, dry_run=dry_run)
    leaving = {maintenance: holdings.held[maintenance] for maintenance in ended}
    return _finish(client, wanted, set(), leaving, holdings, dry_run=dry_run)


def _end(client: ApiClient, name: str, holdings: Holdings, *, dry_run: bool) -> None:
    """Deletes a maintenance, and warns if its owner will create it again."""
    delete(client, holdings.maintenances[name], dry_run=dry_run)
    if owner := holdings.owners[name]:
        terminal.notice(f"{owner} will create DeviceMaintenance {name} again; remove it there too")


def _return_to_service(
    client: ApiClient,
    selectors: set[Selector],
    named: Collection[str],
    holdings: Holdings,
    *,
    dry_run: bool,
) -> int:
    """Removes the selectors from their maintenances, and returns the exit status.

    ``named`` are the maintenances that ``--name`` means. Without any, the unnamed ones are changed.
    """
    wanted = holdings.selected(selectors)
    # Devices that another command has just returned keep their DeviceTaintRules for a moment, so
    # wait for those too.
    holders = _holders(wanted, selectors, holdings)
    leaving = {name: holdings.released(name, ()) & wanted for name in holders}
    changed = set()
    for maintenance in _changeable(selectors, named, holdings):
        leaving_items = selectors | holdings.followers_in_the_way(maintenance, selectors)
        staying, _ = added_devices.without(maintenance, leaving_items)
        if staying:
            is_unnamed = is_derived(maintenance)
            remove_items(client, maintenance, leaving_items, is_unnamed=is_unnamed, dry_run=dry_run)
        else:
            if not dry_run:
                disown_supplements(client, maintenance, leaving_items)
            _end(client, maintenance.name, holdings, dry_run=dry_run)
        changed.add(maintenance.name)
        removed = set(maintenance.selectors).difference(staying)
        leaving[maintenance.name] = holdings.released(maintenance.name, removed)
    if not leaving:
        twins = holdings.devices.twins(selectors)
        if twins.isdisjoint(holdings.kept_out_by(holdings.maintenances)):
            terminal.line("none of the devices is under maintenance")
        _report_other_holders(set(), twins, holdings.maintenances, holdings)
        _report_other_taints(wanted, holdings)
        _report_refused(wanted, holdings)
        return 0
    # Devices that were only added, or are twins, do not count for the exit status.
    items = {item for name in changed for item in holdings.maintenances[name].selectors}
    extras = holdings.devices.drained(items) - wanted
    wanted.update(set().union(*leaving.values()) - extras)
    return _finish(client, wanted, selectors, leaving, holdings, changed=changed, dry_run=dry_run)


def _changeable(
    selectors: set[Selector], named: Collection[str], holdings: Holdings
) -> list[Maintenance]:
    """Returns the maintenances from which the selectors may be removed."""
    concerned = {
        name: maintenance
        for name, maintenance in holdings.maintenances.items()
        if added_devices.has_any(maintenance, selectors)
    }
    allowed = {}
    for name, maintenance in concerned.items():
        is_meant = name in named if named else is_derived(maintenance)
        if not is_meant or maintenance.policy:
            continue
        staying, _ = added_devices.without(maintenance, selectors)
        if not staying or _may_shrink(maintenance, holdings):
            allowed[name] = maintenance
    # Added devices stay for as long as the device for which they were added.
    kept = _supplements(concerned.keys() - allowed.keys(), holdings)
    return [maintenance for name, maintenance in allowed.items() if name not in kept]


def _may_shrink(maintenance: Maintenance, holdings: Holdings) -> bool:
    """Returns whether some items may be removed from a maintenance, while others stay.

    An owner would restore them, a refused drain could begin once it is smaller, and a dry run holds
    nothing.
    """
    if maintenance.dry_run:
        return False
    return not holdings.owners[maintenance.name] and maintenance.name not in holdings.not_begun


def _finish(
    client: ApiClient,
    wanted: set[DeviceId],
    selectors: set[Selector],
    leaving: Mapping[str, set[DeviceId]],
    holdings: Holdings,
    *,
    changed: Collection[str] = (),
    dry_run: bool,
) -> int:
    """Waits for the end of the taints, and names what still holds a device. Returns the status.

    ``leaving`` has the devices that each maintenance lets go. ``changed`` are the maintenances
    that have lost the selectors.
    """
    if dry_run:
        for name, devices in leaving.items():
            holdings.held[name] = holdings.held[name] - devices
    elif wait_untainted(client, leaving):
        holdings = _read(client)
    else:
        return 1
    released = set().union(*leaving.values())
    freed = released - holdings.kept_out_by(holdings.maintenances)
    if dry_run:
        terminal.line(f"would return {_listed(freed) or 'no device'}")
    elif freed - wanted or (freed and not all(i.device or i.is_follower for i in selectors)):
        terminal.line(f"returned {_listed(freed)}")  # the user has not named them
    _report_other_taints(wanted | released, holdings)
    remaining_holders = _holders(wanted, selectors, holdings, changed)
    remaining_holders &= holdings.maintenances.keys()
    _report_refused(wanted, holdings, but=leaving.keys() | remaining_holders)
    # The advice about a drain covers the devices that it has added in further maintenances.
    supplements = _supplements(remaining_holders, holdings)
    covered = {name for name in supplements if holdings.held[name].isdisjoint(wanted)}
    for name in sorted(remaining_holders - covered):
        terminal.notice(_about_holder(name, wanted, selectors, remaining_holders, holdings))
    others = holdings.maintenances.keys() - remaining_holders
    _report_other_holders(released, holdings.devices.twins(selectors), others, holdings)
    return int(bool(remaining_holders))


def _report_other_holders(
    released: set[DeviceId], twins: set[DeviceId], names: Collection[str], holdings: Holdings
) -> None:
    """Names those of the maintenances that keep devices out which the user may expect back.

    ``released`` are devices that another maintenance has let go. ``twins`` belong to the named
    cards without being selected, as the virtual functions of a NIC do.
    """
    for name in sorted(names):
        kept_out = holdings.kept_out_by([name])
        if kept_out & twins:
            held = kept_out & (twins | released)
            terminal.notice(_about_holder(name, held, set(), {name}, holdings))
        elif held := kept_out & released:
            terminal.notice(_still_holds(holdings.maintenances[name], _listed(held)))


def _about_holder(
    name: str, wanted: set[DeviceId], selectors: set[Selector], ending: set[str], holdings: Holdings
) -> str:
    """Says that a maintenance still holds devices, and how to return them if that is safe."""
    holder = holdings.maintenances[name]
    if holder.policy:
        return _about_repair(holder, wanted, holdings)
    if name in holdings.not_begun:
        return _advice_for_refused(name, wanted, holdings)
    advice = _advice_for_items(holder, wanted, selectors, holdings)
    return advice or _advice_to_end(holder, wanted, ending, holdings)


def _report_other_taints(devices: set[DeviceId], holdings: Holdings) -> None:
    """Names the taints that keep devices out of service even without a maintenance."""
    for source, tainted in sorted(holdings.other_taints(devices).items()):
        verb = "is" if len(tainted) == 1 else "are"
        terminal.notice(f"{_listed(tainted)} {verb} still tainted by {source}")


def _report_refused(devices: set[DeviceId], holdings: Holdings, but: Collection[str] = ()) -> None:
    """Names the refused drains that may yet take out one of the devices, except ``but``."""
    for name in sorted(holdings.refused.difference(but)):
        if devices & holdings.matched_by(name):
            terminal.notice(_advice_for_refused(name, devices, holdings))


def _advice_for_refused(name: str, wanted: set[DeviceId], holdings: Holdings) -> str:
    """Says that a refused drain was left alone, and how to cancel it."""
    devices = _listed(wanted & holdings.matched_by(name)) or "the devices"
    return (
        f"DeviceMaintenance {name} is refused, and takes {devices} out of service once the cause "
        f"is gone; to cancel it as a whole, {_how_to_end(name, holdings)}"
    )


def _about_repair(holder: Maintenance, wanted: set[DeviceId], holdings: Holdings) -> str:
    """Names the repair that holds a device. It advises no command, since the card may be broken."""
    held = holdings.held[holder.name]
    devices = _listed(held & wanted or held) or "the devices"
    return (
        f"a repair keeps the card out ({holder.reason}), so DeviceMaintenance {holder.name} still "
        f"holds {devices}; the status of DeviceRepairPolicy {holder.policy} says what comes next"
    )


def _how_to_end(name: str, holdings: Holdings) -> str:
    if owner := holdings.owners[name]:
        return f"remove it in {owner}, which manages it"
    return f"run: dra undrain --name {name}"


def _holders(
    devices: set[DeviceId],
    selectors: set[Selector],
    holdings: Holdings,
    changed: Collection[str] = (),
) -> set[str]:
    """Returns the names of the maintenances that hold any of the devices.

    An unpublished card can be held too, which only its selector shows. The ``changed``
    maintenances have lost the selectors, which ``holdings`` does not show in a dry run.
    """
    holders = {name for name, held in holdings.held.items() if not held.isdisjoint(devices)}
    for maintenance in holdings.maintenances.values():
        if maintenance.dry_run or maintenance.name in changed:
            continue
        if added_devices.has_any(maintenance, selectors):
            holders.add(maintenance.name)
    return holders


def _advice_for_items(
    holder: Maintenance, wanted: set[DeviceId], selectors: set[Selector], holdings: Holdings
) -> str:
    """Says how to remove the items that hold the devices, or "" if only ``--name`` would do."""
    items = [
        item
        for item in holder.selectors
        if item in selectors
        or wanted & holdings.devices.drained([item])
        or wanted & holdings.released(holder.name, [item])
    ]
    if len(items) in (0, len(holder.selectors)):
        return ""
    held = _listed(holdings.held[holder.name] & wanted) or "the devices"
    text = _still_holds(holder, held)
    if also_released := _released_with(holder, items, holdings) - wanted:
        text += f", together with {_listed(also_released)}"
    items_json = ", ".join(json.dumps(item.to_json()) for item in items)
    if owner := holdings.owners[holder.name]:
        return f"{text}; {owner} manages its spec.devices, so remove {items_json} there"
    # A follower leaves with its name.
    implied = {item for name, item in added_devices.followers(holder).items() if name in items}
    commands = [_command_for(item) for item in items if item not in implied]
    if all(commands):
        if not is_derived(holder):
            commands = [f"{command} --name {holder.name}" for command in commands]
        return f"{text}; to return them, run: {'; '.join(commands)}"
    return (
        f"{text}; to return them, remove {items_json}: kubectl edit devicemaintenance {holder.name}"
    )


def _released_with(
    holder: Maintenance, items: Collection[Selector], holdings: Holdings
) -> set[DeviceId]:
    """Returns the devices that a maintenance and its supplements let go with the items."""
    devices = set()
    for name in {holder.name, *_supplements([holder.name], holdings)}:
        maintenance = holdings.maintenances[name]
        staying, _ = added_devices.without(maintenance, items)
        devices |= holdings.released(name, set(maintenance.selectors).difference(staying))
    return devices


def _still_holds(holder: Maintenance, devices: str) -> str:
    """Says that a maintenance still holds the devices, and why.

    The reason matters because the advice that follows could return a broken device.
    """
    text = f"DeviceMaintenance {holder.name} still holds {devices}"
    return f"{text} (reason: {holder.reason})" if holder.reason else text


def _command_for(item: Selector) -> str:
    """Returns the command that removes the item of a device, card, node or driver, or ""."""
    if item.driver and item.pool and item.device and not item.expression:
        return f"dra undrain {item.driver}/{item.pool}/{item.device}"
    if item.is_follower:
        words = [shlex.quote(item.address or item.uuid or item.device_uuid)]
    elif item == Selector(item.driver, node=item.node):
        words = ["--driver", item.driver] if item.driver else []
    else:
        return ""
    if node := item.node or item.pool:
        words += ["--node", node]
    return " ".join(["dra undrain", *words])


def _advice_to_end(
    holder: Maintenance, wanted: set[DeviceId], ending: set[str], holdings: Holdings
) -> str:
    """Says how to end a maintenance, and which other devices return once ``ending`` are gone.

    ``ending`` has the names of all maintenances that still hold a wanted device.
    """
    related = _maintenances_named(holder.name, holdings) | _supplements([holder.name], holdings)
    held = holdings.held_by(related)
    also_released = held - wanted - holdings.kept_out_by(holdings.held.keys() - ending - related)
    what = _still_holds(holder, _listed(held & wanted or held) or "the devices")
    command = _how_to_end(holder.name, holdings)
    if not also_released:
        return f"{what}; {command}"
    return (
        f"{what}; ending it also returns {_listed(also_released)}. Cordon those that must stay "
        f"out, and then {command}"
    )


def _listed(devices: Collection[DeviceId]) -> str:
    """Formats devices for a message, without the driver if all have the same one."""
    first = 1 if len({device.driver for device in devices}) == 1 else 0
    return listed(("/".join(device[first:]) for device in sorted(devices)), _LISTED_MAX)
