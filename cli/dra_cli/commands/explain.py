"""``dra explain``: explains why devices cannot be allocated for pods or a claim."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.inputs import cluster, gated_fields, guard, object_arguments, options
from dra_cli.inputs.cluster import Subject
from dra_cli.inputs.connection import connect, connection_error
from dra_cli.inputs.servers import scheduler_options, set_scheduler
from dra_cli.lint.pods import has_pod_spec
from dra_cli.outputs import explanations
from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import ApiForbidden, ApiNotFound, DraError, InvalidValue, counted
from dra_core.pending import kueue, partial_view
from dra_core.pending.progress import explain_claim
from dra_core.pending.waiting import explain_one, explain_waiting, explain_workload
from dra_core.wire import JSON
from dra_core.wire.label_selectors import selects
from dra_core.wire.pods import is_deleting, node_of, phase_of
from dra_core.workloads import competing_pods, custom_workloads, unread_quotas, workloads
from dra_service import help_pages
from dra_service.kube import snapshots
from dra_service.kube.wanted_events import WantedEvents

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

_WORKLOADS: Final = (*workloads.KINDS, *custom_workloads.BY_NAME)
_WITH_TEMPLATE: Final = ("Pod", *workloads.KINDS)
#: How many mistakes get their file and line. Each takes another reading of the files.
_PLACES_MAX: Final = 3


def _complete_kinds(_context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    return [kind for kind in ("pod", "claim", "deployment", "job") if kind.startswith(incomplete)]


def _complete_names(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    params = context.params
    try:
        client, default = connect(params)
        kind = object_arguments.kind_of(params["what"])
        names = cluster.names(client, kind, params.get("namespace") or default) if kind else []
    except (DraError, LookupError):
        return []
    return [name for name in names if name.startswith(incomplete)]


@click.command(cls=help_pages.Command)
@click.argument("what", required=False, metavar="[KIND|KIND/NAME]", shell_complete=_complete_kinds)
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=_complete_names)
@click.option(
    "-n",
    "--namespace",
    help="Look in this namespace. Defaults to the namespace of the kubeconfig context, or else "
    "'default'. With -f, objects without a namespace are placed in it.",
)
@click.option(
    "-A", "--all-namespaces", is_flag=True, help="List the waiting pods in all namespaces."
)
@click.option(
    "-l", "--selector", metavar="LABELS", help="List only the pods that match this label selector."
)
@cluster.source_options
@options.output(
    text="'json' and 'yaml' print an object with the keys code, text, facts and details."
)
@scheduler_options
def explain(
    *,
    what: str | None,
    names: Sequence[str],
    namespace: str | None,
    all_namespaces: bool,
    selector: str | None,
    files: Sequence[str],
    output: str,
    kubernetes_version: str | None,
    feature_gates: str,
    **connection: object,
) -> int:
    """Explain why pods or a ResourceClaim get no devices.

    The command shows what the object is waiting for, why each device cannot be allocated (closest
    matches first), and which change would make the whole pod fit. Without a name, it lists the pods
    that are waiting for devices, grouped by reason.

    KIND is pod, claim, deployment, statefulset, replicaset, daemonset, job, cronjob, or another
    kind that "dra simulate" supports, such as jobset. NAME can also be NAMESPACE/NAME. A single
    NAME without KIND refers to a pod. KIND/NAME can also be any object that Kueue manages.

    The command works with any DRA driver on Kubernetes 1.34 or later, and changes nothing. With -f,
    it reads manifests or the output of "dra snapshot" instead of a cluster.

    Exit status: 0 after an explanation, 1 if the object does not exist or cannot be read, 2 for
    invalid options.

    Examples:
      # Find out why the pod trainer in the namespace ml is pending
      dra explain pod trainer -n ml

      # List all pods that are waiting for devices
      dra explain -A

      # Explain the pods of a Deployment
      dra explain deployment/inference

      # Explain two pods from the saved state of a cluster
      dra explain pod trainer-0 trainer-1 -f cluster.json
    """
    named = list(object_arguments.parse([] if what is None else [what, *names]))
    if named and (all_namespaces or selector is not None):
        raise click.UsageError("-A and -l list pods; leave out the name, or use NAMESPACE/NAME")
    labels = object_arguments.label_selector(selector or "")
    snapshot = ClusterSnapshot(whole=not files, now=datetime.now(UTC))
    set_scheduler(snapshot, kubernetes_version, feature_gates)
    try:
        client, default_namespace = _read(
            files,
            connection,
            namespace or "",
            named,
            snapshot,
            is_version_given=bool(kubernetes_version),
        )
        gated_fields.set_server_gates(snapshot, client, kubernetes_version, feature_gates)
        with cluster.valid("the claims"):
            gated_fields.drop_from_claims(snapshot, terminal.notice)
        named = [cluster.resolved(item, client, snapshot) for item in named]
        named = [replace(item, namespace=item.namespace or default_namespace) for item in named]
        scope = "" if all_namespaces else default_namespace
        owner_namespace = default_namespace if client else namespace or "default"
        objects = [_look_up(item, owner_namespace, client, snapshot) for item in named]
        if client:
            # Read one namespace if that is enough, and otherwise all ("").
            namespaces = set(map(namespace_of, objects)) or {scope}
            namespace_to_read = min(namespaces) if len(namespaces) == 1 else ""
            nodes = _nodes_if_running(objects)
            _read_cluster(client, snapshot, namespace_to_read, nodes)
        else:
            objects = objects or _workloads_in_files(snapshot)
        # Apply the flags again, now that the snapshot has the cluster's version.
        set_scheduler(snapshot, kubernetes_version, feature_gates)
        with cluster.valid(", ".join(map(str, named)) or "the pods"):
            pods = _waiting_pods(objects, scope, labels, snapshot)
            if client:
                events = WantedEvents()
                cluster.want_deadlines(events, snapshot, objects)
                cluster.read_about(client, snapshot, [*pods, *objects], terminal.notice, events)
                cluster.read_announced_drains(client, snapshot)
                cluster.read_waiting_repairs(client, snapshot, objects)
                snapshots.read_for_new_pods(client, snapshot, map(namespace_of, [*pods, *objects]))
            with terminal.progress("explaining"):
                results = _with_quota_caveats(
                    lambda: _explain_all(objects, pods, scope, snapshot), snapshot
                )
            if partial_view.applies(snapshot):
                results = list(partial_view.without_promises(results))
            if files:
                results = list(map(_with_places, results))
            named_pods = [workloads.template_of(i) for i in objects if i["kind"] in _WITH_TEMPLATE]
            with_claims = list(map(snapshot.with_owned_claims, [*pods, *named_pods]))
            _print(results, with_claims, output)
    except DraError as error:
        terminal.notice(connection_error(error))
        return 1
    return 0


def _read(
    files: Sequence[str],
    connection: Mapping[str, object],
    namespace: str,
    named: Sequence[Subject],
    snapshot: ClusterSnapshot,
    *,
    is_version_given: bool,
) -> tuple[ApiClient | None, str]:
    """Reads the files into ``snapshot``, or connects to the cluster.

    Returns the client (None for files) and the default namespace. When the pods in files are listed
    without ``-n``, that namespace is "", which means all.
    """
    if not files:
        client, default = connect(connection)
        return client, namespace or default
    namespace = namespace or next((item.namespace for item in named), "")
    cluster.read_files(
        files, snapshot, terminal.notice, namespace, is_version_given=is_version_given
    )
    for text in cluster.unknown_kinds(snapshot):
        terminal.notice(text)
    return None, namespace or ("default" if named else "")


def _read_cluster(
    client: ApiClient, snapshot: ClusterSnapshot, namespace: str, nodes: Sequence[str]
) -> None:
    """Reads what the user may. Without the right to see devices, that is ``namespace``, or all."""
    try:
        cluster.from_server(client, snapshot, namespace, terminal.notice, only_nodes=nodes)
    except ApiForbidden:
        notices: list[str] = []
        cluster.from_namespace(client, snapshot, namespace, notices.append)
        if not namespace and "Pod" in snapshot.unlisted:
            raise
        terminal.notice(
            "not allowed to list all that is needed, so only pods, claims and Events are read; "
            f"the ClusterRole {partial_view.ROLE} shows the devices"
        )
        for text in notices:
            terminal.notice(text)


def _look_up(
    subject: Subject, owner_namespace: str, client: ApiClient | None, snapshot: ClusterSnapshot
) -> JSON:
    """Returns the named object.

    An argument such as ``tfjob/NAME`` is first read as NAMESPACE/NAME of a pod, and then as
    KIND/NAME of the owner of a Kueue Workload.
    """
    try:
        return cluster.get(client, subject) if client else cluster.find(subject, snapshot)
    except (ApiNotFound, ApiForbidden, InvalidValue):
        if not subject.doubt:
            raise
        if client:
            cluster.read_kueue_workloads(client, snapshot, owner_namespace, terminal.notice)
        with cluster.valid("the Workloads"):
            owner = cluster.kueue_owner(subject, owner_namespace, snapshot)
        if owner is None:
            raise
        return owner


def _nodes_if_running(items: Sequence[JSON]) -> list[str]:
    """Returns the nodes of the objects if all are running pods, and otherwise an empty list.

    Pods on other nodes do not concern a running pod, so they need not be read.
    """
    for item in items:
        if item["kind"] != "Pod" or phase_of(item) != "Running" or is_deleting(item):
            return []
    return sorted(set(map(node_of, items)))


def _workloads_in_files(snapshot: ClusterSnapshot) -> list[JSON]:
    """Returns the workloads with devices, if the files have no pods to list."""
    if snapshot.knows("Pod"):
        return []
    kinds = workloads.KINDS
    candidates = [item for kind in kinds for item in snapshot.objects.get(kind, {}).values()]
    for kind, items in snapshot.objects.items():
        if kind not in kinds and any(map(has_pod_spec, items.values())):
            terminal.notice(f"the pods of a {kind} are explained only once they exist")
    with cluster.valid("the workloads"):
        return [item for item in candidates if workloads.uses_devices(workloads.new_pod(item))]


def _waiting_pods(
    objects: Sequence[JSON], scope: str, labels: JSON, snapshot: ClusterSnapshot
) -> list[JSON]:
    """Returns the pending pods of the named workloads or, if nothing is named, those to list."""
    if objects:
        owners = (item for item in objects if item["kind"] in _WORKLOADS)
        pods = [pod for item in owners for pod in workloads.pods_of(item, snapshot)]
        return list(filter(workloads.is_held_up, pods))
    return [
        pod
        for pod in filter(workloads.is_held_up, snapshot.objects.get("Pod", {}).values())
        if scope in ("", namespace_of(pod))
        and selects(labels, labels_of(pod))
        and workloads.uses_devices(pod)
    ]


def _explain_all(
    objects: Sequence[JSON], pods: Sequence[JSON], scope: str, snapshot: ClusterSnapshot
) -> list[Finding]:
    if objects:
        return [_explain(item, snapshot) for item in objects]
    return [_explain_waiting_pods(pods, scope, snapshot)]


def _with_quota_caveats(
    explain: Callable[[], list[Finding]], snapshot: ClusterSnapshot
) -> list[Finding]:
    """Returns the explanations, with a caveat on each that depends on a quota that was not read."""
    results = explain()
    pods = competing_pods.behind_unread_quotas(snapshot)
    if not pods or partial_view.applies(snapshot):  # a partial view promises nothing
        return results
    with unread_quotas.used_up(snapshot):
        others = explain()
    caveat = unread_quotas.caveat(pods, "this answer changes")
    for index, result in enumerate(results):
        if result != others[index]:
            results[index] = replace(result, details=(*result.details, caveat))
    return results


def _explain(item: JSON, snapshot: ClusterSnapshot) -> Finding:
    """Explains one named pod, claim or workload."""
    if item["kind"] in _WORKLOADS:
        if snapshot.whole and not snapshot.knows("Pod"):
            raise InvalidValue(f"not allowed to list the pods of {workloads.title(item)}")
        custom = custom_workloads.BY_NAME.get(item["kind"])
        if custom and not workloads.pods_of(item, snapshot):
            if explanation := kueue.explain_owner(item, snapshot):
                return explanation
            raise InvalidValue(
                f"{workloads.title(item)} has no pods that wait or run, going by the label "
                f"{custom.name_label}; it may have failed or finished, which kubectl describe "
                "shows; otherwise check name and namespace, or try its manifest with "
                "dra simulate -f"
            )
        return explain_workload(item, snapshot)
    if item["kind"] == "Pod":
        return explain_one(item, snapshot)
    if item["kind"] != "ResourceClaim" and (explanation := kueue.explain_owner(item, snapshot)):
        return explanation
    return explain_claim(item, snapshot, explain_one)


def _explain_waiting_pods(pods: Sequence[JSON], scope: str, snapshot: ClusterSnapshot) -> Finding:
    if not snapshot.knows("Pod"):
        raise InvalidValue(
            "not allowed to list Pods; name one: dra explain pod NAME"
            if snapshot.whole
            else "the files contain no Pods; name an object, such as claim/NAME"
        )
    summary = explain_waiting(pods, snapshot)
    return replace(summary, text=f"{summary.text} in namespace {scope}") if scope else summary


def _with_places(result: Finding) -> Finding:
    """Adds the file and line of the mistake to the first groups that cannot be explained."""
    groups = list(result.details)
    unexplained = [
        index
        for index, group in enumerate(groups)
        if group.code is Code.INVALID_REQUEST and "pod" in group.facts
    ]
    for index in unexplained[:_PLACES_MAX]:
        groups[index] = replace(groups[index], text=guard.with_place(groups[index].text))
    return replace(result, details=tuple(groups))


def _print(results: Sequence[Finding], pods: Sequence[JSON], output: str) -> None:
    if output != "text":
        combined = Finding(Code.PODS, counted(len(results), "object"), details=tuple(results))
        terminal.data(explanations.to_json(combined if len(results) > 1 else results[0]), output)
        return
    for result in results:
        terminal.lines([*explanations.lines(result), *explanations.how_to_apply(result, pods)])
