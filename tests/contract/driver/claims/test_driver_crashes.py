"""A driver that is killed at any file or network call loses no claim, and holds no device twice.

Ordinary runs kill it at a share of these calls, ``make soak`` at each.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.driver.prepared_claims import Node
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs.program import Program
from testcluster.polling import wait_for

pytestmark = pytest.mark.soak

CALLS = "openat", "write", "fsync", "rename", "unlink", "sendto", "sendmsg"
#: The driver is killed at one of so many calls.
SHARE = max(1, 20 // FACTOR)
#: A kind of call, and its number among those of its thread.
Point = tuple[str, int]


def strace(output: Path | str, calls: Sequence[str], *more: str) -> list[str]:
    return ["strace", "-f", "-o", str(output), "-e", f"trace={','.join(calls)}", *more]


def killing(point: Point) -> list[str]:
    call, number = point
    return strace("/dev/null", [call], "-e", f"inject={call}:signal=KILL:when={number}")


@contextlib.contextmanager
def traced(driver: Program, program: Sequence[str]) -> Iterator[None]:
    with subprocess.Popen(
        [*program, "-p", str(driver.pid)], stderr=subprocess.PIPE, text=True
    ) as tracer:
        assert tracer.stderr
        assert "attached" in tracer.stderr.readline()
        yield
        tracer.terminate()
        try:
            tracer.communicate(timeout=5)
        except subprocess.TimeoutExpired:  # strace can miss that a thread was killed
            tracer.kill()


def has_died(node: Node, driver: Program) -> bool:
    """Waits until the driver answers or has ended. A killed process takes a moment to end."""

    def is_settled():
        return driver.process.poll() is not None or node.harness.kubelet().info(timeout=1.0)

    wait_for("the driver answers or ends", is_settled, forgiving=(grpc.RpcError,))
    return driver.process.poll() is not None


def points(trace: Path, name: str) -> list[Point]:
    """A share of the calls in a trace. Calls with the same number in several threads are one."""
    counts: dict[tuple[str, str], int] = {}
    found = set()
    for thread, call in re.findall(r"^(\d+) +(\w+)\(", trace.read_text(), re.MULTILINE):
        counts[thread, call] = counts.get((thread, call), 0) + 1
        found.add((call, counts[thread, call]))
    seed = int(os.environ["DRAGOMAN_SEED"])
    chosen = sorted(found)[seed % SHARE :: SHARE]
    print(f"{name}: {len(found)} calls, killed at {len(chosen)}")  # noqa: T201 - for soak runs
    return chosen


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("verb", ["prepare", "unprepare"])
def test_after_a_crash_each_device_has_one_claim(node: Node, verb: str, count: int) -> None:
    claims, rivals = ([node.claim(f"plain-{n}") for n in range(count)] for _ in range(2))
    other = node.claim("plain-9")
    driver = node.start()
    names = node.device_ids(other)
    trace = node.harness.folder / "trace"

    def call(*tracer: str) -> None:
        kubelet = node.harness.kubelet()
        if verb == "unprepare":
            kubelet.prepare(*claims)
        with traced(driver, tracer), contextlib.suppress(grpc.RpcError):
            getattr(kubelet, verb)(*claims)

    call(*strace(trace, CALLS))
    node.harness.kubelet().unprepare(*claims)
    for point in points(trace, f"{verb} {count}"):
        call(*killing(point))
        if has_died(node, driver):
            driver = node.start()
        for pair in zip(rivals, claims, strict=True):
            check(node, pair, point)
        assert len(node.files()) == 2, point
    assert node.device_ids(other) == names
    assert node.harness.calls().count(f"prepare {other.uid}") == 1


def test_crashes_and_reboots_at_random_moments_with_50_claims(node: Node) -> None:
    """Each claim has its own thread, so the moment is given by the calls of the vendor's driver."""
    claims, rivals = ([node.claim(f"plain-{n}") for n in range(50)] for _ in range(2))
    kubelet, chosen = node.harness.kubelet(), random.Random(os.environ["DRAGOMAN_SEED"])
    driver = node.start()
    for _ in range(100 // SHARE):
        verb = chosen.choice(["prepare", "unprepare"])
        kubelet.prepare(*(claims if verb == "unprepare" else claims[:5]))
        moment = len(node.harness.calls()) + chosen.randint(1, 45)
        with ThreadPoolExecutor(1) as pool:
            call = pool.submit(getattr(kubelet, verb), *claims[5:])
            while len(node.harness.calls()) < moment and not call.done():
                os.sched_yield()
            driver.kill()
        if chosen.random() < 0.5:
            node.reboot()
        driver = node.start()
        answers = kubelet.prepare(*rivals) | kubelet.prepare(*claims)
        for claim, rival in zip(claims, rivals, strict=True):
            errors = sorted(answers[one.uid].error for one in (claim, rival))
            assert (errors[0], "is in use" in errors[1]) == ("", True), errors
        assert not any(answers[claim.uid].error for claim in claims[:5]), "a claim was lost"
        assert not any(answer.error for answer in kubelet.unprepare(*claims, *rivals).values())
        assert node.files() == set()
    assert "ClaimRecordDamaged" not in node.event_reasons()


def check(node: Node, claims: Sequence[Claim], point: Point) -> None:
    """Two claims for a device: one of them can be prepared, and then the other one."""
    errors = [node.prepare(claim) for claim in claims]
    assert errors.count("") == 1, (point, errors)
    assert "is in use" in "".join(errors), (point, errors)
    first = errors.index("")
    assert node.unprepare(claims[1 - first]) == "", point
    assert node.unprepare(claims[first]) == "", point


def test_after_a_crash_at_the_start_claims_are_prepared_again(node: Node) -> None:
    claims = [node.claim(f"plain-{n}") for n in range(3)]
    driver = node.start()
    names = [node.device_ids(claim) for claim in claims]
    trace = node.harness.folder / "trace"

    def reboot(*tracer: str) -> Program:
        driver.stop()
        node.reboot()
        program = (*tracer, "-D", *VENDOR_PROGRAM["program"])
        return node.launch(program=program)

    def wait(driver: Program) -> None:
        files = [node.harness.cdi_file(claim.uid) for claim in claims]
        wait_for(
            "the claims are prepared again, or a crash",
            lambda: all(file.exists() for file in files) or driver.process.poll() is not None,
        )

    driver = reboot(*strace(trace, CALLS[2:5]))
    wait(driver)
    driver.stop()
    for point in points(trace, "start"):
        driver = reboot(*killing(point))
        wait(driver)
        driver.stop()
        driver = node.start()
        wait(driver)
        assert [node.device_ids(claim) for claim in claims] == names, point
