"""``make test``: runs its parts side by side, and ends with one summary of them all.

Each part is a target of the Makefile. The output of the last one, which takes longest, appears as
it comes. That of another one appears if it has failed, or with ``--verbose``.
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

#: The last line of pytest, such as "2 failed, 7 passed in 1.20s".
_PYTEST_SUMMARY: Final = re.compile(r"^[= ]*((?:\d+ \w+(?:, )?)+) in [\d.]+s", re.MULTILINE)


@dataclass(frozen=True)
class Part:
    target: str
    passed: bool
    output: str
    seconds: float

    @property
    def counts(self) -> str:
        """What pytest has counted; empty for another tool."""
        summaries: list[str] = _PYTEST_SUMMARY.findall(self.output)
        return summaries[-1] if summaries else ""

    def count(self, outcome: str) -> int:
        return sum(map(int, re.findall(rf"(\d+) (?:{outcome})", self.counts)))


def run(target: str, *, echo: bool = False) -> Part:
    started = time.monotonic()
    command = ["make", "--no-print-directory", target]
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
    for part in parts:
        verdict = "ok" if part.passed else "FAILED"
        line = f"{verdict:<7} make {part.target:<11} {part.seconds:4.0f} s  {part.counts}"
        lines.append(line.rstrip())
    passed = sum(part.count("passed") for part in parts)
    # A part that fails without a failed test, such as the lint, counts as one.
    failed = sum(part.count("failed|error") or 1 for part in parts if not part.passed)
    lines.append(f"{passed} passed, {failed} failed")
    return "\n".join(lines) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--verbose", action="store_true")
    parser.add_argument("targets", nargs="+")
    options = parser.parse_args()
    *others, longest = options.targets
    with ThreadPoolExecutor(len(options.targets)) as pool:
        running = [pool.submit(run, target) for target in others]
        last = run(longest, echo=True)
        parts = [future.result() for future in running]
    for part in parts:
        if options.verbose or not part.passed:
            sys.stdout.write(f"\nmake {part.target}:\n{part.output}")
    parts.append(last)
    sys.stdout.write(summary(parts))
    return 0 if all(part.passed for part in parts) else 1


if __name__ == "__main__":
    sys.exit(main())
