"""The operator's manager and its use of kopf, with a fake API server."""

from __future__ import annotations

import contextlib
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import kopf
import pytest

from dra_testing.api.api_server_134 import ApiServer134
from dra_testing.operator.operator_process import Operator
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

ARCHITECTURE = REPOSITORY / "docs/architecture.md"
POD = {
    "metadata": {"namespace": "ns", "name": "a", "uid": "a", "resourceVersion": "1"},
    "spec": {"resourceClaims": [{"name": "x", "resourceClaimName": "missing"}]},
}
#: Adds the documented controller, and one that always fails. Its arguments are the usual command.
PROGRAM = """
import sys
import missing_claims
from dra_operator import app
app.CONTROLLERS += (missing_claims.setup, lambda manager: manager.add("broken", lambda: 1 / 0))
sys.exit(app.main(sys.argv[sys.argv.index("dra_operator") + 1 :]))
"""


@contextlib.contextmanager
def running(folder: Path, *wrapper: str) -> Iterator[tuple[ApiServer134, Operator]]:
    """The operator imports from ``folder`` first."""
    flags = "--mode=evict", "--no-leader-election"
    prefix = "env", f"PYTHONPATH={folder}", *wrapper
    with (
        contextlib.closing(ApiServer134(folder, pods=[POD])) as server,
        Operator(None, folder / "log", *flags, account=server.kubeconfig, prefix=prefix) as made,
    ):
        made.wait_for("caches synced", timeout=60)
        yield server, made
        assert made.stop() == 0


@pytest.mark.slow
def test_liveness_does_not_depend_on_the_names_of_kopfs_tasks(tmp_path: Path) -> None:
    shutil.copytree(Path(kopf.__file__).parent, tmp_path / "kopf")
    changed = [p for p in (tmp_path / "kopf").rglob("*.py") if '"watcher for ' in p.read_text()]
    assert changed
    for path in changed:
        path.write_text(path.read_text().replace('"watcher for ', '"observer of '))
    with running(tmp_path) as (_, operator):
        healthy = (True, "all watches are healthy")
        wait_for("it watches", lambda: scraped(operator)["watch_up/pods"] == 1)
        wait_for("it says so", lambda: operator.conditions("/healthz")["WatchesHealthy"] == healthy)
        assert scraped(operator)["watch_starts_total"] == 1
        assert [r for r in operator.records() if r.get("level") != "info"] == []


def test_the_documented_controller_runs_beside_one_that_fails(tmp_path: Path) -> None:
    section = ARCHITECTURE.read_text().partition("### Add a controller")[2]
    (tmp_path / "missing_claims.py").write_text(
        re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0]
    )
    with running(tmp_path, sys.executable, "-c", PROGRAM) as (server, operator):
        wait_for("an Event", lambda: [e for e in server.events() if e[:2] == ("ClaimMissing", "a")])
        wait_for(
            "it is called again", lambda: scraped(operator)["controller_errors_total/broken"] > 1
        )
        assert operator.events("unexpected error")[0]["task"] == "broken"
        for name in ("missing claims", "evictions", "maintenance", "attachments", "resync"):
            assert scraped(operator)[f"controller_run_seconds_count/{name}"] > 0
            assert scraped(operator)[f"controller_errors_total/{name}"] == 0
        for series in ("rules_held_total", "eviction_attempts_total/evicted"):
            assert scraped(operator)[series] == 0, "present before the first increment"
        assert operator.get("/healthz")[0] == 200
        assert not operator.events("clock differs from that of the API server")
