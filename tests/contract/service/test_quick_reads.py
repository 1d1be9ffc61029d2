"""``ApiClient.get`` gives what ``request`` gives, whatever a server or proxy answers."""

import contextlib
import gzip
import socketserver
import threading
import time

import pytest

from dra_core.errors import ApiError, ApiUnavailable
from dra_service.kube.client import ApiClient
from testcluster import kubeconfig

OK = b"HTTP/1.1 200 OK\r\n"
#: What the server sends, and whether it then closes the connection.
ANSWERS = {
    "length": (OK + b'content-LENGTH: 7\r\n\r\n{"a":1}', False),
    "chunks": (OK + b'Transfer-Encoding: chunked\r\n\r\n3\r\n{"a\r\n4\r\n":1}\r\n0\r\n\r\n', False),
    "trailer": (OK + b"Transfer-Encoding: chunked\r\n\r\n2;x=y\r\n{}\r\n0\r\nA: b\r\n\r\n", False),
    "list": (OK + b'Content-Length: 12\r\n\r\n{"items":[]}', False),
    "closes": (OK + b"Content-Length: 2\r\n\r\n{}", True),
    "until-the-end": (b'HTTP/1.0 200 OK\r\n\r\n{"a":1}', True),
    "cut-off": (OK + b'Content-Length: 70\r\n\r\n{"a":1}', True),
    "nothing": (b"", True),
    "html": (OK + b"Content-Length: 3\r\n\r\n<p>", False),
    "missing": (b'HTTP/1.1 404 Not Found\r\nContent-Length: 16\r\n\r\n{"message":"no"}', False),
    "busy": (b"HTTP/1.1 429 Slow\r\nRetry-After: 7\r\nContent-Length: 0\r\n\r\n", False),
    "expired": (b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", False),
}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        self.server.connections += 1
        with contextlib.suppress(OSError):
            while line := self.rfile.readline():
                headers = list(iter(lambda: self.rfile.readline().strip(), b""))
                name = line.split()[1].decode().strip("/").partition("?")[0]
                if name == "list" and b"Accept-Encoding: gzip" in headers:
                    body = gzip.compress(b'{"items": ["compressed"]}')
                    head = b"Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n"
                    self.wfile.write(OK + head + b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body))
                    continue
                for byte in OK * 100 if name == "drips" else ():
                    self.wfile.write(bytes([byte]).strip() or b"-")
                    time.sleep(0.05)
                self.wfile.write(ANSWERS[name][0])
                if ANSWERS[name][1]:
                    return


@pytest.fixture
def served(tmp_path):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.connections, server.daemon_threads = 0, True
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_address[1]}"
        yield server, ApiClient.connect(kubeconfig.write(tmp_path / "config", url))
        server.shutdown()


@pytest.mark.parametrize("name", [name for name in ANSWERS if name != "list"])
def test_the_result_is_that_of_the_usual_client(served, name):
    def outcome(read, *arguments):
        try:
            return read(*arguments)
        except ApiError as error:
            return type(error), str(error), getattr(error, "retry_after", None)

    _, api = served
    expected = outcome(api.request, "GET", f"/{name}")
    assert [outcome(api.get, f"/{name}") for _ in range(3)] == [expected] * 3
    assert api.get("/length") == {"a": 1}


@pytest.mark.parametrize(("compresses", "items"), [(True, ["compressed"]), (False, [])])
def test_a_list_is_compressed_unless_the_kubeconfig_forbids_it(served, compresses, items):
    _, api = served
    api.credentials.compresses &= compresses
    assert list(api.pages("/list")) == [{"items": items}]


def test_the_connection_is_kept(served):
    server, api = served
    for name in ("length", "chunks", "length"):
        api.get(f"/{name}")
    assert server.connections == 1


def test_a_server_that_drips_does_not_outlast_the_timeout(served):
    _, api = served
    api.timeout = 0.3
    with pytest.raises(ApiUnavailable, match="timed out"):
        api.get("/drips")
