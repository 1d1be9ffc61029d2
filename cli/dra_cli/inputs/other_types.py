"""Describes the fields that commands read in kinds that are not Kubernetes' own.

The descriptions have the form of :mod:`dra_cli.inputs.api_types`.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any, Final

from dra_cli.inputs import repository
from dra_cli.inputs.api_types import METADATA, Entry
from dra_cli.lint import custom_resources
from dra_core.cluster.snapshot import HEADER

_STRING: Final[Entry] = {"type": "string"}
_STRINGS: Final[Entry] = {"type": "list", "items": _STRING}
_CONDITION: Final[Entry] = {"ref": "io.k8s.apimachinery.pkg.apis.meta.v1.Condition"}
_OF_ANY_KIND: Final[Mapping[str, Entry]] = {"kind": _STRING, "metadata": METADATA}
_KUEUE_STATUS: Final[Entry] = {"fields": {"conditions": {"type": "list", "items": _CONDITION}}}
_SERVER: Final[Mapping[str, Entry]] = {
    "minor": {"type": "integer"},
    "versions": _STRINGS,
    "gates": {"type": "map", "items": {"type": "boolean"}},
    "clocks": {"type": "map", "items": {"type": "number"}},
}
_SNAPSHOT: Final[Mapping[str, Entry]] = {
    "time": {"type": "time"},
    "format": {"type": "integer"},
    "minor": {"type": "integer"},
    "kinds": _STRINGS,
    "kindsByNamespace": {"type": "map", "items": _STRINGS},
    "notRead": _STRINGS,
    "server": {"fields": _SERVER},
}


def of_object(item: Mapping[str, Any]) -> Entry:
    """Returns the type of an object. Of an unknown kind, only the metadata is described."""
    fields: Mapping[str, Entry] = {}
    if item.get("kind") == HEADER["kind"]:
        fields = {"spec": {"fields": _SNAPSHOT}}
    elif item.get("kind") == "Workload":
        fields = {"status": _KUEUE_STATUS}
    elif kind := custom_resources.kind_of(item):
        fields = _own_fields(kind)
    return {"fields": {**fields, **_OF_ANY_KIND}}


@functools.cache
def _own_fields(kind: str) -> Mapping[str, Entry]:
    fields: Mapping[str, Entry] = _from_schema(repository.schema_of(kind))["fields"]
    return fields


def _from_schema(schema: custom_resources.Schema) -> Entry:
    """Converts the OpenAPI schema of a CustomResourceDefinition, as far as it has types."""
    if schema.get("type") == "array":
        return {"type": "list", "items": _from_schema(schema["items"])}
    if schema.get("type") == "object":
        properties = schema.get("properties", {})
        return {"fields": {name: _from_schema(field) for name, field in properties.items()}}
    if schema.get("format") == "date-time":
        return {"type": "time"}
    return {"type": schema.get("type", "any")}
