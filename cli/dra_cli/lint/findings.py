"""Checks Kubernetes objects as ``dra lint`` does, and collects the errors and warnings.

A *shape* describes the opaque parameters that a driver accepts.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

from dra_cli.lint import custom_resources, device_selectors, parameters
from dra_cli.lint import objects as rules
from dra_cli.lint import pods as pod_lint
from dra_cli.lint.codes import Code
from dra_cli.lint.references import References, generated_templates, never_allocated
from dra_cli.lint.tree import Nearest, Source, Tree
from dra_core import wire
from dra_core.cel import Deadline
from dra_core.claims import parameter_policy
from dra_core.claims.parameter_shapes import Shape
from dra_core.errors import InvalidField, InvalidObject, InvalidValue
from dra_core.model.objects import empty_map
from dra_core.schema.servers import Server
from dra_core.validation import gates, objects, pods
from dra_core.validation.claims import ADMIN_LABEL
from dra_core.validation.unknown_fields import without_unknown
from dra_core.wire import JSON, dropped_fields
from dra_core.wire.versions import GROUP, VERSIONS, version_of

#: Maximum seconds of processor time for evaluating all selectors on all devices.
_SELECTOR_SECONDS: Final = 10.0
#: kustomize needs no ``apiVersion`` in its own files.
_OF_KUSTOMIZE: Final = ("Kustomization", "Component")
#: The kind in resource.k8s.io that is skipped.
_NOT_VALIDATED: Final = "ResourcePoolStatusRequest"
#: Before Kubernetes 1.37, a cluster with one of these feature gates is assumed to also serve the
#: API version that has DeviceTaintRules.
_RULE_GATES: Final = ("DRADeviceTaints", "DRADeviceTaintRules")


@dataclass(frozen=True, slots=True)
class Finding:
    """An error or a warning.

    For an error, ``type`` is the error type that the API server would report. ``index`` is the
    position of the object among those checked; for a pool, that of one of its slices.
    """

    level: str
    index: int
    object: str
    field: str
    type: str
    message: str


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster for which the objects are meant."""

    server: Server
    #: Returns the schema in the CustomResourceDefinition of one of dragoman's kinds.
    schema_of: Callable[[str], custom_resources.Schema]
    #: The parameters of drivers, besides those whose admission policies are among the objects.
    shapes: Mapping[str, Shape] = empty_map()
    #: The alpha and beta versions of resource.k8s.io that the server serves.
    enabled: Collection[str] = ()
    #: The namespace of objects without one, if it is known.
    namespace: str = ""


def is_dra_object(data: Mapping[str, Any]) -> bool:
    """Returns whether the object is validated as one of resource.k8s.io.

    That includes DRA kinds with a missing or misspelt API group, but no ResourcePoolStatusRequest.
    """
    api = data.get("apiVersion")
    group, _, version = str(api).partition("/")
    if group == GROUP:
        return data.get("kind") != _NOT_VALIDATED
    if str(data.get("kind")) not in VERSIONS:
        return False
    return not version or bool(difflib.get_close_matches(group, [GROUP], cutoff=0.85))


def is_checked(data: Mapping[str, Any]) -> bool:
    """Returns whether the object has to do with devices. The others count as skipped."""
    return is_dra_object(data) or bool(custom_resources.kind_of(data)) or pod_lint.uses_claims(data)


def find(
    data: Sequence[Mapping[str, Any]],
    sources: Sequence[Source],
    target: Target,
    clock: Callable[[], float],
) -> list[Finding]:
    """Returns the findings in the order of the objects. ``sources`` has the file of each.

    ``clock`` returns seconds, and limits the time for evaluating selectors.
    """
    findings, shapes = _parameter_shapes(data)
    shapes |= target.shapes
    data = [_in_namespace(obj, target.namespace) for obj in data]
    decoded: dict[int, wire.AnyObject] = {}
    namespaces = _namespaces(data, sources)
    schema_of = cache(target.schema_of)
    pod_templates = {
        str(_mapping(obj.get("metadata")).get("name"))
        for obj in data
        if obj.get("kind") == "PodTemplate"
    }
    for index, obj in enumerate(data):
        errors: Iterable[custom_resources.Error] = ()
        if is_dra_object(obj):
            admin = _allows_admin(obj, sources[index], namespaces)
            dra_findings, model = _check_dra_object(index, obj, target, admin=admin)
            findings += dra_findings
            if model is not None:
                decoded[index] = model
                refused = parameters.problems(model, shapes)
                errors = ((at, Code.INVALID_PARAMETERS, message) for at, message in refused)
        elif kind := custom_resources.kind_of(obj):
            errors = list(custom_resources.errors(obj, kind, schema_of(kind), target.server))
            warnings = [] if errors else list(custom_resources.warnings(obj, kind))
            if not errors and (pod_templates or sources[index].in_tree):
                warnings += custom_resources.missing_templates(obj, pod_templates)
            findings += [Finding("warning", index, _name(obj), *warning) for warning in warnings]
        else:
            errors = _pod_errors(obj, target.server)
            findings += _missing_type(index, obj)
        findings += [Finding("error", index, _name(obj), *error) for error in errors]
    # An invalid object gets no warning about unused claims: a misspelt or misplaced field may be
    # why no container seems to use them.
    invalid = {finding.index for finding in findings if finding.level == "error"}
    findings += (
        finding
        for finding in _warnings(data, sources, decoded, clock, target.server.minor)
        if finding.type != Code.UNUSED_CLAIM or finding.index not in invalid
    )
    return sorted(dict.fromkeys(findings), key=lambda finding: finding.index)


def _in_namespace(obj: Mapping[str, Any], namespace: str) -> Mapping[str, Any]:
    """Gives a claim, claim template or workload with claims the namespace, if it has none."""
    metadata = obj.get("metadata")
    if not namespace or not isinstance(metadata, Mapping) or metadata.get("namespace"):
        return obj
    if obj.get("kind") in ("ResourceClaim", "ResourceClaimTemplate") or pod_lint.uses_claims(obj):
        return {**obj, "metadata": {**metadata, "namespace": namespace}}
    return obj


def _missing_type(index: int, obj: Mapping[str, Any]) -> Iterator[Finding]:
    """Warns of a document that would be an object, but for its ``apiVersion`` or its ``kind``."""
    missing = [field for field in ("apiVersion", "kind") if not obj.get(field)]
    if len(missing) != 1 or not isinstance(obj.get("metadata"), Mapping):
        return
    if obj.get("kind") in _OF_KUSTOMIZE:
        return
    (field,) = missing
    message = "is missing, so kubectl rejects the object, and it is not checked"
    others = [str(key) for key in obj if key != field]
    if similar := difflib.get_close_matches(field, others, 1, cutoff=0.7):
        message += f"; correct the key {similar[0]!r}"
    yield Finding("warning", index, _name(obj), field, Code.MISSING_TYPE, message)


def _pod_errors(obj: Mapping[str, Any], server: Server) -> Iterator[custom_resources.Error]:
    """Yields the errors in the claim fields of an object's pod specs, and in its kind."""
    if wrong_name := pod_lint.misnamed(obj):
        field, message = wrong_name
        yield field, Code.UNDECODABLE, message
    for path, part in pod_lint.parts(obj):
        pruned, unknown = without_unknown(part, server)
        for problem in unknown:
            yield _rebased(problem.field, path), Code.UNKNOWN_FIELD, problem.detail
        # An entry with a misspelt field is not also reported for lacking that field.
        misspelt = {problem.field.rpartition(".")[0] for problem in unknown}
        for problem in pods.validate(pruned):
            if problem.field not in misspelt:
                yield _rebased(problem.field, path), problem.type.value, problem.detail


def _rebased(field: str, spec_path: str) -> str:
    """Replaces the ``spec`` at the start of a field path by the real path of the pod spec."""
    return spec_path + field.removeprefix("spec") if field.startswith("spec") else field


def _parameter_shapes(data: Sequence[Mapping[str, Any]]) -> tuple[list[Finding], dict[str, Shape]]:
    """Returns the errors in drivers' admission policies, and the shapes that they describe."""
    findings = []
    shapes = {}
    for index, obj in enumerate(data):
        try:
            if description := parameter_policy.described_by(obj):
                driver, shape = description
                shapes[driver] = shape
        except InvalidValue as error:
            field = f"metadata.annotations[{parameter_policy.ANNOTATION}]"
            message = f"{error}; generate the policy again"
            findings.append(Finding("error", index, _name(obj), field, Code.UNDECODABLE, message))
    return findings, shapes


def _warnings(
    data: Sequence[Mapping[str, Any]],
    sources: Sequence[Source],
    by_index: Mapping[int, wire.AnyObject],
    clock: Callable[[], float],
    minor: int,
) -> Iterator[Finding]:
    """Yields the warnings about decoded DRA objects, their selectors, and the claims of pods.

    ``by_index`` has the decoded DRA objects, by their position in ``data``.
    """
    values = list(by_index.values())
    indices = {id(value): index for index, value in by_index.items()}
    tree = Tree(values, [sources[index] for index in by_index], minor)
    object_warnings = list(rules.warnings(values, tree))
    until = clock() + _SELECTOR_SECONDS
    object_warnings += device_selectors.warnings(values, lambda: Deadline(clock, until), tree)
    for warning in object_warnings:
        index = indices[id(warning.item)]
        yield Finding(
            "warning", index, warning.subject, warning.field, warning.code, warning.message
        )
    references = References(values, tree, set(generated_templates(data)))
    for index, obj in enumerate(data):
        namespace = str(_mapping(obj.get("metadata")).get("namespace") or "")
        if is_dra_object(obj):
            continue
        for place, part in pod_lint.parts(obj):
            # ``path`` leads to the pod spec within ``part``, and ``place`` to the part's spec in
            # ``obj``.
            path, spec, _ = pods.decode(part)
            remarks = list(references.warnings(spec, namespace, sources[index]))
            if obj.get("kind") == "Pod" and _is_from_cluster(obj):
                # The scheduler sets nodeName, and replicas would repeat their template's warning.
                remarks = [remark for remark in remarks if remark.code != Code.UNUSED_CLAIM]
            elif _has_node_name(part, str(path)):
                remarks += never_allocated(spec)
            for code, at, text in remarks:
                yield Finding(
                    "warning", index, _name(obj), _rebased(f"{path}.{at}", place), code, text
                )


def _is_from_cluster(obj: Mapping[str, Any]) -> bool:
    return bool(obj.get("status") or _mapping(obj.get("metadata")).get("uid"))


def _has_node_name(obj: Mapping[str, Any], spec_path: str) -> bool:
    for name in spec_path.split("."):
        obj = _mapping(obj.get(name))
    return bool(obj.get("nodeName"))


def _namespaces(data: Sequence[Mapping[str, Any]], sources: Sequence[Source]) -> Nearest[bool]:
    """Returns, by name, whether a Namespace allows ``adminAccess``."""
    namespaces = Nearest[bool]()
    for obj, source in zip(data, sources, strict=True):
        if (obj.get("apiVersion"), obj.get("kind")) == ("v1", "Namespace"):
            metadata = _mapping(obj.get("metadata"))
            allows = _mapping(metadata.get("labels")).get(ADMIN_LABEL) == "true"
            namespaces.add(str(metadata.get("name")), source, allows)
    return namespaces


def _allows_admin(obj: Mapping[str, Any], source: Source, namespaces: Nearest[bool]) -> bool | None:
    """Returns whether the object's Namespace allows admin access, or None if it is not given.

    For a file that was found in a folder, a missing Namespace is usual and counts as allowing it.
    """
    name = _mapping(obj.get("metadata")).get("namespace") or ("" if source.in_tree else "default")
    _, answers = namespaces.find(str(name), source)
    if answers:
        return any(answers)
    return True if source.in_tree else None


def _not_served(kind: str, version: str, target: Target) -> str:
    """Returns a message if the server has this version, but does not serve it by default."""
    server = target.server
    newest = server.api_versions(kind)[0]
    only_with_gate = newest != "v1" and any(server.gates.get(gate) for gate in _RULE_GATES)
    if version == "v1" or version in target.enabled or only_with_gate:
        return ""
    other = f"use {GROUP}/v1, or " if newest == "v1" else ""
    return (
        f"Kubernetes 1.{server.minor} does not serve {GROUP}/{version} by default; "
        f"{other}enable it with --runtime-config"
    )


def _check_dra_object(
    index: int, obj: Mapping[str, Any], target: Target, *, admin: bool | None
) -> tuple[list[Finding], wire.AnyObject | None]:
    """Validates an object of resource.k8s.io. Returns the findings, and its model if it decodes.

    ``admin`` says whether the object's Namespace allows admin access. It is None if the Namespace
    is not among the objects, which turns the errors about admin access into warnings.
    """
    name = _name(obj)
    kind = str(obj.get("kind"))
    server = target.server

    def finding(level: str, field: str, kind: str, message: str) -> Finding:
        return Finding(level, index, name, field, kind, message)

    try:
        version = version_of(obj)
    except InvalidField as error:  # its fields are those of another version
        return [finding("error", error.field, Code.UNDECODABLE, error.detail)], None
    pruned, unknown = without_unknown(obj, server)
    findings = [finding("error", p.field, Code.UNKNOWN_FIELD, p.detail) for p in unknown]
    served = server.api_versions(kind)
    if version not in served:
        api = f"{GROUP}/{version}"
        detail = f"Kubernetes 1.{server.minor} has no {kind} in {api}; use {GROUP}/{served[0]}"
        return [*findings, finding("error", "apiVersion", Code.UNDECODABLE, detail)], None
    if detail := _not_served(kind, version, target):
        findings.append(finding("warning", "apiVersion", Code.VERSION_NOT_SERVED, detail))
    try:
        data = wire.to_v1(pruned)
        decoded, undecodable = gates.read(kind, data, server)
        if undecodable:
            findings += [finding("error", p.field, Code.UNDECODABLE, p.detail) for p in undecodable]
            return findings, None
        problems = objects.validate_create(data, server, admin_namespace=bool(admin))
        kept = gates.drop_disabled(kind, data, None, server, decoded=decoded)
    except InvalidObject as error:
        return [*findings, finding("error", "", Code.UNDECODABLE, str(error))], None
    findings += [
        finding("warning", field, Code.DROPPED_FIELD, message)
        for field, message in _dropped(kind, data, kept, server)
    ]
    if admin is None:
        admin_problems = [
            p for p in problems if ADMIN_LABEL in p.detail and p.field.endswith(".adminAccess")
        ]
        for problem in admin_problems:
            problems.remove(problem)
            detail = (
                f"{problem.detail}, which is not among the files; add the Namespace to check it"
            )
            findings.append(finding("warning", problem.field, Code.UNKNOWN_NAMESPACE, detail))
    findings += [finding("error", p.field, p.type.value, p.detail) for p in problems]
    value, reason = _decode(data, kept)
    if value is None and not problems:
        findings.append(finding("error", "", Code.UNDECODABLE, reason))
    return findings, value


def _dropped(kind: str, sent: JSON, kept: JSON, server: Server) -> Iterator[tuple[str, str]]:
    """Yields each field that the API server drops, and a message that names its feature gates."""
    paths = sorted(set(dropped_fields(sent.get("spec"), kept.get("spec"))))
    missing = gates.missing_gates(kind, sent, server) if paths else {}
    for path in paths:
        names = missing.get(path, [])
        message = f"Kubernetes 1.{server.minor} drops this field"
        if len(names) == 1:
            message += f", since the feature gate {names[0]} is disabled"
        elif names:
            message += f", since the feature gates {' and '.join(names)} are disabled"
        yield f"spec.{path}", message


def _decode(data: JSON, kept: JSON) -> tuple[wire.AnyObject | None, str]:
    """Decodes the object as sent or else as stored. Returns it, or None and the error."""
    try:
        return wire.read(data), ""
    except InvalidObject as error:
        try:
            return wire.read(kept), ""
        except InvalidObject:
            return None, str(error)


def _name(data: Mapping[str, Any]) -> str:
    metadata = _mapping(data.get("metadata"))
    name = metadata.get("name") or metadata.get("generateName") or "(no name)"
    return rules.subject(str(data.get("kind")), str(metadata.get("namespace") or ""), str(name))


def _mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}
