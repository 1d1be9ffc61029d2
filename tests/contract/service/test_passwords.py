"""No message of dra, the driver, the operator or the sandbox shows a password."""

import contextlib
import json
import re
import select
import socket
import socketserver
import ssl
import tempfile
import threading

import pytest

from dra_core.errors import InvalidValue
from dra_driver.process import config as driver_config
from dra_operator.process import config as operator_config
from dra_testing.api import http_stub, proxies
from dra_testing.operator.operator_process import Operator
from dra_testing.programs.command_line import dra
from dra_testing.programs.program import Program, reserved_socket
from testcluster import kubeconfig
from testcluster.pki import Authority
from testcluster.polling import wait_for

SECRET = "hunter2"
#: ADDRESS is a port on loopback that refuses connections.
URLS = {
    "a slash": f"http://me:{SECRET}/x@ADDRESS",
    "well formed": f"http://me:{SECRET}@ADDRESS",
    "TLS": f"https://me:{SECRET}@ADDRESS",
    "SOCKS": f"socks5://me:{SECRET}@ADDRESS",
    "a mistyped scheme": f"htps://me:{SECRET}@ADDRESS",
    "no scheme": f"me:{SECRET}/x@ADDRESS",
    "a token without a scheme": f"{SECRET}@127.0.0.1:x",
    "a question mark": f"http://me:{SECRET}?x@ADDRESS",
    "a number sign": f"http://me:{SECRET}#x@ADDRESS",
    "brackets": f"http://me:[{SECRET}]@ADDRESS",
    "an at sign and a space": f"htps://me:a@b {SECRET}@ADDRESS",
    "a port out of range": f"http://me:{SECRET}@127.0.0.1:99999",
    "a login that looks like an address": f"http://ADDRESS/{SECRET}@ADDRESS",
}


@pytest.fixture
def closed_address():
    with reserved_socket() as reserved:
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def write_kubeconfig(path, cluster, user=None):
    content = json.loads(kubeconfig.write(path).read_text())
    content["clusters"][0]["cluster"] |= cluster
    content["users"][0]["user"] |= user or {}
    path.write_text(json.dumps(content))
    return path


def output_of_failure(program, log):
    """Returns all output of a program, once it has ended or has logged a failure."""

    def has_failed():
        levels = {record.get("level") for record in program.records()}
        return program.process.poll() is not None or levels & {"warning", "error"}

    with program:
        wait_for("a failure", has_failed, 60)
    return log.read_text()


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("url", URLS.values(), ids=URLS)
def test_no_url_shows_its_password(url, closed_address, embedded_api, short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    url = url.replace("ADDRESS", closed_address)
    server = {"server": f"https://{closed_address}"}
    oidc = {"idp-issuer-url": url, "client-id": "c", "refresh-token": "r"}
    files = {
        "server": write_kubeconfig(short_path / "server", {"server": url}),
        "proxy": write_kubeconfig(short_path / "proxy", server | {"proxy-url": url}),
        "issuer": write_kubeconfig(
            short_path / "issuer", server, {"auth-provider": {"name": "oidc", "config": oidc}}
        ),
    }
    working = kubeconfig.write(short_path / "working", embedded_api.url)
    outputs = {}

    def run_dra(name, *words):
        done = dra(*words)
        assert done.status != 0, name
        outputs[f"dra: {name}"] = done.out + done.err

    def run_driver(name, account, *flags):
        log = short_path / f"driver-{name}.log"
        common = ("--no-node", "--no-leader-election", "--profile=fabric", "--log-level=debug")
        driver = Program([f"--kubeconfig={account}", *common, *flags], log)
        outputs[f"driver: {name}"] = output_of_failure(driver, log)

    def run_operator(name, account, *flags):
        log = short_path / f"operator-{name}.log"
        operator = Operator(None, log, "--log-level=debug", *flags, account=account)
        outputs[f"operator: {name}"] = output_of_failure(operator, log)

    run_dra("--server", "drain", "gpu-0", "--node=n", "--server", url)
    run_dra("--proxy-url", "devices", "--server", server["server"], "--proxy-url", url)
    for name, file in files.items():
        run_dra(name, "devices", "--kubeconfig", file)
        run_driver(name, file, f"--option=url=http://{closed_address}")
        run_operator(name, file)
    run_dra("demo", "demo", "--kubeconfig", files["server"])
    run_driver("fabric", working, f"--option=url={url}")
    attacher = ("--attacher=f.example.com=fabric", f"--attacher-option=f.example.com:url={url}")
    run_operator("attacher", working, *attacher)
    run_operator("prometheus", working, f"--prometheus-url={url}")
    monkeypatch.setenv("KUBERNETES_MASTER", url)
    run_dra("KUBERNETES_MASTER", "devices")
    monkeypatch.setenv("HTTPS_PROXY", url)
    monkeypatch.setenv("NO_PROXY", "localhost")
    run_dra("HTTPS_PROXY", "devices", "--server=https://api.invalid")

    assert {name: text for name, text in outputs.items() if SECRET in text} == {}


def refusal(program, *arguments):
    with pytest.raises(InvalidValue) as caught:  # noqa: PT012
        if program == "driver":
            driver_config.parse(["--node-name=n", *arguments], driver_config.Profiles())
        else:
            operator_config.parse(arguments)
    return str(caught.value)


MALFORMED_OPTIONS = {
    "a colon": ("driver", f"--option=token:{SECRET}", "'token:***'"),
    "a colon and base64": ("driver", f"--option=token:{SECRET}==", "'token:***'"),
    "no name": ("driver", f"--option=={SECRET}", "'=***'"),
    "no flag": ("driver", f"url=https://me:{SECRET}@host", "(url=***)"),
    "no flag and no URL": ("driver", f"token={SECRET}", "(token=***)"),
    "a stray URL without a scheme": ("driver", f"me:{SECRET}@host", "(***@host)"),
    "a stray URL with a space": ("operator", f"http://me:{SECRET} x@host", "(http://***@host)"),
    "a stray path": ("driver", "/etc/driver.yaml", "(/etc/driver.yaml)"),
    "another invalid value": ("driver", "--option=count=x", "count='x'"),
    "no driver": ("operator", f"--attacher-option=token={SECRET}", "'token=***'"),
    "only a URL": (
        "operator",
        f"--attacher-option=url=http://me:{SECRET}@h?a=b",
        "'url=***'",
    ),
    "two colons": ("operator", f"--attacher-option=d.io:token:{SECRET}", "'d.io:token:***'"),
}


@pytest.mark.parametrize(
    ("program", "argument", "shown"), MALFORMED_OPTIONS.values(), ids=MALFORMED_OPTIONS
)
def test_a_malformed_option_is_shown_by_its_key(program, argument, shown):
    message = refusal(program, argument)
    assert shown in message
    assert SECRET not in message


SPLIT_OPTIONS = {
    "a space for the equals sign": ("driver", f"--option token {SECRET}"),
    "a space in the value": ("driver", f"--option=token=my {SECRET}"),
    "a space after the driver": ("operator", f"--attacher-option d.io token={SECRET}"),
}


@pytest.mark.parametrize(("program", "arguments"), SPLIT_OPTIONS.values(), ids=SPLIT_OPTIONS)
def test_the_rest_of_an_option_that_the_shell_has_split_is_hidden(program, arguments):
    message = refusal(program, *arguments.split())
    assert "(*** after --" in message
    assert SECRET not in message


MALFORMED_LINES = {
    "text after quotes": f'token: "{SECRET}" x',
    "an open quote": f'token: "{SECRET}',
    "an alias": f"token: *{SECRET}",
    "a tag": f"token: !{SECRET} x",
}


@pytest.mark.parametrize("program", ["driver", "operator"])
@pytest.mark.parametrize("line", MALFORMED_LINES.values(), ids=MALFORMED_LINES)
def test_a_malformed_settings_file_is_shown_by_its_line_number(program, line, tmp_path):
    (tmp_path / "settings").write_text(f"options:\n  {line}\n")
    message = refusal(program, f"--config={tmp_path / 'settings'}")
    assert "line 2" in message
    assert SECRET not in message


@contextlib.contextmanager
def with_tls(api, folder):
    """Serves ``api`` over TLS. Yields the fields of its cluster, and an event that cuts it off."""
    authority = Authority(folder / "pki")
    authority.create()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.issue("server", user="server", addresses=["127.0.0.1"]))
    is_cut_off = threading.Event()

    class Forwarder(socketserver.BaseRequestHandler):
        def handle(self):
            port = int(api.url.rpartition(":")[2])
            with socket.create_connection(("127.0.0.1", port)) as upstream:
                peers = {self.request: upstream, upstream: self.request}
                while not is_cut_off.is_set():
                    for source in select.select(list(peers), [], [], 0.05)[0]:
                        data = source.recv(65536)
                        if not data:
                            return
                        # The API server accepts only its own port in the header Host.
                        data = re.sub(rb"(?m)^(Host: 127.0.0.1):\d+", rb"\1:%d" % port, data)
                        peers[source].sendall(data)

    with http_stub.serve(Forwarder, tls) as server:
        cluster = {"server": server.url, "certificate-authority": str(authority.certificate)}
        yield cluster, is_cut_off


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("status", ["503 Down", "407 Log in"])
def test_the_operator_logs_a_proxys_status_and_retries(status, embedded_api, tmp_path):
    log = tmp_path / "log"
    handlers = tmp_path / "handlers.py"
    handlers.write_text(
        "import kopf\n"
        "@kopf.on.event('configmaps')\n"
        "def seen(name, logger, **_): logger.warning(f'saw {name}')\n"
    )

    def create_and_wait_for_handler(name):
        path = "/api/v1/namespaces/default/configmaps"
        embedded_api.ok("POST", path, {"metadata": {"name": name}})
        operator.wait_for(f"saw {name}", timeout=60)

    with with_tls(embedded_api, tmp_path) as (cluster, is_cut_off), proxies.proxy() as proxy:
        cluster["proxy-url"] = f"http://me:{SECRET}@{proxy.address}"
        account = write_kubeconfig(tmp_path / "config", cluster)
        flags = ("--mode=observe", "--no-leader-election", f"--handlers={handlers}")
        with Operator(None, log, *flags, "--log-level=debug", account=account) as operator:
            create_and_wait_for_handler("before")
            proxy.refusal = status
            is_cut_off.set()
            wait_for("the status is logged", lambda: f"proxy: {status}" in log.read_text(), 30)
            is_cut_off.clear()
            proxy.refusal = ""
            create_and_wait_for_handler("after")
    assert SECRET not in log.read_text()


@pytest.mark.parametrize("before", [[], ["host"], ["doctor"]], ids=["dra", "group", "argument"])
@pytest.mark.parametrize("url", URLS.values(), ids=URLS)
def test_an_address_in_place_of_a_command_is_not_repeated(before, url):
    result = dra(*before, url, "one", "too", "many", "--kubeconfig=/dev/null")
    assert result.status == 2
    assert SECRET not in result.err
