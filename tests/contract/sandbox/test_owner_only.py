"""The servers of a sandbox refuse web pages and other users."""

import asyncio
import contextlib
import http.client
import os
import socket
import struct
import sys
import threading

import pytest

from dra_sandbox import owner_only
from dra_sandbox.fabric.model import Fabric
from dra_sandbox.fabric.server import Server, Service
from dra_sandbox.kubelet.server import log_server

NOBODY = 65534

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux names a socket's user")


@contextlib.contextmanager
def fabric(host):
    with Server((host, 0), Service(Fabric(1, 1, 0.0))) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield server.server_address[1]
        server.shutdown()
        thread.join()


@contextlib.contextmanager
def container_logs():
    with asyncio.Runner() as runner:
        server = log_server([{("ml", "pod", "a"): "text"}], None)
        port = runner.run(server.__aenter__())
        done = asyncio.Event()
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_until_complete, args=(done.wait(),))
        thread.start()
        yield port
        loop.call_soon_threadsafe(done.set)
        thread.join()
        runner.run(server.__aexit__(None, None, None))


@pytest.fixture(params=["API server", "container logs", "fabric"])
def server(request):
    """The port of a server, and a path that it serves."""
    if request.param == "API server":
        yield int(request.getfixturevalue("embedded_api").url.rpartition(":")[2]), "/api/v1/secrets"
    elif request.param == "fabric":
        with fabric("127.0.0.1") as port:
            yield port, "/v1/devices"
    else:
        with container_logs() as port:
            yield port, "/containerLogs/ml/pod/a"


@pytest.fixture
def socket_of_stranger(monkeypatch):
    """A socket belongs to the user who creates it. Without root, the server changes its user."""
    own = os.geteuid()
    if own:
        monkeypatch.setattr(os, "geteuid", lambda: own + 1)
        made = socket.socket()
    else:
        os.seteuid(NOBODY)
        try:
            made = socket.socket()
        finally:
            os.seteuid(0)
    with made:
        yield made


def status(server, headers=None, sender=None):
    port, path = server
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        if sender:
            sender.connect(("127.0.0.1", port))
            connection.sock = sender
        connection.request("GET", path, headers=headers or {})
        return connection.getresponse().status


HEADERS = {
    "a program": ({}, 200),
    "a typed address": ({"Sec-Fetch-Site": "none"}, 200),
    "a script of another site": ({"Origin": "https://page.example"}, 403),
    "a sandboxed frame": ({"origin": "null"}, 403),
    "a page on another local port": ({"Origin": "http://127.0.0.1:1"}, 403),
    "an image of another site": ({"Sec-Fetch-Site": "cross-site"}, 403),
    "DNS rebinding": ({"Host": "page.example"}, 403),
    "a name that begins like loopback": ({"Host": "localhost.page.example"}, 403),
}


def test_only_programs_on_this_machine_are_served(server):
    answers = {name: status(server, headers) for name, (headers, _) in HEADERS.items()}
    assert answers == {name: code for name, (_, code) in HEADERS.items()}


@on_linux
def test_another_user_is_refused(server, socket_of_stranger):
    assert status(server, sender=socket_of_stranger) == 403


@on_linux
@pytest.mark.parametrize("resets", [False, True], ids=["closed", "reset"])
def test_a_stranger_cannot_hide_by_hanging_up(socket_of_stranger, resets):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        socket_of_stranger.connect(listener.getsockname())
        accepted, client = listener.accept()
        with accepted:
            if resets:
                at_once = struct.pack("ii", 1, 0)
                socket_of_stranger.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
            socket_of_stranger.close()
            assert owner_only.refusal({"Host": "localhost"}, client, accepted.getsockname())


def test_where_the_user_cannot_be_told_the_request_is_served(
    server, socket_of_stranger, monkeypatch
):
    monkeypatch.setattr(owner_only, "_NETLINK_SOCK_DIAG", 31)  # a protocol that Linux lacks
    assert status(server, sender=socket_of_stranger) == 200
