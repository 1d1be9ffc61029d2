"""The default configuration of the package ``kubernetes``, which a user's handlers rely on."""

import re
import ssl
import subprocess

import pytest
from kubernetes import client
from urllib3.exceptions import MaxRetryError

from dra_service.kube import official_client
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.api.http_stub import JsonHandler, serve
from testcluster.repository import REPOSITORY


class Echo(JsonHandler):
    def do_GET(self):  # noqa: N802 - the server's name for it
        self.answer(200, {"data": {"authorization": self.headers["Authorization"]}})


@pytest.fixture
def credentials(tmp_path, monkeypatch):
    monkeypatch.setattr(client.Configuration, "_default", None)
    (tmp_path / "token").write_text("first")
    with serve(Echo) as server:
        cluster = {"server": server.url}
        yield Credentials(Target(cluster, {"tokenFile": str(tmp_path / "token")}))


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


#: An intermediate CA without keyUsage, which each version of Python rejects for its own reason.
OLD_CA = """
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
issue() {
  echo "$3" >extensions
  openssl req -new $key -keyout $1.key -subj /CN=$1 |
    openssl x509 -req -CA $2.crt -CAkey $2.key -set_serial 1 -extfile extensions -out $1.crt
}
openssl req -x509 $key -keyout root.key -subj /CN=root -out root.crt
issue ca root basicConstraints=critical,CA:TRUE
issue other root basicConstraints=critical,CA:TRUE
issue server ca subjectAltName=IP:127.0.0.1
"""


@pytest.fixture
def server_with_old_ca(tmp_path, monkeypatch):
    monkeypatch.setattr(client.Configuration, "_default", None)
    subprocess.run(["sh", "-ec", OLD_CA], cwd=tmp_path, capture_output=True, check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.crt", tmp_path / "server.key")
    with serve(Echo, context) as server:
        yield server.url


@pytest.mark.slow
def test_the_manuals_client_accepts_an_old_ca_and_no_other(server_with_old_ca, tmp_path):
    page = (REPOSITORY / "docs/build/kopf-advanced.md").read_text()
    documented = {}
    exec(re.search(r"(?s)```python\n(import ssl\n.*?)```", page)[1], documented)  # noqa: S102

    def read(new_client, authority):
        cluster = {"server": server_with_old_ca, "certificate-authority": str(tmp_path / authority)}
        credentials = Credentials(Target(cluster, {"token": "a"}))
        with official_client.default_to(credentials), new_client() as connection:
            return client.CoreV1Api(connection).read_namespaced_config_map("a", "b").data

    assert read(documented["api_client"], "ca.crt") == {"authorization": "Bearer a"}
    for rejecting in ((client.ApiClient, "ca.crt"), (documented["api_client"], "other.crt")):
        with pytest.raises((MaxRetryError, client.ApiException), match="CERTIFICATE_VERIFY_FAILED"):
            read(*rejecting)
