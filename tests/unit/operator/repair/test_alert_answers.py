"""Answers of Prometheus that arrive in pieces, and alerts that differ in one part."""

from types import SimpleNamespace

import pytest
import urllib3

from dra_core import times
from dra_operator.repair import prometheus
from dra_testing.api.pieces import Stream, json_lines, single_bytes

THEN = "2026-01-01T00:00:00Z"
CLOCK = SimpleNamespace(now=lambda: times.parse(THEN), monotonic=lambda: 0.0)
ALERTS = [
    ("Hot", {"UUID": "a", "limit": "90 °C"}),
    ("Hot", {"UUID": "b", "limit": "90 °C"}),
    ("Xid", {"UUID": "a", "limit": "90 °C"}),
]


def group(name, labels):
    alert = {"labels": labels, "state": "firing", "activeAt": THEN}
    return {"rules": [{"name": name, "health": "ok", "alerts": [alert], "lastEvaluation": THEN}]}


BODY = json_lines({"data": {"groups": [group(*alert) for alert in ALERTS]}})


@pytest.fixture
def ask(monkeypatch):
    monkeypatch.setattr(prometheus, "time", CLOCK)
    source = prometheus.Prometheus("http://127.0.0.1:1", None, None, CLOCK)

    def answer(pieces):
        response = urllib3.HTTPResponse(Stream(pieces), status=200, preload_content=False)
        monkeypatch.setattr(urllib3.PoolManager, "urlopen", lambda *_, **__: response)
        source.answer(["Hot", "Xid"])
        source.poll()
        return source.answer(["Hot", "Xid"])

    return answer


def test_all_alerts_are_read_from_an_answer_that_arrives_byte_by_byte(ask):
    assert [(alert.name, alert.labels) for alert in ask(single_bytes(BODY)).alerts] == ALERTS


@pytest.mark.parametrize("end", [b"", ConnectionResetError()], ids=["closed", "reset"])
def test_half_an_answer_leaves_the_alerts_unknown_until_the_next_one(ask, end):
    assert ask([BODY[:99], end]).problem("Hot")
    assert ask([BODY]).problem("Hot") == ""
