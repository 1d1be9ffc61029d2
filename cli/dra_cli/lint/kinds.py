"""Recognises a misspelling of a kind that commands read, whose object they would overlook."""

from __future__ import annotations

import difflib
import functools
from collections.abc import Mapping
from typing import Any, Final

from dra_core.validation import pods
from dra_core.wire.versions import GROUP, VERSIONS

#: The API groups of Kubernetes' own workloads, including outdated and mistaken names.
WORKLOAD_GROUPS: Final = ("", "core", "app", "apps", "batch", "extensions")
WORKLOADS: Final = tuple(kind for _, kind in pods.KINDS)
#: No custom kind is in these API groups, so one that resembles a known kind is a mistake.
_OWN_GROUPS: Final = (
    *WORKLOAD_GROUPS, GROUP, "coordination.k8s.io", "events.k8s.io", "node.k8s.io",
    "scheduling.k8s.io",
)  # fmt: skip
_OWN_KINDS: Final = (
    *WORKLOADS, *VERSIONS, "ControllerRevision", "Event", "Lease", "LimitRange", "Namespace",
    "Node", "PersistentVolume", "PersistentVolumeClaim", "PodGroup", "PriorityClass",
    "ResourceQuota", "RuntimeClass", "ServiceAccount",
)  # fmt: skip
#: By API group. These may have similar kinds, so only the case of a kind can be called wrong.
_OTHER_KINDS: Final[Mapping[str, tuple[str, ...]]] = {
    "dragoman.internal": (
        "ClusterSnapshot", "DeviceMaintenance", "DeviceRepair", "DeviceRepairPolicy",
    ),
    "kueue.x-k8s.io": ("Workload",),
}  # fmt: skip
#: ``Nod`` and ``Pods`` are this similar to a kind. OpenShift's ``Template`` is not.
_SIMILAR: Final = 0.85


def meant(obj: Mapping[str, Any]) -> str | None:
    """Returns the kind that the object's kind misspells, as ``limitrange`` does ``LimitRange``."""
    kind = obj.get("kind")
    api = obj.get("apiVersion")
    if not isinstance(kind, str) or kind in _OWN_KINDS:
        return None
    if isinstance(api, str):
        return _meant(api.rpartition("/")[0].lower(), kind)
    if api is None and "metadata" in obj:
        return _meant("", kind)
    return None


def mistake(obj: Mapping[str, Any]) -> str:
    """Returns a message if the object's kind is misspelt, and otherwise ""."""
    kind = meant(obj)
    if kind is None:
        return ""
    return f"there is no kind {obj['kind']!r}; did you mean {kind!r}?"


@functools.lru_cache(maxsize=256)  # a dump has thousands of objects of each kind
def _meant(group: str, kind: str) -> str | None:
    written = kind.lower()
    if group not in _OWN_GROUPS:
        others = (other for other in _OTHER_KINDS.get(group, ()) if other != kind)
        return next((other for other in others if other.lower() == written), None)
    if kind.endswith("List"):
        return None
    by_lower = {known.lower(): known for known in _OWN_KINDS}
    similar = difflib.get_close_matches(written, by_lower, 1, _SIMILAR)
    with_same_letters = [lower for lower in by_lower if sorted(lower) == sorted(written)]
    return next((by_lower[lower] for lower in (*similar, *with_same_letters)), None)
