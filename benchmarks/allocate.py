"""``make bench NAME=allocate``: compares our allocator with ``structured.NewAllocator``.

Both have the objects in memory and their selectors compiled, and allocate on one node. Ours forgets
the results of selectors before each round, since the scheduler's evaluates them each time.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

from printed_table import table  # noqa: E402

from dra_core.allocation.allocator.search import Answer, allocate  # noqa: E402
from dra_core.allocation.explaining import scheduler_timeout  # noqa: E402
from dra_core.cluster.snapshot import ClusterSnapshot  # noqa: E402
from dra_core.wire import claim_from_json  # noqa: E402
from dra_testing.cel.go_oracle import Oracle  # noqa: E402
from dra_testing.differential.random_clusters import question  # noqa: E402
from dra_testing.objects.hard_claims import HARD, ORDINARY  # noqa: E402

#: Seconds: the scheduler's limit for one node, and our goal for hard claims.
TIMEOUT, GOAL = 10.0, 1.0
ROUNDS, RUNS = 300, 5


def ours(line: dict[str, Any], rounds: int) -> tuple[float, Answer]:
    cluster = ClusterSnapshot(whole=True, gates_off=frozenset())
    cluster.add(line["objects"])
    claims = [
        claim_from_json(cluster.objects["ResourceClaim"]["default", n]) for n in line["claims"]
    ]
    (node,) = cluster.nodes()
    devices = [device for pool in cluster.devices.pools() for device in pool.devices]
    answer = allocate(claims, cluster.classes, node, cluster.devices)
    start = time.perf_counter()
    for _ in range(rounds):
        for device in devices:
            device._selected.clear()
        allocate(claims, cluster.classes, node, cluster.devices)
    return (time.perf_counter() - start) / rounds, answer


def measure(
    oracle: Oracle, line: dict[str, Any], *, fits: bool, hard: bool
) -> tuple[list[str], bool]:
    asked = question(line["objects"], line["node"], line["claims"], line["featureGates"])
    asked["cluster"]["rounds"] = ROUNDS
    theirs = min(
        oracle.ask([asked] * (1 if hard else RUNS), deadline=TIMEOUT), key=lambda a: a["seconds"]
    )
    seconds, answer = min(
        (ours(line, 1 if hard else ROUNDS) for _ in range(RUNS)), key=lambda r: r[0]
    )
    assert (answer.chosen is not None) == fits == theirs.get("fits", fits)
    ratio = seconds / theirs["seconds"]
    row = [
        "yes" if fits else "no",
        "times out" if "timedOut" in theirs else f"{theirs['seconds'] * 1000:.3f} ms",
        f"{seconds * 1000:.3f} ms",
        "" if "timedOut" in theirs else f"{ratio:.2g}",
        "yes" if scheduler_timeout.is_slow(answer) else "",
    ]
    return row, (seconds < GOAL or ratio < 1) if hard else ratio <= 10


def main() -> int:
    oracle, rows, missed = Oracle.build(), [], []
    for cases in (ORDINARY, HARD):
        for name, (line, fits) in cases.items():
            print(f"{name} …", file=sys.stderr)
            row, good = measure(oracle, line, fits=fits, hard=cases is HARD)
            rows.append([name, *row])
            if not good:
                missed.append(name)
    table("One node", ["", "fits", "reference", "dragoman", "ratio", "warns"], rows)
    for name in missed:
        print(f"goal missed: {name}")
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
