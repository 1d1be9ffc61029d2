"""Parses and evaluates label selectors and field selectors."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from dra_sandbox.apiserver.discovery import GroupResource, Resource
from dra_sandbox.apiserver.schema import JSON, value_at
from dra_sandbox.apiserver.statuses import bad_request
from dra_sandbox.apiserver.store import Record

Selector = Callable[[Record], bool]
Labels = Mapping[str, str]

#: Fields that field selectors support besides name and namespace.
_FIELDS: Final[Mapping[GroupResource, tuple[str, ...]]] = {
    ("", "events"): (
        *(
            f"involvedObject.{field}"
            for field in (
                "kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath",
            )
        ),
        "reason", "reportingComponent", "source", "type",
    ),
    ("", "namespaces"): ("status.phase",),
    ("", "nodes"): ("spec.unschedulable",),
    ("", "pods"): (
        "spec.hostNetwork", "spec.nodeName", "spec.restartPolicy", "spec.schedulerName",
        "spec.serviceAccountName", "status.nominatedNodeName", "status.phase", "status.podIP",
    ),
    ("", "secrets"): ("type",),
    ("", "services"): ("spec.clusterIP", "spec.type"),
    ("certificates.k8s.io", "certificatesigningrequests"): ("spec.signerName",),
    ("resource.k8s.io", "resourceslices"): ("spec.driver", "spec.nodeName", "spec.pool.name"),
}  # fmt: skip
_BOOLEANS: Final = frozenset({"spec.hostNetwork", "spec.unschedulable"})
#: Field names of events.k8s.io/v1, and the names of these fields in v1.
_EVENT_FIELDS: Final = {
    "regarding.": "involvedObject.",
    "reportingController": "reportingComponent",
}

_SET: Final = re.compile(r"(\S+)\s+(in|notin)\s*\(([^()]*)\)")
_COMPARISON: Final = re.compile(r"([^=!\s]+)\s*(==|=|!=)\s*([^=!\s]*)")
_KEY: Final = re.compile(r"(!?)\s*([^=!\s()]+)")


def selectable(resource: GroupResource, obj: JSON) -> Mapping[str, str]:
    """Returns the values that field selectors can test, such as ``spec.nodeName``."""
    found = {path: _text(path, value_at(obj, path)) for path in _FIELDS.get(resource, ())}
    if resource == ("", "events"):
        component = value_at(obj, "source.component") or value_at(obj, "reportingComponent")
        found["source"] = component or ""
    return found


def _text(path: str, value: Any) -> str:
    if path in _BOOLEANS:
        return "true" if value else "false"
    return value if isinstance(value, str) else ""


def parse(resource: Resource, query: Mapping[str, str]) -> Selector:
    """Combine the label selector and the field selector of a request."""
    text = query.get("labelSelector", "")
    parts = (part.strip() for part in re.split(r",(?![^()]*\))", text))
    labels = [_label_test(part, text) for part in parts if part]
    fields = list(_field_tests(resource, query.get("fieldSelector", "")))
    if not labels and not fields:
        return lambda _: True
    return lambda record: all(t(record.labels) for t in labels) and all(t(record) for t in fields)


def _label_test(part: str, text: str) -> Callable[[Labels], bool]:
    if match := _SET.fullmatch(part):
        values = {value.strip() for value in match[3].split(",")}
        return requirement(match[1], "In" if match[2] == "in" else "NotIn", values)
    if match := _COMPARISON.fullmatch(part):
        return requirement(match[1], "NotIn" if match[2] == "!=" else "In", {match[3]})
    if match := _KEY.fullmatch(part):
        return requirement(match[2], "DoesNotExist" if match[1] else "Exists", set())
    raise bad_request(f"unable to parse requirement {part!r} of the label selector {text!r}")


def requirement(key: str, operator: str, values: set[str]) -> Callable[[Labels], bool]:
    match operator:
        case "In":
            return lambda labels: labels.get(key) in values
        case "NotIn":
            return lambda labels: labels.get(key) not in values
        case "Exists":
            return lambda labels: key in labels
        case "DoesNotExist":
            return lambda labels: key not in labels
        case _:
            raise bad_request(f"{operator!r} is not a valid label selector operator")


def matches(selector: JSON | None, labels: Labels) -> bool:
    """Evaluate a LabelSelector. An empty selector matches all labels, and None matches none."""
    if selector is None:
        return False
    wanted = selector.get("matchLabels") or {}
    return all(labels.get(key) == value for key, value in wanted.items()) and all(
        requirement(rule["key"], rule["operator"], set(rule.get("values") or ()))(labels)
        for rule in selector.get("matchExpressions") or ()
    )


def _field_tests(resource: Resource, text: str) -> Iterator[Selector]:
    for part in filter(None, re.split(r"(?<!\\),", text)):
        match = re.fullmatch(r"([^=!]+)(==|=|!=)(.*)", part.strip())
        if not match:
            raise bad_request(f"invalid selector: {text!r}; can't understand {part!r}")
        value = re.sub(r"\\(.)", r"\1", match[3])
        yield _field_test(resource, match[1], value, equal=match[2] != "!=")


def _field_test(resource: Resource, name: str, value: str, *, equal: bool) -> Selector:
    if name == "metadata.name":
        return lambda record: (record.key[1] == value) is equal
    if name == "metadata.namespace" and resource.namespaced:
        return lambda record: (record.key[0] == value) is equal
    if resource.group == "events.k8s.io":
        for new, old in _EVENT_FIELDS.items():
            name = old + name.removeprefix(new) if name.startswith(new) else name
    if name not in _FIELDS.get(resource.group_resource, ()):
        where = f"{resource.api_version}, Resource={resource.plural}"
        raise bad_request(f'Unable to find "{where}": field label not supported: {name}')
    return lambda record: (record.fields[name] == value) is equal
