"""Rules for claims in pods and in pod templates of workloads; other fields are not validated."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from dra_core.schema.shapes import Field, Leaf, ListOf, MapOf, Shape, Struct
from dra_core.validation.decoding import Reader
from dra_core.validation.problems import (
    ErrorType,
    Path,
    Problem,
    check_unique,
    duplicate,
    forbidden,
    invalid,
    required,
)


@dataclass(frozen=True, slots=True, eq=False)
class Part(Struct):
    """A partial schema of a pod or workload: it describes only the fields that refer to claims."""


def _part(**fields: Shape) -> Part:
    return Part({name: Field(shape) for name, shape in fields.items()})


def _texts(*names: str) -> Struct:
    return Struct({name: Field(Leaf.STRING) for name in names})


_RESOURCES: Final = Struct(
    {
        "limits": Field(MapOf(Leaf.QUANTITY)),
        "requests": Field(MapOf(Leaf.QUANTITY)),
        "claims": Field(ListOf(_texts("name", "request"))),
    }
)
_CONTAINERS: Final = ListOf(_part(resources=_RESOURCES))
_SOURCES: Final = ("resourceClaimName", "resourceClaimTemplateName")
_POD: Final = _part(
    spec=_part(
        resourceClaims=ListOf(_texts("name", *_SOURCES)),
        containers=_CONTAINERS,
        initContainers=_CONTAINERS,
        resources=_RESOURCES,
    )
)
#: Fields that only claims have: anywhere else in a pod or workload they are misplaced.
CLAIM_FIELDS: Final = frozenset({"claims", "resourceClaims", *_SOURCES})

_WORKLOAD: Final = ("spec", "template")
#: Path of the pod or pod template in an object, by its apiVersion and kind.
_TEMPLATES: Final[Mapping[tuple[str, str], tuple[str, ...]]] = {
    ("v1", "Pod"): (),
    ("v1", "PodTemplate"): ("template",),
    ("v1", "ReplicationController"): _WORKLOAD,
    ("apps/v1", "DaemonSet"): _WORKLOAD,
    ("apps/v1", "Deployment"): _WORKLOAD,
    ("apps/v1", "ReplicaSet"): _WORKLOAD,
    ("apps/v1", "StatefulSet"): _WORKLOAD,
    ("batch/v1", "CronJob"): ("spec", "jobTemplate", *_WORKLOAD),
    ("batch/v1", "Job"): _WORKLOAD,
}
#: ``apiVersion`` and ``kind`` of pods, and of Kubernetes' own objects with a pod template.
KINDS: Final = tuple(_TEMPLATES)


@lru_cache(maxsize=256)
def shape_of(api_version: str, kind: str) -> Struct | None:
    place = _TEMPLATES.get((api_version, kind))
    if place is None:
        return None
    shape = _POD
    for name in reversed(place):
        shape = _part(**{name: shape})
    return shape


def validate(obj: Mapping[str, Any]) -> list[Problem]:
    path, spec, wrong = decode(obj)
    return list(_spec(spec, path)) if spec else wrong


def decode(obj: Mapping[str, Any]) -> tuple[Path, Mapping[str, Any], list[Problem]]:
    """Returns the field path of the object's pod spec, the decoded spec, and any type errors."""
    api_version, kind = str(obj.get("apiVersion")), str(obj.get("kind"))
    shape = shape_of(api_version, kind)
    if shape is None:
        return Path(), {}, []
    reader = Reader(0)
    pod = reader.read(shape, obj, Path())
    if reader.problems:
        return Path(), {}, reader.problems
    place = _TEMPLATES[api_version, kind]
    for name in place:
        pod = pod[name]
    return Path().child(*place, "spec"), pod["spec"], []


def _spec(spec: Mapping[str, Any], path: Path) -> Iterator[Problem]:
    claims = spec.get("resourceClaims", [])
    names = [claim["name"] for claim in claims if claim.get("name")]
    for number, claim in enumerate(claims):
        place = path.child("resourceClaims").index(number)
        if not claim.get("name"):
            yield required(place.child("name"))
        if sum(source in claim for source in _SOURCES) != 1:
            yield invalid(place, claim, f"must have exactly one of {' and '.join(_SOURCES)}")
    yield from check_unique(names, path.child("resourceClaims"))
    if spec["resources"].get("claims"):
        detail = "is not supported for pods: set it on containers"
        yield forbidden(path.child("resources", "claims"), detail)
    for field in ("initContainers", "containers"):
        for number, container in enumerate(spec.get(field, [])):
            place = path.child(field).index(number).child("resources", "claims")
            yield from _references(container["resources"].get("claims", []), names, place)


def _references(
    references: list[Mapping[str, str]], names: list[str], path: Path
) -> Iterator[Problem]:
    seen: dict[str, set[str]] = {}
    for number, reference in enumerate(references):
        name = reference.get("name", "")
        request = reference.get("request", "")  # "" stands for all
        earlier = seen.setdefault(name, set())
        if earlier & {"", request} or (earlier and not request):
            yield duplicate(path.index(number), name)
        earlier.add(request)
        if name not in names:
            known = ", ".join(names) or "nothing"
            detail = f"{name!r} is not in the pod's resourceClaims, which are: {known}"
            yield Problem(str(path.index(number).child("name")), ErrorType.NOT_FOUND, detail)
