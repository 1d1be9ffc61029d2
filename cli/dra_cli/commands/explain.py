"""``dra explain``: explains why devices cannot be allocated for a pod or claim."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

import click

from dra_cli.inputs import cluster
from dra_cli.inputs.cluster import Subject
from dra_cli.inputs.connection import connect, connection_error
from dra_cli.inputs.servers import gates_off
from dra_cli.outputs import explanations
from dra_core.cluster.progress import explain_claim, explain_pod
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import DraError

_KINDS: Final = {
    **dict.fromkeys(("pod", "pods", "po"), "Pod"),
    **dict.fromkeys(
        ("claim", "claims", "resourceclaim", "resourceclaims"),
        "ResourceClaim",
    ),
}


def _kinds(_context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    return [kind for kind in ("pod", "claim") if kind.startswith(incomplete)]


def _names(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    given = context.params
    try:
        client, default = connect(given)
        kind = _KINDS[given["what"].lower()]
        found = cluster.names(client, kind, given.get("namespace") or default)
    except (DraError, LookupError):
        return []
    return [name for name in found if name.startswith(incomplete)]


@click.command()
@click.argument("what", metavar="pod|claim", shell_complete=_kinds)
@click.argument("name", required=False, shell_complete=_names)
@click.option("-n", "--namespace", help="Default: the namespace of the context, or 'default'.")
@cluster.source_options
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json"]),
    default="text",
    show_default=True,
    help="json: an object with 'code', 'text', 'facts' and 'details'.",
)
@click.option(
    "--feature-gates",
    default="",
    metavar="NAME=true,…",
    help="Feature gates of kube-scheduler. Default: all on, except DRAFractionalCapacityRange.",
)
def explain(
    *,
    what: str,
    name: str | None,
    namespace: str | None,
    files: Sequence[str],
    output: str,
    feature_gates: str,
    **connection: object,
) -> int:
    """Explain why a pod or ResourceClaim gets no devices.

    Shows what the object waits for, why each device cannot be allocated (those that nearly fit come
    first), and which changes of the request would help with the devices of the cluster.

    Works with all DRA drivers and Kubernetes 1.34 or newer, and changes nothing. With -f, it
    reads files instead of a cluster: manifests, or the output of this command:

    \b
    kubectl get -A -o json pods,nodes,deviceclasses,resourceslices,resourceclaims

    Exit status: 0 after an explanation, 1 if the object does not exist or cannot be read, 2 for
    invalid options.
    """
    kind, slash, named = what.partition("/")
    name = named if slash and name is None else name
    if kind.lower() not in _KINDS or (slash and name != named):
        raise click.UsageError(f"unknown object {what!r}; use pod/NAME or claim/NAME")
    if not name:
        raise click.UsageError(f"the name of the {kind} is missing")

    def notice(text: str) -> None:
        click.echo(f"dra: {text}", err=True)

    snapshot = ClusterSnapshot(whole=not files, gates_off=gates_off(feature_gates))
    try:
        if files:
            subject = Subject(_KINDS[kind.lower()], namespace or "default", name)
            found = cluster.from_files(files, subject, snapshot, notice)
        else:
            client, default = connect(connection)
            subject = Subject(_KINDS[kind.lower()], namespace or default, name)
            found = cluster.from_server(client, subject, snapshot, notice)
            snapshot.devices.gates_off = gates_off(feature_gates, snapshot.minor)
        with cluster.valid(str(subject)):
            explained = (explain_pod if subject.kind == "Pod" else explain_claim)(found, snapshot)
            lines = [*explanations.lines(explained), *explanations.how_to_apply(explained, found)]
    except DraError as error:
        notice(connection_error(error))
        return 1
    if output == "json":
        click.echo(json.dumps(explanations.to_json(explained), indent=2))
    else:
        click.echo("\n".join(lines))
    return 0
