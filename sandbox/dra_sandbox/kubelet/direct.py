"""Calls a driver as a kubelet does, at times when a working kubelet has no reason to."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import grpc

from dra_core.errors import PreparationFailed
from dra_protos import dra_v1_pb2, dra_v1_pb2_grpc


def call(socket: Path, method: str, namespace: str, name: str, uid: str) -> Any:
    """Returns the driver's answer for one claim. Raises PreparationFailed with its error."""
    claim = dra_v1_pb2.Claim(namespace=namespace, name=name, uid=uid)
    request = getattr(dra_v1_pb2, f"{method}Request")(claims=[claim])
    with grpc.insecure_channel(f"unix:{socket}") as channel:
        stub = dra_v1_pb2_grpc.DRAPluginStub(channel)
        answer = getattr(stub, method)(request, timeout=45).claims[uid]
    if answer.error:
        raise PreparationFailed(f"{method}: {answer.error}")
    return answer
