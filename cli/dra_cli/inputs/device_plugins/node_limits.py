"""Notices that a device plugin runs on some nodes only, which a device set cannot express."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from dra_cli.inputs.device_plugins.result import Result, lowered, parsed

#: Selectors for these labels are not reported, because the driver runs only on Linux anyway.
_OS_LABELS: Final = ("kubernetes.io/os", "beta.kubernetes.io/os")
_WHY: Final = (
    "the set would apply on every node of the driver; the chart's driver.nodeSelector limits all "
    "sets at once, so use a second Helm release: see "
    "docs/use/host-recipes.md#offer-a-set-on-some-nodes-only"
)


def report(mappings: Sequence[dict[str, Any]], result: Result) -> None:
    for mapping in mappings:
        for limit in _limits(mapping):
            result.leave_out(limit, _WHY)


def _limits(mapping: dict[str, Any]) -> Iterator[str]:
    """Describes each node selector, node name and required affinity in the mapping."""
    selector = parsed(mapping.get("nodeSelector"))
    if isinstance(selector, dict):
        labels = [f"{key}={value}" for key, value in selector.items() if key not in _OS_LABELS]
        if labels:
            yield f"nodeSelector {', '.join(labels)}"
    if mapping.get("nodeName") and "containers" in mapping:
        yield f"nodeName {mapping['nodeName']}"
    for kind, affinity in lowered(parsed(mapping.get("affinity"))).items():
        required = lowered(affinity).get("requiredduringschedulingignoredduringexecution")
        if required and kind != "nodeaffinity":
            yield "the affinity to other pods"
        elif keys := sorted(set(_affinity_keys(required)).difference(_OS_LABELS)):
            yield f"the node affinity for {', '.join(keys)}"


def _affinity_keys(required: object) -> Iterator[str]:
    for term in _items(required, "nodeselectorterms"):
        for item in (*_items(term, "matchexpressions"), *_items(term, "matchfields")):
            yield str(lowered(item).get("key"))


def _items(mapping: object, key: str) -> list[object]:
    value = lowered(mapping).get(key)
    return value if isinstance(value, list) else []
