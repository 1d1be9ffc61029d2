"""``make bench NAME=driver_tests``: the processor time of a vendor's tests on ``testing.Node``.

The driver is that of docs/build/claims.md, on as many cards as give the number of devices. The
reference is a new node and one call of the driver's ``pools``, which each test needs.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests" / "cluster"), str(ROOT / "tests" / "support")]

from dra_driver import testing  # noqa: E402
from dra_testing.sample_drivers import acme, partition_drivers  # noqa: E402

SIZES = (8, 112, 1000)
HALF = "card-0-half-0"
#: What is asked for with 112 devices, in seconds.
MOST_TEST, MOST_CHECK = 0.02, 2.0


def one_claim(node: testing.Node[Any]) -> None:
    claim = node.claim(HALF)
    node.prepare(claim)
    node.unprepare(claim)


def crashes(node: testing.Node[Any]) -> None:
    testing.check_crashes(
        node,
        HALF,
        beside=["card-0-half-1"],
        changes=partition_drivers.CHANGES,
        hardware=acme.state,
        reset_hardware=acme.reset,
    )


def seconds(size: int, test: Callable[[testing.Node[Any]], object]) -> float:
    class Driver(partition_drivers.Sound):
        def pools(self) -> Any:
            return [replace(pool, devices=pool.devices[:size]) for pool in super().pools()]

    acme.card_count = size // 3 + 1
    with tempfile.TemporaryDirectory() as folder:
        hardware = Path(folder, "hardware")
        hardware.mkdir()
        began = time.process_time()
        test(testing.Node(Driver, folder, {"folder": str(hardware)}))
        return time.process_time() - began


def main() -> int:
    seconds(3, one_claim)  # imports
    print("devices  pools()  first test  later tests  check_crashes")
    has_missed = False
    for size in SIZES:
        scan = min(seconds(size, lambda node: node.driver.pools()) for _ in range(5))
        first = seconds(size, one_claim)
        later = min(seconds(size, one_claim) for _ in range(5))
        check = seconds(size, crashes)
        milliseconds = f"{scan * 1e3:5.1f} ms  {first * 1e3:7.0f} ms  {later * 1e3:8.1f} ms"
        print(f"{size:7} {milliseconds}  {check:11.2f} s")
        if size == SIZES[1]:
            has_missed = later > MOST_TEST or check > MOST_CHECK
    return int(has_missed)


if __name__ == "__main__":
    sys.exit(main())
