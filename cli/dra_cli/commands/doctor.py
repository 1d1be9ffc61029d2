"""``dra doctor``: finds device problems in a cluster or on a node, and suggests fixes."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from dra_cli import terminal
from dra_cli.doctor import cluster as checks
from dra_cli.doctor.findings import Finding, Severity
from dra_cli.doctor.view import ApiFacts, View
from dra_cli.inputs import api_facts, autoscaler, cluster, options
from dra_cli.inputs.connection import connect
from dra_cli.outputs import doctor_reports
from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import InvalidValue
from dra_service import help_pages
from dra_service.kube import snapshots

#: Seconds after which the cluster is read again. Only findings that persist are reported.
_PAUSE: Final = 3.0
_FOLDER: Final = click.Path(path_type=Path)


def _parse_age(_context: click.Context, _option: click.Parameter, text: str) -> int:
    """Converts a number of seconds, or a duration such as ``5m``, to seconds."""
    with contextlib.suppress(ValueError):
        if int(text) >= 0:
            return int(text)
    try:
        return math.ceil(times.duration(text))
    except ValueError as error:
        raise click.BadParameter(f"{error}, or a number of seconds") from error


@click.command(cls=help_pages.Command)
@click.option(
    "--node",
    is_flag=True,
    help="Check the node that this command runs on, instead of the cluster. The flag takes no "
    "name.",
)
@click.option(
    "--kubelet-root",
    type=_FOLDER,
    default="/var/lib/kubelet",
    show_default=True,
    help="With --node, check this root directory of the kubelet.",
)
@click.option(
    "--cdi-dir",
    "cdi",
    type=_FOLDER,
    multiple=True,
    default=options.CDI_FOLDERS,
    show_default=True,
    help="With --node, check the CDI files in this directory. The flag can be repeated.",
)
@click.option(
    "--containerd-config",
    "containerd",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="With --node, also check the CDI settings in this file, which holds the output of "
    "'containerd config dump'.",
)
@click.option(
    "--min-age",
    callback=_parse_age,
    default="5m",
    show_default=True,
    metavar="DURATION",
    help="Report a problem that can be transient, such as an incomplete pool, only after it has "
    "lasted this long. A number without a unit means seconds.",
)
@click.option(
    "-n",
    "--namespace",
    help="Read the claims in this namespace if you are not allowed to list claims in all "
    "namespaces.",
)
@click.option(
    "-A",
    "--all-namespaces",
    is_flag=True,
    expose_value=False,
    help="This flag has no effect, because all namespaces are always checked.",
)
@options.output()
@cluster.source_options
def doctor(
    *,
    node: bool,
    kubelet_root: Path,
    cdi: Sequence[Path],
    containerd: Path | None,
    min_age: int,
    namespace: str | None,
    output: str,
    files: Sequence[str],
    **connection: object,
) -> int:
    """Diagnose problems with the devices of a cluster, and suggest a fix for each.

    The command works with any DRA driver on Kubernetes 1.34 or later, and changes nothing. To check
    the directories of the kubelet, the drivers and the container runtime, log in to a node and run
    it there as root with --node.

    Exit status: 0 if it finds no errors (there may be warnings), 1 if it finds errors, 2 if the
    objects cannot be read or an option is invalid.

    Examples:
      # Check the cluster
      dra doctor

      # Include problems that have only just appeared
      dra doctor --min-age 0

      # Check the node that you are logged in to, as root
      dra doctor --node

      # Check a cluster whose state was saved with dra snapshot
      dra doctor -f cluster.json
    """
    notices: list[str] = []
    server: ApiFacts | None = None
    if node:
        findings = _check_node(kubelet_root, cdi, containerd)
    elif files:
        snapshot = ClusterSnapshot(whole=False, now=datetime.now(UTC))
        cluster.read_files(files, snapshot, notices.append)
        server, findings = _check_files(snapshot, min_age, notices)
    else:
        server, findings = _check_live_cluster(connection, namespace, min_age, notices)
    if output != "text":
        terminal.data(doctor_reports.to_json(findings, server, notices), output)
    else:
        for notice in notices:
            terminal.notice(notice)
        terminal.lines(doctor_reports.lines(findings, server))
    return int(any(finding.severity is Severity.ERROR for finding in findings))


def _check_node(kubelet_root: Path, cdi: Sequence[Path], containerd: Path | None) -> list[Finding]:
    from dra_cli.doctor import node as node_checks  # noqa: PLC0415
    from dra_cli.inputs import node_folders  # noqa: PLC0415 - slow, rarely needed

    try:
        findings = list(node_checks.examine(node_folders.read(kubelet_root, cdi)))
        if containerd:
            findings += node_checks.examine_containerd(
                node_folders.read_containerd(containerd, cdi)
            )
    except OSError as error:
        text = f"cannot read {error.filename}: {error.strerror}; run dra doctor --node as root"
        raise InvalidValue(text) from error
    return findings


def _check_files(
    snapshot: ClusterSnapshot, min_age: int, notices: list[str]
) -> tuple[ApiFacts | None, list[Finding]]:
    """Checks objects from files. A snapshot is judged as of the time when it was taken."""
    kinds = ("ResourceSlice", "ResourceClaim", "DeviceClass", "DeviceTaintRule")
    if not any(map(snapshot.knows, (*kinds, "DeviceMaintenance", "DeviceRepairPolicy"))):
        raise InvalidValue(
            "the files contain no objects of resource.k8s.io, so nothing can be told; "
            "dra snapshot writes all that is needed"
        )
    if not snapshot.knows("ResourceClaim"):
        notices.append("the files do not contain ResourceClaims, so not checked: devices in use")
    # Only a file from dra snapshot has a header, with the facts about the API server.
    if not snapshot.header:
        return None, _run_checks(snapshot, None, min_age, notices)
    with cluster.valid("the snapshot"):
        server = ApiFacts(**snapshot.header["server"])
        notices += (f"when the snapshot was taken: {n}" for n in snapshot.header.get("notRead", ()))
        return server, [
            *checks.examine_api(server),
            *_run_checks(snapshot, server, min_age, notices),
        ]


def _run_checks(
    snapshot: ClusterSnapshot,
    server: ApiFacts | None,
    min_age: int,
    notices: list[str],
    *,
    has_autoscaler_status: bool = False,
) -> list[Finding]:
    """Returns the findings of the cluster checks, and adds the skipped ones to ``notices``."""
    gates = server.gates if server else None
    before = times.add_seconds(snapshot.now, -min_age)
    view = View(snapshot, before, gates or {}, has_autoscaler_status)
    notices += checks.left_out(view)
    with cluster.valid("the cluster"), terminal.progress("checking the cluster"):
        return list(checks.examine(view))


def _only_events(snapshot: ClusterSnapshot) -> ClusterSnapshot:
    events = ClusterSnapshot(whole=True)
    events.add(snapshot.objects.get("Event", {}).values())
    events.unlisted = snapshot.unlisted
    return events


def _check_live_cluster(
    connection: dict[str, object], namespace: str | None, min_age: int, notices: list[str]
) -> tuple[ApiFacts, list[Finding]]:
    """Checks a live cluster. After a warning or error, keeps what a second reading confirms."""
    client, context_namespace = connect(connection)
    server = api_facts.read(client, notices.append)
    api_findings = list(checks.examine_api(server))
    if "v1" not in server.versions:
        return server, api_findings
    has_status = autoscaler.has_status_config_map(client)

    def read(notices: list[str], earlier: ClusterSnapshot | None = None) -> ClusterSnapshot:
        snapshot = ClusterSnapshot(whole=True, now=datetime.now(UTC))
        snapshots.read_all(
            client, snapshot, namespace or context_namespace, notices.append, earlier
        )
        return snapshot

    def check(snapshot: ClusterSnapshot, notices: list[str]) -> list[Finding]:
        return _run_checks(snapshot, server, min_age, notices, has_autoscaler_status=has_status)

    snapshot = read(notices)
    findings = check(snapshot, notices)
    if any(finding.severity is not Severity.INFO for finding in findings):
        # Some objects may have changed while the others were read.
        time.sleep(_PAUSE)
        first = {(finding.code, finding.subject) for finding in findings}
        # The notices of the second reading are dropped, because they would repeat the first ones.
        snapshot = _only_events(snapshot)  # frees the memory of the rest
        snapshot = read([], snapshot)
        findings = [item for item in check(snapshot, []) if (item.code, item.subject) in first]
    return server, api_findings + findings
