"""The runtime's side of NRI. The sandbox runs no containers, so the tests report them here."""

import contextlib
import queue
import socket
import threading
import time
from pathlib import Path

from google.protobuf.message import Message

from cpus_driver import nri
from cpus_driver import nri_pb2 as pb

TIMEOUT = 60


class Connection:
    def __init__(self, link: socket.socket) -> None:
        link.settimeout(TIMEOUT)
        self._link = link
        self._reader = link.makefile("rb")

    def call(self, method: str, message: Message) -> bytes:
        body = pb.Request(method=method, payload=message.SerializeToString()).SerializeToString()
        for frame in (nri.MESSAGE_HEADER.pack(len(body), 1, nri.REQUEST, 0), body):
            self._link.sendall(nri.FRAME_HEADER.pack(nri.PLUGIN_CHANNEL, len(frame)) + frame)
        response = pb.Response.FromString(self.receive())
        if response.status.code:
            raise RuntimeError(response.status.message)
        return response.payload

    def receive(self) -> bytes:
        data = self._frame()
        length, _, _, _ = nri.MESSAGE_HEADER.unpack_from(data)
        while len(data) < nri.MESSAGE_HEADER.size + length:
            data += self._frame()
        return data[nri.MESSAGE_HEADER.size :]

    def _frame(self) -> bytes:
        header = self._reader.read(nri.FRAME_HEADER.size)
        if not header:
            raise ConnectionError("the plugin has hung up")
        _, length = nri.FRAME_HEADER.unpack(header)
        assert length <= 4096, "containerd would hang up"
        return self._reader.read(length)

    def close(self) -> None:
        self._reader.close()
        self._link.close()


class Runtime:
    def __init__(self, path: Path) -> None:
        self.containers: dict[str, pb.Container] = {}
        #: The CPUs of each container.
        self.cpus: dict[str, str] = {}
        self.registration_seconds = 0
        #: As in containerd, these containers lose their updates.
        self._starting: set[str] = set()
        self.connections: list[Connection] = []
        self._synchronized: queue.Queue[Connection] = queue.Queue()
        self._listener = socket.create_server(str(path), family=socket.AF_UNIX)
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    def wait_for_plugin(self) -> None:
        self.plugin = self._synchronized.get(timeout=TIMEOUT)

    def create(self, container: pb.Container) -> pb.ContainerAdjustment:
        answer = self.plugin.call("CreateContainer", pb.CreateContainerRequest(container=container))
        response = pb.CreateContainerResponse.FromString(answer)
        self._apply(*response.update)
        self.containers[container.id] = container
        self.cpus[container.id] = response.adjust.linux.resources.cpu.cpus
        self._starting.add(container.id)
        return response.adjust

    def start(self, container: pb.Container, method: str = "PostStartContainer") -> None:
        self._starting.remove(container.id)
        requests = {
            "PostStartContainer": pb.PostStartContainerRequest(container=container),
            "StateChange": pb.StateChangeEvent(event=pb.POST_START_CONTAINER, container=container),
        }
        self.plugin.call(method, requests[method])

    def run(self, container: pb.Container) -> None:
        self.create(container)
        self.start(container)

    def stop(self, name: str) -> None:
        request = pb.StopContainerRequest(container=self.containers.pop(name))
        del self.cpus[name]
        answer = self.plugin.call("StopContainer", request)
        self._apply(*pb.StopContainerResponse.FromString(answer).update)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()
        for connection in self.connections:
            connection.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # after `close`
            while True:
                connection = Connection(self._listener.accept()[0])
                self.connections.append(connection)
                with contextlib.suppress(ConnectionError):  # a test has killed the driver
                    self._synchronize(connection)

    def _synchronize(self, connection: Connection) -> None:
        assert pb.Request.FromString(connection.receive()).method == "RegisterPlugin"
        time.sleep(self.registration_seconds)
        connection.call("Configure", pb.Empty())
        for container in self.containers.values():
            connection.call("Synchronize", pb.SynchronizeRequest(containers=[container], more=True))
        answer = connection.call("Synchronize", pb.SynchronizeRequest())
        self._apply(*pb.SynchronizeResponse.FromString(answer).update)
        self._synchronized.put(connection)

    def _apply(self, *updates: pb.ContainerUpdate) -> None:
        for update in updates:
            if update.container_id not in self._starting:
                self.cpus[update.container_id] = update.linux.resources.cpu.cpus
