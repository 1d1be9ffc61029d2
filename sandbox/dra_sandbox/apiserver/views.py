"""Encodes objects for responses: as whole objects, as metadata only, or as rows of a table."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Protocol

from dra_sandbox.apiserver import tables
from dra_sandbox.apiserver.discovery import Catalog, Resource
from dra_sandbox.apiserver.schema import JSON, encode
from dra_sandbox.apiserver.store import Record

_META: Final = "meta.k8s.io/v1"

#: Events are stored as ``v1``; ``events.k8s.io/v1`` has other names for some of their fields.
_NEW_EVENTS: Final = "events.k8s.io"
_NEW_NAMES: Final[Mapping[str, str]] = {
    "count": "deprecatedCount",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "involvedObject": "regarding",
    "lastTimestamp": "deprecatedLastTimestamp",
    "message": "note",
    "reportingComponent": "reportingController",
    "source": "deprecatedSource",
}
_OLD_NAMES: Final[Mapping[str, str]] = {new: old for old, new in _NEW_NAMES.items()}


def from_stored(resource: Resource, obj: JSON) -> JSON:
    """Convert a stored ``v1`` Event to ``events.k8s.io/v1`` if the client uses that API."""
    if resource.group != _NEW_EVENTS:
        return obj
    return {_NEW_NAMES.get(name, name): value for name, value in obj.items()}


def to_stored(resource: Resource, obj: JSON) -> JSON:
    """Convert an Event of ``events.k8s.io/v1`` to ``v1`` for storage. Ignores other kinds."""
    if resource.group != _NEW_EVENTS:
        return obj
    return {_OLD_NAMES.get(name, name): value for name, value in obj.items()}


class View(Protocol):
    def encode_one(self, record: Record) -> bytes: ...

    def encode_list(self, records: Iterable[Record], metadata: JSON) -> bytes: ...


class ObjectView:
    def __init__(self, resource: Resource) -> None:
        self._resource = resource
        self._head = encode({"kind": resource.kind, "apiVersion": resource.api_version})[:-1] + b","

    def encode_one(self, record: Record) -> bytes:
        return self._head + self._body(record)[1:]

    def encode_list(self, records: Iterable[Record], metadata: JSON) -> bytes:
        # Only custom resources have kind and apiVersion in the items of a list.
        item = self.encode_one if self._resource.custom else self._body
        kind, version = self._resource.kind + "List", self._resource.api_version
        head = encode({"kind": kind, "apiVersion": version, "metadata": metadata})[:-1]
        return head + b',"items":[' + b",".join(map(item, records)) + b"]}"

    def _body(self, record: Record) -> bytes:
        if self._resource.group == _NEW_EVENTS:
            return encode(from_stored(self._resource, record.decode()))
        return record.body


class MetadataView:
    def encode_one(self, record: Record) -> bytes:
        return encode(_partial(record.decode()))

    def encode_list(self, records: Iterable[Record], metadata: JSON) -> bytes:
        items = [_partial(record.decode()) for record in records]
        kind = "PartialObjectMetadataList"
        return encode({"kind": kind, "apiVersion": _META, "metadata": metadata, "items": items})


class TableView:
    """Encodes objects as a Table. In a watch, only the first event defines the columns."""

    def __init__(self, catalog: Catalog, resource: Resource, include: str, *, watch: bool) -> None:
        self._resource = resource
        self._columns = tables.columns(catalog, resource)
        self._with_columns = True
        self._include = include
        self._watch = watch

    def encode_one(self, record: Record) -> bytes:
        return self.encode_list([record], {"resourceVersion": str(record.version)})

    def encode_list(self, records: Iterable[Record], metadata: JSON) -> bytes:
        rows = []
        for record in records:
            obj = record.decode()
            if self._resource.custom:
                cells = tables.custom_row(self._resource, obj)
            else:
                cells = tables.row(self._resource.group_resource, self._columns, obj)
            rows.append({"cells": cells, "object": self._object(obj)})
        table = {
            "kind": "Table",
            "apiVersion": _META,
            "metadata": metadata,
            "columnDefinitions": self._columns if self._with_columns else None,
            "rows": rows,
        }
        self._with_columns = not self._watch
        return encode(table)

    def _object(self, obj: JSON) -> JSON | None:
        if self._include == "None":
            return None
        if self._include == "Object":
            return {"kind": self._resource.kind, "apiVersion": self._resource.api_version, **obj}
        return _partial(obj)


def _partial(obj: JSON) -> JSON:
    return {"kind": "PartialObjectMetadata", "apiVersion": _META, "metadata": obj["metadata"]}


def negotiate(
    catalog: Catalog, resource: Resource, accept: str, query: Mapping[str, str], *, watch: bool
) -> View:
    for media_type in accept.split(","):
        name, *parameters = (part.strip() for part in media_type.split(";"))
        if name not in {"application/json", "application/*", "*/*"}:
            continue
        if "as=Table" in parameters:
            return TableView(catalog, resource, query.get("includeObject", "Metadata"), watch=watch)
        if {"as=PartialObjectMetadata", "as=PartialObjectMetadataList"} & set(parameters):
            return MetadataView()
        break
    return ObjectView(resource)
