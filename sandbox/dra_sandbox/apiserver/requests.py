"""Parses HTTP requests: their path, query parameters, and body in JSON, YAML or protobuf."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import yaml

from dra_core.errors import InvalidValue
from dra_sandbox.apiserver import protobuf, statuses
from dra_sandbox.apiserver.discovery import Catalog
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.registry import Target, WriteOptions
from dra_sandbox.apiserver.schema import JSON
from dra_service.manifests import yaml_values

_JSON: Final = "application/json"
_YAML: Final = "application/yaml"
#: Maximum characters of a field manager's name.
_MANAGER_MAX: Final = 128
_VALIDATION: Final = ("Ignore", "Warn", "Strict")

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True, slots=True)
class Request:
    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes
    #: For the response header ``Warning``.
    warnings: list[str] = field(default_factory=list)

    def decode(self, types: Types) -> JSON:
        """Returns the object in the body. Raises StatusError (400, 415) if the body is invalid."""
        if self.content_type == protobuf.MEDIA_TYPE:
            try:
                return protobuf.decode(types, self.body)
            except protobuf.InvalidProtobuf as error:
                raise statuses.bad_request(str(error)) from error
        if self.content_type not in {_JSON, _YAML}:
            raise statuses.unsupported_media_type([_JSON, _YAML, protobuf.MEDIA_TYPE])
        value = parse_body(self.body)
        if not isinstance(value, dict):
            raise statuses.bad_request("the body of the request must be a JSON or YAML object")
        return value

    @property
    def content_type(self) -> str:
        return self.headers.get("Content-Type", "").partition(";")[0].strip() or _JSON

    @property
    def accept(self) -> str:
        return self.headers.get("Accept", "")

    @property
    def is_watch(self) -> bool:
        return self.query.get("watch") in {"1", "true"}

    @property
    def is_dry_run(self) -> bool:
        """Whether the request has ``dryRun=All``. Raises StatusError (422) for other values."""
        value = self.query.get("dryRun", "")
        if value not in {"", "All"}:
            detail = f'dryRun: Unsupported value: "{value}": supported values: "All"'
            raise statuses.invalid_options("Options", detail)
        return value == "All"

    @property
    def validation(self) -> str:
        value = self.query.get("fieldValidation") or "Warn"
        if value not in _VALIDATION:
            detail = f'fieldValidation: Unsupported value: "{value}"'
            raise statuses.invalid_options("Options", detail)
        return value

    def write_options(self) -> WriteOptions:
        agent = self.headers.get("User-Agent", "").partition("/")[0]
        return WriteOptions(
            manager=self.query.get("fieldManager") or agent[:_MANAGER_MAX] or "unknown",
            dry_run=self.is_dry_run,
            force=self.query.get("force") == "true",
        )


def parse_body(body: bytes, *, applied: bool = False) -> Any:
    """Parse a request body in JSON or YAML. Raises StatusError (400) if it is malformed."""
    try:
        if body.lstrip()[:1] in {b"{", b"["}:
            if applied:  # kube-apiserver reads it as YAML, which refuses some escapes of JSON
                list(yaml.scan(body, Loader=_Loader))
            return json.loads(body)
        return _first_document(body.decode())
    except (InvalidValue, ValueError, yaml.YAMLError, RecursionError) as error:
        reason = " ".join(str(error).split())
        raise statuses.bad_request(f"error decoding the body of the request: {reason}") from error


def _first_document(text: str) -> object:
    data = next((value.data for value in yaml_values.values(text)), None)
    if isinstance(data, InvalidValue):
        raise data
    return data


def parse_path(catalog: Catalog, path: str) -> Target:
    """Returns the resource, namespace and name in a URL path, or raises StatusError (404)."""
    match path.strip("/").split("/"):
        case ["api", version, *rest] if rest:
            group = ""
        case ["apis", group, version, *rest] if rest:
            pass
        case _:
            raise statuses.unknown_path()
    namespace = ""
    if rest[0] == "namespaces" and len(rest) > 2 and catalog.has(group, version, rest[2]):
        namespace, rest = rest[1], rest[2:]
    plural, name, subresource, *more = [*rest, "", ""]
    if any(more):
        raise statuses.unknown_path()
    return Target(catalog.find(group, version, plural), namespace, name, subresource)
