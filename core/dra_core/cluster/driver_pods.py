"""Recognizes the pods of DRA drivers. The API has no object that says where a driver runs."""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from typing import Final

from dra_core.wire import JSON
from dra_core.wire.pods import (
    condition_of,
    container_states,
    container_statuses,
    containers_of,
    node_of,
    phase_of,
)

#: The key under which ``dra snapshot`` stores the result of :func:`named_drivers` in a pod, because
#: it omits mounts and images.
MARK: Final = "draDrivers"
_PLUGIN_FOLDER: Final = re.compile(r"/plugins/([a-z0-9-]+(?:\.[a-z0-9-]+)+)$")
_RUNTIME_FOLDER: Final = re.compile(r"/(cdi|nri)\b")
#: Matches other programs that register with the kubelet: CSI drivers and device plugins.
_OTHER_PLUGINS: Final = re.compile(r"csi|registrar|device-?plugin")


def host_paths(pod: JSON) -> list[str]:
    volumes = (pod.get("spec") or {}).get("volumes") or ()
    return [str(v["hostPath"].get("path")).rstrip("/") for v in volumes if v.get("hostPath")]


def programs(pod: JSON) -> str:
    """Returns the names and images of the containers."""
    containers = pod["spec"].get("containers") or ()
    return " ".join(f"{item.get('name')} {item.get('image')}" for item in containers).lower()


def is_driver(pod: JSON) -> bool:
    """Returns whether the pod seems to run a DRA driver.

    A driver mounts the kubelet's registration directory, and usually one for CDI or NRI.
    """
    if MARK in pod:
        return True
    if not (pod.get("spec") or {}).get("volumes"):
        # A fast path, since this function is called for every pod.
        return False
    paths = host_paths(pod)
    if not any(path.endswith("/plugins_registry") for path in paths):
        return False
    return any(map(_RUNTIME_FOLDER.search, paths)) or not _OTHER_PLUGINS.search(
        f"{programs(pod)} {paths}"
    )


def named_drivers(pod: JSON, known: Collection[str]) -> frozenset[str]:
    """Guesses which drivers a pod runs.

    The best sign is the name of a plugin directory that it mounts. Next comes a ``known`` driver
    name in its containers' settings, and last a driver's or vendor's name in their names or images.
    """
    if MARK in pod:
        return frozenset(pod[MARK])
    folders = map(_PLUGIN_FOLDER.search, host_paths(pod))
    words = set(re.split(r"[^\w.-]+", json.dumps(pod["spec"].get("containers"))))
    images = set(re.split(r"[^a-z0-9]+", programs(pod)))

    def is_in_image(driver: str) -> bool:
        labels = driver.split(".")
        vendor = set(labels[-2:-1]) - {"dra", "k8s"}  # "nvidia" in gpu.nvidia.com
        return "".join(labels) in images or bool(images & vendor)

    exact = {match[1] for match in folders if match} or words.intersection(known)
    return frozenset(exact or filter(is_in_image, known))


def installation_of(pod: JSON) -> str:
    """Returns the pod's owner, such as ``DaemonSet kube-system/gpu``, or else the pod itself."""
    metadata = pod["metadata"]
    namespace = metadata.get("namespace") or "default"
    if owners := metadata.get("ownerReferences"):
        return f"{owners[0]['kind']} {namespace}/{owners[0]['name']}"
    return f"Pod {namespace}/{metadata['name']}"


def is_running(pod: JSON) -> bool:
    return phase_of(pod) == "Running" and all("waiting" not in s for s in container_states(pod))


def failure(pod: JSON) -> str:
    """Returns why the pod does not run, or ""."""
    if not node_of(pod):
        return str(condition_of(pod, "PodScheduled").get("message") or "not scheduled")
    for container in container_statuses(pod):
        state = container.get("state") or {}
        in_container = (
            f" (container {container.get('name')})" if len(containers_of(pod)) > 1 else ""
        )
        if "waiting" in state:
            return str(state["waiting"].get("reason") or "a container waits") + in_container
        if code := (state.get("terminated") or {}).get("exitCode"):
            return f"a container has exited with status {code}{in_container}"
    return "" if is_running(pod) else phase_of(pod)
