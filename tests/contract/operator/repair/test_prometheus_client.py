"""What the operator makes of the answers of a Prometheus, which a server of the test plays."""

import json
import ssl
import subprocess
from types import SimpleNamespace

import pytest

from dra_core import times
from dra_core.errors import InvalidValue
from dra_operator.process import config
from dra_operator.repair import prometheus
from dra_testing.api.http_stub import QuietHandler, serve

CLOCK = SimpleNamespace(now=lambda: times.LAST, monotonic=lambda: 0.0)
THEN = "2026-01-01T00:00:00.123456789Z"


def rules(*alerts, **fields):
    rule = {"name": "Xid", "health": "ok", "alerts": alerts, "lastEvaluation": THEN} | fields
    return json.dumps({"status": "success", "data": {"groups": [{"rules": [rule]}]}}).encode()


def alert(uuid="a", since=THEN, **fields):
    return {"labels": {"UUID": uuid}, "state": "firing", "activeAt": since} | fields


@pytest.fixture
def tls():
    """The server's context. Without one, it serves plain HTTP."""


@pytest.fixture
def server(tls):
    class Handler(QuietHandler):
        def do_GET(self):  # noqa: N802 - http.server's name
            made.requests.append((self.path, self.headers["Authorization"]))
            self.send_response(made.status)
            self.send_header("Location", "/elsewhere")
            self.end_headers()
            self.wfile.write(made.body)

    with serve(Handler, tls) as made:
        made.status, made.body, made.requests = 200, rules(), []
        made.url += "/prefix/"
        yield made


def ask(source):
    source.answer(["Xid"])
    source.poll()
    return source.answer(["Xid"])


@pytest.mark.parametrize(
    ("status", "body", "problem"),
    [
        (200, rules(), ""),
        (200, rules(health="unknown"), "has not evaluated the rule Xid yet"),
        (200, rules(health="err", lastError="many-to-many\x1b[2J"), "fails: many-to-many [2J"),
        (200, rules(health="error"), "fails: its health is 'error', and not 'ok'"),
        (200, rules(health=None), "fails: its health is None"),
        (200, rules(alert(state="Alerting")), "has the state 'Alerting', and not inactive"),
        (200, rules(alert(), alert("b", state="unknown")), "has the state 'unknown'"),
        (200, rules(alert(state="inactive")), ""),
        (200, rules(lastEvaluation=None), "has not evaluated the rule Xid yet"),
        (200, rules(lastEvaluation="0001-01-01T00:00:00Z"), "has not evaluated the rule Xid yet"),
        (200, b'{"warnings": ["a store is down"], ' + rules()[1:], "is partial: a store is down"),
        (200, rules(name="Other"), "Prometheus has no alerting rule Xid"),
        (200, rules(*map(alert, "abc")), "Xid has 3 alerts; only 2 are read"),
        (200, rules({"state": "firing"}), "the answer has no rules"),
        (200, b'{"status": "error"}', "the answer has no rules"),
        (200, b"<html>", "the answer is not JSON"),
        (200, b" " * 2**12, "needs more than"),
        (302, b"", "answers 302; check --prometheus-url"),
        (403, b"", "answers 403; check --prometheus-token-file"),
        (401, b"", "if it has a password, put a proxy in front of it"),
        (503, b"", "answers 503"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_is_no_answer_is_not_taken_for_no_alerts(server, monkeypatch, status, body, problem):
    monkeypatch.setattr(prometheus, "_BYTES", 2**11)
    monkeypatch.setattr(prometheus, "_ALERTS_MAX", 2)
    server.status, server.body = status, body
    found = ask(prometheus.Prometheus(server.url, None, None, CLOCK)).problem("Xid")
    assert (problem in found, bool(found)) == (True, bool(problem)), found
    assert server.requests == [("/prefix/api/v1/rules?type=alert&rule_name%5B%5D=Xid", None)]


def test_an_alert_keeps_its_time_across_a_restart_of_prometheus_only(server):
    clock = SimpleNamespace(now=lambda: times.parse(THEN), monotonic=lambda: 0.0)
    source = prometheus.Prometheus(server.url, None, None, clock)
    later = "2026-01-02T00:00:00Z"
    days = []
    again = rules(alert(since=later))
    for server.body in (rules(alert()), b"", rules(health="unknown"), again, rules(), again):
        days += [item.since.day for item in ask(source).alerts]
    assert days == [1, 1, 2]


def test_the_alert_of_a_replica_that_lags_is_the_same_fault(server):
    clock = SimpleNamespace(now=lambda: times.parse("2026-01-01T00:02:00Z"), monotonic=lambda: 0.0)
    source = prometheus.Prometheus(server.url, None, None, clock)
    for server.body in (rules(alert()), rules(), rules(alert(since="2026-01-01T00:00:14Z"))):
        answer = ask(source)
    assert answer.alerts[0].since == answer.evaluated["Xid"] == times.parse(THEN)


def test_the_token_is_read_anew_and_never_shown(server, tmp_path):
    token = tmp_path / "token"
    token.write_bytes(b"\xef\xbb\xbffirst\r\n")
    source = prometheus.Prometheus(server.url, token, None, CLOCK)
    ask(source)
    token.write_text("second", "utf-16")
    ask(source)
    token.write_text("Bearer third")
    assert ask(source).problem("Xid") == f"--prometheus-token-file {token} must contain one token"
    assert [header for _, header in server.requests] == ["Bearer first", "Bearer second"]
    with pytest.raises(InvalidValue, match=r"--prometheus-ca-file .* name a file in PEM format"):
        prometheus.Prometheus(server.url, None, token, CLOCK)


class TestOwnAuthority:
    """``openssl req -x509`` makes authorities without the key usage that Python 3.13 demands."""

    @pytest.fixture
    def tls(self, tmp_path, monkeypatch):
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        (tmp_path / "names").write_text("subjectAltName=IP:127.0.0.1")
        for command in (
            f"req -x509 {key} -keyout ca.key -out ca.crt -subj /CN=ca",
            f"req -x509 {key} -keyout other.key -out other.crt -subj /CN=other",
            f"req {key} -keyout tls.key -out tls.csr -subj /CN=prometheus",
            "x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -extfile names -out tls.crt",
        ):
            arguments = ["openssl", *command.split()]
            subprocess.run(arguments, cwd=tmp_path, check=True, capture_output=True)
        default_context = ssl.create_default_context

        def as_in_python_313(*arguments, **options):
            context = default_context(*arguments, **options)
            context.verify_flags |= ssl.VERIFY_X509_STRICT
            return context

        monkeypatch.setattr(ssl, "create_default_context", as_in_python_313)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(tmp_path / "tls.crt", tmp_path / "tls.key")
        return context

    def test_it_is_trusted(self, server, tmp_path):
        source = prometheus.Prometheus(server.url, None, tmp_path / "ca.crt", CLOCK)
        assert ask(source).problem("Xid") == ""

    def test_it_is_trusted_as_one_of_the_system(self, server, tmp_path, monkeypatch):
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
        assert ask(prometheus.Prometheus(server.url, None, None, CLOCK)).problem("Xid") == ""

    def test_another_authority_is_not(self, server, tmp_path):
        source = prometheus.Prometheus(server.url, None, tmp_path / "other.crt", CLOCK)
        assert "certificate verify failed" in ask(source).problem("Xid")

    def test_the_certificate_must_have_the_name_of_the_server(self, server, tmp_path):
        url = server.url.replace("127.0.0.1", "localhost")
        source = prometheus.Prometheus(url, None, tmp_path / "ca.crt", CLOCK)
        assert "not valid for 'localhost'" in ask(source).problem("Xid")


def test_an_old_answer_says_nothing(server):
    clock = SimpleNamespace(now=lambda: times.parse(THEN), monotonic=lambda: 0.0)
    source, server.body = prometheus.Prometheus(server.url, None, None, clock), rules(alert())
    assert ask(source).alerts
    clock.now = CLOCK.now
    assert source.answer(["Xid"]).alerts == ()
    assert "no recent answer" in source.answer(["Xid"]).problem("Xid")


def test_nothing_is_asked_until_a_policy_has_alerts(server):
    assert prometheus.Prometheus(server.url, None, None, CLOCK).poll()
    assert not server.requests


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        (["--prometheus-url=prometheus:9090"], "must have the form"),
        (["--prometheus-url=http://me:secret@127.0.0.1"], "use --prometheus-token-file"),
        (["--prometheus-url=http://me:secret@127.0.0.1"], "put a proxy in front of it"),
        (["--driver-daemonset=gpu.nvidia.com=plugin"], "must be DRIVER=NAMESPACE/NAME"),
        (["--driver-daemonset=a.com=../b/c"], "the namespace of --driver-daemonset"),
        (["--driver-daemonset=a.com=b/c", "--driver-daemonset=a.com=b/d"], "two DaemonSets"),
        (["--client-daemonset=a.com=b/c"], "add --driver-daemonset=a.com="),
    ],
)
def test_a_wrong_setting_is_refused(flags, text):
    with pytest.raises(InvalidValue, match=text) as raised:
        config.parse(flags)
    assert "secret" not in str(raised.value)
