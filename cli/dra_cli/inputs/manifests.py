"""Applies the manifests of ``dra simulate`` to a snapshot, as ``kubectl apply`` would.

The result has the workloads to place, and the objects that the API server would refuse.

A *new* object has no UID or status. An *export* was read from a cluster, and a *dump* is a file of
exports. ``stored`` is the cluster's object with the name of a manifest.
"""

from __future__ import annotations

import functools
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from dra_cli.inputs import (
    api_types,
    cluster,
    gated_fields,
    generated_claims,
    pod_templates,
    reapplying,
    repository,
)
from dra_cli.inputs.documents import Document
from dra_cli.lint import findings as lint
from dra_cli.lint.pods import asks_for_devices, has_pod_spec, misnamed, pod_specs
from dra_cli.lint.tree import Source
from dra_core import wire
from dra_core.allocation.placement.inter_pod_rules import selects
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import HEADER, ClusterSnapshot, namespace_of
from dra_core.errors import InvalidField, listed
from dra_core.pending import omissions
from dra_core.schema.servers import GATES, Server, nearest
from dra_core.simulation import custom_omissions
from dra_core.simulation.outcomes import Wanted
from dra_core.simulation.simulation import REPLICAS_MAX
from dra_core.validation import objects
from dra_core.validation.claims import ADMIN_LABEL
from dra_core.wire import JSON
from dra_core.wire.pods import is_pending, node_of
from dra_core.workloads import admission, custom_workloads, revisions, templates, volumes, workloads

#: Files with one of these kinds describe a cluster.
OF_CLUSTER: Final = (HEADER["kind"], "ResourceSlice", "Node")
_PLACED: Final = {"Pod": "v1", **workloads.KINDS}
_CLAIMS: Final = {
    "resourceClaimName": "ResourceClaim",
    "resourceClaimTemplateName": "ResourceClaimTemplate",
}
#: The kinds whose state in the cluster a manifest does not replace.
_WITH_STATE: Final = ("Pod", "ResourceClaim", "ServiceAccount", volumes.CLAIM, volumes.VOLUME)
_HOOK: Final = "helm.sh/hook"
_KEEPS_REQUESTS: Final = (
    "is immutable, so pods keep running with the old request; give it a new name, and use that "
    "in the pods"
)
#: Kind, namespace and name.
_Key = tuple[str, str, str]


@dataclass(frozen=True, slots=True)
class Manifests:
    wanted: list[Wanted]
    #: What the API server would refuse among the other objects.
    refused: list[Finding]
    #: The names of the DeviceTaintRules that are applied.
    rules: list[str]
    #: Kind and name of the hooks of Helm that make pods. They are left out.
    hooks: list[str]


def apply(
    documents: Sequence[Document],
    snapshot: ClusterSnapshot,
    get: Callable[[JSON], JSON | None],
    *,
    pending: bool,
) -> Manifests:
    """Adds the valid objects to ``snapshot``. ``get`` reads a workload from a real cluster.

    Without a workload or new pod, and with ``pending``, the pending pods of a dump are wanted.
    """
    server = Server(nearest(snapshot.minor), dict.fromkeys(GATES[nearest(snapshot.minor)], True))
    for document in documents:
        with cluster.valid(document.source):
            namespace_of(dict(document.data))
    hooks = [_key(item.data) for item in documents if _is_hook_with_pods(item.data)]
    documents = [item for item in documents if not _is_hook_with_pods(item.data)]
    exports = [item for item in documents if not _is_new(item.data)]
    before = {_key(item.data): snapshot.find(*_key(item.data)) for item in exports}
    cluster.add((item for item in exports if not _exists(item.data, snapshot)), snapshot)
    new = [_onto_namespace(item, snapshot) for item in documents if _is_new(item.data)]
    cluster.add((item for item in new if item.data.get("kind") == "Namespace"), snapshot)
    errors = _lint(new, snapshot, server)
    refused: dict[_Key, list[Finding]] = {}
    for number, document in enumerate(new):
        item, key = dict(document.data), _key(document.data)
        with cluster.valid(document.source):
            stored = before[key] = None if _is_one_more(item) else snapshot.find(*key) or get(item)
            problems = errors.get(number) or dict(_problems(item, stored, server))
        if problems:
            refused[key] = [_refusal(document, field, text) for field, text in problems.items()]
        else:
            refused.pop(key, None)
            is_placed_later = item.get("kind") in _PLACED and _has_generated_name(item)
            if not is_placed_later and not _exists(item, snapshot):
                cluster.add([document], snapshot)
    for document in documents:
        generated_claims.add_templates(dict(document.data), snapshot)
    wanted = [
        _wanted(item, before.get(_key(item)), refused, snapshot, get)
        for item in _to_place([dict(item.data) for item in documents], snapshot, pending=pending)
    ]
    shown = [finding for item in wanted for finding in item.obstacles]
    others = [f for found in refused.values() for f in found if f not in shown]
    applied = [item.data for item in new if _key(item.data) not in refused]
    rules = [_key(item)[2] for item in applied if item.get("kind") == "DeviceTaintRule"]
    rules = [name for name in rules if name in snapshot.devices.rules.by_key]
    return Manifests(wanted, others, rules, [f"{kind} {name}" for kind, _, name in hooks])


def without_gated_fields(
    documents: Sequence[Document], snapshot: ClusterSnapshot, notice: Callable[[str], None]
) -> Iterator[Document]:
    """Yields the documents, and of the new ones only what the API server would store."""
    for document in documents:
        data = document.data
        with cluster.valid(document.source):
            if _is_new(data):
                data = gated_fields.as_stored(data, snapshot, notice)
        yield replace(document, data=data)


def _is_hook(item: Mapping[str, Any]) -> bool:
    """Returns whether a new object is a Helm hook, which Helm recreates instead of updating."""
    return _is_new(item) and _HOOK in ((item.get("metadata") or {}).get("annotations") or {})


def _has_generated_name(item: Mapping[str, Any]) -> bool:
    return not (item.get("metadata") or {}).get("name")


def _is_one_more(item: Mapping[str, Any]) -> bool:
    """Returns whether the object is created, whatever the cluster has."""
    return _is_hook(item) or _has_generated_name(item)


def _is_hook_with_pods(item: Mapping[str, Any]) -> bool:
    return _is_hook(item) and has_pod_spec(item)


def _onto_namespace(document: Document, snapshot: ClusterSnapshot) -> Document:
    """Merges a Namespace with the stored one, whose labels and annotations survive an apply."""
    stored = snapshot.find(*_key(document.data))
    if not stored or stored["kind"] != "Namespace":
        return document
    given = document.data["metadata"]
    metadata = stored["metadata"] | given
    for field in ("labels", "annotations"):
        metadata[field] = (stored["metadata"].get(field) or {}) | (given.get(field) or {})
    return replace(document, data={**document.data, "metadata": metadata})


def _is_new(item: Mapping[str, Any]) -> bool:
    is_stored = (item.get("metadata") or {}).get("uid") or _has_state(item)
    return item.get("kind") not in OF_CLUSTER and not is_stored


def _exists(item: Mapping[str, Any], snapshot: ClusterSnapshot) -> bool:
    """Returns whether the cluster has this object: a manifest does not replace its state."""
    known = snapshot.find(*_key(item)) if item.get("kind") in _WITH_STATE else None
    return known is not None and (item["kind"] == "Pod" or not _is_new(known))


def _has_state(item: Mapping[str, Any]) -> bool:
    """Returns whether the object has a status with content.

    Tools such as ``kubectl create --dry-run`` write an empty status.
    """
    status = item.get("status")
    return isinstance(status, Mapping) and any(status.values())


def _key(item: Mapping[str, Any]) -> _Key:
    metadata = item.get("metadata") or {}
    name = metadata.get("name") or metadata.get("generateName") or "(no name)"
    return str(item.get("kind")), namespace_of(dict(item)), str(name)


def _lint(
    new: Sequence[Document], snapshot: ClusterSnapshot, server: Server
) -> dict[int, dict[str, str]]:
    """Returns the errors of ``dra lint`` by document and field."""
    known = {name: item for (_, name), item in snapshot.objects.get("Namespace", {}).items()}
    is_unchecked = not snapshot.has_all("Namespace") and (snapshot.whole or snapshot.header)
    labels = {ADMIN_LABEL: "true"} if is_unchecked else {}  # see _unchecked_access
    for name in {_key(item.data)[1] for item in new} - known.keys():
        known[name] = {"metadata": {"name": name, "labels": labels}}
    spaces = [{**item, "apiVersion": "v1", "kind": "Namespace"} for item in known.values()]
    data = [*(item.data for item in new), *spaces]
    target = lint.Target(server, repository.schema_of)
    errors: dict[int, dict[str, str]] = {}
    for found in lint.find(data, [Source()] * len(data), target, time.process_time):
        if found.level == "error" and found.index < len(new):
            errors.setdefault(found.index, {}).setdefault(found.field, found.message)
    return errors


def _problems(item: JSON, stored: JSON | None, server: Server) -> Iterator[tuple[str, str]]:
    """Yields what lint does not check: all fields of a workload, and changes to what exists."""
    kind = item.get("kind")
    if kind in _CLAIMS.values() and stored:
        # A snapshot leaves out the labels in a template.
        new, old = (_claim_part(wire.to_v1(one)) for one in (item, stored))
        changed = (p for p in objects.validate_update(new, old, server) if p.field == "spec")
        yield from ((problem.field, _KEEPS_REQUESTS) for problem in changed)
    elif custom := custom_workloads.kind_of(item):
        yield from _of_custom_workload(item, custom, server)
    elif kind in _PLACED and not _is_foreign(item):
        wrong = list(api_types.problems(item, _PLACED[kind], server.minor)) or list(_missing(item))
        yield from wrong or (_of_workload(item, stored) if kind != "Pod" else ())


def _of_custom_workload(
    item: JSON, kind: custom_workloads.Kind, server: Server
) -> Iterator[tuple[str, str]]:
    metadata = item.get("metadata") or {}
    yield from api_types.problems({"kind": "PodTemplate", "metadata": metadata}, "v1", server.minor)
    if not metadata.get("name") and not metadata.get("generateName"):
        yield "metadata.name", "is required"
    try:
        custom_workloads.Field(item).at(kind.suspend)
        for role in custom_workloads.role_specs(item, kind):
            template = {"kind": "PodTemplate", "template": role.template.value}
            for field, text in api_types.problems(template, "v1", server.minor):
                yield role.template.path + field.removeprefix("template"), text
    except InvalidField as error:
        yield error.field, error.detail


def _named(item: JSON) -> JSON:
    return item | {"metadata": {**(item.get("metadata") or {}), "name": _key(item)[2]}}


def _missing(item: JSON) -> Iterator[tuple[str, str]]:
    """Yields the required fields that a pod or workload lacks."""
    inner = {"Pod": "", "CronJob": ".jobTemplate.spec.template.spec"}
    paths = [f"spec{inner.get(item['kind'], '.template.spec')}.containers"]
    paths += ["spec.selector"] if item.get("apiVersion") == "apps/v1" else []
    paths += [] if (item.get("metadata") or {}).get("generateName") else ["metadata.name"]
    for path in paths:
        if not functools.reduce(lambda part, name: part.get(name) or {}, path.split("."), item):
            yield path, "is required"


def _claim_part(item: JSON) -> JSON:
    """Reduces a claim or template to the spec of the claim, to compare two versions of it."""
    spec = item.get("spec") or {}
    spec = spec if item["kind"] == "ResourceClaim" else {"spec": spec.get("spec")}
    return item | {"metadata": {"name": "claim"}, "spec": spec}


def _of_workload(item: JSON, stored: JSON | None) -> Iterator[tuple[str, str]]:
    """Yields the invalid fields of a workload, and its changes to immutable fields."""
    spec, kind = item["spec"], item["kind"]
    labels = ((spec.get("template") or {}).get("metadata") or {}).get("labels") or {}
    if (spec.get("replicas") or 0) < 0:
        yield "spec.replicas", "must be 0 or more"
    if spec.get("selector") and not selects(spec["selector"], labels):
        yield "spec.selector", "does not match the labels of spec.template"
    if kind in revisions.STRATEGY:
        field = revisions.STRATEGY[kind]
        yield from ((f"spec.{field}", text) for text in _of_strategy(spec.get(field) or {}, kind))
    immutable = "is immutable: to change it, delete and recreate the object"
    if stored and kind != "Job" and spec.get("selector") != stored["spec"].get("selector"):
        yield "spec.selector", immutable
    if stored:
        yield from ((field, immutable) for field in reapplying.immutable_changes(item, stored))
    if stored and kind == "Job" and not stored["spec"].get("suspend"):
        before = stored["spec"]["template"]
        is_whole = "image" in before["spec"]["containers"][0]  # not in a snapshot
        if is_whole and not templates.is_made_from(
            pod_templates.as_stored(spec["template"]), before
        ):
            yield "spec.template", immutable


def _of_strategy(strategy: JSON, kind: str) -> Iterator[str]:
    limits, each_node = strategy.get("rollingUpdate") or {}, kind == "DaemonSet"
    types = ("RollingUpdate", "OnDelete" if each_node else "Recreate")
    no_surge = limits.get("maxSurge", 0 if each_node else 1) in (0, "0%")
    none_fewer = limits.get("maxUnavailable") in (0, "0%")
    if any(
        not re.fullmatch(r"\d+%", n) if isinstance(n, str) else (n or 0) < 0
        for n in limits.values()
    ):
        yield "maxSurge and maxUnavailable must be numbers such as 1, or percentages such as 25%"
    elif strategy.get("type") not in (None, *types):
        yield f"type must be {' or '.join(types)}"
    elif strategy.get("type") == "Recreate" and limits:
        yield "with type Recreate, remove rollingUpdate"
    elif strategy.get("type") != "OnDelete" and no_surge and none_fewer:
        yield "maxSurge and maxUnavailable cannot both be 0"
    elif strategy.get("type") != "OnDelete" and each_node and not no_surge and not none_fewer:
        yield "with maxSurge, a DaemonSet needs maxUnavailable: 0"


def _refusal(document: Document, field: str, message: str) -> Finding:
    kind, _, name = _key(document.data)
    file, line = document.place.file, document.place.line(field)
    parts = filter(None, (f"{kind} {name}", field, message))
    text = f"the API server would refuse {': '.join(parts)} ({file}:{line})"
    facts = {"kind": kind, "name": name, "field": field, "file": file, "line": line}
    return Finding(Code.REFUSED, text, facts)


def _is_foreign(item: JSON) -> bool:
    """Returns whether an object makes pods, and is none of Kubernetes' own workloads."""
    kind, api = str(item.get("kind")), item.get("apiVersion")
    if kind in _PLACED and (api in (None, _PLACED[kind]) or misnamed(item)):
        return False
    if str(api).startswith("scheduling.k8s.io/"):  # a PodGroup has claims, but makes no pods
        return False
    return kind != "PodTemplate" and (has_pod_spec(item) or asks_for_devices(item))


def _to_place(items: Sequence[JSON], snapshot: ClusterSnapshot, *, pending: bool) -> list[JSON]:
    """Returns what is yet to be created or, in a dump, what lacks a node."""
    has_owners = any(map(_is_workload, items))
    found = [
        _named(item)
        for item in items
        if _is_workload(item)
        or (_lacks_node(item) if item.get("kind") == "Pod" else _is_new(item) and _is_foreign(item))
        if not (has_owners and (item.get("metadata") or {}).get("ownerReferences"))
    ]
    found = [item for item in found if not item["metadata"].get("uid")] or found
    if found or not pending or snapshot.whole:
        # Of two objects with one name, kubectl apply leaves the last.
        return list(
            {id(i) if "generateName" in i["metadata"] else _key(i): i for i in found}.values()
        )
    return list(filter(_lacks_node, snapshot.objects.get("Pod", {}).values()))


def _is_workload(item: JSON) -> bool:
    if custom_workloads.kind_of(item):
        return has_pod_spec(item)  # a RayJob can use an existing cluster
    return item.get("kind") in workloads.KINDS


def _lacks_node(pod: JSON) -> bool:
    return _is_new(pod) or (is_pending(pod) and not node_of(pod))


def _wanted(
    item: JSON,
    stored: JSON | None,
    refused: Mapping[_Key, Sequence[Finding]],
    snapshot: ClusterSnapshot,
    get: Callable[[JSON], JSON | None],
) -> Wanted:
    """Returns the simulation's input for one pod or workload of any kind."""
    if own := refused.get(_key(item)):
        return Wanted(item, stored, own)
    if custom := custom_workloads.kind_of(item):
        return _in_parts(item, custom, refused, snapshot)
    if _is_foreign(item):
        return _of_unknown_kind(item)
    if not _is_new(item):  # an edited export, or the workload of a dump
        stored = stored or get(item) or item
    if stored:
        item = reapplying.with_replicas(item, stored)
    return _pod_set(item, stored, refused, snapshot)


def _not_simulated(item: JSON, text: str) -> Wanted:
    return Wanted(item, obstacles=[Finding(Code.NOT_SIMULATED, text, {"kind": item["kind"]})])


def _too_large(item: JSON, count: int) -> Wanted:
    return _not_simulated(item, f"it has {count} replicas; use at most {REPLICAS_MAX}")


def _of_unknown_kind(item: JSON) -> Wanted:
    advice = "simulate a Job with its pod template"
    if item["kind"] == "HelmRelease":
        advice = "render its chart with its values: helm template CHART -f FILE | dra simulate -f -"
    kind = f"{item['kind']} of {item.get('apiVersion')}"
    return _not_simulated(item, f"{kind} makes pods in a way that dra does not know; {advice}")


def _in_parts(
    item: JSON,
    kind: custom_workloads.Kind,
    refused: Mapping[_Key, Sequence[Finding]],
    snapshot: ClusterSnapshot,
) -> Wanted:
    """Returns the simulation's input for a kind such as JobSet, which has several sets of pods."""
    roles = list(custom_workloads.role_specs(item, kind))
    if (count := sum(role.groups * role.size for role in roles)) > REPLICAS_MAX:
        return _too_large(item, count)
    reached = {f"{role.template.path}.spec" for role in roles}
    unreached = {path: spec for path, spec in pod_specs(item).items() if path not in reached}
    paths = [path.removesuffix(".spec") for path in unreached]
    if not roles and not paths:
        return _of_unknown_kind(item)
    if not roles or asks_for_devices({"kind": item["kind"], "spec": list(unreached.values())}):
        known = listed(dict.fromkeys(role.path for role in kind.roles))
        text = f"it is not known how many pods {listed(paths)} makes; check its spelling"
        return _not_simulated(item, f"{text} (dra reads {known})")
    parts = []
    for workload in custom_workloads.parts(item, kind):
        part = _pod_set(workload, None, refused, snapshot)
        if part.obstacles:
            return Wanted(item, obstacles=part.obstacles)
        parts.append(part)
    caveats = list(custom_omissions.of_workload(item, kind, [part.workload for part in parts]))
    if paths:
        text = f"the pods of {listed(paths)}, which are not counted"
        caveats.append(omissions.omission("pod-template", text, paths=paths))
    return Wanted(item, caveats=caveats, parts=parts)


def _pod_set(
    item: JSON,
    stored: JSON | None,
    refused: Mapping[_Key, Sequence[Finding]],
    snapshot: ClusterSnapshot,
) -> Wanted:
    """Returns the simulation's input for the pods of one template, with obstacles and caveats."""
    if (count := workloads.replicas(item)) > REPLICAS_MAX:
        return _too_large(item, count)
    entries = workloads.new_pod(item)["spec"].get("resourceClaims") or []
    named = [
        (kind, namespace_of(item), entry[field])
        for entry in entries
        for field, kind in _CLAIMS.items()
        if entry.get(field)
    ]
    obstacles = [finding for key in dict.fromkeys(named) for finding in refused.get(key, ())]
    caveats = [*_unchecked_access(named, snapshot), *generated_claims.stand_ins(item, snapshot)]
    caveats += omissions.overdue_pods(item, snapshot)
    if stored:
        caveats += reapplying.caveats(item, stored)
    compared = pod_templates.compare(item, stored, snapshot)
    if compared.doubt:
        caveats.append(omissions.omission("template", compared.doubt))
    item, doubts = generated_claims.with_group_claims(item, snapshot)
    caveats += doubts
    return Wanted(item, stored, obstacles, caveats, compared.up_to_date, compared.is_unchanged)


def _unchecked_access(claims: Sequence[_Key], snapshot: ClusterSnapshot) -> Iterator[Finding]:
    """Yields a caveat if a new claim needs admin access, and its Namespace is unknown."""
    for key in () if snapshot.has_all("Namespace") else claims:
        found = snapshot.find(*key)
        if not found or not _is_new(found) or snapshot.find("Namespace", "default", key[1]):
            continue
        spec = wire.to_v1(found)["spec"]
        requests = (spec.get("spec", spec).get("devices") or {}).get("requests") or []
        if any((request.get("exactly") or {}).get("adminAccess") for request in requests):
            what = f"the label {ADMIN_LABEL} of Namespace {key[1]}"
            yield admission.not_checked(what, ["Namespace"], snapshot)
            return
