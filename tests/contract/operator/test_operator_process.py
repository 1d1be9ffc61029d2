"""What the operator's process gets from its node: memory, and a clock."""

import sys

import pytest

from dra_testing.operator.faulty_operator import LONG, watch_of
from dra_testing.programs import process_figures

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

#: Its arguments are the seconds that its clock is ahead, and the usual command.
WITH_WRONG_CLOCK = """
import datetime as dt, sys
from dra_operator import app, manager
ahead = dt.timedelta(seconds=int(sys.argv[1]))
manager._Clock.now = lambda _: dt.datetime.now(dt.UTC) + ahead
sys.exit(app.main(sys.argv[sys.argv.index("dra_operator") + 1 :]))
"""


def test_memory_does_not_grow_with_the_number_of_events(harness):
    """The proxy repeats one change of a large pod, 200 MB in all."""
    repeat = lambda line: line * 1000 if b'"large"' in line else line  # noqa: E731
    harness.pod_with("dev-0", "train")
    harness.proxy.add(watch_of("pods"), times=1, rewrite=repeat)
    harness.start()
    before = process_figures.peak(harness.process.pid)
    large = {"metadata": {"annotations": {"large": "x" * 200_000}}}
    path = f"/api/v1/namespaces/{harness.name}/pods/train"
    harness.cluster.api("PATCH", path, large)
    harness.cluster.api("PATCH", path, {"metadata": {"annotations": None}})
    harness.wait_received()
    assert process_figures.peak(harness.process.pid) - before < 60


@pytest.mark.parametrize("ahead", [-120, 600])
def test_a_wrong_clock_is_reported(harness, ahead):
    harness.start(prefix=(sys.executable, "-c", WITH_WRONG_CLOCK, str(ahead)))
    warning = harness.process.wait_for("clock differs from that of the API server", timeout=LONG)
    assert warning["seconds_ahead"] == pytest.approx(ahead, abs=10)
