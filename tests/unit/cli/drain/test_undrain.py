"""``dra undrain`` waits for the garbage collector, which deletes only a few rules per second."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from dra_cli.commands.drain import setup, undrain_progress
from dra_core.control.maintenance import KIND, PATH, TAINT_KEY
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.objects import builders
from dra_testing.programs.command_line import dra

JSON = dict[str, Any]
RULES = 20
MAINTENANCE = {
    "metadata": {
        "name": "all",
        "uid": "1",
        "generation": 1,
        "resourceVersion": "1",
        "creationTimestamp": "2026-01-01T00:00:00Z",
    },
    "spec": {"devices": [{"driver": "a.io"}], "maxTerminating": 5, "dryRun": False},
}


def rule(number: int) -> JSON:
    selector = {"driver": "a.io", "pool": "node-1", "device": f"gpu-{number}"}
    taint = builders.taint(TAINT_KEY, "NoSchedule", value="all")
    return builders.taint_rule(f"rule-{number}", selector, taint)


class SlowCollector:
    """A clock and an API client. A rule disappears every 10 seconds, until ``stuck`` are left."""

    url = "https://example.com"
    credentials = Credentials(Target({"server": url}))

    def __init__(self, stuck: int) -> None:
        self.stuck = stuck
        self.now = 0.0
        self.is_deleted = False

    def minor_version(self) -> int:
        return 37

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def request(self, method: str, path: str, _query: None, body: JSON) -> None:
        assert body == {"preconditions": {"uid": "1"}}
        self.is_deleted = True
        assert (method, path) == ("DELETE", f"{PATH}/all")

    def pages(self, path: str, _query: object = None) -> Iterator[JSON]:
        items: list[JSON] = []
        if path == PATH and ("finalizers" in MAINTENANCE["metadata"] or not self.is_deleted):
            items = [MAINTENANCE]
        if path.endswith("/devicetaintrules"):
            items = [rule(n) for n in range(max(self.stuck, RULES - int(self.now // 10)))]
        yield {"apiVersion": "/".join(path.split("/")[2:4]), "items": items}


@pytest.mark.parametrize(("stuck", "status", "seconds"), [(0, 0, 200), (5, 1, 240), (RULES, 1, 90)])
def test_it_gives_up_only_after_90_seconds_without_progress(
    monkeypatch: pytest.MonkeyPatch, stuck: int, status: int, seconds: int
) -> None:
    collector = SlowCollector(stuck)
    monkeypatch.setattr(setup, "connect", lambda _: (collector, "default"))
    monkeypatch.setattr(undrain_progress, "time", collector)
    assert (dra("undrain", "--name=all").status, collector.now) == (status, seconds)


def test_a_finalizer_is_named_at_once_and_at_the_end(monkeypatch):
    collector = SlowCollector(RULES)
    monkeypatch.setitem(MAINTENANCE["metadata"], "finalizers", ["example.com/audit"])
    monkeypatch.setitem(MAINTENANCE["metadata"], "deletionTimestamp", "2026-01-01T00:00:00Z")
    monkeypatch.setattr(setup, "connect", lambda _: (collector, "default"))
    monkeypatch.setattr(undrain_progress, "time", collector)
    done = dra("undrain", "--name=all")
    assert done.status == 1
    printed = done.err
    assert printed.count("until the finalizer example.com/audit is removed") == 2
    assert "kube-controller-manager" not in printed


def test_doctor_names_the_finalizer_too():
    deleted = {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.com/audit"]}
    item = MAINTENANCE | KIND | {"metadata": MAINTENANCE["metadata"] | deleted}
    assert "example.com/audit" in dra("doctor", "-f", "-", stdin=json.dumps(item)).out
