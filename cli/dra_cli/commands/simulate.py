"""``dra simulate``: tells whether workloads would run, where, and how many replicas fit."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import click

from dra_cli import terminal
from dra_cli.commands import simulate_batch
from dra_cli.inputs import cluster, options
from dra_cli.inputs.connection import connect, server_options
from dra_cli.inputs.documents import Document
from dra_cli.inputs.named_devices import NamedDevices
from dra_cli.inputs.servers import scheduler_options, set_scheduler, target_server
from dra_cli.outputs import simulations
from dra_core.cluster import workloads
from dra_core.cluster.simulation import Simulation
from dra_core.cluster.snapshot import HEADER, ClusterSnapshot, namespace_of
from dra_core.errors import InvalidValue
from dra_core.schema.servers import DEFAULT_MINOR, server
from dra_core.validation.unknown_fields import without_unknown
from dra_core.wire import JSON
from dra_core.wire.pods import is_pending, node_of

#: Files with one of these kinds describe a cluster.
_OF_CLUSTER: Final = (HEADER["kind"], "ResourceSlice", "Node")


@click.command()
@options.files("Pods or workloads, with their claims and templates.")
@click.option("-n", "--namespace", help="Namespace of objects without one. Default: the context's.")
@click.option(
    "--without",
    multiple=True,
    metavar="[node/|device/]NAME",
    help="Take a node or device away first. Its pods look for another place. Can be repeated.",
)
@click.option(
    "--replicas", type=click.IntRange(0, 100_000), metavar="N", help="Replicas of each workload."
)
@click.option(
    "--batch",
    metavar="FILE|-",
    help="Allocate the claims of each JSON line on one node, and print a JSON line for each.",
)
@options.output()
@scheduler_options
@server_options
def simulate(
    *,
    files: Sequence[str],
    namespace: str | None,
    without: Sequence[str],
    replicas: int | None,
    batch: str | None,
    output: str,
    kubernetes_version: str | None,
    feature_gates: str,
    **connection: object,
) -> int:
    """Tell whether workloads would run, on which nodes and devices, and how many replicas fit.

    Places the pods of the files, one after the other, as the scheduler would, and changes nothing.
    If the files contain Nodes or ResourceSlices, as the output of dra snapshot does, they stand for
    the cluster; otherwise the cluster is read. A workload that runs already counts as replaced.

    Exit status: 0 if all pods would run, 1 if some would not, 2 if the objects cannot be read, or
    for invalid options. With --batch: 2 if a line is invalid, otherwise 0.
    """
    if batch is not None:
        if files or without or namespace or replicas is not None:
            raise click.UsageError(
                "--batch cannot be combined with -f, -n, --without or --replicas"
            )
        version = kubernetes_version or f"1.{DEFAULT_MINOR}"
        return simulate_batch.run(batch, target_server(version, feature_gates))
    if not files and not without:
        raise click.UsageError("specify workloads with -f, or use --without or --batch")
    set_scheduler(ClusterSnapshot(whole=False), kubernetes_version, feature_gates)
    snapshot, manifests = _read(files, namespace or "", connection)
    set_scheduler(snapshot, kubernetes_version, feature_gates)
    with cluster.valid("the objects"):
        _warn_of_unknown_fields(manifests, snapshot.minor)
        wanted = _wanted(manifests, snapshot, pending=not without)
        if not wanted and not without:
            raise InvalidValue("the files contain no workload, and no pod that lacks a node")
        simulation = Simulation(snapshot)
        _replace(wanted, simulation)
        displaced = [pod for name in dict.fromkeys(without) for pod in _remove(name, simulation)]
        if replicas is not None:
            wanted = [workloads.scaled(item, replicas) for item in wanted]
        outcomes = simulation.run(wanted, displaced)
    if output != "text":
        terminal.data(simulations.to_json(outcomes), output)
    else:
        terminal.lines(list(simulations.lines(outcomes)) or ["no pod would lose a device"])
    return int(not all(outcome.fits for outcome in outcomes))


def _read(
    files: Sequence[str], namespace: str, connection: Mapping[str, object]
) -> tuple[ClusterSnapshot, list[JSON]]:
    """Returns the cluster with the objects of the files, and those that no snapshot has."""
    by_file = [list(cluster.documents([name])) for name in files]
    offline = any(item.data.get("kind") in _OF_CLUSTER for found in by_file for item in found)
    snapshot = ClusterSnapshot(whole=not offline)
    if not offline:
        client, default = connect(connection)
        namespace = namespace or default
        cluster.from_server(client, snapshot, "", terminal.notice, fallback=namespace)
    manifests: list[Document] = []
    for found in by_file:
        if any(item.data.get("kind") == HEADER["kind"] for item in found):
            cluster.add(found, snapshot)
        else:
            manifests += (cluster.in_namespace(item, namespace) for item in found)
    cluster.add((item for item in manifests if not _exists(item, snapshot)), snapshot)
    for text in (
        (*snapshot.devices.uncertain(), *cluster.unknown_kinds(snapshot)) if offline else ()
    ):
        terminal.notice(text)
    return snapshot, [dict(item.data) for item in manifests]


def _warn_of_unknown_fields(manifests: Sequence[JSON], minor: int) -> None:
    """Without a misspelt ``count``, say, a workload would seem to fit."""
    target = server(f"1.{max(minor, DEFAULT_MINOR)}")
    for item in manifests:
        metadata = item.get("metadata") or {}
        if item.get("kind") not in _OF_CLUSTER and not metadata.get("uid"):
            for problem in without_unknown(item, target)[1]:
                name = f"{item['kind']} {metadata.get('name')}"
                terminal.notice(f"{name}: {problem.field} is ignored: {problem.detail}")


def _exists(document: Document, snapshot: ClusterSnapshot) -> bool:
    """Returns whether the cluster has this pod or claim: a manifest does not replace its state."""
    kind, data = str(document.data.get("kind")), dict(document.data)
    if kind not in ("Pod", "ResourceClaim"):
        return False
    with cluster.valid(document.source):
        known = snapshot.find(kind, namespace_of(data), data["metadata"].get("name"))
    return known is not None and (kind == "Pod" or "allocation" in (known.get("status") or {}))


def _wanted(manifests: Sequence[JSON], snapshot: ClusterSnapshot, *, pending: bool) -> list[JSON]:
    """Returns what to place: what is yet to be created or, in a dump, what lacks a node."""
    owners = {item["kind"] for item in manifests if item.get("kind") in workloads.KINDS}
    found = [
        item | {"metadata": {"name": item["metadata"].get("generateName"), **item["metadata"]}}
        for item in manifests
        if item.get("kind") in workloads.KINDS or (item.get("kind") == "Pod" and _is_new(item))
        if not (owners and item["metadata"].get("ownerReferences"))
    ]
    found = [item for item in found if not item["metadata"].get("uid")] or found
    if found or not pending or snapshot.whole:
        return found
    return list(filter(_is_new, snapshot.objects.get("Pod", {}).values()))


def _is_new(pod: JSON) -> bool:
    is_stored = bool(pod["metadata"].get("uid") or pod.get("status"))
    return is_pending(pod) and not (node_of(pod) and is_stored)


def _replace(wanted: Sequence[JSON], simulation: Simulation) -> None:
    for item in wanted:
        pods = workloads.pods_of(item, simulation.cluster)
        simulation.evict(pods)
        if running := sum(bool(node_of(pod) and pod.get("status")) for pod in pods):
            count = "1 pod counts" if running == 1 else f"{running} pods count"
            terminal.notice(f"{workloads.title(item)} runs already: {count} as replaced")


def _remove(name: str, simulation: Simulation) -> list[JSON]:
    snapshot = simulation.cluster
    kind, slash, rest = name.partition("/")
    kind, name = (
        (kind.rstrip("s"), rest) if slash and kind.rstrip("s") in ("node", "device") else ("", name)
    )
    if kind != "device" and name in (*snapshot.fleet().nodes, *snapshot.devices.node_names()):
        return simulation.remove_node(name)
    if kind == "node":
        raise InvalidValue(f"--without: there is no node {name!r}")
    noun = kind or "node or device"
    known = NamedDevices(snapshot, "", "", noun, advice="use POOL/NAME, or")
    try:
        return simulation.remove_devices(known.selected(known.selectors([name])))
    except InvalidValue as error:
        raise InvalidValue(f"--without: {error}") from error
