"""Calls the driver's gRPC services in place of a kubelet."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from dra_protos import (
    dra_v1_pb2,
    dra_v1_pb2_grpc,
    dra_v1beta1_pb2,
    dra_v1beta1_pb2_grpc,
    pluginregistration_v1_pb2,
    pluginregistration_v1_pb2_grpc,
)


class Claim(NamedTuple):
    """Names a claim, as the kubelet does in its calls."""

    namespace: str
    name: str
    uid: str


def channel(path: Path) -> grpc.Channel:
    """A connection to a unix socket, for a ``with`` block."""
    return grpc.insecure_channel(f"unix:{path}")


class Kubelet:
    """Calls a driver on its two sockets."""

    def __init__(self, service: Path, registration: Path) -> None:
        self.service = service
        self.registration = registration

    def info(self, timeout: float = 45.0) -> pluginregistration_v1_pb2.PluginInfo:
        with channel(self.registration) as opened:
            stub = pluginregistration_v1_pb2_grpc.RegistrationStub(opened)
            return stub.GetInfo(
                pluginregistration_v1_pb2.InfoRequest(), timeout=timeout, wait_for_ready=True
            )

    def notify(self, registered: bool, error: str = "") -> None:
        with channel(self.registration) as opened:
            stub = pluginregistration_v1_pb2_grpc.RegistrationStub(opened)
            stub.NotifyRegistrationStatus(
                pluginregistration_v1_pb2.RegistrationStatus(
                    plugin_registered=registered, error=error
                ),
                timeout=45.0,
                wait_for_ready=True,
            )

    def prepare(self, *claims: Claim, **options: Any) -> dict[str, Any]:
        """Answers by UID; ``options`` are ``timeout`` and ``version``."""
        return self._call("NodePrepareResources", claims, **options)

    @contextlib.contextmanager
    def preparing(self, *claims: Claim) -> Iterator[Any]:
        """The future of a call. At the end of the block the kubelet hangs up."""
        listed = [dra_v1_pb2.Claim(namespace=c.namespace, name=c.name, uid=c.uid) for c in claims]
        request = dra_v1_pb2.NodePrepareResourcesRequest(claims=listed)
        with channel(self.service) as opened:
            call = dra_v1_pb2_grpc.DRAPluginStub(opened).NodePrepareResources
            future = call.future(request, timeout=45.0, wait_for_ready=True)
            yield future
            future.cancel()

    def unprepare(self, *claims: Claim, **options: Any) -> dict[str, Any]:
        """Like :meth:`prepare`."""
        return self._call("NodeUnprepareResources", claims, **options)

    def _call(
        self, method: str, claims: Iterable[Claim], timeout: float = 45.0, version: str = "v1"
    ) -> dict[str, Any]:
        messages, stubs = _VERSIONS[version]
        listed = [messages.Claim(namespace=ns, name=name, uid=uid) for ns, name, uid in claims]
        request = getattr(messages, f"{method}Request")(claims=listed)
        with channel(self.service) as opened:
            call = getattr(stubs.DRAPluginStub(opened), method)
            return dict(call(request, timeout=timeout, wait_for_ready=True).claims)


_VERSIONS: dict[str, tuple[Any, Any]] = {
    "v1": (dra_v1_pb2, dra_v1_pb2_grpc),
    "v1beta1": (dra_v1beta1_pb2, dra_v1beta1_pb2_grpc),
}
