"""dra, kopf's session and kubectl reach the same server as the same user, or all refuse."""

import asyncio
import base64
import contextlib
import io
import json
import os
import ssl
import string
import subprocess
import sys
import weakref
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest
import yaml

from dra_cli.commands.explain import explain
from dra_cli.inputs.connection import connect
from dra_cli.inputs.flag_syntax import for_click
from dra_core.errors import DraError
from dra_operator.cache.session import create_session
from dra_service.kube import credentials, kubeconfig
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_testing.api import proxies
from dra_testing.api.http_stub import JsonHandler, serve
from dra_testing.programs.command_line import dra
from testcluster import build, versions
from testcluster.pki import Authority
from testcluster.progress import Progress
from testcluster.repository import TEST_DATA

CASES = yaml.safe_load((TEST_DATA / "connections.yaml").read_text())
PLUGIN = """#!/bin/sh
echo run >> "$(dirname "$0")/runs"
case $1 in
  fail) exit 3 ;;
  text) echo hello; exit ;;
  nothing) status='{}' ;;
  token) status='{"token": "'${TOKEN:-printed}'"}' ;;
  count) status='{"token": "'$(wc -l < "$(dirname "$0")/runs")'"'$2'}' ;;
  cluster) status='{"token": '$(echo "$KUBERNETES_EXEC_INFO" | grep -o '"https:[^"]*"')'}' ;;
  certificate) status=$(cat "$(dirname "$0")/certificate.json") ;;
esac
version=$(echo "$KUBERNETES_EXEC_INFO" | grep -o '"client.authentication[^"]*"')
printf '{"apiVersion": %s, "kind": "ExecCredential", "status": %s}' "$version" "$status"
"""
PODS = {"name": "pods", "kind": "Pod", "namespaced": True, "verbs": ["get"], "singularName": "pod"}
DISCOVERY = {
    "api": {"kind": "APIVersions", "versions": ["v1"]},
    "apis": {"kind": "APIGroupList", "groups": []},
    "v1": {"kind": "APIResourceList", "groupVersion": "v1", "resources": [PODS]},
}


class Handler(JsonHandler):
    """Notes who asks for the pod. ``statuses`` are the answers before 403 becomes the answer."""

    def do_GET(self):  # noqa: N802
        servers, path = self.server.servers, self.path.partition("?")[0]
        if found := DISCOVERY.get(path.rpartition("/")[2]):
            return self.answer(200, found)
        server, _, namespace = path.removesuffix("/pods/x").partition("/api/v1/namespaces/")
        if namespace and "/" not in namespace and path.endswith("/pods/x"):
            servers.seen.append(" ".join([server[1:], *self._identity(), namespace]))
        status = servers.statuses.pop(0) if servers.statuses else 403
        body = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": status}
        return self.answer(status, body, **({"Retry-After": "0"} if status == 429 else {}))

    def _identity(self):
        if authorization := self.headers.get("Authorization"):
            yield authorization.replace("Bearer ", "token=").replace("Basic ", "basic=")
        if certificate := self.connection.getpeercert():
            yield f"cert={certificate['subject'][0][0][1]}"
        yield from sorted(
            f"{name.lower().removeprefix('impersonate-')}={value.encode('latin-1').decode()}"
            for name, value in self.headers.items()
            if name.lower().startswith("impersonate-")
        )
        if tunnel := self.server.servers.proxy.tunnels.pop(self.client_address[1], ""):
            yield f"proxy={tunnel}"
            self.server.servers.proxy.tunnels[self.client_address[1]] = tunnel


@contextlib.contextmanager
def serve_with_tls(servers, certificate, key):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    tls.load_verify_locations(servers.values["CA"])
    tls.verify_mode = ssl.CERT_OPTIONAL
    with serve(Handler, tls) as server:
        server.servers = servers
        yield server.server_port


def old_authority(folder):
    """As MicroK8s and old EKS clusters have: without keyUsage and without key identifiers."""
    none = "subjectKeyIdentifier=none\nauthorityKeyIdentifier=none\n"
    (folder / "ca.ext").write_text(f"basicConstraints=critical,CA:TRUE\n{none}")
    (folder / "server.ext").write_text(f"subjectAltName=IP:127.0.0.1\n{none}")
    for name, signer in (("ca", "-signkey ca.key"), ("server", "-CA ca.crt -CAkey ca.key")):
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        for command in (
            f"req -new {key} -subj /CN=old-{name} -out {name}.csr",
            f"x509 -req -in {name}.csr {signer} -set_serial 1 -extfile {name}.ext -out {name}.crt",
        ):
            subprocess.run(
                ["openssl", *command.split()], cwd=folder, check=True, capture_output=True
            )


def entries(values, *names):
    cluster = {"certificate-authority-data": values["CA64"]}
    return {
        "current-context": names[0],
        "clusters": [
            {"name": n, "cluster": {"server": f"{values['SERVER']}/{n}", **cluster}} for n in names
        ],
        "users": [{"name": n, "user": {"token": n}} for n in names],
        "contexts": [
            {"name": n, "context": {"cluster": n, "user": n, "namespace": f"ns-{n}"}} for n in names
        ],
    }


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    folder = tmp_path_factory.mktemp("connections")
    authority = Authority(folder / "pki")
    authority.create()
    server = authority.issue("server", user="s", addresses=["127.0.0.1"], hosts=["api.invalid"])
    client = authority.issue("client", user="client")
    old_authority(folder)
    files = {"CA": authority.certificate, "OLD_CA": folder / "ca.crt", "SERVER_CERT": server[0]}
    files |= {"CERT": client[0], "KEY": client[1]}
    values = {name: str(path) for name, path in files.items()}
    values |= {f"{n}64": base64.b64encode(p.read_bytes()).decode() for n, p in files.items()}
    made = SimpleNamespace(folder=folder, values=values, seen=[], statuses=[])
    with (
        proxies.proxy() as made.proxy,
        serve_with_tls(made, *server) as port,
        serve_with_tls(made, folder / "server.crt", folder / "server.key") as old_port,
    ):
        hosts = {"SERVER": "127.0.0.1", "WRONG_NAME": "localhost", "BEHIND_PROXY": "api.invalid"}
        values |= {name: f"https://{host}:{port}" for name, host in hosts.items()}
        values |= {"OLD_SERVER": f"https://127.0.0.1:{old_port}", "PROXY": made.proxy.address}
        values["JWT"] = "e30.eyJleHAiOjQxMDI0NDQ4MDB9.c2ln"  # expires in 2100
        values |= {name: str(folder / name) for name in ("A", "B", "EMPTY", "UNSET")}
        values |= {"FOLDER": str(folder), "PLUGIN": str(folder / "plugin")}
        values["KUBERC_FILE"] = str(folder / ".kube" / "kuberc")
        (folder / ".kube").mkdir()
        pem = {
            "clientCertificateData": client[0].read_text(),
            "clientKeyData": client[1].read_text(),
        }
        for name, content in {
            "B": json.dumps(entries(values, "second")),
            ".kube/config": json.dumps(entries(values, "home")),
            "EMPTY": "",
            "UNSET": 'current-context: ""',
            "token": "file\n",
            "plugin": PLUGIN,
            "certificate.json": json.dumps(pem),
        }.items():
            (folder / name).write_text(content)
        (folder / "plugin").chmod(0o700)
        yield made


@pytest.fixture
def arrange(servers, monkeypatch, tmp_path):
    """Writes the kubeconfig of a case and sets its environment. Returns the case with values."""

    def changed(entry, changes):
        return {key: value for key, value in (entry | changes).items() if value is not None}

    def apply(case):
        case = json.loads(string.Template(json.dumps(case)).substitute(servers.values))
        if "plugin" in case:
            plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": "./plugin"}
            plugin = changed(plugin | {"interactiveMode": "Never"}, case["plugin"])
            case["user"] = {"token": None, "exec": plugin}
        content = entries(servers.values, "a", "b")
        for kind in ("cluster", "user", "context"):
            first = content[f"{kind}s"][0]
            first[kind] = changed(first[kind], case.get(kind, {}))
        content = changed(content, case.get("file", {}))
        text = json.dumps(content, indent=case["indent"]) if "indent" in case else None
        (servers.folder / "A").write_text(text or case.get("text", "{}").format(yaml.dump(content)))
        preference = {"apiVersion": "kubectl.config.k8s.io/v1beta1", "kind": "Preference"}
        Path(servers.values["KUBERC_FILE"]).write_text(
            yaml.dump(preference | case.get("kuberc", {}))
        )
        (servers.folder / "runs").write_text("")
        for name in list(os.environ):
            if name.lower().endswith("_proxy") or name.startswith(("KUBE", "SSL_CERT")):
                monkeypatch.delenv(name)
        variables = {"HOME": str(servers.folder), "KUBECONFIG": servers.values["A"]}
        for name, value in changed(variables, case.get("env", {})).items():
            monkeypatch.setenv(name, value)
        monkeypatch.chdir(tmp_path)
        monkeypatch.setattr(sys, "stdin", io.StringIO())
        servers.seen.clear()
        servers.statuses.clear()
        servers.proxy.tunnels.clear()
        return case

    return apply


def expected(case):
    return {case["reaches"]} if "reaches" in case else set()


@pytest.mark.parametrize("name", CASES)
@pytest.mark.slow(keep=30)
def test_dra(servers, arrange, name):
    case = arrange(CASES[name])
    done = dra("explain", "pod/x", *case.get("flags", ()))
    assert done.status == 1
    said = done.err
    assert set(servers.seen) == expected(case), said
    assert case.get("says", "the role dra-explain") in said
    assert len(said.splitlines()) == 1


@pytest.mark.slow(keep=10)
@pytest.mark.parametrize("name", CASES)
def test_the_session_of_kopf(servers, arrange, name):
    async def ask(client, namespace):
        async with (
            create_session(client, weakref.WeakSet(), lambda r, send: send(r)) as session,
            session.get(f"{client.url}/api/v1/namespaces/{namespace}/pods/x") as answer,
        ):
            await answer.read()
        await asyncio.sleep(0.01)  # TLS closes in the next iterations of the loop

    case = arrange(CASES[name])
    arguments = for_click(explain, ["pod/x", *case.get("flags", ())])
    given = explain.make_context("explain", arguments).params
    with contextlib.suppress(DraError, aiohttp.ClientError):
        client, namespace = connect(given)
        asyncio.run(ask(client, given["namespace"] or namespace))
    assert set(servers.seen) == expected(case)


@pytest.fixture(scope="module")
def kubectl():
    return build.ensure(versions.find(versions.DEFAULT).module, Progress()) / "kubectl"


@pytest.mark.go
@pytest.mark.parametrize("name", CASES)
def test_kubectl(kubectl, servers, arrange, tmp_path, name):
    case = arrange(CASES[name])
    command = [kubectl, "get", "pod", "x", f"--cache-dir={tmp_path}", *case.get("flags", ())]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert set(servers.seen) == expected(case), done.stderr


def ask(client):
    with contextlib.suppress(DraError):
        client.request("GET", "/api/v1/namespaces/n/pods/x")


def test_a_rejected_token_of_a_plugin_is_renewed(servers, arrange):
    arrange({"plugin": {"args": ["count"]}})
    client = ApiClient.connect(None)
    servers.statuses[:] = [200, 200, 401, 200, 401, 401]
    for _ in range(4):
        ask(client)
    assert [text.split()[1] for text in servers.seen] == [f"token={n}" for n in (1, 1, 1, 2, 2, 3)]


@pytest.mark.parametrize(("seconds", "runs"), [(120, 1), (-1, 2)])
def test_a_token_of_a_plugin_is_used_until_it_expires(servers, arrange, seconds, runs):
    expiry = datetime.now(UTC) + timedelta(seconds=seconds)
    arrange({"plugin": {"args": ["count", f', "expirationTimestamp": "{expiry:%FT%TZ}"']}})
    client = ApiClient.connect(None)
    ask(client)
    ask(client)
    assert len(set(servers.seen)) == runs


def test_a_token_with_the_zero_time_of_go_never_expires(servers, arrange):
    arrange({"plugin": {"args": ["count", ', "expirationTimestamp": "0001-01-01T00:00:00Z"']}})
    servers.statuses[:] = [429] * 3
    dra("explain", "pod/x")
    assert servers.seen == ["a token=1 ns-a"] * 4


@pytest.mark.parametrize("way", ["request", "get", "kopf"])
def test_a_changed_file_of_the_authority_is_read_again(
    servers, arrange, monkeypatch, tmp_path, way
):
    async def trusts(session):
        servers.seen.clear()
        path = "/api/v1/namespaces/n/pods/x"
        with contextlib.suppress(DraError, aiohttp.ClientError):
            if way == "kopf":
                async with session.get(client.url + path, headers={"Connection": "close"}):
                    pass
            else:
                client.get(path) if way == "get" else client.request("GET", path)
        return bool(servers.seen)

    async def rotate():
        async with create_session(client, weakref.WeakSet(), lambda r, send: send(r)) as session:
            for content, trusted in (
                (other, False),
                (other + right, True),
                ("", True),
                (right[:100], True),
                (other, False),
            ):
                file.write_text(content)
                assert await trusts(session) is trusted, content
        await asyncio.sleep(0.01)

    other, right = (Path(servers.values[name]).read_text() for name in ("OLD_CA", "CA"))
    (file := tmp_path / "ca.crt").write_text(other)
    arrange({"cluster": {"certificate-authority-data": None, "certificate-authority": str(file)}})
    monkeypatch.setattr(credentials, "_REREAD", 0.0)
    client = ApiClient.connect(None)
    asyncio.run(rotate())


@pytest.mark.parametrize(("busy", "requests"), [(1, 2), (20, 11)])
def test_dra_waits_when_the_server_asks_it_to(servers, arrange, busy, requests):
    arrange({})
    servers.statuses[:] = [429] * busy
    dra("explain", "pod/x")
    assert len(servers.seen) == requests


@pytest.mark.parametrize(
    ("command", "status", "advice"),
    [
        ("devices", 401, "log in again"),
        ("devices", 404, "needs Kubernetes 1.34 or newer"),
        ("explain pod/x", 404, "needs Kubernetes 1.34 or newer"),
        ("devices --server=https://127.0.0.1:1", 200, "Connection refused; check that the cluster"),
        ("devices --token=", 200, "--token is empty"),
    ],
)
def test_a_failure_names_the_next_step(servers, arrange, *, command, status, advice):
    arrange({})
    servers.statuses[:] = [status] * 5
    done = dra(*command.split())
    assert done.status == 1
    assert advice in done.err


def test_a_pod_uses_its_service_account(servers, arrange, monkeypatch, tmp_path):
    port = servers.values["SERVER"].rpartition(":")[2]
    pod = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}
    arrange({"env": {"KUBECONFIG": None, "HOME": str(tmp_path), **pod}})
    monkeypatch.setattr(kubeconfig, "ACCOUNT", tmp_path)
    (tmp_path / "ca.crt").symlink_to(servers.values["CA"])
    (tmp_path / "namespace").write_text("of-pod")
    for token in ("first", "renewed"):
        (tmp_path / "token").write_text(token)
        dra("explain", "pod/x", "--request-timeout=5s")
    assert servers.seen == [" token=first of-pod", " token=renewed of-pod"]


@pytest.mark.parametrize(
    ("server", "no_proxy", "direct"),
    [
        ("api.example.com", "other, example.com", True),
        ("api.example.com", ".example.com", True),
        ("example.com", ".example.com", False),
        ("notexample.com", "example.com", False),
        ("api.example.com:6443", "api.example.com:6443", True),
        ("api.example.com:6443", "api.example.com:443", False),
        ("192.0.2.7", "192.0.2.0/24", True),
        ("[2001:db8::1]", "192.0.2.0/24,2001:db8::/32", True),
        ("192.0.2.7", "", False),
    ],
)
def test_no_proxy_is_read_as_go_reads_it(arrange, server, no_proxy, direct):
    """Sends no request."""
    arrange({"env": {"https_proxy": "http://127.0.0.1:1", "no_proxy": no_proxy}})
    found = Credentials(kubeconfig.Target({"server": f"https://{server}"}))
    assert (found.proxy == "") is direct


def test_no_token_leaves_the_machine_without_tls(arrange):
    """Sends no request."""
    arrange({})
    target = kubeconfig.Target({"server": "http://192.0.2.7"}, {"token": "secret", "as": "viewer"})
    assert Credentials(target).headers() == [("Impersonate-User", "viewer")]
