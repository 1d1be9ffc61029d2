"""``make bench NAME=publish``: our publisher beside upstream's ResourceSlice controller.

Both publish the same devices on a real control plane of Kubernetes 1.37.2, in turn: 10,000 at once,
single changes, then 100 changes a second for 30 seconds, spread over all devices. Their writes are
counted by the API server, their times taken by a watch of another client. The reference is
``publish_reference``, with its best settings; what it leaves out: it validates nothing and serves
no kubelet. Of times the best counts, as other load only adds to them; of storms, where chance
decides when the last change comes, the median.
"""

from __future__ import annotations

import json
import os
import platform
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

from printed_table import table  # noqa: E402

from dra_testing.driver.slice_watcher import driver_kubeconfig, make_node  # noqa: E402
from dra_testing.programs import process_figures  # noqa: E402
from testcluster import build, start  # noqa: E402
from testcluster.api import METADATA  # noqa: E402
from testcluster.cluster import Cluster  # noqa: E402
from testcluster.progress import Progress  # noqa: E402
from testcluster.record import Options  # noqa: E402

DEVICES, CHANGES = 10_000, 5
RATE, SECONDS, STRIDE = 100, 30, 7919
#: Rounds in turn, and how many of them end with a storm.
ROUNDS, STORMS = 6, 3
DRIVER = "bench.example.com"
#: The module of the reference, and the version of the controller in it.
REFERENCE = build.Target(
    "publish-reference",
    takes="about a minute",
    folder=ROOT / "benchmarks" / "publish_reference",
)
VERSION = "0.37.2"
#: The goals: times at most so many times the reference's, and no more writes.
MOST_TIME, MOST_WRITES = 2.0, 1.0


SLICES = "/apis/resource.k8s.io/v1/resourceslices"
_LABEL = re.compile(r'(\w+)="([^"]*)"')
_WRITES = ("POST", "PUT", "PATCH", "DELETE", "APPLY")


@dataclass(frozen=True)
class Traffic:
    """Requests that write slices (refused ones and dry runs too) and the bytes of their bodies."""

    writes: int = 0
    bodies: int = 0

    def __sub__(self, other: Traffic) -> Traffic:
        return Traffic(self.writes - other.writes, self.bodies - other.bodies)


def traffic(cluster: Cluster) -> Traffic:
    """So far, as the API server counts."""
    text: str = cluster.api("GET", "/metrics")
    writes = bodies = 0
    for line in text.splitlines():
        name, _, rest = line.partition("{")
        labels, _, value = rest.rpartition("} ")
        found = dict(_LABEL.findall(labels))
        if found.get("resource") != "resourceslices":
            continue
        if name == "apiserver_request_total" and found["verb"] in _WRITES:
            writes += int(float(value))
        if name == "apiserver_request_body_size_bytes_sum":
            bodies += int(float(value))
    return Traffic(writes, bodies)


@dataclass
class Observer:
    """Follows all slices; ``last`` is the Unix time of the last event."""

    cluster: Cluster
    last: float = 0.0
    events: int = 0

    def __post_init__(self) -> None:
        self._connection = self.cluster.client.connect(timeout=3600)
        self._connection.request("GET", f"{SLICES}?watch=1", None, {"Accept": METADATA})
        self._stream = self._connection.getresponse()
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        while self._stream.readline():
            self.last = time.time()
            self.events += 1

    def quiet(self, since: float, seconds: float, right: Callable[[], bool]) -> float:
        """The time of the last event after ``since``, once nothing more comes and all is right."""
        deadline = time.time() + 120
        while time.time() < deadline:
            time.sleep(0.05)
            last = self.last
            if last > since and time.time() - last > seconds:
                if right() and self.last == last:
                    return last
                time.sleep(seconds)
        raise SystemExit("what should be published is not, two minutes later")


def serials(cluster: Cluster) -> Mapping[str, int] | None:
    """The attribute ``serial`` of each device; None while the pool is not complete."""
    items: list[Any] = cluster.api("GET", f"{SLICES}?resourceVersion=0")["items"]
    pools = [item["spec"]["pool"] for item in items]
    if any(p["generation"] != pools[0]["generation"] for p in pools) or any(
        p["resourceSliceCount"] != len(pools) for p in pools
    ):
        return None
    devices = [device for item in items for device in item["spec"].get("devices", ())]
    return {device["name"]: device["attributes"]["serial"]["int"] for device in devices}


@dataclass
class Measured:
    """Of one publisher, for each round."""

    times: dict[str, list[float]] = field(default_factory=dict)
    traffic: dict[str, list[Traffic]] = field(default_factory=dict)
    memory: list[float] = field(default_factory=list)
    processor: list[float] = field(default_factory=list)


class Subject:
    """A publisher as a process that is told what to publish."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        with log.open("ab") as file:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=file, text=True
            )

    def tell(self, *words: object) -> tuple[float, float]:
        """The Unix times at which it began and ended to carry out a command."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(" ".join(map(str, words)) + "\n")
        self.process.stdin.flush()
        answer = json.loads(self.process.stdout.readline())
        return answer["begun"], answer["ended"]

    def end(self) -> None:
        """Its process is gone afterwards."""
        self.process.terminate()
        self.process.wait(20)


class Harness:
    """One control plane and both publishers."""

    def __init__(self, cluster: Cluster, folder: Path, reference: Path) -> None:
        self._cluster = cluster
        self._folder = folder
        self._reference = reference
        self._observer = Observer(cluster)
        self._nodes = 0

    def ours(self, node: str) -> Subject:
        """Our driver with a program of a vendor's."""
        program = str(ROOT / "benchmarks" / "publish_driver.py")
        flags = [
            f"--node-name={node}",
            f"--kubeconfig={driver_kubeconfig(self._cluster, node)}",
            f"--kubelet-root={self._folder / node}",
            f"--cdi-dir={self._folder / node / 'cdi'}",
        ]
        return Subject([sys.executable, program, *flags], self._folder / "ours.log")

    def theirs(self, node: str) -> Subject:
        """The reference."""
        credentials = driver_kubeconfig(self._cluster, node)
        flags = [f"-kubeconfig={credentials}", f"-node={node}", f"-driver={DRIVER}"]
        return Subject([str(self._reference), *flags], self._folder / "theirs.log")

    def run(self, make: Callable[[str], Subject], into: Measured, *, storm: bool) -> None:
        """One round of one publisher, from an empty pool."""
        self._nodes += 1
        node = f"bench-{self._nodes}"
        make_node(self._cluster, node)
        subject = make(node)
        try:
            self._observer.quiet(self._observer.last, 1.0, lambda: serials(self._cluster) == {})
            expected = self._phases(subject, into)
            if storm:
                self._storm(subject, expected, into)
            into.memory.append(process_figures.peak(subject.process.pid))
        finally:
            subject.end()
            self._cluster.api("DELETE", SLICES)
            self._cluster.api("DELETE", f"/api/v1/nodes/{node}")

    def _phases(self, subject: Subject, into: Measured) -> dict[str, int]:
        expected = {f"gpu-{n}": 0 for n in range(DEVICES)}
        self._phase("publish", expected, subject, ["publish", DEVICES], into)
        for n in range(CHANGES):
            index = n * STRIDE % DEVICES
            expected[f"gpu-{index}"] = -n - 1
            self._phase("change", expected, subject, ["change", index, -n - 1], into)
        return expected

    def _storm(self, subject: Subject, expected: dict[str, int], into: Measured) -> None:
        for n in range(RATE * SECONDS):
            expected[f"gpu-{n * STRIDE % DEVICES}"] = n + 1
        before = process_figures.processor(subject.process.pid)
        self._phase("storm", expected, subject, ["storm", RATE, SECONDS, STRIDE], into)
        into.processor.append(process_figures.processor(subject.process.pid) - before)

    def _phase(
        self,
        name: str,
        expected: dict[str, int],
        subject: Subject,
        command: Sequence[object],
        into: Measured,
    ) -> None:
        before = traffic(self._cluster)
        begun, ended = subject.tell(*command)
        done = self._observer.quiet(
            begun, 2.0 if name == "storm" else 1.0, lambda: serials(self._cluster) == expected
        )
        into.traffic.setdefault(name, []).append(traffic(self._cluster) - before)
        # Of a storm, what counts is how long after its last change all is published.
        into.times.setdefault(name, []).append(done - (ended if name == "storm" else begun))


def rows(theirs: Measured, ours: Measured) -> list[list[str]]:
    """One row for each figure; the last column says whether a bar is kept."""
    what = {
        "publish": f"publish {DEVICES:,} devices",
        "change": f"change one of {DEVICES:,}",
        "storm": f"{RATE} changes/s for {SECONDS} s",
    }
    found = []
    for phase, text in what.items():
        typical = statistics.median if phase == "storm" else min
        times = [typical(m.times[phase]) * 1e3 for m in (theirs, ours)]
        ending = ", until all is there" if phase == "storm" else ""
        found.append(_row(f"{text}{ending}, ms", times, MOST_TIME))
        writes = [statistics.median(t.writes for t in m.traffic[phase]) for m in (theirs, ours)]
        found.append(_row(f"{text}, API writes", writes, MOST_WRITES))
        sent = [statistics.median(t.bodies for t in m.traffic[phase]) for m in (theirs, ours)]
        found.append(_row(f"{text}, kB sent", [bytes_ / 1e3 for bytes_ in sent], None))
    processor = [statistics.median(m.processor) for m in (theirs, ours)]
    found.append(_row(f"{what['storm']}, processor seconds", processor, None))
    found.append(_row("peak memory, MB", [max(m.memory) for m in (theirs, ours)], None))
    return found


def _row(text: str, values: Sequence[float], most: float | None) -> list[str]:
    ratio = values[1] / values[0]
    bar = "" if most is None else f"<= {most:g}"
    kept = "" if most is None else "yes" if ratio <= most else "NO"
    return [text, f"{values[0]:,.1f}", f"{values[1]:,.1f}", f"{ratio:.2f}", bar, kept]


HEAD = ["", "reference", "ours", "ratio", "bar", "kept"]


def main() -> int:
    """The whole benchmark."""
    progress = Progress()
    reference = build.provide(REFERENCE, progress) / "kube"
    theirs, ours = Measured(), Measured()
    with tempfile.TemporaryDirectory() as folder:
        name = f"bench{os.getpid()}"
        options = Options(name=name, without=("kube-controller-manager", "kube-scheduler"))
        cluster = start.up(options, progress, owner=os.getpid())
        try:
            harness = Harness(cluster, Path(folder), reference)
            for number in range(ROUNDS):
                progress.say(f"round {number + 1} of {ROUNDS} …")
                storm = number >= ROUNDS - STORMS
                harness.run(harness.theirs, theirs, storm=storm)
                harness.run(harness.ours, ours, storm=storm)
        finally:
            start.down(name, progress)
    print(
        f"Python {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()};", end=""
    )
    print(f" Kubernetes {cluster.version}, controller {VERSION}, {build.go_version(REFERENCE)}")
    lines = rows(theirs, ours)
    table(f"{ROUNDS} rounds in turn, {STORMS} of them with a storm", HEAD, lines)
    missed = [line[0] for line in lines if line[-1] == "NO"]
    if missed:
        print(f"\nbars missed: {'; '.join(missed)}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
