"""Loads the types of the Kubernetes API from the files that ``sandbox/record.py`` writes."""

from __future__ import annotations

import json
import lzma
import tarfile
from collections.abc import Iterable, Mapping
from importlib import resources
from typing import Final

from . import canonical, custom_resources
from .schema import JSON, Schema

#: Group, version and kind.
Kind = tuple[str, str, str]

_DATA: Final = resources.files(__package__) / "data"


class Types:
    def __init__(self, minor: int) -> None:
        self._minor = minor
        table = json.loads(lzma.decompress((_DATA / f"types-{minor}.json.xz").read_bytes()))
        self._kinds: dict[str, str] = table["kinds"]
        self._entries: dict[str, dict[str, JSON]] = table["types"]
        self._fields: dict[str, Mapping[str, Schema]] = {}
        self._custom_documents: dict[str, JSON] = {}

    def define(self, definitions: Iterable[JSON]) -> None:
        """Add or replace the types that CustomResourceDefinitions define."""
        self._fields.clear()
        self._custom_documents.clear()
        for definition in definitions:
            spec = definition["spec"]
            for version in custom_resources.served_versions(definition):
                api_version = f"{spec['group']}/{version['name']}"
                name = f"{api_version}/{spec['names']['kind']}"
                self._kinds[name] = name
                self._entries |= custom_resources.types(name, version["schema"]["openAPIV3Schema"])
                empty = {"openapi": "3.0.0", "paths": {}, "components": {"schemas": {}}}
                document = self._custom_documents.setdefault(f"apis/{api_version}", empty)
                paths, schemas = custom_resources.openapi_parts(definition, version)
                document["paths"] |= paths
                document["components"]["schemas"] |= schemas

    def schema(self, gvk: Kind) -> Schema:
        return Schema({"ref": self._kinds["/".join(gvk)]}, self._fields_of)

    def canonical(self, gvk: Kind, obj: JSON) -> JSON:
        """Returns the object with defaults and without unknown fields. Raises WrongType."""
        found: JSON = canonical.canonical(self.schema(gvk), obj)
        return found

    def stored(self, gvk: Kind, obj: JSON) -> JSON:
        """Returns the object to store. Empty lists and maps are dropped from built-in kinds."""
        if "/".join(gvk) == self._kinds["/".join(gvk)]:
            return obj
        found: JSON = canonical.without_empty_lists(self.schema(gvk), obj)
        return found

    def empty(self, gvk: Kind) -> JSON:
        group, version, kind = gvk
        api_version = f"{group}/{version}" if group else version
        return {**canonical.empty(self.schema(gvk)), "apiVersion": api_version, "kind": kind}

    def pruned(self, gvk: Kind, obj: JSON) -> tuple[JSON, list[str]]:
        """Returns the object without unknown fields, and the paths of the unknown fields."""
        schema = self.schema(gvk)
        unknown = list(canonical.unknown_fields(schema, obj))
        return (canonical.pruned(schema, obj) if unknown else obj), unknown

    def document(self, path: str) -> bytes | None:
        """Returns an OpenAPI v3 document. ``path`` is an API version such as ``apis/apps/v1``."""
        if path in self._custom_documents:
            return json.dumps(self._custom_documents[path]).encode()
        with (
            (_DATA / f"openapi-{self._minor}.tar.xz").open("rb") as file,
            tarfile.open(fileobj=file, mode="r|xz") as archive,
        ):
            for entry in archive:
                if entry.name == path and (content := archive.extractfile(entry)):
                    return content.read()
        return None

    def _fields_of(self, name: str) -> Mapping[str, Schema]:
        if name not in self._fields:
            self._fields[name] = {
                key: Schema(entry, self._fields_of) for key, entry in self._entries[name].items()
            }
        return self._fields[name]
