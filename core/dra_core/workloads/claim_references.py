"""Detects mistakes in how a pod refers to its claims, for ``dra lint`` and ``dra explain``."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from dra_core.wire.pods import containers_of

#: Matches the names of classes and drivers of network devices. These move into the pod's network
#: namespace, so no container has to name their claim.
NETWORK: Final = re.compile(
    r"net(?!es)|sriov|rdma|roce|infiniband|vlan|(?<![a-z])(nics?|vfs?|efa|cni|ib|eth)(?![a-z])"
)


def is_given(spec: Mapping[str, Any], entry: str, request: str) -> bool:
    """Returns whether a container gets a request of an entry in ``resourceClaims``."""
    for container in containers_of({"spec": spec}):
        for use in (container.get("resources") or {}).get("claims") or ():
            if use.get("name") == entry and use.get("request") in (None, "", request):
                return True
    return False


def renamed_hint(name: str, known: Iterable[str]) -> str:
    """Suggests a known name that is ``name`` with a prefix or suffix, or returns ""."""
    for other in sorted(known):
        if f"-{name}-" in f"-{other}-":
            return f"did you mean {other}? kustomize renames it, but not the references to it"
    return ""
