"""A vendor's driver that is slow, fails and hangs at random: a program for load tests.

It notices itself if the framework gives a device to two claims, or makes two calls at a time for a
claim, and writes this into the file ``violations``.
"""

from __future__ import annotations

import contextlib
import random
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from dra_driver import api
from dra_driver.app import main
from dra_testing.sample_drivers.vendor_driver import VendorDriver

#: Arguments for ``launch`` of a node, instead of those of the reliable driver.
PROGRAM = (sys.executable, "-m", "dra_testing.sample_drivers.unreliable_driver")


class UnreliableDriver(VendorDriver):
    def prepare(
        self, claim: api.Claim, results: Sequence[api.AllocationResult]
    ) -> Sequence[api.ContainerEdits]:
        uid = claim.reference.uid
        with self._only_call(uid):
            for result in results:
                self._take(self._folder / f"device-{result.device}", uid)
            _misbehave()
            return [api.ContainerEdits(env={"VENDOR": result.device}) for result in results]

    def unprepare(self, claim: api.ClaimReference) -> None:
        with self._only_call(claim.uid):
            _misbehave()
            for path in self._folder.glob("device-*"):
                with contextlib.suppress(FileNotFoundError):  # another claim's
                    if path.read_text() == claim.uid:
                        path.unlink()

    @contextlib.contextmanager
    def _only_call(self, uid: str) -> Iterator[None]:
        path = self._folder / f"call-{uid}"
        try:
            path.touch(exist_ok=False)
        except FileExistsError:
            self._report(f"two calls at a time for claim {uid}")
        try:
            yield
        finally:
            path.unlink(missing_ok=True)

    def _take(self, path: Path, uid: str) -> None:
        try:
            with path.open("x") as file:
                file.write(uid)
        except FileExistsError:
            if (holder := path.read_text()) != uid:
                self._report(f"{path.name} is given to claim {uid}, but claim {holder} has it")

    def _report(self, text: str) -> None:
        with (self._folder / "violations").open("a") as file:
            file.write(f"{text}\n")


def _misbehave() -> None:
    chance = random.random()
    if chance < 0.1:
        raise api.PreparationFailed("the device does not answer")
    if chance < 0.15:
        raise ValueError("a bug")
    time.sleep(random.uniform(1.0, 3.0) if chance < 0.2 else random.uniform(0.0, 0.05))


if __name__ == "__main__":
    raise SystemExit(main(profiles={"vendor": UnreliableDriver}))
