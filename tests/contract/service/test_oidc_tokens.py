"""dra and kubectl renew the token of ``auth-provider: oidc`` alike, so that they can take turns."""

import base64
import json
import ssl
import subprocess
import time
from urllib.parse import parse_qsl

import pytest
import yaml

from dra_service.kube.client import ApiClient
from dra_testing.api.http_stub import JsonHandler, serve
from dra_testing.programs.command_line import dra
from testcluster import build, versions
from testcluster.pki import Authority
from testcluster.progress import Progress


def jwt(seconds, name):
    payload = json.dumps({"exp": int(time.time()) + seconds, "sub": name}).encode()
    return f"e30.{base64.urlsafe_b64encode(payload).decode().rstrip('=')}.c2ln"


class Handler(JsonHandler):
    """An API server, and an issuer that takes each refresh token once."""

    def do_GET(self):  # noqa: N802
        if self.path.endswith("/openid-configuration"):
            return self.answer(200, {"token_endpoint": self.server.endpoint})
        self.server.tokens.add(self.headers["Authorization"].removeprefix("Bearer "))
        return self.answer(403, {"kind": "Status", "apiVersion": "v1", "code": 403})

    def do_POST(self):  # noqa: N802
        form, issuer = dict(parse_qsl(self.read_body().decode())), self.server
        issuer.asked += 1
        login = base64.b64decode(self.headers.get("Authorization", "")[6:]).decode()
        client = login or f"{form.get('client_id')} in the form"
        if (client, form["refresh_token"]) != (issuer.client, f"refresh-{len(issuer.issued)}"):
            return self.answer(400, {"error": "invalid_grant"})
        issuer.issued.append(jwt(3600, len(issuer.issued)))
        tokens = {"id_token": issuer.issued[-1], "refresh_token": f"refresh-{len(issuer.issued)}"}
        return self.answer(200, {"access_token": "a", **tokens})


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    made = Authority(tmp_path_factory.mktemp("oidc") / "pki")
    made.create()
    return made.certificate, made.issue("server", user="s", addresses=["127.0.0.1"])


@pytest.fixture
def issuer(authority):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority[1])
    with serve(Handler, tls) as server:
        server.endpoint, server.client = f"{server.url}/token", "c:s%26"
        server.tokens, server.issued, server.asked = set(), [], 0
        yield server


@pytest.fixture
def kubeconfig(issuer, authority, tmp_path):
    def write(changes=None):
        config = {"client-id": "c", "client-secret": "s&", "idp-issuer-url": f"{issuer.url}/"}
        config |= {"id-token": jwt(-5, "old"), "refresh-token": "refresh-0"}
        config |= {"idp-certificate-authority": str(authority[0]), **(changes or {})}
        provider = {"name": "oidc", "config": {k: v for k, v in config.items() if v}}
        cluster = {"server": issuer.url, "certificate-authority": str(authority[0])}
        (file := tmp_path / "config").write_text(
            f"""
            current-context: "on"
            clusters: [{{name: c, cluster: {json.dumps(cluster)}}}]
            contexts: [{{name: "on", context: {{cluster: c, user: ü}}}}]
            users: [{{name: ü, user: {{auth-provider: {json.dumps(provider)}}}}}]
            """
        )
        file.chmod(0o640)
        return file

    return write


@pytest.fixture(params=["dra", pytest.param("kubectl", marks=pytest.mark.go)])
def run(request, tmp_path):
    if request.param == "dra":
        return lambda file: dra("devices", f"--kubeconfig={file}")
    kubectl = build.ensure(versions.find(versions.DEFAULT).module, Progress()) / "kubectl"
    command = [kubectl, "get", "--raw=/x", f"--cache-dir={tmp_path}/cache", "--kubeconfig"]
    return lambda file: subprocess.run([*command, file], capture_output=True, check=False)


def stored(file):
    config = yaml.safe_load(file.read_text())["users"][0]["user"]["auth-provider"]["config"]
    return config["id-token"], config["refresh-token"]


@pytest.mark.parametrize(
    ("changes", "client"),
    [
        ({}, "c:s%26"),
        ({"id-token": None}, "c:s%26"),
        ({"client-secret": None}, "c:"),
        ({"client-secret": None}, "c in the form"),
    ],
)
def test_an_expired_token_is_renewed_once_and_stored(issuer, kubeconfig, run, changes, client):
    file, issuer.client = kubeconfig(changes), client
    run(file)
    run(file)
    (token,) = issuer.issued
    assert issuer.tokens == {token}
    assert stored(file) == (token, "refresh-1")
    assert file.stat().st_mode & 0o777 == 0o640
    assert [path.name for path in file.parent.glob("*config*")] == ["config"]


def test_an_issuer_that_cannot_be_verified_gets_no_token(issuer, kubeconfig, run):
    run(kubeconfig({"idp-certificate-authority": None}))
    assert (issuer.asked, issuer.tokens) == (0, set())


@pytest.mark.parametrize("obstacle", ["config.lock", "has no TLS", "no refresh-token"])
def test_where_renewing_is_not_safe_it_is_left_to_kubectl(issuer, kubeconfig, obstacle):
    file = kubeconfig({"refresh-token": None} if obstacle == "no refresh-token" else {})
    if obstacle == "config.lock":
        file.with_name(obstacle).touch()
    elif obstacle == "has no TLS":
        issuer.endpoint = "http://issuer.invalid/token"
    before = file.read_text(), set(file.parent.iterdir())
    said = dra("devices", f"--kubeconfig={file}").err
    assert obstacle in said
    assert "run kubectl once" in said
    assert (issuer.asked, file.read_text(), set(file.parent.iterdir())) == (0, *before)


def test_a_token_that_another_program_has_renewed_is_taken_from_the_file(issuer, kubeconfig):
    file = kubeconfig()
    (link := file.with_name("link")).symlink_to(file)
    client = ApiClient.connect(file)
    dra("devices", f"--kubeconfig={link}")
    assert client.credentials.headers() == [("Authorization", f"Bearer {issuer.issued[0]}")]
    assert (issuer.asked, link.is_symlink()) == (1, True)
