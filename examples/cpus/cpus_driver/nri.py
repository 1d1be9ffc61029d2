"""A client of NRI, the interface by which containerd and CRI-O let a plugin change containers.

It needs only nri.proto, so you can copy the two files. The plugin connects and registers, and then
the runtime calls it. Calls in either direction are ttrpc, on two channels of one Unix socket.
"""

import logging
import socket
import struct
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Protocol

from google.protobuf.message import Message

from . import nri_pb2 as pb

log = logging.getLogger(__name__)

#: The header of a frame, which carries a piece of one channel's bytes: channel and length.
FRAME_HEADER = struct.Struct(">II")
#: The header of a ttrpc message within a channel: length, stream, type and flags.
MESSAGE_HEADER = struct.Struct(">IIBB")
PLUGIN_CHANNEL = 1
RUNTIME_CHANNEL = 2
REQUEST = 1
RESPONSE = 2

#: The runtime calls its plugins in the order of these two digits.
_INDEX = "50"
_EVENTS = (pb.CREATE_CONTAINER, pb.POST_START_CONTAINER, pb.STOP_CONTAINER)
_POLL_SECONDS = 0.5
_FRAME_BYTES = 4096
_FAILED_PRECONDITION = 9


class Rejected(Exception):
    """Fails the creation of one container. The kubelet shows the message, and tries again."""


class Plugin(Protocol):
    """The callbacks through which a plugin sees and changes containers.

    They are called one at a time. The runtime disconnects if one takes more than two seconds.
    """

    def synchronize(self, containers: Sequence[pb.Container]) -> Sequence[pb.ContainerUpdate]:
        """Returns updates for the node's containers. This is the first call on each connection."""

    def create_container(self, container: pb.Container) -> pb.CreateContainerResponse: ...

    def post_start_container(self, container: pb.Container) -> None: ...

    def stop_container(self, container: pb.Container) -> Sequence[pb.ContainerUpdate]: ...


class Client:
    """Connects a plugin to the container runtime. Run `serve` in a thread."""

    def __init__(self, path: Path, name: str, plugin: Plugin, stopping: threading.Event) -> None:
        self._path = path
        self._name = name
        self._plugin = plugin
        self._stopping = stopping

    def serve(self, set_connected: Callable[[bool], None]) -> None:
        """Answer the runtime's calls until `stopping` is set.

        It reconnects, because the runtime can restart, and drops a plugin that was slow.
        """
        while not self._stopping.is_set():
            try:
                self._connect(set_connected)
            except OSError as error:
                log.warning("no connection to NRI at %s: %s", self._path, error)
            finally:
                set_connected(False)
            self._stopping.wait(1)

    def _connect(self, set_connected: Callable[[bool], None]) -> None:
        """Register the plugin, and answer calls until the connection ends.

        Avoid registering often: containerd then starts no container until all stopping ones end.
        """
        self._containers: list[pb.Container] = []
        self._synchronized = False
        plugin = pb.RegisterPluginRequest(plugin_name=self._name, plugin_idx=_INDEX)
        registration = pb.Request(
            service="nri.pkg.api.v1alpha1.Runtime",
            method="RegisterPlugin",
            payload=plugin.SerializeToString(),
        )
        with socket.socket(socket.AF_UNIX) as link:
            link.settimeout(_POLL_SECONDS)
            link.connect(str(self._path))
            _send(link, RUNTIME_CHANNEL, 1, REQUEST, registration)
            for channel, stream, body in _messages(link, self._stopping):
                if channel == PLUGIN_CHANNEL:
                    response = self._respond(pb.Request.FromString(body))
                    _send(link, PLUGIN_CHANNEL, stream, RESPONSE, response)
                    set_connected(self._synchronized)
                    continue
                status = pb.Response.FromString(body).status  # the response to the registration
                if status.code:
                    raise ConnectionError(f"the runtime refuses the plugin: {status.message}")

    def _respond(self, request: pb.Request) -> pb.Response:
        """Returns the response to a call, with an error status if the plugin raises Rejected.

        Other errors end the connection. As responses, they would fail every new container.
        """
        try:
            answer = self._answer(request)
        except Rejected as error:
            return pb.Response(status=pb.Status(code=_FAILED_PRECONDITION, message=str(error)))
        return pb.Response(status=pb.Status(), payload=answer.SerializeToString())

    def _answer(self, request: pb.Request) -> Message:
        """Passes a call to the plugin's method, and returns the result."""
        match request.method:
            case "Configure":
                event_mask = sum(1 << (event - 1) for event in _EVENTS)
                return pb.ConfigureResponse(events=event_mask)
            case "Synchronize":
                return self._synchronize(pb.SynchronizeRequest.FromString(request.payload))
            case "CreateContainer":
                container = pb.CreateContainerRequest.FromString(request.payload).container
                return self._plugin.create_container(container)
            case "StopContainer":
                container = pb.StopContainerRequest.FromString(request.payload).container
                return pb.StopContainerResponse(update=self._plugin.stop_container(container))
            case "PostStartContainer":
                container = pb.PostStartContainerRequest.FromString(request.payload).container
                self._plugin.post_start_container(container)
            case "StateChange":  # older runtimes have one method for all events without a result
                change = pb.StateChangeEvent.FromString(request.payload)
                if change.event == pb.POST_START_CONTAINER:
                    self._plugin.post_start_container(change.container)
        return pb.Empty()

    def _synchronize(self, request: pb.SynchronizeRequest) -> pb.SynchronizeResponse:
        self._containers += request.containers
        if request.more:  # a long list comes in parts
            return pb.SynchronizeResponse(more=True)
        self._synchronized = True
        return pb.SynchronizeResponse(update=self._plugin.synchronize(self._containers))


def _send(link: socket.socket, channel: int, stream: int, kind: int, message: Message) -> None:
    body = message.SerializeToString()
    data = MESSAGE_HEADER.pack(len(body), stream, kind, 0) + body
    # The runtime reads a frame into the buffer of ttrpc, and fails if it does not fit.
    for start in range(0, len(data), _FRAME_BYTES):
        frame = data[start : start + _FRAME_BYTES]
        link.sendall(FRAME_HEADER.pack(channel, len(frame)) + frame)


def _messages(link: socket.socket, stopping: threading.Event) -> Iterator[tuple[int, int, bytes]]:
    """Yields each message's channel, stream and body. Messages can span or share frames."""
    buffers: dict[int, bytearray] = defaultdict(bytearray)
    for channel, frame in _frames(link, stopping):
        buffer = buffers[channel]
        buffer += frame
        while len(buffer) >= MESSAGE_HEADER.size:
            length, stream, _, _ = MESSAGE_HEADER.unpack_from(buffer)
            end = MESSAGE_HEADER.size + length
            if len(buffer) < end:
                break
            yield channel, stream, bytes(buffer[MESSAGE_HEADER.size : end])
            del buffer[:end]


def _frames(link: socket.socket, stopping: threading.Event) -> Iterator[tuple[int, bytes]]:
    """Yields the channel and the bytes of each frame, until `stopping` is set."""
    buffer = bytearray()
    while not stopping.is_set():
        try:
            received = link.recv(2**16)
        except TimeoutError:
            continue
        if not received:
            raise ConnectionError("the runtime has hung up")
        buffer += received
        while len(buffer) >= FRAME_HEADER.size:
            channel, length = FRAME_HEADER.unpack_from(buffer)
            end = FRAME_HEADER.size + length
            if len(buffer) < end:
                break
            yield channel, bytes(buffer[FRAME_HEADER.size : end])
            del buffer[:end]
