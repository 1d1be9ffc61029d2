"""Fields that an API server does not know.

The server refuses unknown fields if the request has ``fieldValidation=Strict``, which kubectl sets.
Otherwise it drops them. Field paths are those of the server's strict decoder, e.g. ``labels.app``
instead of ``labels[app]``.
"""

from __future__ import annotations

import difflib
import functools
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from dra_core.schema import types
from dra_core.schema.servers import GATES, Server
from dra_core.schema.shapes import Field, Leaf, ListOf, MapOf, Shape, Struct
from dra_core.validation import pods
from dra_core.validation.problems import ErrorType, Path, Problem
from dra_core.wire.versions import GROUP

#: Similarity from which an unknown field of a pod or workload counts as a misspelt one.
_MISSPELT: Final = 0.85


def without_unknown(obj: Mapping[str, Any], server: Server) -> tuple[Any, list[Problem]]:
    """Returns the object without unknown fields, and a problem for each of them.

    Checks only objects of resource.k8s.io, namespaces, pods, and objects with a pod template.
    """
    kept, unknown = _split(obj, server.minor)
    if not unknown:
        return kept, []
    elsewhere = {minor: _split(obj, minor)[1].keys() for minor in GATES if minor != server.minor}
    problems = []
    for path, detail in unknown.items():
        having = [f"1.{minor}" for minor, missing in elsewhere.items() if path not in missing]
        other = f"exists in Kubernetes {', '.join(having)}, but not in 1.{server.minor}"
        problems.append(Problem(path, ErrorType.FORBIDDEN, other if having else detail))
    return kept, problems


def _split(obj: Mapping[str, Any], minor: int) -> tuple[Any, dict[str, str]]:
    api, kind = str(obj.get("apiVersion")), str(obj.get("kind"))
    shape = _of_group(kind) if api.startswith(f"{GROUP}/") else pods.shape_of(api, kind)
    if (api, kind) == ("v1", "Namespace"):
        shape = pods.Part({})
    if shape is None:
        return obj, {}
    walk = _Walk(minor, basic=api == f"{GROUP}/v1beta1")
    return walk.known(shape, obj, Path()), walk.unknown


@functools.cache
def _of_group(kind: str) -> Struct | None:
    if kind not in types.KINDS:
        return None
    common = {
        **dict.fromkeys(("apiVersion", "kind"), Field(Leaf.JSON)),
        "metadata": Field(types.OBJECT_META),
    }
    return Struct({**common, **types.KINDS[kind].fields})


class _Walk:
    def __init__(self, minor: int, *, basic: bool) -> None:
        self.minor = minor
        self.basic = basic
        #: A message for the path of each unknown field.
        self.unknown: dict[str, str] = {}

    def known(self, shape: Shape, value: Any, path: Path) -> Any:
        if isinstance(shape, ListOf) and isinstance(value, list):
            return [self.known(shape.item, item, path.index(n)) for n, item in enumerate(value)]
        if isinstance(shape, MapOf) and isinstance(value, Mapping):
            return {key: self.known(shape.item, v, path.child(key)) for key, v in value.items()}
        if isinstance(shape, Struct) and isinstance(value, Mapping):
            return dict(self._fields(_v1beta1(shape) if self.basic else shape, value, path))
        return value

    def _fields(
        self, shape: Struct, value: Mapping[str, Any], path: Path
    ) -> Iterator[tuple[str, Any]]:
        for name, item in value.items():
            field = shape.fields.get(name)
            if field is not None and field.exists_in(self.minor):
                leaf = isinstance(field.shape, Leaf)
                yield name, item if leaf else self.known(field.shape, item, path.child(name))
            elif isinstance(shape, pods.Part) and name == "metadata":
                yield name, self.known(types.OBJECT_META, item, path.child(name))
            elif isinstance(shape, pods.Part) and not _is_about_claims(name, shape):
                yield name, item
            else:
                self.unknown[str(path.child(name))] = _detail(name, shape, path, value)


@functools.lru_cache(maxsize=1024)  # all pods have much the same fields
def _is_about_claims(name: str, part: pods.Part) -> bool:
    return name in pods.CLAIM_FIELDS or _nearest(name, part.fields, _MISSPELT) is not None


def _v1beta1(shape: Struct) -> Struct:
    """Converts the schema of a v1 type to v1beta1. See :mod:`dra_core.wire.versions`."""
    fields = dict(shape.fields)
    if "exactly" in fields and isinstance(exactly := fields.pop("exactly").shape, Struct):
        return Struct({**fields, **exactly.fields})
    if {"name", "attributes"} <= fields.keys():
        return Struct({"name": fields.pop("name"), "basic": Field(Struct(fields))})
    return shape


def _detail(name: str, shape: Struct, path: Path, siblings: Mapping[str, Any]) -> str:
    if "firstAvailable" in shape.fields and siblings.get("firstAvailable"):
        # Such a request must not also have `exactly`.
        if name in types.DEVICE_SUB_REQUEST.fields:
            return "unknown field, move it into each item of 'firstAvailable'"
        shape = Struct({key: field for key, field in shape.fields.items() if key != "exactly"})
    below = (
        f"{outer}.{name}"
        for outer, field in shape.fields.items()
        if isinstance(field.shape, Struct) and name in field.shape.fields
    )
    similar = next(below, None) or _nearest(name, shape.fields, 0.6)
    if similar and f".{path.child(name)}".endswith(f".{similar}"):  # it would read as the same
        similar = str(path.child(similar))
    return f"unknown field, did you mean {similar!r}?" if similar else "unknown field"


def _nearest(name: str, known: Iterable[str], similarity: float) -> str | None:
    by_lower = {field.lower(): field for field in known}
    found = difflib.get_close_matches(name.lower(), by_lower, 1, similarity)
    return by_lower[found[0]] if found else None
