"""``make bench NAME=prepare``: our driver beside one in Go on upstream's ``kubeletplugin``.

Both read their claims from a real API server and sync a record for each. ``prepare_reference`` says
what the reference leaves out; it also has the client. Of rounds in turn the median counts.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]

from dra_testing import process_figures  # noqa: E402
from dra_testing.driver_harness import GO_DRIVER, Claims, DriverHarness, Result  # noqa: E402
from dra_testing.driver_process import PROGRAM, DriverProcess  # noqa: E402
from dra_testing.prepared_claims import Claim  # noqa: E402
from dra_testing.printed_table import table  # noqa: E402
from dra_testing.slices import make_node  # noqa: E402
from testcluster import build, start  # noqa: E402
from testcluster.cluster import Cluster  # noqa: E402
from testcluster.polling import wait_for  # noqa: E402
from testcluster.progress import Progress  # noqa: E402
from testcluster.record import Options  # noqa: E402

ROUNDS, CALLS, CALLERS, PREPARED = 5, 256, (1, 16, 64), (0, 1000)
VERBS = ("prepare", "unprepare")
#: Bars: ratios to the reference, of 1,000 prepared claims to none, MB, and seconds.
MOST_TIME, LEAST_RATE, MOST_GROWTH, MOST_MEMORY, MOST_START = 1.3, 0.7, 1.2, 80, 2


class Subject:
    """A driver on a node of its own."""

    def __init__(self, cluster: Cluster, client: Path, stack: contextlib.ExitStack, *program: str):
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._harness = harness = DriverHarness(folder, cluster.kubeconfig)
        self._client = client
        make_node(cluster, harness.node)
        begun = time.monotonic()
        driver = stack.enter_context(
            DriverProcess(harness.arguments(), folder / "log", program=program)
        )
        wait_for("the driver serves", harness.registration().exists, interval=0.005)
        harness.kubelet().info(10)
        self.start, self._pid = time.monotonic() - begun, driver.pid
        claims = Claims(cluster, harness.node)
        self._claims = [claims.make([Result(f"gpu-{n}")]) for n in range(CALLS + max(PREPARED))]
        self.memory = process_figures.memory(driver.pid)
        self._results: dict[tuple[str, int, int], list[dict[str, float]]] = defaultdict(list)

    def _call(self, verb: str, callers: int, claims: Sequence[Claim]) -> dict[str, float]:
        job = json.dumps({"verb": verb, "callers": callers, "claims": claims}).encode()
        command = [str(self._client), f"-call={self._harness.service()}"]
        return dict(json.loads(subprocess.check_output(command, input=job)))

    def run_round(self) -> None:
        for prepared in PREPARED:
            self._call("prepare" if prepared else "unprepare", 16, self._claims[CALLS:])
            for callers, verb in itertools.product(CALLERS, VERBS):
                result = self._call(verb, callers, self._claims[:CALLS])
                self._results[verb, callers, prepared].append(result)

    def median(self, figure: str, verb: str, callers: int, prepared: int) -> float:
        return statistics.median(one[figure] for one in self._results[verb, callers, prepared])

    def fsyncs(self) -> float:
        """To prepare and unprepare one claim."""
        command = ["strace", "-f", "-e", "trace=fsync", "-e", "signal=none", "-p", str(self._pid)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            assert tracer.stderr
            tracer.stderr.readline()
            for verb in VERBS:
                self._call(verb, 1, self._claims[:10])
            tracer.terminate()
            return tracer.stderr.read().count("fsync(") / 10


def rows(both: Sequence[Subject]) -> Iterator[list[str]]:
    def row(text: str, values: Sequence[float], bar: str, kept: bool) -> list[str]:
        figures = [f"{value:,.2f}" for value in (*values, values[1] / values[0])]
        return [text, *figures, bar, "yes" if kept else "NO"]

    for key in itertools.product(VERBS, CALLERS, PREPARED):
        text = "{}, {} callers, {} prepared".format(*key)
        p50, rate = ([one.median(figure, *key) for one in both] for figure in ("p50", "rate"))
        yield row(f"{text}: p50, ms", p50, f"<= {MOST_TIME}", p50[1] <= MOST_TIME * p50[0])
        yield row(f"{text}: calls/s", rate, f">= {LEAST_RATE}", rate[1] >= LEAST_RATE * rate[0])
    times = ([one.median("p50", "prepare", 1, count) for count in PREPARED] for one in both)
    for text, values, most in (
        ("p50 with 1,000 prepared to none", [full / empty for empty, full in times], MOST_GROWTH),
        ("idle memory, MB", [one.memory for one in both], MOST_MEMORY),
        ("start until it can register, s", [one.start for one in both], MOST_START),
    ):
        yield row(text, values, f"ours <= {most}", values[1] <= most)
    fsyncs = [one.fsyncs() for one in both]
    yield row("fsyncs for each claim", fsyncs, "= 1", fsyncs[0] == fsyncs[1])


def main() -> int:
    progress = Progress()
    reference = build.provide(GO_DRIVER, progress) / "kube"
    options = Options(f"bench{os.getpid()}", without=("kube-controller-manager", "kube-scheduler"))
    with contextlib.ExitStack() as stack:
        cluster = start.up(options, progress, owner=os.getpid())
        stack.callback(start.down, options.name, progress)
        programs = [str(reference)], [*PROGRAM, f"--option=count={CALLS + max(PREPARED)}"]
        both = [Subject(cluster, reference, stack, *program) for program in programs]
        for subject in both * ROUNDS:
            subject.run_round()
        lines = list(rows(both))
    machine = f"Python {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()}"
    title = f"{machine}; Kubernetes {cluster.version}; {ROUNDS} rounds of {CALLS} calls"
    table(title, ["", "reference", "ours", "ratio", "bar", "kept"], lines)
    return int(any(line[-1] == "NO" for line in lines))


if __name__ == "__main__":
    sys.exit(main())
