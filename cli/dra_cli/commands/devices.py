"""``dra devices``: lists free devices, and the pods that use the other devices."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from typing import IO, NoReturn

import click

from dra_cli.inputs import changes, cluster
from dra_cli.inputs.connection import connect, connection_error
from dra_cli.outputs import device_lists, device_map
from dra_cli.outputs.device_changes import DeviceChanges
from dra_core.cel import CelError
from dra_core.cluster.inventory import ListedDevice, list_devices
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import DraError, InvalidValue
from dra_service.kube import snapshots


@click.command()
@click.option("--driver", help="Only devices of this driver.")
@click.option("--pool", help="Only devices of this pool.")
@click.option("--node", help="Only devices of this node.")
@click.option("--class", "class_name", help="Only devices that this DeviceClass selects.")
@click.option("-n", "--namespace", help="Only devices that claims in this namespace use.")
@click.option(
    "-L",
    "--attribute-columns",
    "attributes",
    multiple=True,
    metavar="NAME",
    help="Add a column with this attribute or capacity. Can be repeated.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "wide", "csv", "json"]),
    default="text",
    show_default=True,
    help="wide: also the nodes and claims of devices.",
)
@click.option(
    "-w",
    "--watch",
    is_flag=True,
    help="After listing the devices, print each one again when it changes. With -o json, each line "
    "is a device.",
)
@click.option(
    "--html",
    "page",
    type=click.File("w", "utf-8", lazy=True),
    metavar="FILE",
    help="Instead of printing a list, write a web page that shows the devices of each node.",
)
@cluster.source_options
def devices(
    *,
    driver: str | None,
    pool: str | None,
    node: str | None,
    class_name: str | None,
    namespace: str | None,
    attributes: Sequence[str],
    output: str,
    watch: bool,
    page: IO[str] | None,
    files: Sequence[str],
    **connection: object,
) -> int:
    """List the devices of the cluster: which are free, and which pods use the others.

    \b
    free         can be allocated
    shared       in use, and other claims can use the rest
    used         in use
    tainted      only for claims that tolerate its taints
    maintenance  drained, see dra drain
    blocked      its pool is not valid, or other devices of the same hardware are in use

    Works with all DRA drivers and Kubernetes 1.34 or newer, and changes nothing. With -f, it
    reads files instead of a cluster, such as the output of:

    \b
    kubectl get -A -o json deviceclasses,resourceslices,resourceclaims,devicetaintrules,pods

    Exit status: 0 on success, 1 if the objects cannot be read, 2 for invalid options.
    """
    if watch and (files or page):
        raise click.UsageError("--watch cannot be combined with --filename or --html")

    def notice(text: str) -> None:
        click.echo(f"dra: {text}", err=True)

    def listed(found: ListedDevice) -> bool:
        identity = found.published.id
        return (
            (driver is None or identity.driver == driver)
            and (pool is None or identity.pool == pool)
            and (node is None or found.published.node_selection[0] == node)
            and (
                namespace is None
                or any(claim.startswith(f"{namespace}/") for claim in found.claims)
            )
            and all(_selects(expression, found) for expression in selectors)
        )

    snapshot = changes.WatchedSnapshot() if watch else ClusterSnapshot(whole=not files)
    try:
        if files:
            cluster.read_files(files, snapshot, notice)
        else:
            client, default = connect(connection)
            snapshots.read_devices(client, snapshot, namespace or default, notice)
            snapshots.read_unhealthy_pods(client, snapshot, notice)
            if isinstance(snapshot, changes.WatchedSnapshot):
                selectors = _selectors(class_name, snapshot)
                changed = changes.follow(client, snapshot, namespace or default)
                _watch(snapshot, changed, DeviceChanges(attributes, output), listed)
        selectors = _selectors(class_name, snapshot)
        with cluster.valid("the cluster"):
            found = [device for device in list_devices(snapshot) if listed(device)]
    except DraError as error:
        notice(connection_error(error))
        return 1
    if page is not None:
        page.write(device_map.page(found, datetime.now(UTC)))
        return 0
    for line in device_lists.lines(found, attributes, output):
        click.echo(line)
    return 0


def _watch(
    snapshot: ClusterSnapshot,
    changed: Iterator[None],
    printed: DeviceChanges,
    listed: Callable[[ListedDevice], bool],
) -> NoReturn:
    while True:
        for line in printed.lines(list_devices(snapshot), listed):
            click.echo(line)
        next(changed)


def _selectors(class_name: str | None, snapshot: ClusterSnapshot) -> list[str]:
    if class_name is None:
        return []
    found = snapshot.classes.get(class_name)
    if found is None:
        known = ", ".join(sorted(snapshot.classes)) or "none"
        raise InvalidValue(f"DeviceClass {class_name!r} does not exist; existing classes: {known}")
    return [item.expression for item in found.spec.selectors if item.expression is not None]


def _selects(expression: str, found: ListedDevice) -> bool:
    try:
        return found.published.is_selected_by(expression)
    except CelError:
        return False
