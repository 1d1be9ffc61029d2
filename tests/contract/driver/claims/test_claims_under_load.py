"""64 callers want 8 devices of a driver that is slow, fails and hangs at random."""

from __future__ import annotations

import collections
import concurrent.futures
import random
import threading
import time

import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.prepared_claims import Node
from dra_testing.plugins.soak import FACTOR
from dra_testing.sample_drivers import unreliable_driver

pytestmark = [pytest.mark.any_cluster, pytest.mark.soak, pytest.mark.slow]

SECONDS = 6.0 * FACTOR
CALLERS, DEVICES = 64, 8
#: Seconds that a caller waits for an answer. The driver hangs for up to 3 s, at times repeatedly.
PATIENCE = 10.0


class Callers:
    """Pods that come and go, each with its claim. ``answers`` counts what they were told."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._end = time.monotonic() + SECONDS
        self._lock = threading.Lock()
        self._users: dict[str, Claim] = {}
        self.answers = collections.Counter[str]()

    def run(self, device: str, claim: Claim) -> None:
        """Raises RpcError if a call is not answered in time."""
        while time.monotonic() < self._end:
            error = self._node.prepare(claim, timeout=PATIENCE)
            self._count("prepared" if not error else _kind(error))
            if not error:
                self._use(device, claim)
            if not error or random.random() < 0.3:
                self._unprepare(claim)
            time.sleep(random.uniform(0.0, 0.2))
        self._unprepare(claim)

    def _use(self, device: str, claim: Claim) -> None:
        with self._lock:
            assert self._users.setdefault(device, claim) == claim
        time.sleep(random.uniform(0.0, 0.02))
        with self._lock:
            del self._users[device]

    def _unprepare(self, claim: Claim) -> None:
        while error := self._node.unprepare(claim, timeout=PATIENCE):
            self._count(_kind(error))
            time.sleep(0.1)

    def _count(self, answer: str) -> None:
        with self._lock:
            self.answers[answer] += 1


def _kind(error: str) -> str:
    kinds = ("in use", "does not answer", "failed unexpectedly", "still running", "not started")
    return next((kind for kind in kinds if kind in error), error)


def test_no_device_has_two_claims_and_every_call_is_answered(node: Node) -> None:
    driver = node.launch("--claim-timeout=0.5", program=unreliable_driver.PROGRAM)
    driver.wait_for("serving", timeout=60.0)
    devices = [f"plain-{number % DEVICES}" for number in range(CALLERS)]
    claims = [node.claim(device) for device in devices]
    callers = Callers(node)

    with concurrent.futures.ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(callers.run, devices, claims))

    print(f"{SECONDS:g} s: {dict(callers.answers)}")  # noqa: T201 - for soak
    violations = node.harness.folder / "violations"
    assert not violations.exists(), violations.read_text()
    assert {"prepared", "in use", "does not answer", "still running"} <= {*callers.answers}
    assert node.files() == set()
    assert not [*node.harness.folder.glob("device-*")]
