"""Completes the names of devices, nodes and drivers in a shell. An error completes nothing."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterable

import click

from dra_cli.inputs import cluster
from dra_cli.inputs.connection import connect
from dra_cli.inputs.named_devices import NamedDevices, tainted
from dra_cli.terminal import plain
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import DraError
from dra_core.model.devices import DeviceId
from dra_core.names import original_name
from dra_service.kube import snapshots


def devices(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    return _device_names(_filtered_devices(context, _read(context)).all, context, incomplete)


def held_devices(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Completes the devices that are under maintenance."""
    snapshot = _read(context)
    held = _filtered_devices(context, snapshot).all & {device for device, _ in tainted(snapshot)}
    return _device_names(held, context, incomplete)


def nodes(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    return _starting_with(_read(context).devices.node_names(), incomplete)


def drivers(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    return _starting_with(_read(context).drivers(), incomplete)


def _read(context: click.Context) -> ClusterSnapshot:
    snapshot = ClusterSnapshot(whole=True)
    with contextlib.suppress(DraError):
        if files := context.params.get("files"):
            cluster.read_files([name for name in files if name != "-"], snapshot, lambda _: None)
        else:
            client, _ = connect(context.params)
            path = f"{snapshots.RESOURCES}/resourceslices"
            snapshot.add(snapshots.list_objects(client, path, "ResourceSlice"))
            snapshot.add(snapshots.taint_rules(client, lambda _: None))
    return snapshot


def _filtered_devices(context: click.Context, snapshot: ClusterSnapshot) -> NamedDevices:
    """Returns the devices of the ``--node`` and ``--driver`` that were typed so far."""
    params = context.params
    return NamedDevices(snapshot, params.get("node") or "", params.get("driver") or "")


def _device_names(
    device_ids: Collection[DeviceId], context: click.Context, incomplete: str
) -> list[str]:
    """Offers each device once, by its shortest unique name that starts with ``incomplete``."""
    shown = {device._replace(device=original_name(device.device)) for device in device_ids}
    forms = [[device.device, f"{device.pool}/{device.device}", str(device)] for device in shown]
    counts = Counter(name for names in forms for name in names)
    typed = set(context.params.get("devices") or context.params.get("names") or ())
    offered = set()
    for names in forms:
        fitting = [name for name in names if name.startswith(incomplete)]
        unique = [name for name in fitting if counts[name] == 1]
        if typed.isdisjoint(names):
            offered.update((unique or fitting)[:1])
    return sorted(map(plain, offered))


def _starting_with(names: Iterable[str], incomplete: str) -> list[str]:
    return sorted(plain(name) for name in set(names) if name.startswith(incomplete))
