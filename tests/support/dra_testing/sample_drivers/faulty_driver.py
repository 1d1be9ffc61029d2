"""The driver of :mod:`dra_testing.driver.faulty_node`. Files in its folder say what is wrong.

``failed-DEVICE`` and ``vanished-DEVICE`` are about the hardware, ``broken`` and ``scanning`` about
``pools()``, ``slow`` and ``flaky`` about the calls for claims, and ``full`` about the disk.
"""

from __future__ import annotations

import errno
import fcntl
import os
import sys
import time
from dataclasses import replace
from pathlib import Path
from unittest import mock

from dra_driver import api
from dra_testing.sample_drivers.vendor_driver import VendorDriver

PROGRAM = (sys.executable, "-m", "dra_testing.sample_drivers.faulty_driver")
#: Seconds in place of those that have no setting.
_TIMERS = {
    "dra_driver.claims.claim_reads._READ_TIMEOUT": 0.0,
    "dra_driver.claims.postponed_checks.INTERVAL": 0.3,
    "dra_driver.claims.recovery_loop.INTERVAL": 0.3,
    "dra_driver.claims.recovery_loop._LONGEST_PAUSE": 0.6,
    "dra_driver.process.lifetime._REPAIR_INTERVAL": 0.05,
    "dra_driver.publishing.discovery._TAINTS_WAIT": 0.1,
    "dra_driver.publishing.usage.CHECK_INTERVAL": 0.3,
}


class FaultyDriver(VendorDriver):
    OPTIONS = (
        *VendorDriver.OPTIONS,
        api.Option("skip", "", "the calls that the kubelet skips"),
        api.Option("repeats", "False", "whether starts and hotplug have claims prepared again"),
    )
    _devices = None

    def pools(self):
        (pool,) = super().pools()
        devices = tuple(d for d in pool.devices if not self._is(f"vanished-{d.name}"))
        if devices != self._devices:
            self._devices = devices
            self._record("scanned", " ".join([str(os.getpid()), *(d.name for d in devices)]))
            if self._context.options()["repeats"] == "True":
                self._context.edits_changed()
        skip = tuple(self._context.options()["skip"].split())
        return [replace(pool, devices=devices, skip_node_operations=skip)]

    def health(self):
        count = int(self._context.options()["count"])
        names = ["shared", *(f"plain-{number}" for number in range(count))]
        sound, failed = api.Health("Healthy"), api.Health("Unhealthy", "hot", "NoExecute", "heat")
        return {name: failed if self._is(f"failed-{name}") else sound for name in names}

    def prepare(self, claim, results):
        """Containers get the number of the allocation that was prepared."""
        exclusive = [r.device for r in results if not (r.admin_access or r.share_id)]
        self._record("prepare", " ".join([claim.reference.uid, *exclusive]))
        self._work()
        at = claim.allocation.allocation_timestamp
        return [api.ContainerEdits(env={"VENDOR": str(60 * at.minute + at.second)})] * len(results)

    def unprepare(self, claim):
        self._record("unprepare", claim.uid)
        self._work()
        self._record("unprepared", claim.uid)

    def _work(self):
        time.sleep(0.3 if self._is("slow") else 0.005)
        if self._is("flaky"):
            raise api.PreparationFailed("the device does not answer")

    def _is(self, trouble):
        return (self._folder / trouble).exists()


class SerializedDriver(FaultyDriver):
    SERIALIZE_CALLS = True

    def _work(self):
        with (self._folder / "working").open("a") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                self._record("overlap", str(os.getpid()))
            super()._work()


def refuse_new_files(event, arguments):
    """A real full disk needs root. As there, files can still be renamed and deleted."""
    if event == "open" and arguments[2] & os.O_EXCL and Path(os.environ["FULL_DISK"]).exists():
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def shorten_timers():
    for timer, seconds in _TIMERS.items():
        mock.patch(timer, seconds).start()
    mock.patch("dra_service.process.backoff.Backoff.delay", return_value=0.3).start()


if __name__ == "__main__":
    shorten_timers()
    sys.addaudithook(refuse_new_files)
    raise SystemExit(api.main(profiles={"vendor": FaultyDriver, "serialized": SerializedDriver}))
