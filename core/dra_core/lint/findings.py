"""Checks Kubernetes objects as ``dra lint`` does, and collects the errors and warnings."""

from __future__ import annotations

import difflib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from dra_core import wire
from dra_core.cel import Deadline
from dra_core.claims import parameter_policy
from dra_core.claims.parameter_shapes import Shape
from dra_core.errors import InvalidObject, InvalidValue
from dra_core.lint import device_selectors, parameters
from dra_core.lint import objects as rules
from dra_core.lint import pods as pod_lint
from dra_core.lint.codes import Code
from dra_core.lint.references import References
from dra_core.schema.servers import Server
from dra_core.validation import gates, objects, pods
from dra_core.validation.claims import ADMIN_LABEL
from dra_core.validation.unknown_fields import without_unknown
from dra_core.wire import JSON, dropped_fields
from dra_core.wire.versions import GROUP, VERSIONS

#: Maximum seconds for evaluating all selectors on all devices.
_SELECTOR_SECONDS: Final = 10.0


_NOT_VALIDATED: Final = "ResourcePoolStatusRequest"


@dataclass(frozen=True, slots=True)
class Finding:
    """An error or a warning.

    For an error, ``type`` is the error type that the API server would report. ``index`` is the
    position of the object among those checked, or None for a warning about several objects.
    """

    level: str
    index: int | None
    object: str
    field: str
    type: str
    message: str


def is_dra_object(data: Mapping[str, Any]) -> bool:
    """Returns whether the object's API group is resource.k8s.io, or a misspelling of it."""
    api = data.get("apiVersion")
    group, _, version = str(api).partition("/")
    if group == GROUP:
        return data.get("kind") != _NOT_VALIDATED
    misspelt = not version or difflib.get_close_matches(group, [GROUP], cutoff=0.85)
    return bool(misspelt) and str(data.get("kind")) in VERSIONS


def find(
    data: Sequence[Mapping[str, Any]],
    target: Server,
    clock: Callable[[], float],
    shapes: Mapping[str, Shape] | None = None,
) -> list[Finding]:
    """``clock`` returns seconds, and limits the time for evaluating selectors.

    ``shapes`` describe the parameters of drivers, as do their admission policies in ``data``.
    """
    findings, described = _policies(data)
    described |= shapes or {}
    values: list[wire.AnyObject] = []
    admin = frozenset(_admin_namespaces(data))
    for index, obj in enumerate(data):
        found, value = _checked(index, obj, target, admin)
        findings += found
        if value is not None:
            values.append(value)
            findings += [
                Finding("error", index, _name(obj), field, Code.INVALID_PARAMETERS, message)
                for field, message in parameters.problems(value, described)
            ]
    indices = {_name(obj): index for index, obj in enumerate(data)}
    return findings + [
        Finding("warning", indices.get(w.subject), w.subject, w.field, w.code, w.message)
        for w in _warnings(data, values, clock)
    ]


def _policies(data: Sequence[Mapping[str, Any]]) -> tuple[list[Finding], dict[str, Shape]]:
    findings, shapes = [], {}
    for index, obj in enumerate(data):
        try:
            if found := parameter_policy.described_by(obj):
                shapes[found[0]] = found[1]
        except InvalidValue as error:
            field = f"metadata.annotations[{parameter_policy.ANNOTATION}]"
            message = f"{error}; generate the policy again"
            findings.append(Finding("error", index, _name(obj), field, Code.UNDECODABLE, message))
    return findings, shapes


def _warnings(
    data: Sequence[Mapping[str, Any]], values: Sequence[wire.AnyObject], clock: Callable[[], float]
) -> Iterator[rules.LintWarning]:
    until = clock() + _SELECTOR_SECONDS
    plain = [d for d in data if (d.get("apiVersion"), d.get("kind")) == ("v1", "Pod")]
    yield from rules.warnings(values)
    yield from device_selectors.warnings(values, lambda: Deadline(clock, until))
    yield from pod_lint.warnings(plain, values)
    references = References(values)
    for obj in data:
        path, spec, _ = pods.decode(obj)
        namespace = str(_mapping(obj.get("metadata")).get("namespace") or "")
        yield from references.warnings(_name(obj), namespace, str(path), spec)


def _admin_namespaces(data: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    for obj in data:
        if (obj.get("apiVersion"), obj.get("kind")) == ("v1", "Namespace"):
            metadata = _mapping(obj.get("metadata"))
            if _mapping(metadata.get("labels")).get(ADMIN_LABEL) == "true":
                yield str(metadata.get("name"))


def _checked(
    index: int, obj: Mapping[str, Any], target: Server, admin: frozenset[str]
) -> tuple[list[Finding], wire.AnyObject | None]:
    name = _name(obj)

    def finding(level: str, field: str, kind: str, message: str) -> Finding:
        return Finding(level, index, name, field, kind, message)

    known, unknown = without_unknown(obj, target)
    found = [finding("error", p.field, Code.UNKNOWN_FIELD, p.detail) for p in unknown]
    if not is_dra_object(known):
        wrong = pods.validate(known)
        return found + [finding("error", p.field, p.type.value, p.detail) for p in wrong], None
    kind, api = str(known.get("kind")), str(known.get("apiVersion"))
    served = target.api_versions(kind)
    if api in (f"{GROUP}/{version}" for version in VERSIONS.get(kind, ()) if version not in served):
        detail = f"Kubernetes 1.{target.minor} has no {kind} in {api}; use {GROUP}/{served[0]}"
        return [*found, finding("error", "apiVersion", Code.UNDECODABLE, detail)], None
    try:
        data = wire.to_v1(known)
        if wrong := gates.wrong_types(kind, data, server=target):
            found += [finding("error", p.field, Code.UNDECODABLE, p.detail) for p in wrong]
            return found, None
        namespace = _mapping(data.get("metadata")).get("namespace") or "default"
        problems = objects.validate_create(data, target, admin_namespace=namespace in admin)
        kept = gates.drop_disabled(kind, data, None, target)
    except InvalidObject as error:
        return [*found, finding("error", "", Code.UNDECODABLE, str(error))], None
    found += [
        finding(
            "warning",
            f"spec.{path}",
            Code.DROPPED_FIELD,
            f"Kubernetes 1.{target.minor} drops this field, since its feature gate is disabled",
        )
        for path in sorted(set(dropped_fields(data.get("spec"), kept.get("spec"))))
    ]
    found += [finding("error", p.field, p.type.value, p.detail) for p in problems]
    value, reason = _value(data, kept)
    if value is None and not problems:
        found.append(finding("error", "", Code.UNDECODABLE, reason))
    return found, value


def _value(data: JSON, kept: JSON) -> tuple[wire.AnyObject | None, str]:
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
