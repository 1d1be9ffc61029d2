"""What the API client returns, repeats and gives up, whatever a server or proxy answers."""

import contextlib
import gzip
import socketserver
import time

import kubernetes.client
import pytest

from dra_core.errors import ApiError, ApiUnavailable, InvalidValue
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.api.http_stub import serve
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
    "moved": (b"HTTP/1.1 307 Moved\r\nLocation: /length\r\nContent-Length: 0\r\n\r\n", False),
    "expired": (b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", False),
}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        self.server.connections += 1
        with contextlib.suppress(OSError):
            while line := self.rfile.readline():
                headers = list(iter(lambda: self.rfile.readline().strip(), b""))
                name = line.split()[1].decode().strip("/").partition("?")[0]
                self.server.requests.append(name)
                if self.server.drops:
                    self.server.drops -= 1
                    return
                if name == "body-drips":
                    self.wfile.write(OK + b"Content-Length: 9000\r\n\r\n")
                if name == "list" and b"Accept-Encoding: gzip" in headers:
                    body = gzip.compress(b'{"items": ["compressed"]}')
                    head = b"Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n"
                    self.wfile.write(OK + head + b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body))
                    continue
                for byte in OK * 100 if name.endswith("drips") else ():
                    self.wfile.write(bytes([byte]).strip() or b"-")
                    time.sleep(0.05)
                self.wfile.write(ANSWERS[name][0])
                if ANSWERS[name][1]:
                    return


@pytest.fixture
def served(tmp_path):
    with serve(Handler) as server:
        server.connections = 0
        server.requests = []
        server.drops = 0
        yield server, ApiClient.connect(kubeconfig.write(tmp_path / "config", server.url))


@pytest.mark.parametrize("name", [name for name in ANSWERS if name != "list"])
def test_a_deadline_does_not_change_the_result(served, name):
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


@pytest.mark.parametrize("path", ["/drips", "/body-drips"])
def test_a_server_that_drips_does_not_outlast_the_timeout(served, path):
    _, api = served
    api.timeout = 0.3
    with pytest.raises(ApiUnavailable, match="timed out"):
        api.get(path)
    api.timeout = 20
    assert api.request("GET", "/length") == {"a": 1}


def test_a_read_is_repeated_once_after_a_closed_connection(served):
    server, api = served
    api.get("/length")
    server.drops = 1
    assert api.get("/chunks") == {"a": 1}
    with pytest.raises(ApiUnavailable):
        api.get("/nothing")
    with pytest.raises(ApiUnavailable):
        api.get("/busy")
    assert server.requests == ["length", "chunks", "chunks", "nothing", "nothing", "busy"]


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE"])
@pytest.mark.parametrize("name", ["nothing", "busy", "moved"])
def test_a_write_is_sent_once(served, method, name):
    server, api = served
    api.get("/length")
    with pytest.raises(ApiError):
        api.request(method, f"/{name}")
    assert server.requests == ["length", name]


def test_the_defaults_of_the_package_change_neither_cluster_nor_proxy(
    served, tmp_path, monkeypatch
):
    server, api = served
    other = kubernetes.client.Configuration(host=f"{api.url}/other", proxy=api.url, no_proxy="")
    monkeypatch.setattr(kubernetes.client.Configuration, "_default", other)
    monkeypatch.setattr(kubernetes.client.ApiClient, "_default", kubernetes.client.ApiClient())
    # kubectl uses no proxy for loopback, and the package would. A proxy gets the whole URL.
    monkeypatch.setenv("http_proxy", api.url)
    monkeypatch.setenv("all_proxy", api.url)
    monkeypatch.setenv("no_proxy", "")
    assert ApiClient.connect(tmp_path / "config").get("/length") == {"a": 1}
    assert server.requests == ["length"]
    assert kubernetes.client.Configuration.get_default() is other


def test_an_invalid_proxy_is_refused_without_its_password():
    cluster = {"server": "https://127.0.0.1", "proxy-url": "http://me:secret@127.0.0.1:99999"}
    with pytest.raises(InvalidValue, match="proxy has an invalid host or port") as caught:
        Credentials(Target(cluster))
    assert "secret" not in str(caught.value)
