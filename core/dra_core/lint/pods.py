"""Warnings about pods that request a resource of the node twice: directly and through a claim.

A device may need cpu, memory or hugepages of its node (``nodeAllocatableResources``). The scheduler
adds this need to the requests of the containers. A workload that moves to such devices but keeps
its old requests reserves the same CPUs twice.

The check works only if the input has the driver's ResourceSlices, and a DeviceClass whose selector
tests nothing but the driver name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from dra_core.lint.codes import Code
from dra_core.lint.objects import DRIVER_ONLY, LintWarning, devices_of, requests_of, subject
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.model.requests import DeviceClass
from dra_core.model.slices import ResourceSlice
from dra_core.wire import AnyObject


def warnings(
    pods: Iterable[Mapping[str, Any]], objects: Sequence[AnyObject]
) -> Iterator[LintWarning]:
    by_claim = _resources_by_claim(objects)
    for pod in pods:
        spec = _mapping(pod.get("spec"))
        mapped: dict[str, frozenset[str]] = {}
        for entry in _mappings(spec.get("resourceClaims")):
            source = entry.get("resourceClaimName"), entry.get("resourceClaimTemplateName")
            if all(isinstance(name, str | None) for name in source):
                mapped[str(entry.get("name"))] = by_claim.get(source, frozenset())
        metadata = _mapping(pod.get("metadata"))
        about = subject("Pod", str(metadata.get("namespace") or ""), str(metadata.get("name")))
        for number, container in enumerate(_mappings(spec.get("containers"))):
            resources = _mapping(container.get("resources"))
            requested = {*_mapping(resources.get("requests")), *_mapping(resources.get("limits"))}
            for name in (str(r.get("name")) for r in _mappings(resources.get("claims"))):
                for resource in sorted(mapped.get(name, frozenset()) & requested):
                    yield LintWarning(
                        Code.COUNTED_TWICE,
                        about,
                        f"spec.containers[{number}].resources.requests[{resource}]",
                        f"claim {name!r} already requests {resource}; request here only what the "
                        "container needs in addition",
                    )


def _resources_by_claim(objects: Sequence[AnyObject]) -> dict[tuple[Any, Any], frozenset[str]]:
    """Returns the node resources, e.g. cpu, that each claim requests.

    The key is ``(name, None)`` for a claim, and ``(None, name)`` for a claim template.
    """
    by_driver: dict[str, set[str]] = {}
    for item in objects:
        if isinstance(item, ResourceSlice):
            found = by_driver.setdefault(item.spec.driver, set())
            for device in item.spec.devices:
                found |= {*device.node_allocatable, *device.node_allocatable_136}
    by_class: dict[str, set[str]] = {}
    for item in objects:
        if isinstance(item, DeviceClass):
            for selector in item.spec.selectors:
                if match := DRIVER_ONLY.fullmatch(selector.expression or ""):
                    by_class[item.metadata.name] = by_driver.get(match[2], set())
    by_claim = {}
    for item in objects:
        if isinstance(item, Claim | ClaimTemplate):
            name, (_, where, spec) = item.metadata.name, devices_of(item)
            classes = [request.device_class_name for _, request in requests_of(where, spec)]
            key = (name, None) if isinstance(item, Claim) else (None, name)
            by_claim[key] = frozenset(r for c in classes for r in by_class.get(c, ()))
    return by_claim


def _mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}


def _mappings(value: object) -> list[Mapping[str, Any]]:
    return [v for v in value if isinstance(v, Mapping)] if isinstance(value, list) else []
