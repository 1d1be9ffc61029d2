"""``dra drain --deadline`` says in one line what happens at the deadline."""

from types import SimpleNamespace

import pytest

from dra_cli.commands.drain import drain, progress
from dra_core.control.maintenance import ASKED, PATH
from dra_testing.operator.drain_simulation import Operator, Server

MISSING = "the operator is not allowed to delete pods"


def details_of_operator(*, evict, missing_rights):
    server = Server(1, 3600)
    server.data["spec"]["evict"] = evict
    operator = Operator(server)
    operator.missing_rights = missing_rights
    operator.run(10)
    return server.data["status"]["details"]


@pytest.mark.parametrize(
    ("flags", "missing_rights", "start"),
    [
        pytest.param("--no-evict", MISSING, "evictions begin at", id="pods may finish"),
        pytest.param("", MISSING, "evictions go on after", id="pods are evicted"),
        pytest.param("", "", "from 20", id="pods may be deleted"),
    ],
)
def test_one_line_says_what_the_deadline_does(lab, monkeypatch, flags, missing_rights, start):
    details = details_of_operator(evict=not flags, missing_rights=missing_rights)

    def answer(_seconds):
        asked = lab.api.ok("GET", f"{PATH}/m")["metadata"]["annotations"][ASKED]
        status = {"phase": "Done", "devices": 1, "details": details}
        status |= {"observedGeneration": 1, "answered": asked}
        lab.api.ok("PATCH", f"{PATH}/m/status", {"status": status})

    monkeypatch.setattr(drain, "follow", progress.follow)
    monkeypatch.setattr(progress, "time", SimpleNamespace(sleep=answer, monotonic=lambda: 0.0))
    done = lab.run(f"drain b0-r0 --name=m --deadline=1h {flags}")
    lines = (done.out + done.err).splitlines()
    (line,) = (line.strip() for line in lines if "Budgets" in line or "enforced" in line)
    assert line.startswith(start)
    assert line.endswith(missing_rights or "despite PodDisruptionBudgets")
