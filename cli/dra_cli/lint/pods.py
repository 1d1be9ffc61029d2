"""Finds the pod specs in objects of any kind, such as a JobSet or a RayCluster."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from dra_cli.lint import kinds
from dra_core.validation import pods

#: In policies, these keys hold patterns or patches, and not complete objects.
_PATTERNS: Final = frozenset({"anyPattern", "patch", "patchStrategicMerge", "pattern"})
#: Pod specs are not looked for below these keys, which also cover the values of Helm charts.
_PARTIAL: Final = _PATTERNS | {"values", "valuesObject"}
#: Matches the field names ``claims`` and ``resourceClaims``, and some misspellings of them.
_ABOUT_CLAIMS: Final = re.compile(r"claims?|res\w*cl\w+", re.IGNORECASE)
_Test = Callable[[Mapping[str, Any]], bool]


def parts(obj: Mapping[str, Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yields the parts of an object to check, each with the real field path of its ``spec``.

    The first is the object itself. For an unknown kind, each embedded pod spec that uses claims
    follows, wrapped in a Pod.
    """
    yield "spec", obj
    if pods.shape_of(str(obj.get("apiVersion")), str(obj.get("kind"))):
        return
    for path, spec in _all_specs(obj, _mentions_claims):
        yield path, {"apiVersion": "v1", "kind": "Pod", "spec": spec}


def has_pod_spec(obj: Mapping[str, Any]) -> bool:
    """Returns whether the object contains a pod spec.

    DRA objects are not searched: slices are most of a dump, and opaque parameters may only look
    like a pod.
    """
    is_of_dra = str(obj.get("apiVersion")).startswith("resource.k8s.io/")
    return not is_of_dra and any(_all_specs(obj, lambda _: True))


def pod_specs(obj: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    """Returns the pod specs in an object, by their field paths."""
    return dict(_all_specs(obj, lambda _: True))


def asks_for_devices(obj: Mapping[str, Any]) -> bool:
    """Returns whether an object has claims or extended resources, in a pod spec or elsewhere."""
    is_of_dra = str(obj.get("apiVersion")).startswith("resource.k8s.io/")
    if obj.get("kind") == "TrainJob":  # its pods and their requests can all be in its runtime
        return True
    return not is_of_dra and "kind" in obj and _has_device_request(obj.get("spec"))


def _has_device_request(value: object) -> bool:
    if isinstance(value, list):
        return any(map(_has_device_request, value))
    if not isinstance(value, Mapping):
        return False
    for field in ("resourceClaims", "draResources"):  # NVIDIA's NIMService has the second
        if isinstance(value.get(field), list) and value[field]:
            return True
    resources = value.get("resources")
    limits = resources.get("limits") if isinstance(resources, Mapping) else None
    if isinstance(limits, Mapping) and any("/" in str(name) for name in limits):
        return True
    return any(_has_device_request(item) for key, item in value.items() if key not in _PATTERNS)


def misnamed(obj: Mapping[str, Any]) -> tuple[str, str] | None:
    """Returns field and message for a misspelt ``kind``, or a workload's wrong ``apiVersion``.

    Other API groups may have kinds of the same names.
    """
    if message := kinds.mistake(obj):
        return "kind", message
    api = obj.get("apiVersion")
    if not isinstance(api, str) or api.rpartition("/")[0].lower() not in kinds.WORKLOAD_GROUPS:
        return None
    for right_api, kind in pods.KINDS:
        if obj.get("kind") == kind and api != right_api:
            return "apiVersion", f"there is no {kind} in {api}; use {right_api}"
    return None


def _all_specs(obj: Mapping[str, Any], wanted: _Test) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yields the field path and the value of each pod spec in the object that is ``wanted``."""
    if "apiVersion" not in obj or "kind" not in obj:
        return
    for key, value in obj.items():
        if key not in ("metadata", "status"):
            yield from _specs_below(key, value, wanted)


def uses_claims(obj: Mapping[str, Any]) -> bool:
    for _, part in parts(obj):
        _, spec, _ = pods.decode(part)
        if spec.get("resourceClaims"):
            return True
    return False


def is_workload_without_claims(obj: Mapping[str, Any]) -> bool:
    """Returns whether the object is a pod or built-in workload that has no claims.

    A misspelt or misplaced field for claims counts as a claim.
    """
    kind = kinds.meant(obj) or str(obj.get("kind"))
    if kind not in kinds.WORKLOADS:
        return False
    is_built_in = pods.shape_of(str(obj.get("apiVersion")), kind) or misnamed(obj)
    return bool(is_built_in) and not _has_claim_field(obj)


def _has_claim_field(value: object) -> bool:
    if isinstance(value, list):
        return any(map(_has_claim_field, value))
    if not isinstance(value, Mapping):
        return False
    return any(_ABOUT_CLAIMS.fullmatch(str(k)) or _has_claim_field(v) for k, v in value.items())


def _specs_below(
    path: str, value: object, wanted: _Test
) -> Iterator[tuple[str, Mapping[str, Any]]]:
    if isinstance(value, list):
        for number, item in enumerate(value):
            yield from _specs_below(f"{path}[{number}]", item, wanted)
    elif isinstance(value, Mapping):
        # In an arbitrary kind, a pod spec is recognized by its containers or, if a template has
        # none, by its claims.
        is_spec = isinstance(value.get("containers"), list) or (
            path.lower().endswith("template.spec") and isinstance(value.get("resourceClaims"), list)
        )
        if is_spec and wanted(value):
            yield path, value
            return
        for key, item in value.items():
            if key not in _PARTIAL:
                yield from _specs_below(f"{path}.{key}", item, wanted)


def _mentions_claims(spec: Mapping[str, Any]) -> bool:
    """Returns whether a pod spec or its containers have a field that looks like one for claims.

    Other specs are left alone: a kind can have containers that are not those of Kubernetes.
    """
    containers = []
    for field in ("containers", "initContainers"):
        if isinstance(spec.get(field), list):
            containers += spec[field]
    mappings = [item for item in (spec, *containers) if isinstance(item, Mapping)]
    resources = [mapping.get("resources") for mapping in mappings]
    mappings += [item for item in resources if isinstance(item, Mapping)]
    return any(_ABOUT_CLAIMS.fullmatch(key) for mapping in mappings for key in mapping)
