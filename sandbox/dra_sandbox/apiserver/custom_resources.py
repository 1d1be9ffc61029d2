"""Implements discovery, types, validation and OpenAPI for CustomResourceDefinitions."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from dra_core import times
from dra_core.validation import problems
from dra_core.validation.problems import Path, Problem
from dra_sandbox.apiserver.schema import JSON, OTHER_FIELDS

DEFINITIONS: Final = ("apiextensions.k8s.io", "customresourcedefinitions")
_VERBS: Final = ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"]
_COMMON_FIELDS: Final[JSON] = {
    "apiVersion": {"type": "string", "omit": "empty"},
    "kind": {"type": "string", "omit": "empty"},
    "metadata": {"ref": "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "omit": "empty"},
}
_UNTYPED: Final = ("x-kubernetes-preserve-unknown-fields", "x-kubernetes-int-or-string")
_OTHERS: Final = {OTHER_FIELDS: {"type": "any", "pointer": True, "omit": "empty", "nullable": True}}
#: The only form of CEL rule without ``oldSelf`` that is evaluated: ``has(self.a) || has(self.b)``.
_HAS_ANY: Final = re.compile(r"has\(self\.\w+\)( \|\| has\(self\.\w+\))*")
#: The rules with ``oldSelf`` that are evaluated.
_TRANSITIONS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "self == oldSelf": operator.eq,
    "oldSelf || !self": lambda new, old: old or not new,
    "size(self) <= size(oldSelf) && self.all(item, item in oldSelf)": (
        lambda new, old: len(new) <= len(old) and all(item in old for item in new)
    ),
}
_LIMITS: Final = (
    (("minimum", "minLength", "minItems", "minProperties"), operator.lt),
    (("maximum", "maxLength", "maxItems", "maxProperties"), operator.gt),
)


def served_versions(definition: JSON) -> list[JSON]:
    return [version for version in definition["spec"]["versions"] if version["served"]]


def definition_problems(definition: JSON) -> Iterator[Problem]:
    """Validate a CRD, checking only its name and that each version has a schema."""
    spec, name = definition["spec"], definition["metadata"].get("name")
    if name != f"{spec['names']['plural']}.{spec['group']}":
        yield problems.invalid(Path("metadata.name"), name, "must be <plural>.<group>")
    for number, version in enumerate(spec["versions"] or [{}]):
        if not version.get("schema", {}).get("openAPIV3Schema"):
            yield problems.required(Path(f"spec.versions[{number}].schema.openAPIV3Schema"))


def established(definition: JSON) -> JSON:
    spec, time = definition["spec"], definition["metadata"]["creationTimestamp"]
    reasons = {"NamesAccepted": "NoConflicts", "Established": "InitialNamesAccepted"}
    return {
        "acceptedNames": spec["names"],
        "storedVersions": [item["name"] for item in spec["versions"] or () if item["storage"]],
        "conditions": [
            {"type": name, "status": "True", "reason": reason, "lastTransitionTime": time}
            for name, reason in reasons.items()
        ],
    }


def discovery_entry(definition: JSON, version: JSON) -> JSON:
    spec, names = definition["spec"], definition["spec"]["names"]
    kind = {"group": spec["group"], "version": version["name"], "kind": names["kind"]}
    status = {"subresource": "status", "responseKind": kind, "verbs": ["get", "patch", "update"]}
    return {
        "resource": names["plural"],
        "singularResource": names.get("singular") or names["kind"].lower(),
        "responseKind": kind,
        "scope": spec["scope"],
        "verbs": _VERBS,
        "subresources": [status] if "status" in version.get("subresources", {}) else [],
        **{key: names[key] for key in ("shortNames", "categories") if key in names},
    }


def types(name: str, schema: JSON) -> dict[str, dict[str, JSON]]:
    """Convert a custom resource's OpenAPI schema to the type definitions of :mod:`.schema`."""
    found: dict[str, dict[str, JSON]] = {}
    _entry(name, {"type": "object", "properties": schema.get("properties", {})}, found)
    if schema.get(_UNTYPED[0]):
        found[name] = {part: _entry(name, {}, found) for part in ("spec", "status")} | found[name]
        found[name] |= _OTHERS
    found[name] |= _COMMON_FIELDS
    return found


def _entry(name: str, schema: JSON, found: dict[str, dict[str, JSON]]) -> JSON:
    # Each field is like a pointer in Go: custom resources keep zero values.
    entry: JSON = {"pointer": True, "omit": "empty", "default": schema.get("default")}
    kind, values = schema.get("type"), schema.get("additionalProperties")
    entry["nullable"] = schema.get("nullable", False)
    untyped = any(map(schema.get, _UNTYPED))
    if kind is None or values is True or (untyped and "properties" not in schema):
        return entry | {"type": "any"}
    if kind == "array":
        return entry | {
            "type": "list",
            "items": _entry(name, schema.get("items", {}), found),
            "list": schema.get("x-kubernetes-list-type"),
            "keys": schema.get("x-kubernetes-list-map-keys", ()),
        }
    if kind != "object":
        return entry | {"type": kind}
    if values:
        return entry | {"type": "map", "items": _entry(name, values, found)}
    fields = schema.get("properties", {})
    found[name] = {key: _entry(f"{name}.{key}", item, found) for key, item in fields.items()}
    found[name] |= _OTHERS if untyped else {}
    return entry | {"ref": name}


def object_problems(schema: JSON, value: Any, path: Path) -> Iterator[Problem]:
    """Validate a custom resource against its schema. Ignores types, patterns and most CEL rules."""
    yield from _value_problems(schema, value, path)
    if isinstance(value, list):
        for number, item in enumerate(value):
            yield from object_problems(schema.get("items", {}), item, path.index(number))
    elif isinstance(value, dict):
        missing = (name for name in schema.get("required", ()) if name not in value)
        yield from (problems.required(path.child(name)) for name in missing)
        for name, field in schema.get("properties", {}).items():
            if name in value:
                yield from object_problems(field, value[name], path.child(name))


def update_problems(schema: JSON, new: Any, old: Any, path: Path) -> Iterator[Problem]:
    """A rule with ``oldSelf`` applies only to a field that both versions have."""
    if new is None or old is None or new == old:
        return
    for rule in schema.get("x-kubernetes-validations", ()):
        allows = _TRANSITIONS.get(rule["rule"])
        if allows and not allows(new, old):
            yield problems.invalid(path, schema.get("type"), rule.get("message", rule["rule"]))
    if isinstance(new, dict) and isinstance(old, dict):
        for name, field in schema.get("properties", {}).items():
            yield from update_problems(field, new.get(name), old.get(name), path.child(name))


def _value_problems(schema: JSON, value: Any, path: Path) -> Iterator[Problem]:
    size = len(value) if isinstance(value, str | list | dict) else value or 0
    for keywords, exceeds in _LIMITS:
        for keyword in keywords:
            if keyword in schema and exceeds(size, schema[keyword]):
                yield problems.invalid(path, value, f"violates {keyword}: {schema[keyword]}")
    for rule in schema.get("x-kubernetes-validations", ()) if isinstance(value, dict) else ():
        names = re.findall(r"self\.(\w+)", rule["rule"])
        if _HAS_ANY.fullmatch(rule["rule"]) and all(value.get(name) is None for name in names):
            yield problems.invalid(path, "object", rule.get("message", rule["rule"]))
    if value not in schema.get("enum", [value]):
        yield problems.not_supported(path, value, list(map(str, schema["enum"])))
    if schema.get("format") == "date-time":
        try:
            times.parse(str(value).upper())
        except ValueError:
            yield problems.invalid(path, value, "must have the format 2026-01-31T23:59:59Z")


def openapi_parts(definition: JSON, version: JSON) -> tuple[JSON, JSON]:
    """Returns a CRD's OpenAPI paths and schemas, for ``kubectl apply`` and ``kubectl explain``."""
    entry = discovery_entry(definition, version)
    kind, key = entry["responseKind"], "x-kubernetes-group-version-kind"
    scope = "namespaces/{namespace}/" if entry["scope"] == "Namespaced" else ""
    path = f"/apis/{kind['group']}/{kind['version']}/{scope}{entry['resource']}/{{name}}"
    patch = {
        key: kind,
        "parameters": [{"name": "fieldValidation", "in": "query", "schema": {"type": "string"}}],
        "requestBody": {"content": {"application/merge-patch+json": {}}},
    }
    schema = {**version["schema"]["openAPIV3Schema"], key: [kind]}
    return {path: {"patch": patch}}, {".".join(kind.values()): schema}
