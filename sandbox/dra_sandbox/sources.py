"""Turns what a test gives to ``Sandbox.apply`` into objects in plain JSON."""

from __future__ import annotations

import json
import os
import warnings
from collections.abc import Iterator, Mapping, Sequence
from datetime import date
from pathlib import Path
from typing import Any, Protocol, TypeAlias

from dra_core.errors import InvalidValue
from dra_service.manifests import reader
from dra_service.manifests.yaml_values import DuplicateKey


class Model(Protocol):
    """An object of the package ``kubernetes``, such as a V1Pod."""

    def to_dict(self) -> Any: ...


Source: TypeAlias = "str | Path | Mapping[str, Any] | Model | Sequence[Source]"


def objects_of(source: Source) -> Iterator[dict[str, Any]]:
    """Raises InvalidValue for anything that is no Kubernetes object."""
    for name, text in _texts(source):
        for document in reader.parse(name, text, reader.raise_error, _warn):
            if document.data:
                yield _applicable(document.data)


def _texts(source: Source) -> Iterator[tuple[str, str | InvalidValue]]:
    if isinstance(source, list | tuple):
        for part in source:
            yield from _texts(part)
    elif source == "":  # as a path, it would be the current directory
        raise InvalidValue("cannot apply an empty string; use YAML text or a path")
    elif isinstance(source, str) and ("\n" in source or source.startswith("{")):
        yield "the text", source
    elif isinstance(source, str | os.PathLike):
        path = Path(source)
        files = sorted([*path.glob("*.yaml"), *path.glob("*.yml")]) if path.is_dir() else [path]
        for file in files:
            if file.stem != "kustomization":
                with file.open("rb") as stream:
                    text = reader.decode(stream)
                yield str(file), text
    elif isinstance(source, Mapping) or hasattr(source, "openapi_types"):
        yield f"the {type(source).__name__}", json.dumps(source, default=_plain, allow_nan=False)
    else:
        raise _wrong_type(source)


def _plain(value: object) -> object:
    """Converts a value that the module json does not know."""
    if isinstance(value, Mapping):  # kopf's body and spec are no dicts.
        return dict(value)
    if isinstance(value, date):
        return value.isoformat()
    if hasattr(value, "openapi_types"):
        from kubernetes.client import ApiClient  # noqa: PLC0415 - slow, rarely needed

        with ApiClient() as client:
            return client.sanitize_for_serialization(value)
    raise _wrong_type(value)


def _wrong_type(value: object) -> InvalidValue:
    return InvalidValue(
        f"cannot apply a value of type {type(value).__name__}; use YAML text, a path, a mapping "
        "with values of JSON, or a model of the package kubernetes"
    )


def _applicable(item: Mapping[str, Any]) -> dict[str, Any]:
    if "api_version" in item:
        raise InvalidValue(
            f"{str(item)[:80]} has Python's names for its fields, as from to_dict(); apply the "
            "model itself, or ApiClient().sanitize_for_serialization(model)"
        )
    metadata = item.get("metadata")
    if not (
        {"apiVersion", "kind"} <= item.keys()
        and isinstance(metadata, dict)
        and metadata.get("name")
    ):
        raise InvalidValue(f"{str(item)[:80]} needs apiVersion, kind and metadata.name")
    # The server refuses to apply this field of its own answers. `kubectl get` leaves it out.
    metadata.pop("managedFields", None)
    return dict(item)


def _warn(source: str, duplicate: DuplicateKey) -> None:
    warnings.warn(f"{source}, line {duplicate.line}: {duplicate.message}", stacklevel=5)
