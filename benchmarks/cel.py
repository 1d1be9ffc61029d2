"""``make bench NAME=cel``: compares our evaluator with cel-go as Kubernetes configures it.

Both evaluate the same selectors for the same 1,000 devices on one thread. cel-go converts a device
for each evaluation, as the scheduler does; ours converts it once, so the table shows both. Each
hostile expression runs in a separate process.
"""

from __future__ import annotations

import json
import os
import platform
import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]
sys.path.append(str(ROOT / "benchmarks"))

from printed_table import table  # noqa: E402

from dra_cli.inputs.devices import from_data  # noqa: E402
from dra_core.cel import Environment, ExpressionKind, compile_selector  # noqa: E402
from dra_core.cel.evaluate.compiler import compile_expression  # noqa: E402
from dra_testing.cel import go_oracle  # noqa: E402
from dra_testing.cel.comparison import our_answer, verdict  # noqa: E402
from dra_testing.programs import process_figures  # noqa: E402

DEVICES = 1000
DOMAIN = "gpu.example.com"
PLAIN = (
    f'device.driver == "{DOMAIN}" && device.attributes["{DOMAIN}"].model == "A100-SXM4" && '
    f'device.capacity["{DOMAIN}"].memory.compareTo(quantity("10Gi")) >= 0'
)
SELECTORS = {
    "driver": f'device.driver == "{DOMAIN}"',
    "model by pattern, memory": (
        f'device.driver == "{DOMAIN}" && '
        f'device.attributes["{DOMAIN}"].model.matches("^A100") && '
        f'device.capacity["{DOMAIN}"].memory.compareTo(quantity("10Gi")) >= 0'
    ),
    "model by name, memory": PLAIN,
    "a tag of a list": f'device.attributes["{DOMAIN}"].tags.exists(t, t == "nvlink")',
    "bind, optional, semver": (
        f'cel.bind(d, device.attributes["{DOMAIN}"], d.?driverVersion.orValue(semver("0.0.1"))'
        '.isGreaterThan(semver("535.0.0")) && d.?ecc.orValue(false))'
    ),
    "has, in, startsWith": (
        f'has(device.attributes["{DOMAIN}"].model) && '
        f'device.attributes["{DOMAIN}"].model in ["A100-SXM4", "H100"] || '
        f'device.attributes["{DOMAIN}"].uuid.startsWith("GPU-1")'
    ),
}
TEN = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]"
HOSTILE = {
    "nested loops": f"{TEN}.all(a, {TEN}.all(b, {TEN}.all(c, {TEN}.all(d, {TEN}.all(e, "
    "a + b + c + d + e > 0)))))",
    "a pattern at every step": f"{TEN}.all(a, {TEN}.all(b, {TEN}.all(c, {TEN}.all(d, "
    '("a" + string(a) + string(b)).matches("^(a|b|ab)*[0-9]+(x?){10}$")))))',
    "strings that grow": "[" + ", ".join("1" * 1 for _ in range(30)) + "]"
    '.map(x, "0123456789abcdef").map(s, s + s + s + s + s + s + s + s).all(s, '
    f'{TEN}.all(a, {TEN}.all(b, {TEN}.all(c, (s + s + s + s + s + s + s + s).contains(s + "x")'
    " == false))))",
    "lists that grow": f"{TEN}.all(a, {TEN}.all(b, {TEN}.all(c, {TEN}.map(d, {TEN} + {TEN})"
    ".all(l, l.size() == 20))))",
    "a sort at every step": f"{TEN}.all(a, {TEN}.all(b, {TEN}.all(c, {TEN}.map(d, 11 - d).sort()"
    ".all(l, l > 0))))",
}
#: The goals.
LEAST_RATIO = 0.5
MOST_TIME = 10.0


def devices(seed: int = 7) -> list[dict[str, Any]]:
    """Devices with 10 attributes and 2 capacities."""
    rng = random.Random(seed)
    models = ["A100-SXM4", "A100-PCIE", "H100", "L40S"]
    return [
        {
            "driver": DOMAIN,
            "attributes": {
                "model": {"string": rng.choice(models)},
                "uuid": {"string": f"GPU-{rng.randrange(1 << 24):06x}"},
                "driverVersion": {
                    "version": f"{rng.choice([525, 535, 550])}.{rng.randrange(99)}.1"
                },
                "index": {"int": place % 8},
                "numa": {"int": place % 2},
                "ecc": {"bool": rng.random() < 0.5},
                "mig": {"bool": False},
                "tags": {"strings": rng.sample(["fast", "nvlink", "slow", "shared"], 2)},
                "links": {"ints": [1, 2, 4]},
                "dra.example.com/pcieRoot": {"string": f"pci0000:{place % 4:02x}"},
            },
            "capacity": {"memory": rng.choice(["8Gi", "40Gi", "80Gi"]), "cores": "108"},
        }
        for place in range(DEVICES)
    ]


def best_rate(work: Callable[[], int], rounds: int) -> tuple[float, int]:
    """Evaluations a second in the best of some rounds, and what one round counted."""
    best, counted = 0.0, 0
    for _ in range(rounds):
        begin = time.perf_counter()
        counted = work()
        best = max(best, DEVICES / (time.perf_counter() - begin))
    return best, counted


def compile_time(expression: str) -> float:
    """Microseconds of one compilation, the median of a few."""
    times = []
    for blanks in range(1, 16):
        text = expression + " " * blanks  # equal texts are parsed only once
        begin = time.perf_counter()
        compile_expression(ExpressionKind.SELECTOR, text, Environment())
        times.append(time.perf_counter() - begin)
    return statistics.median(times) * 1e6


def selectors(oracle: Path, rounds: int) -> list[list[str]]:
    """One row for each selector."""
    raw = devices()
    inputs = [from_data(device).input for device in raw]
    rows = []
    for name, expression in SELECTORS.items():
        theirs = reference(oracle, raw, expression, rounds)
        compiled = compile_selector(expression)
        rate, matches = best_rate(lambda p=compiled: sum(map(p.matches, inputs)), rounds)  # type: ignore[misc]
        cold, _ = best_rate(
            lambda p=compiled: sum(p.matches(from_data(device).input) for device in raw),  # type: ignore[misc]
            2,
        )
        if matches != theirs["matches"] or theirs["errors"]:
            raise SystemExit(f"{name}: {matches} matches, cel-go has {theirs}")
        ratio = rate / theirs["evaluationsPerSecond"]
        rows.append(
            [
                name,
                f"{matches}",
                f"{theirs['evaluationsPerSecond']:,.0f}",
                f"{rate:,.0f}",
                f"{ratio:.2f}",
                f"{cold:,.0f}",
                f"{theirs['compileMicroseconds']:,.0f}",
                f"{compile_time(expression):,.0f}",
            ]
        )
    return rows


def reference(
    oracle: Path, raw: Sequence[dict[str, Any]], expression: str, rounds: int
) -> dict[str, Any]:
    """What cel-go measures for one selector."""
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"devices": raw, "expressions": [expression]}, file)
        file.flush()
        result = subprocess.run(
            [oracle, "-bench", str(rounds), file.name], check=True, capture_output=True, text=True
        )
    measured: dict[str, Any] = json.loads(result.stdout)["results"][0]
    return measured


def hostile(oracle: Path) -> list[list[str]]:
    """One row for each hostile expression: cost, time and memory of both."""
    rows = []
    for name, expression in HOSTILE.items():
        question = {"kind": "selector", "expression": expression, "device": devices()[0]}
        theirs, their_time, their_memory = child([str(oracle)], question)
        ours, our_time, our_memory = child([sys.executable, __file__, "--answer"], question)
        if verdict(theirs) != verdict(ours) or theirs.get("cost") != ours.get("cost"):
            raise SystemExit(f"{name}: {ours}, cel-go has {theirs}")
        ratio = our_time / their_time
        rows.append(
            [
                name,
                f"{ours['cost']:,}",
                next(iter(verdict(ours))),
                f"{their_time * 1e3:,.0f}",
                f"{our_time * 1e3:,.0f}",
                f"{ratio:.1f}",
                f"{their_memory:.0f}",
                f"{our_memory:.0f}",
            ]
        )
    return rows


def child(command: Sequence[str], question: dict[str, Any]) -> tuple[dict[str, Any], float, float]:
    """The answer of a process, the processor seconds that it took, and the process's peak in MB."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:

        def ask(one: dict[str, Any]) -> dict[str, Any]:
            assert process.stdout
            print(json.dumps(one), file=process.stdin, flush=True)
            return dict(json.loads(process.stdout.readline()))

        # The start and the loading of the parser vary by more than some expressions take.
        ask(question | {"expression": "true"})
        before = _processor(process.pid)
        answer = ask(question)
        return answer, _processor(process.pid) - before, process_figures.peak(process.pid)


def _processor(pid: int) -> float:
    """As ``process_figures.processor``, whose ticks of 10 ms are too long here."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def main(arguments: Sequence[str]) -> int:
    """The whole benchmark, or with ``--answer`` the questions of standard input."""
    if "--answer" in arguments:
        for line in sys.stdin:
            print(json.dumps(our_answer(json.loads(line))), flush=True)
        return 0
    rounds = 5
    oracle = go_oracle.Oracle.build().program
    print(f"Python {platform.python_version()}, {os.cpu_count()} CPUs, {platform.machine()}")
    speed = selectors(oracle, rounds)
    head = ["selector", "matches", "Go/s", "ours/s", "ratio", "ours/s, converting each time"]
    table(
        f"{DEVICES} devices, evaluations a second on one thread, best of {rounds}",
        [*head, "Go compiles, us", "we compile, us"],
        speed,
    )
    attacks = hostile(oracle)
    table(
        "hostile expressions",
        ["expression", "cost", "both", "Go ms", "ours ms", "times", "Go MB", "ours MB"],
        attacks,
    )
    slow = [row[0] for row in speed if float(row[4]) < LEAST_RATIO]
    slow += [row[0] for row in attacks if float(row[5]) > MOST_TIME]
    if slow:
        print(f"\ntoo slow: {', '.join(slow)}")
    return 1 if slow else 0


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    sys.exit(main(sys.argv[1:]))
