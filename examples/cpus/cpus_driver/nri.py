"""A client of NRI, the interface by which containerd and CRI-O let a plugin change containers.

It needs only nri.proto, so you can take both along. The plugin connects and registers; from then on
the runtime calls it. Calls in either direction are ttrpc, on two channels of one Unix socket.
"""

import logging
import socket
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Protocol

from google.protobuf.message import Message

from . import nri_pb2 as pb

log = logging.getLogger(__name__)

#: Before each piece of a channel's bytes: channel and length.
FRAME_HEADER = struct.Struct(">II")
#: Before each message in a channel: length, stream, type and flags.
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


class Plugin(Protocol):
    """Gets one call at a time. The runtime hangs up if one takes more than two seconds."""

    def synchronize(self, containers: Sequence[pb.Container]) -> Sequence[pb.ContainerUpdate]:
        """Gets all containers of the node, first on each connection."""

    def create_container(self, container: pb.Container) -> pb.CreateContainerResponse: ...

    def post_start_container(self, container: pb.Container) -> None: ...

    def stop_container(self, container: pb.Container) -> Sequence[pb.ContainerUpdate]: ...


class Client:
    """Run `serve` and `serve_resyncs`, each in a thread. They return once `stopping` is set."""

    def __init__(self, path: Path, name: str, stopping: threading.Event) -> None:
        self._path = path
        self._name = name
        self._stopping = stopping
        self._resync_wanted = threading.Event()
        self._plugin_lock = threading.Lock()

    def serve(self, plugin: Plugin, set_connected: Callable[[bool], None]) -> None:
        """Stay connected: the runtime can restart, and it drops a plugin that was slow."""
        while not self._stopping.is_set():
            try:
                for synchronized in self._connect(self._name, _Service(plugin, _EVENTS)):
                    set_connected(synchronized)
            except OSError as error:
                log.warning("no connection to NRI at %s: %s", self._path, error)
            finally:
                set_connected(False)
            self._stopping.wait(1)

    def resync(self) -> None:
        """Have `synchronize` called soon, to update containers outside of an answer.

        NRI's own call for that, UpdateContainers, can deadlock older runtimes, and can arrive after
        a newer answer. A second, short connection has neither problem.
        """
        self._resync_wanted.set()

    def serve_resyncs(self, plugin: Plugin) -> None:
        while not self._stopping.is_set():
            if not self._resync_wanted.wait(_POLL_SECONDS):
                continue
            self._resync_wanted.clear()
            # No event at all would mean every event, so name one that is ignored.
            service = _Service(plugin, [pb.REMOVE_POD_SANDBOX])
            try:
                for synchronized in self._connect(f"{self._name}-resync", service):
                    if synchronized:
                        time.sleep(1)  # after a hang-up, the runtime may drop the unread answer
                        break
            except OSError as error:
                log.warning("failed to synchronize with NRI at %s: %s", self._path, error)
                self._stopping.wait(1)
                self.resync()

    def _connect(self, name: str, service: "_Service") -> Iterator[bool]:
        """Register and answer calls. After each, yield whether the plugin is synchronized."""
        plugin = pb.RegisterPluginRequest(plugin_name=name, plugin_idx=_INDEX)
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
                    with self._plugin_lock:
                        answer = service.answer(pb.Request.FromString(body))
                    response = pb.Response(status=pb.Status(), payload=answer.SerializeToString())
                    _send(link, PLUGIN_CHANNEL, stream, RESPONSE, response)
                    yield service.synchronized
                elif (status := pb.Response.FromString(body).status).code:
                    raise ConnectionError(f"the runtime refuses the plugin: {status.message}")


class _Service:
    """Answers the calls of one connection.

    An exception of the plugin ends the connection. As an answer, it would keep every container of
    the node from starting, even that of a corrected driver.
    """

    def __init__(self, plugin: Plugin, events: Sequence[int]) -> None:
        self._plugin = plugin
        self._events = events
        self._containers: list[pb.Container] = []
        self.synchronized = False

    def answer(self, request: pb.Request) -> Message:
        match request.method:
            case "Configure":
                return pb.ConfigureResponse(events=sum(1 << (event - 1) for event in self._events))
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
        self.synchronized = True
        return pb.SynchronizeResponse(update=self._plugin.synchronize(self._containers))


def _send(link: socket.socket, channel: int, stream: int, kind: int, message: Message) -> None:
    body = message.SerializeToString()
    data = MESSAGE_HEADER.pack(len(body), stream, kind, 0) + body
    # The runtime reads a frame into the buffer of ttrpc, and fails if it does not fit.
    for start in range(0, len(data), _FRAME_BYTES):
        frame = data[start : start + _FRAME_BYTES]
        link.sendall(FRAME_HEADER.pack(channel, len(frame)) + frame)


def _messages(link: socket.socket, stopping: threading.Event) -> Iterator[tuple[int, int, bytes]]:
    """Yield channel, stream and body. A message can span frames, and a frame can have several."""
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
