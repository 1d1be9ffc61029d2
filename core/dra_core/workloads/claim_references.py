"""Mistakes in how a pod refers to its claims, for ``dra lint`` and ``dra explain`` alike."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from dra_core.wire.pods import containers_of

#: In the name of a class or driver whose devices are moved into the pod's network namespace.
#: No container has to name these.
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
    """For a missing claim or template: names one with a prefix or suffix, or returns ""."""
    for other in sorted(known):
        if f"-{name}-" in f"-{other}-":
            return f"did you mean {other}? kustomize renames it, but not the references to it"
    return ""
