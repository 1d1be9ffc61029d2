"""Recognizes the pods of DRA drivers. The API has no object that says where a driver runs."""

from __future__ import annotations

import re
from typing import Final

from dra_core.wire import JSON

_RUNTIME: Final = re.compile(r"/(cdi|nri)\b")
#: The others that register with the kubelet.
_OTHERS: Final = re.compile(r"csi|registrar|device-?plugin")


def host_paths(pod: JSON) -> list[str]:
    volumes = (pod.get("spec") or {}).get("volumes") or ()
    return [str(v["hostPath"].get("path")).rstrip("/") for v in volumes if v.get("hostPath")]


def programs(pod: JSON) -> str:
    """Returns the names and images of the containers."""
    containers = pod["spec"].get("containers") or ()
    return " ".join(f"{item.get('name')} {item.get('image')}" for item in containers).lower()


def is_driver(pod: JSON) -> bool:
    """A driver mounts the kubelet's folder for registration, and mostly one for CDI or NRI."""
    paths = host_paths(pod)
    if not any(path.endswith("/plugins_registry") for path in paths):
        return False
    return any(map(_RUNTIME.search, paths)) or not _OTHERS.search(f"{programs(pod)} {paths}")
