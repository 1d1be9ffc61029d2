"""Runs targets of the Makefile, also after one has failed, and ends with one summary of them all.

They run side by side. The output of the last one, which takes longest, appears as it comes. That of
another one appears if it has failed, or with ``--verbose``. With ``--in-turn``, they run one after
another, and all output appears as it comes.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

#: The last line of pytest, such as "2 failed, 7 passed in 1.20s", or that of this program.
_COUNTS: Final = re.compile(
    r"^[= ]*((?:\d+ \w+(?:, )?)+)(?: in [\d.]+s|(?<=failed)$)", re.MULTILINE
)
#: How pytest's summary names a test that has failed.
_FAILED_TEST: Final = re.compile(r"^(?:FAILED|ERROR) (tests/.*)", re.MULTILINE)


@dataclass(frozen=True)
class Part:
    target: str
    passed: bool
    output: str
    seconds: float

    @property
    def counts(self) -> str:
        """What pytest has counted; empty for another tool."""
        summaries: list[str] = _COUNTS.findall(self.output)
        if not summaries:
            return ""
        return re.sub(r", \d+ deselected", "", summaries[-1])

    def count(self, outcome: str) -> int:
        return sum(map(int, re.findall(rf"(\d+) (?:{outcome})", self.counts)))


def run(target: str, *, echo: bool = False) -> Part:
    started = time.monotonic()
    command = ["make", "--no-print-directory", *target.split()]
    output = bytearray()
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0
    ) as process:
        while process.stdout and (chunk := process.stdout.read(4096)):
            output += chunk
            if echo:
                sys.stdout.buffer.write(chunk)
                sys.stdout.flush()
    seconds = time.monotonic() - started
    return Part(target, process.returncode == 0, output.decode(errors="replace"), seconds)


def summary(parts: Sequence[Part]) -> str:
    lines = [""]
    width = max(len(part.target) for part in parts)
    for part in parts:
        verdict = "ok" if part.passed else "FAILED"
        line = f"{verdict:<7} make {part.target:<{width}} {part.seconds:5.0f} s  {part.counts}"
        lines.append(line.rstrip())
        if not part.passed:
            lines += [f"          {test}" for test in _FAILED_TEST.findall(part.output)]
    passed = sum(part.count("passed") for part in parts)
    # A part that fails without a failed test, such as the lint, counts as one.
    failed = sum(part.count("failed|error") or 1 for part in parts if not part.passed)
    lines.append(f"{passed} passed, {failed} failed")
    return "\n".join(lines) + "\n"


def run_side_by_side(targets: Sequence[str], *, verbose: bool) -> list[Part]:
    *others, longest = targets
    with ThreadPoolExecutor(len(targets)) as pool:
        running = [pool.submit(run, target) for target in others]
        last = run(longest, echo=True)
        parts = [future.result() for future in running]
    for part in parts:
        if verbose or not part.passed:
            sys.stdout.write(f"\nmake {part.target}:\n{part.output}")
    return [*parts, last]


def run_in_turn(targets: Sequence[str]) -> list[Part]:
    parts = []
    for target in targets:
        sys.stdout.write(f"\nmake {target}:\n")
        sys.stdout.flush()
        parts.append(run(target, echo=True))
    return parts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--verbose", action="store_true")
    parser.add_argument("--in-turn", action="store_true")
    parser.add_argument("targets", nargs="+", help='such as "lint" or "protos CHECK=1"')
    options = parser.parse_args()
    if options.in_turn:
        parts = run_in_turn(options.targets)
    else:
        parts = run_side_by_side(options.targets, verbose=options.verbose)
    sys.stdout.write(summary(parts))
    return 0 if all(part.passed for part in parts) else 1


if __name__ == "__main__":
    sys.exit(main())
