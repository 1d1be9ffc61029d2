"""Commands show progress on a terminal while they compute."""

import pkgutil
import sys

import pytest

from dra_cli import terminal
from dra_testing.objects.small_clusters import node, pod, template, workload
from dra_testing.programs.command_line import dra, write
from testcluster.polling import wait_for


@pytest.mark.parametrize(
    ("command", "slow", "shown"),
    [
        ("explain", "dra_core.pending.waiting.explain_one", b"dra: explaining..."),
        ("simulate", "dra_core.simulation.simulation.Simulation.run", b"dra: simulating..."),
        ("doctor", "dra_cli.doctor.cluster.examine", b"dra: checking the cluster..."),
    ],
)
def test_progress_is_shown_and_erased(tmp_path, monkeypatch, command, slow, shown):
    file = write(tmp_path / "c.yaml", *node("n1", 2), template(), pod("job"), workload())
    expected = dra(command, "-f", file).out
    compute = pkgutil.resolve_name(slow)

    def after_progress(*arguments):
        wait_for("progress", lambda: shown in sys.stderr.buffer.getvalue())
        return compute(*arguments)

    monkeypatch.setattr(slow, after_progress)
    monkeypatch.setattr(terminal, "is_terminal", lambda stream: stream is sys.stderr)
    result = dra(command, "-f", file)
    assert shown.decode() in result.err
    assert " \r" in result.err
    assert result.out == expected
