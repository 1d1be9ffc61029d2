"""``make bench NAME=prepare``: our driver beside one in Go, and beside the commit ``AGAINST``.

All read their claims from a real API server and sync a record for each. ``prepare_reference``, on
upstream's ``kubeletplugin``, says what it leaves out; it also has the client. Of rounds in turn the
median counts. ``prepare_pods`` then starts pods on a real node.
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
sys.path.append(str(ROOT / "benchmarks"))

import prepare_pods  # noqa: E402
from printed_table import table  # noqa: E402

from dra_driver.claims import recovery_loop  # noqa: E402
from dra_testing.driver.kubelet import Claim  # noqa: E402
from dra_testing.driver.node_folders import GO_DRIVER, AllocatedDevice, Claims, DriverHarness  # noqa: E402
from dra_testing.driver.slice_watcher import make_node  # noqa: E402
from dra_testing.programs import earlier_release, process_figures  # noqa: E402
from dra_testing.programs.program import Program  # noqa: E402
from testcluster import build, node_setup, start, versions  # noqa: E402
from testcluster.cluster import Cluster  # noqa: E402
from testcluster.polling import wait_for  # noqa: E402
from testcluster.progress import Progress  # noqa: E402
from testcluster.record import Options  # noqa: E402

ROUNDS, CALLS, CALLERS, PREPARED = 5, 256, (1, 64), (0, 1000)
VERBS = ("prepare", "unprepare")
FIGURES = {"p50": "p50, ms", "rate": "calls/s", "processor": "processor ms"}
#: Seconds until a driver counts as idle, and for which its wake-ups are counted.
SETTLE, IDLE = 15, 60
#: Seconds within which our driver reads back the files of new claims. That is a part of their
#: cost, and without the pause it would count for whichever calls come next.
AFTERWARDS = recovery_loop.INTERVAL + 1
#: The commands of dragoman's drivers; the last is that of this checkout.
Programs = Sequence[Sequence[str]]


class Subject:
    """A driver on a node of its own."""

    def __init__(self, cluster: Cluster, client: Path, stack: contextlib.ExitStack, *program: str):
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._harness = harness = DriverHarness(folder, cluster.kubeconfig)
        self._client = client
        self._afterwards = 0 if program[0] == str(client) else AFTERWARDS
        make_node(cluster, harness.node)
        begun = time.monotonic()
        driver = stack.enter_context(Program(harness.arguments(), folder / "log", program=program))
        wait_for("the driver serves", harness.registration().exists, 60, interval=0.005)
        harness.kubelet().info(10)
        self.start, self.pid = time.monotonic() - begun, driver.pid
        self._maker = Claims(cluster, harness.node)
        self._claims: list[Claim] = []
        self._results: dict[tuple[str, int, int], list[dict[str, float]]] = defaultdict(list)

    def _call(self, verb: str, callers: int, claims: Sequence[Claim]) -> dict[str, float]:
        job = json.dumps({"verb": verb, "callers": callers, "claims": claims}).encode()
        command = [str(self._client), f"-call={self._harness.service()}"]
        before = process_figures.processor(self.pid)
        result = json.loads(subprocess.check_output(command, input=job))
        time.sleep(self._afterwards if verb == "prepare" else 0)
        used = process_figures.processor(self.pid) - before
        return {**result, "processor": 1000 * used / len(claims)}

    def run_round(self) -> None:
        while len(self._claims) < CALLS + max(PREPARED):
            self._claims.append(self._maker.make([AllocatedDevice(f"gpu-{len(self._claims)}")]))
        for prepared in PREPARED:
            if others := self._claims[CALLS:]:
                self._call("prepare" if prepared else "unprepare", 16, others)
            for callers, verb in itertools.product(CALLERS, VERBS):
                result = self._call(verb, callers, self._claims[:CALLS])
                self._results[verb, callers, prepared].append(result)

    def median(self, figure: str, verb: str, callers: int, prepared: int) -> float:
        return statistics.median(one[figure] for one in self._results[verb, callers, prepared])

    def fsyncs(self) -> float:
        """To prepare and unprepare one claim."""
        command = ["strace", "-f", "-e", "trace=fsync", "-e", "signal=none", "-p", str(self.pid)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            assert tracer.stderr
            tracer.stderr.readline()
            for verb in VERBS:
                self._call(verb, 1, self._claims[:10])
            tracer.terminate()
            return tracer.stderr.read().count("fsync(") / 10


def row(text: str, values: Sequence[float]) -> list[str]:
    """The last value is ours; the ratios are to each of the others."""
    ratios = [values[-1] / value if value else float("nan") for value in values[:-1]]
    return [text, *(f"{value:,.2f}" for value in (*values, *ratios))]


def idle_rows(subjects: Sequence[Subject], progress: Progress) -> Iterator[list[str]]:
    progress.say(f"the drivers are idle for {SETTLE + IDLE} s …")
    time.sleep(SETTLE)
    before = [process_figures.wakeups(one.pid) for one in subjects]
    time.sleep(IDLE)
    woken = [process_figures.wakeups(one.pid) - n for one, n in zip(subjects, before, strict=True)]
    yield row("idle: wake-ups a minute", [count * 60 / IDLE for count in woken])
    yield row("idle: memory, MB", [process_figures.memory(one.pid) for one in subjects])
    yield row("idle: threads", [process_figures.threads(one.pid) for one in subjects])
    yield row("start until it can register, s", [one.start for one in subjects])


def busy_rows(subjects: Sequence[Subject], progress: Progress) -> Iterator[list[str]]:
    turns = [*subjects] * ROUNDS
    for number, subject in enumerate(turns, start=1):
        progress.say(f"calls, turn {number} of {len(turns)} …")
        subject.run_round()
    for key, figure in itertools.product(itertools.product(VERBS, CALLERS, PREPARED), FIGURES):
        text = "{}, {} callers, {} prepared: {}".format(*key, FIGURES[figure])
        yield row(text, [one.median(figure, *key) for one in subjects])
    yield row("fsyncs for each claim", [one.fsyncs() for one in subjects])


def call_rows(client: Path, ours: Programs, progress: Progress) -> Iterator[list[str]]:
    options = Options(f"bench{os.getpid()}", without=("kube-controller-manager", "kube-scheduler"))
    cluster = start.up(options, progress, owner=os.getpid())
    try:
        # The first start compiles the modules, which the image has done when it was built.
        for program in ours:
            with contextlib.ExitStack() as running:
                Subject(cluster, client, running, *program)
        for rows, flag in (
            (idle_rows, "--http-address=127.0.0.1:0"),
            (busy_rows, f"--option=count={CALLS + max(PREPARED)}"),
        ):
            with contextlib.ExitStack() as running:
                programs = [[str(client)], *([*program, flag] for program in ours)]
                subjects = [Subject(cluster, client, running, *one) for one in programs]
                yield from rows(subjects, progress)
    finally:
        start.down(options.name, progress)


def pod_rows(client: Path, ours: Programs, progress: Progress) -> Iterator[list[str]]:
    if reason := node_setup.unavailable():
        progress.say(f"pods are not measured: {reason}")
        return
    count = max(prepare_pods.ROUNDS)
    programs = [[str(client), f"--count={count}"]]
    programs += [[*program, f"--option=count={count}"] for program in ours]
    options = Options(f"bench{os.getpid()}", node=True, gates="none")
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = start.up(options, progress, owner=os.getpid())
        stack.callback(start.down, options.name, progress)
        drivers = [
            prepare_pods.NodeDriver(cluster, folder / f"driver-{number}.log", stack, program)
            for number, program in enumerate(programs)
        ]
        for text, values in prepare_pods.figures(drivers, progress):
            yield row(text, values)


def main() -> int:
    progress = Progress()
    client = build.provide(GO_DRIVER, progress) / "kube"
    with tempfile.TemporaryDirectory() as folder:
        names, roots = ["Go"], [ROOT]
        if earlier_release.COMMIT:
            names.append(earlier_release.COMMIT)
            roots.insert(0, earlier_release.unpack(folder))
        ours = [earlier_release.program(root, "dra_driver") for root in roots]
        lines = [*call_rows(client, ours, progress), *pod_rows(client, ours, progress)]
    machine = f"Python {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()}"
    title = f"{machine}, load {os.getloadavg()[0]:.1f}; Kubernetes {versions.DEFAULT}"
    head = ["", *names, "ours", *(f"to {name}" for name in names)]
    table(f"{title}; {ROUNDS} rounds of {CALLS} calls", head, lines)
    return 0


if __name__ == "__main__":
    sys.exit(main())
