"""``make bench NAME=scale``: our operator on a large cluster.

No controller runs, nor a scheduler: their load would only add to that of the machine. ``PARTS=…``
selects some of these; docs/benchmarks.md has the method of each.

* ``start``: the start, a policy and an idle minute, among objects of real size. ``CLUSTERS=…``
  selects the clusters.
* ``changes``: 10,000 pods and claims and 5,000 slices, of which 100 change each second.
* ``drains``: what it costs to confirm that devices are empty, among 10,000 claims.
* ``allocations``: a scrape with ``--allocation-metrics``, among 10,000 claims.
* ``repairs``: cordons, a policy with a full history, and a change of leader, among 500 nodes.
* ``mig``: the same with dynamic MIG.
"""

from __future__ import annotations

import os
import platform
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

import scale_allocations  # noqa: E402
import scale_drains  # noqa: E402
import scale_repairs  # noqa: E402
import scale_start  # noqa: E402
import served_clusters  # noqa: E402
from gpu_fleet import GpuFleet  # noqa: E402
from printed_table import table  # noqa: E402
from scale_repairs import FEW_NODES, HISTORY, NODES, CordonCost, Scenario  # noqa: E402

from dra_testing.operator import operator_process  # noqa: E402
from dra_testing.operator.bulk_objects import DEVICES, Harness, Requests  # noqa: E402
from dra_testing.operator.operator_process import Operator  # noqa: E402
from dra_testing.programs import process_figures  # noqa: E402
from testcluster import start  # noqa: E402
from testcluster.cluster import Cluster  # noqa: E402
from testcluster.polling import wait_for  # noqa: E402
from testcluster.progress import Progress  # noqa: E402
from testcluster.record import Options  # noqa: E402

PODS, SLICES = 10_000, 5_000
RATE, SECONDS, STRIDE = 100, 30, 7919
STARTS = 2
CLUSTERS = "100 100-mig 100-mig-real 300-mig 1000 1000-mig"
#: What is asked for: seconds until ready, MB at the peak, part of a core; and how many changes a
#: second the API server must have taken for the latter to count.
MOST_TIME, MOST_MEMORY, MOST_CORE, LEAST_RATE = 90.0, 600.0, 0.40, 0.95 * RATE
#: Of the processor time for a cordon among many nodes to that among few.
MOST_RATIO = 2.0


@dataclass
class Figures:
    """Of one start of the operator and of the changes after it."""

    ready: float
    started: float
    changed: float
    peak: float
    core: float
    rate: float


def load_of(requests: Requests, pools: int) -> Harness:
    """The pods of the benchmark."""
    names = [f"load-{n}" for n in range(10)]
    return Harness(requests, names, pools=pools, whole=True)


def populate(harness: Harness, progress: Progress) -> None:
    """All objects."""
    harness.make_namespaces()
    with progress.step(f"{PODS:,} pods and claims, {SLICES:,} slices"):
        harness.make(PODS)
        harness.make_slices(SLICES)


def run(cluster: Cluster, harness: Harness, folder: Path, number: int) -> Figures:
    """Start the operator, and let things change."""
    begun = time.monotonic()
    with Operator(cluster, folder / f"log-{number}", "--mode=evict") as operator:
        pid = operator.pid
        wait_for("the operator is ready", lambda: _ready(operator), 300, interval=0.1)
        ready = time.monotonic() - begun
        started = process_figures.processor(pid)
        time.sleep(5)  # what the start leaves to do is not the cost of changes
        used, begun = process_figures.processor(pid), time.monotonic()
        done = changes(harness)
        seconds = time.monotonic() - begun
        changed = process_figures.processor(pid) - used
        scale_repairs.check_log(operator)
        return Figures(
            ready, started, changed, process_figures.peak(pid), changed / seconds, done / seconds
        )


def _ready(operator: Operator) -> bool:
    return operator.get("/readyz")[0] == 200


def changes(harness: Harness) -> int:
    """Pods, claims and slices in turn, at a steady rate; how many there were."""
    kinds: Sequence[tuple[Callable[[int, int], None], int]] = (
        (harness.change_pod, PODS),
        (harness.change_claim, PODS),
        (harness.change_slice, SLICES),
    )
    begun, pause = time.monotonic(), threading.Event()
    # What is written must differ from what is there, or there is no event.
    first = time.time_ns() // 1_000_000

    def change(number: int) -> None:
        pause.wait(max(0.0, begun + number / RATE - time.monotonic()))
        kind, count = kinds[number % len(kinds)]
        kind(number * STRIDE % count, first + number)

    harness.requests.each(change, range(RATE * SECONDS))
    return RATE * SECONDS


@contextmanager
def control_plane(progress: Progress) -> Iterator[tuple[Cluster, Requests, Path]]:
    """Yields a new cluster, a client for it, and a folder for logs."""
    options = Options(f"scale{os.getpid()}", without=("kube-controller-manager", "kube-scheduler"))
    cluster = start.up(options, progress, owner=os.getpid())
    try:
        operator_process.install(cluster)
        with closing(Requests(cluster)) as requests, tempfile.TemporaryDirectory() as folder:
            yield cluster, requests, Path(folder)
    finally:
        start.down(options.name, progress)


def measure(pools: int, progress: Progress) -> list[Figures]:
    """A cluster with so many pools, and some starts of the operator on it."""
    with control_plane(progress) as (cluster, requests, folder):
        harness = load_of(requests, pools)
        populate(harness, progress)
        with progress.step(f"{STARTS} starts, each with changes"):
            return [run(cluster, harness, folder, number) for number in range(STARTS)]


def rows(name: str, found: Sequence[Figures]) -> list[list[str]]:
    """The worst of all starts, beside the best; the last column says whether a bar is kept."""
    return [
        _row(f"{name}: ready after, s", [f.ready for f in found], MOST_TIME),
        _row("  peak memory, MB", [f.peak for f in found], MOST_MEMORY),
        _row("  part of a core", [f.core for f in found], MOST_CORE),
        _row("  changes a second", [f.rate for f in found], least=LEAST_RATE),
        _row("  processor seconds until ready", [f.started for f in found]),
    ]


def _row(
    text: str, values: Sequence[float], most: float | None = None, least: float | None = None
) -> list[str]:
    bar, kept = "", ""
    if most is not None:
        bar, kept = f"<= {most:g}", "yes" if max(values) <= most else "NO"
    if least is not None:
        bar, kept = f">= {least:g}", "yes" if min(values) >= least else "NO"
    return [text, f"{min(values):,.2f}", f"{max(values):,.2f}", bar, kept]


def start_part(progress: Progress) -> list[list[str]]:
    """Sets no bar."""
    for name in served_clusters.chosen(CLUSTERS):
        with served_clusters.serve(name, progress) as served:
            figures = list(scale_start.measure(served, progress))
        lines = [[text, f"{value:,.2f}"] for text, value in figures]
        table(f"{served}; load average {os.getloadavg()[0]:.1f}", ["", "dragoman"], lines)
    return []


def changes_part(progress: Progress) -> list[list[str]]:
    lines = rows(f"{SLICES:,} pools", measure(SLICES, progress))
    lines += rows("1 pool", measure(1, progress))
    table(
        f"{PODS:,} pods, {PODS:,} claims, {SLICES:,} slices of {DEVICES} devices; {RATE} changes/s "
        f"for {SECONDS} s; {STARTS} starts",
        ["", "least", "most", "bar", "kept"],
        lines,
    )
    return lines


def drains_part(progress: Progress) -> list[list[str]]:
    """Sets no bar."""
    with control_plane(progress) as (cluster, requests, folder):
        cost = scale_drains.measure(cluster, load_of(requests, SLICES), PODS, folder, progress)
    head = ["drains", "reads of all claims", "processor seconds", "to json.loads", "until Done, s"]
    table(f"Drains of empty devices among {PODS:,} claims", head, cost)
    return []


def allocations_part(progress: Progress) -> list[list[str]]:
    lines = []
    for devices in (1, 8, 32):
        with (
            control_plane(progress) as (cluster, requests, folder),
            progress.step(f"{PODS:,} claims with {devices} devices each"),
        ):
            scale_allocations.partition(requests, PODS, devices)
            scale_allocations.allocate(requests, PODS, devices)
            seconds, without, peak = scale_allocations.measure(cluster, folder)
        lines += [
            _figure(f"{devices} devices: a scrape, processor seconds", seconds, 1.0),
            _figure("  more memory with the series, MiB", peak - without, 30.0),
            _figure("  peak memory, MiB", peak, _memory_limit()),
        ]
    table(f"--allocation-metrics among {PODS:,} claims", ["", "dragoman", "bar", "kept"], lines)
    return lines


def repairs_part(progress: Progress, *, dynamic_mig: bool) -> list[list[str]]:
    with control_plane(progress) as (cluster, requests, folder):
        fleet = GpuFleet(requests, dynamic_mig=dynamic_mig)
        scenario = Scenario(cluster, fleet, folder)
        scenario.install()
        fleet.grow_to(FEW_NODES)
        with progress.step(f"cordons among {FEW_NODES} nodes"), scenario.operator("few") as leader:
            few = scenario.measure_cordons(leader)
        scenario.clear()
        with progress.step(f"{NODES} nodes, {HISTORY:,} closed repairs"):
            fleet.grow_to(NODES)
            scenario.add_history()
        with scenario.operator("leader") as leader:
            with progress.step(f"cordons among {NODES} nodes"):
                many = scenario.measure_cordons(leader)
            cordon_lines = _report_cordons(few, many, "dynamic MIG" if dynamic_mig else "GPUs")
            with progress.step(f"{NODES} faults"):
                scenario.fail_a_card_of_each_node(leader)
            with progress.step("a change of leader"):
                found = scenario.measure_takeover(leader)
    lines = [
        _figure("start of the standby, processor seconds", found.standby_start),
        _figure("its takeover, processor seconds", found.takeover),
        _figure("idle afterwards, % of a core", 100 * found.idle_core),
        _figure("peak memory of the old leader, MB", found.old_peak, _memory_limit()),
        _figure("peak memory of the new leader, MB", found.new_peak, _memory_limit()),
    ]
    table(f"A change of leader with {NODES} latches", ["", "dragoman", "bar", "kept"], lines)
    return cordon_lines + lines


def _report_cordons(few: CordonCost, many: CordonCost, devices: str) -> list[list[str]]:
    lines = []
    for text, small, large in (
        ("a cordon", few.without_policy, many.without_policy),
        ("a cordon beside a policy", few.beside_policy, many.beside_policy),
        ("a fault, with its latch and cordon", few.of_fault, many.of_fault),
    ):
        _, *ratio = _figure(text, large / small, MOST_RATIO)
        lines.append([text, f"{1000 * small:.0f}", f"{1000 * large:.0f}", *ratio])
    head = ["", f"{FEW_NODES} nodes", f"{NODES} nodes", "ratio", "bar", "kept"]
    table(f"Nodes with {devices}: processor time, ms", head, lines)
    return lines


def _figure(text: str, value: float, most: float | None = None) -> list[str]:
    """A row for what is measured once."""
    return [text, *_row(text, [value], most)[2:]]


def _memory_limit() -> float:
    values = yaml.safe_load((ROOT / "manifests" / "chart" / "values.yaml").read_text())
    return float(values["operator"]["resources"]["limits"]["memory"].removesuffix("Mi"))


#: Each prints its tables, and returns their rows.
PARTS: dict[str, Callable[[Progress], list[list[str]]]] = {
    "start": start_part,
    "changes": changes_part,
    "drains": drains_part,
    "allocations": allocations_part,
    "repairs": partial(repairs_part, dynamic_mig=False),
    "mig": partial(repairs_part, dynamic_mig=True),
}


def main() -> int:
    names = os.environ.get("PARTS", "").replace(",", " ").split() or list(PARTS)
    if unknown := [name for name in names if name not in PARTS]:
        print(f"PARTS: there is no part {unknown[0]!r}; use {', '.join(PARTS)}", file=sys.stderr)
        return 2
    progress = Progress()
    lines = [line for name in names for line in PARTS[name](progress)]
    print(
        f"\nPython {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()}, load "
        f"{os.getloadavg()[0]:.1f}"
    )
    missed = [line[0].strip() for line in lines if line[-1] == "NO"]
    if missed:
        print(f"\nbars missed: {'; '.join(missed)}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
