"""Decides which objects the label selector and the field selector of a request select."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from dra_core.wire import label_selectors
from dra_sandbox.apiserver.discovery import GroupResource, Resource
from dra_sandbox.apiserver.schema import JSON, value_at
from dra_sandbox.apiserver.statuses import bad_request
from dra_sandbox.apiserver.store import Record

Selector = Callable[[Record], bool]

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
    tests = list(_label_tests(query.get("labelSelector", "").strip()))
    tests += _field_tests(resource, query.get("fieldSelector", ""))
    if not tests:
        return lambda _: True
    return lambda record: all(test(record) for test in tests)


def _label_tests(text: str) -> Iterator[Selector]:
    try:
        selector = label_selectors.parse(text)
    except ValueError as error:
        raise bad_request(f"unable to parse requirement: {error}") from error
    if text:
        yield lambda record: label_selectors.selects(selector, record.labels)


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
