"""``dra lint``: validates objects like an API server, without a cluster."""

from __future__ import annotations

import time
from collections.abc import Sequence

import click

from dra_cli import terminal
from dra_cli.inputs import device_sets, options, repository
from dra_cli.inputs.documents import STANDARD_INPUT, described_inputs
from dra_cli.inputs.servers import minor_of_files, server_options, target_server
from dra_cli.lint import variables
from dra_cli.lint.findings import Target, find, is_checked
from dra_cli.outputs.lint_reports import Report, of_duplicate, placed, show
from dra_core.claims.parameter_shapes import Shape, shape_of
from dra_core.errors import InvalidValue, counted, listed
from dra_core.wire.versions import GROUP, VERSIONS
from dra_service import help_pages


@click.command(cls=help_pages.Command)
@click.argument("paths", nargs=-1, metavar="[FILE|DIR|-]...")
@options.files("Check this file or directory, as if it were given as an argument.")
@click.option(
    "--exclude",
    multiple=True,
    metavar="PATTERN",
    help="Ignore the files and subdirectories of a DIR that match this pattern, such as "
    "'templates' or 'charts/*/ci'. The flag can be repeated.",
)
@click.option(
    "--profile",
    "profiles",
    multiple=True,
    metavar="PROFILE[=DRIVER]",
    help="Validate opaque parameters as this locally installed driver does. Give the name of a "
    "profile, or MODULE:CLASS. The flag can be repeated.",
)
@click.option(
    "-n", "--namespace", default="", help="Assume this namespace for objects that have none."
)
@server_options
@click.option(
    "--runtime-config",
    multiple=True,
    metavar="GROUP/VERSION",
    callback=options.with_commas,
    help="Assume that the API server serves these alpha or beta versions, such as "
    "resource.k8s.io/v1beta2.",
)
@options.output(
    "github",
    "sarif",
    text="'github' prints annotations for GitHub Actions, and 'sarif' prints a report for code "
    "scanning.",
)
@click.option("--strict", is_flag=True, help="Exit with status 1 if there are warnings, too.")
def lint(
    *,
    paths: Sequence[str],
    files: Sequence[str],
    exclude: Sequence[str],
    profiles: Sequence[str],
    namespace: str,
    kubernetes_version: str,
    feature_gates: str,
    runtime_config: Sequence[str],
    output: str,
    strict: bool,
) -> int:
    """Validate DRA manifests without a cluster.

    The command reads YAML and JSON from files, directories (recursively) or standard input (-). It
    checks resource.k8s.io objects, DeviceMaintenances, DeviceRepairPolicies and device sets. In
    pods and in the pod specs of any other kind, it checks only the fields for claims. It skips
    other objects, Helm templates and Kustomize patches.

    Errors have the same field paths and types as the API server's. Unknown fields are errors, as
    they are for "kubectl apply". Warnings point out valid objects that probably do not work as
    intended: incomplete or inconsistent pools, ambiguous names, useless tolerations, fields whose
    feature gate is disabled, taint rules that evict all pods, and pods that request the same
    resource twice.

    To check opaque parameters, use --profile, or include the output of the driver's
    --admission-policy in the files. If a claim uses adminAccess, include its Namespace, which must
    have the label resource.kubernetes.io/admin-access=true.

    Exit status: 0 without errors, 1 with errors, 2 if there are no objects or if a file or document
    cannot be read. The other documents are still checked. Within a directory, an unparsable file
    that does not mention DRA only causes a notice, as does an invalid workload without claims.

    Examples:
      # Check one file
      dra lint claim.yaml

      # Check a directory for Kubernetes 1.34, and fail on warnings
      dra lint deploy/ --kubernetes-version 1.34 --strict

      # Check what a Helm chart renders
      helm template ./chart | dra lint -

      # Check a claim for a cluster that has an alpha feature enabled
      dra lint claim.yaml --feature-gates DRADerivedAttributes=true
    """
    names = [*paths, *files]
    if not names:
        raise click.UsageError("specify a file or folder, or - for standard input")
    server = target_server(kubernetes_version, feature_gates)
    shapes = dict(map(_parameter_shape, profiles))
    enabled = _enabled_versions(runtime_config)
    target = Target(server, repository.schema_of, shapes, enabled, namespace)
    unreadable: list[str] = []

    def note(error: InvalidValue) -> None:
        unreadable.append(str(error))
        terminal.notice(str(error))

    loaded = repository.read(names, note, exclude)
    documents = loaded.documents
    _name_unchecked_files(loaded)
    _name_newer_version(loaded, server.minor)
    if loaded.is_empty and not unreadable:
        where = ", ".join(STANDARD_INPUT if name == "-" else name for name in names)
        note(InvalidValue(f"{where}: no objects to check"))
    with terminal.progress(f"checking {counted(len(documents), 'object')}"):
        # ``unresolved`` has the variables, such as ${APP}, whose findings were dropped.
        raw_findings, unresolved = variables.find_around(
            [document.data for document in documents],
            lambda data: find(data, loaded.sources, target, time.process_time),
        )
        # Drop the findings about workloads without claims that were only found in a folder.
        unrelated = set(filter(loaded.is_unrelated, {finding.index for finding in raw_findings}))
        raw_findings = [finding for finding in raw_findings if finding.index not in unrelated]
        with_sets = [n for n, item in enumerate(documents) if device_sets.text_of(item)]
        for index in with_sets:
            raw_findings += device_sets.findings(index, documents[index])
        findings = [placed(finding, documents) for finding in raw_findings]
        for file, duplicates in loaded.duplicates.items():
            findings += [of_duplicate(file, duplicate) for duplicate in duplicates]
        # An object with a finding or with device sets counts as checked, whatever its kind.
        examined = {finding.index for finding in raw_findings}.union(with_sets)
        checked = sum(n in examined or is_checked(item.data) for n, item in enumerate(documents))
    if unrelated:
        skipped = listed(sorted({documents[index].place.file for index in unrelated}), 1)
        terminal.notice(f"{skipped}: workloads without claims are skipped; name a file to check it")
    for index, name in unresolved:
        terminal.notice(
            f"{documents[index].source}: values with the variable {name} are not checked"
        )
    left_out = [file for files in loaded.left_out.values() for file in files]
    report = Report(server, findings, checked, len(documents) - checked, unreadable, left_out)
    show(report, output)
    if documents:
        terminal.line(report.summary, err=True)
    failing = {"error", "warning"} if strict else {"error"}
    has_failed = any(finding.level in failing for finding in findings)
    return 2 if unreadable else int(has_failed)


def _name_unchecked_files(loaded: repository.Repository) -> None:
    for reason, left_out in loaded.left_out.items():
        terminal.notice(f"{listed(left_out, 1)}: {reason}")
    if described := described_inputs():
        terminal.notice(
            f"{listed(described, 1)}: the output of kubectl describe cannot be checked; "
            "use: kubectl get -o yaml"
        )


def _name_newer_version(loaded: repository.Repository, assumed: int) -> None:
    """A Node in a repository may be of any cluster, so it does not change the default."""
    source = click.get_current_context().get_parameter_source("kubernetes_version")
    if source is not click.core.ParameterSource.DEFAULT:
        return
    minor = minor_of_files((item.data for item in loaded.documents), terminal.notice)
    if minor > assumed:
        terminal.notice(
            f"a Node in the files is newer than Kubernetes 1.{assumed}; "
            f"to check for its cluster, pass --kubernetes-version 1.{minor}"
        )


def _enabled_versions(settings: Sequence[str]) -> set[str]:
    """Returns the versions of resource.k8s.io that ``--runtime-config`` enables."""
    all_versions = {version for versions in VERSIONS.values() for version in versions}
    enabled: set[str] = set()
    for setting in settings:
        name, _, value = setting.partition("=")
        group, _, version = name.partition("/")
        if not version or value not in ("", "true", "false"):
            raise InvalidValue(f"--runtime-config {setting!r} is not like {GROUP}/v1beta2=true")
        # As for kube-apiserver, api/all, api/beta and api/alpha name several versions.
        named = {
            v for v in all_versions if version in (v, "all") or (group == "api" and version in v)
        }
        if group in (GROUP, "api"):
            enabled = enabled - named if value == "false" else enabled | named
    return enabled


def _parameter_shape(flag_value: str) -> tuple[str, Shape]:
    """Returns the driver name and the shape of the opaque parameters for one ``--profile``."""
    from dra_driver.process.config import Profiles, config_of  # noqa: PLC0415 - slow, rarely needed

    name, _, driver = flag_value.partition("=")
    profile = Profiles().get(name)
    return driver or profile.DRIVER_NAME, shape_of(config_of(name, profile))
