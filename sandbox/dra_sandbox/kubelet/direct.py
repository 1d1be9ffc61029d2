"""Calls a driver as a kubelet does, but at the times that a conformance check chooses."""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import struct
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import grpc

from dra_core.errors import DraError, PreparationFailed
from dra_core.model.claims import AllocationResult, ClaimReference
from dra_core.names import SOCKET_PATH_MAX
from dra_protos import pluginregistration_v1_pb2, pluginregistration_v1_pb2_grpc
from dra_sandbox.kubelet import health, plugins

_REGISTRATION_TIMEOUT: Final = 5.0


@dataclass(frozen=True, order=True)
class Answer:
    """A device in the answer to NodePrepareResources."""

    pool: str
    device: str
    share: str
    requests: tuple[str, ...]
    cdi_ids: tuple[str, ...]

    def stands_for(self, result: AllocationResult) -> bool:
        """The kubelet accepts an answer that leaves these names empty."""
        return (
            self.pool in ("", result.pool)
            and self.device in ("", result.device)
            and self.share in ("", result.share_id)
        )


#: The state and the message of each device, by its pool and name.
Report = Mapping[tuple[str, str], tuple[str, str]]


class InvalidAnswer(PreparationFailed):
    """The answer is not about the claims of the call."""


class NoHealthService(DraError):
    """The driver does not offer DRAResourceHealth."""


@dataclass(frozen=True)
class Plugin:
    name: str
    endpoint: str
    versions: tuple[str, ...]

    def is_listening(self) -> bool:
        with _short_path(self.endpoint) as path, socket.socket(socket.AF_UNIX) as client:
            client.settimeout(_REGISTRATION_TIMEOUT)
            return client.connect_ex(path) == 0

    def pid(self) -> int | None:
        """Returns the process that listens, if the system tells it."""
        if not hasattr(socket, "SO_PEERCRED"):
            return None
        with _short_path(self.endpoint) as path, socket.socket(socket.AF_UNIX) as client:
            client.settimeout(_REGISTRATION_TIMEOUT)
            if client.connect_ex(path):
                return None
            peer = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
        pid, _uid, _gid = struct.unpack("3i", peer)
        return int(pid) or None

    def prepare(self, claims: Sequence[ClaimReference], timeout: float) -> list[list[Answer]]:
        """Returns the devices of each claim. Raises PreparationFailed with the first error."""
        return [
            sorted(
                Answer(
                    device.pool_name,
                    device.device_name,
                    getattr(device, "share_id", ""),
                    tuple(sorted(device.request_names)),
                    tuple(device.cdi_device_ids),
                )
                for device in answer.devices
            )
            for answer in self._call("NodePrepareResources", claims, timeout)
        ]

    def unprepare(self, claims: Sequence[ClaimReference], timeout: float) -> None:
        self._call("NodeUnprepareResources", claims, timeout)

    def _call(self, method: str, claims: Sequence[ClaimReference], timeout: float) -> list[Any]:
        messages, stub = next(v for name, v in plugins.SERVICES.items() if name in self.versions)
        listed = [messages.Claim(namespace=c.namespace, name=c.name, uid=c.uid) for c in claims]
        request = getattr(messages, f"{method}Request")(claims=listed)
        try:
            with _channel(self.endpoint) as channel:
                answers = getattr(stub(channel), method)(request, timeout=timeout).claims
        except grpc.RpcError as error:
            raise PreparationFailed(f"{method}: {error.details()}") from error
        if further := set(answers) - {claim.uid for claim in claims}:
            raise InvalidAnswer(
                f"the answer to {method} has the claim UID {min(further)!r}, which the call has not"
            )
        for claim in claims:
            if claim.uid not in answers:
                raise InvalidAnswer(f"the answer to {method} lacks the claim {claim}")
            if answers[claim.uid].error:
                raise PreparationFailed(answers[claim.uid].error)
        return [answers[claim.uid] for claim in claims]

    @contextlib.contextmanager
    def health(self) -> Iterator[queue.SimpleQueue[Report | DraError]]:
        """Yields a queue with the reports of the driver, and with an error if its stream ends."""
        served = [v for name, v in health.SERVICES.items() if name in self.versions]
        if not served:
            raise NoHealthService
        (messages, stubs), reports = served[0], queue.SimpleQueue[Report | DraError]()

        def read() -> None:
            try:
                for response in stream:
                    reports.put({_key(item): _state(item) for item in response.devices})
                reports.put(DraError("the driver has closed it"))
            except grpc.RpcError as error:
                missing = error.code() is grpc.StatusCode.UNIMPLEMENTED
                reports.put(NoHealthService() if missing else DraError(error.details()))

        with _channel(self.endpoint) as channel:
            call = stubs.DRAResourceHealthStub(channel).NodeWatchResources
            stream = call(messages.NodeWatchResourcesRequest())
            (reader := threading.Thread(target=read, name="health")).start()
            try:
                yield reports
            finally:
                stream.cancel()
                reader.join()


def _key(item: Any) -> tuple[str, str]:
    return item.device.pool_name, item.device.device_name


def _state(item: Any) -> tuple[str, str]:
    return health.STATES.get(item.health, "Unknown"), item.message


def register(registry: Path, minor: int) -> Plugin | None:
    """Registers the first driver that answers. Raises DraError if a kubelet would refuse it."""
    messages = pluginregistration_v1_pb2
    for path in sorted(plugins.sockets(registry)):
        with contextlib.suppress(grpc.RpcError), _channel(str(path)) as channel:
            stub: Any = pluginregistration_v1_pb2_grpc.RegistrationStub(channel)
            info = stub.GetInfo(messages.InfoRequest(), timeout=_REGISTRATION_TIMEOUT)
            problem = plugins.unsupported(info, minor)
            status = messages.RegistrationStatus(plugin_registered=not problem, error=problem)
            stub.NotifyRegistrationStatus(status, timeout=_REGISTRATION_TIMEOUT)
            if problem:
                raise DraError(problem)
            return Plugin(info.name, info.endpoint or str(path), tuple(info.supported_versions))
    return None


@contextlib.contextmanager
def _channel(path: str) -> Iterator[grpc.Channel]:
    """A channel of its own, which does not wait out the backoff of one to a crashed driver."""
    options = [("grpc.use_local_subchannel_pool", 1)]
    with _short_path(path) as short, grpc.insecure_channel(f"unix:{short}", options) as channel:
        yield channel


@contextlib.contextmanager
def _short_path(path: str) -> Iterator[str]:
    """A socket's path that fits below /var/lib/kubelet can be too long below the sandbox."""
    if len(os.fsencode(path)) <= SOCKET_PATH_MAX or not Path(path).exists():
        yield path
        return
    descriptor = os.open(path, os.O_PATH)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
