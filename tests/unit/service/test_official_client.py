"""The default configuration of the package ``kubernetes``, which a user's handlers rely on."""

import threading
from http.server import ThreadingHTTPServer

import pytest
from kubernetes import client

from dra_service.kube import official_client
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.fault_proxy import JsonHandler


class Echo(JsonHandler):
    def do_GET(self):  # noqa: N802 - the server's name for it
        self.answer(200, {"data": {"authorization": self.headers["Authorization"]}})


@pytest.fixture
def credentials(tmp_path, monkeypatch):
    monkeypatch.setattr(client.Configuration, "_default", None)
    (tmp_path / "token").write_text("first")
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        cluster = {"server": f"http://127.0.0.1:{server.server_port}"}
        yield Credentials(Target(cluster, {"tokenFile": str(tmp_path / "token")}))
        server.shutdown()


def test_a_client_that_is_kept_sends_the_renewed_token(credentials, tmp_path):
    with official_client.default_to(credentials), client.ApiClient() as connection:
        api = client.CoreV1Api(connection)
        assert api.read_namespaced_config_map("a", "b").data == {"authorization": "Bearer first"}
        (tmp_path / "token").write_text("second")
        assert api.read_namespaced_config_map("a", "b").data == {"authorization": "Bearer second"}
    assert client.Configuration.get_default_copy().host != credentials.url


@pytest.mark.parametrize("when", ["before", "meanwhile"])
def test_a_default_of_the_user_stays(credentials, when):
    theirs = client.Configuration(host="https://theirs.example.com")
    if when == "before":
        client.Configuration.set_default(theirs)
    with official_client.default_to(credentials):
        if when == "meanwhile":
            client.Configuration.set_default(theirs)
        assert client.Configuration.get_default().host == theirs.host
        assert not client.Configuration.get_default().auth_settings()
    assert client.Configuration.get_default().host == theirs.host
