"""Asks the kubelet which pods have devices of device plugins."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import grpc

from dra_core.errors import DraError
from dra_protos import podresources_v1_pb2 as messages
from dra_protos import podresources_v1_pb2_grpc as services

_TIMEOUT: Final = 3.0


def device_plugin_users(directory: Path) -> dict[str, list[str]] | None:
    """Returns ``namespace/name`` of the pods by extended resource; None without ``directory``."""
    if not directory.is_dir():
        return None
    socket = directory / "kubelet.sock"
    options = [("grpc.default_authority", "localhost"), ("grpc.max_receive_message_length", -1)]
    try:
        with grpc.insecure_channel(f"unix:{socket}", options) as channel:
            lister = services.PodResourcesListerStub(channel)
            response = lister.List(messages.ListPodResourcesRequest(), timeout=_TIMEOUT)
    except grpc.RpcError as error:
        raise DraError(f"the kubelet does not answer on {socket}: {error.code().name}") from error
    users: dict[str, list[str]] = {}
    for pod in response.pod_resources:
        for resource in {d.resource_name for c in pod.containers for d in c.devices}:
            users.setdefault(resource, []).append(f"{pod.namespace}/{pod.name}")
    return {resource: sorted(pods) for resource, pods in users.items()}
