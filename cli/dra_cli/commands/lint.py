"""``dra lint``: validates objects like an API server, without a cluster."""

from __future__ import annotations

import time
from collections.abc import Sequence

import click

from dra_cli import terminal
from dra_cli.inputs import options
from dra_cli.inputs.documents import load
from dra_cli.inputs.servers import server_options, target_server
from dra_cli.outputs.lint_reports import Report, placed, show
from dra_core.claims.parameter_shapes import Shape, shape_of
from dra_core.errors import InvalidValue
from dra_core.lint.findings import find, is_dra_object


@click.command()
@click.argument("paths", nargs=-1, metavar="[FILE|DIR|-]...")
@options.files("File or folder to check, as in kubectl.")
@click.option(
    "--exclude",
    multiple=True,
    metavar="PATTERN",
    help="Ignore files and folders in a DIR: 'templates', 'charts/*/ci'. Can be repeated.",
)
@click.option(
    "--profile",
    "profiles",
    multiple=True,
    metavar="PROFILE[=DRIVER]",
    help="Check opaque parameters as this installed driver does: a profile, or MODULE:CLASS. "
    "Can be repeated.",
)
@server_options
@options.output(
    "github", "sarif", text="github: annotations for GitHub Actions; sarif: for code scanning."
)
@click.option("--strict", is_flag=True, help="Exit with status 1 also for warnings.")
def lint(
    *,
    paths: Sequence[str],
    files: Sequence[str],
    exclude: Sequence[str],
    profiles: Sequence[str],
    kubernetes_version: str,
    feature_gates: str,
    output: str,
    strict: bool,
) -> int:
    """Validate resource.k8s.io objects without a cluster.

    Reads YAML and JSON files, folders (recursively), or standard input (-).

    Errors have the same field paths and types as those of the API server. Unknown fields are
    errors, as for kubectl apply.

    Warnings concern valid objects that probably do not work as intended: incomplete or inconsistent
    pools, ambiguous names, useless tolerations, fields whose feature gate is disabled, taint
    rules that evict all pods, pods that request the same resource twice.

    In pods and workloads, only the fields for claims and the names of fields in metadata are
    checked. Other objects are skipped.

    Opaque parameters are checked if the files include the output of the driver's
    --admission-policy, or with --profile.

    If a claim uses adminAccess, include its Namespace in the files. The Namespace must have the
    label resource.kubernetes.io/admin-access=true.

    Exit status: 0 without errors, 1 with errors, 2 if a file or document cannot be read. The
    other documents are still checked.
    """
    names = [*paths, *files]
    if not names:
        raise click.UsageError("specify a file or folder, or - for standard input")
    server = target_server(kubernetes_version, feature_gates)
    shapes = dict(map(_parameters, profiles))
    unreadable: list[str] = []

    def note(error: InvalidValue) -> None:
        unreadable.append(str(error))
        terminal.notice(str(error))

    documents = [document for name in names for document in load(name, note, exclude)]
    found = find([document.data for document in documents], server, time.monotonic, shapes)
    findings = [placed(finding, documents) for finding in found]
    checked = sum(is_dra_object(document.data) for document in documents)
    report = Report(server, findings, checked, len(documents) - checked, unreadable)
    show(report, output)
    if documents or not unreadable:
        terminal.line(report.summary, err=True)
    failing = {"error", "warning"} if strict else {"error"}
    return 2 if unreadable else int(any(finding.level in failing for finding in findings))


def _parameters(given: str) -> tuple[str, Shape]:
    from dra_driver.process.config import Profiles, config_of  # noqa: PLC0415 - slow, rarely needed

    name, _, driver = given.partition("=")
    profile = Profiles().get(name)
    return driver or profile.DRIVER_NAME, shape_of(config_of(name, profile))
