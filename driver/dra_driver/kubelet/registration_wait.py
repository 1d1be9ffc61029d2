"""Notices that no kubelet registers the driver, which then cannot prepare any claim."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

_log = structlog.get_logger(__name__)

#: Seconds within which a running kubelet registers a driver.
_USUAL_REGISTRATION_TIME: Final = 5.0
#: Seconds until the first Event, and between Events. An Event expires after an hour.
_FIRST_REPORT: Final = 30.0
_REPORT_INTERVAL: Final = 1800.0


class RegistrationWait:
    """Reports a driver that no kubelet has registered, and stops offering its unused devices.

    Only the first registration counts, because a kubelet that goes away later will return. After
    ``timeout`` seconds it calls ``limit_to_devices_in_use(True)``; 0 means never.
    """

    def __init__(
        self,
        once_registered: threading.Event,
        kubelet_root: Path,
        timeout: float,
        *,
        limit_to_devices_in_use: Callable[[bool], None],
        report: Callable[[str, str], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._once_registered = once_registered
        self._kubelet_root = kubelet_root
        self._timeout = timeout
        self._limit_to_devices_in_use = limit_to_devices_in_use
        self._report = report
        self._clock = clock
        self._started = clock()
        self._next_report = min(timeout or _FIRST_REPORT, _FIRST_REPORT)
        self._is_limited = False

    def check(self) -> None:
        """Limit or restore the published devices, and send a due Event. Call every few seconds."""
        waited = self._clock() - self._started
        is_missing = not self._once_registered.is_set()
        is_late = is_missing and 0 < self._timeout <= waited
        if is_late != self._is_limited:
            self._is_limited = is_late
            self._limit_to_devices_in_use(is_late)
            _log.info("unused devices withdrawn" if is_late else "devices offered again")
        if is_missing and waited >= self._next_report:
            self._next_report = waited + _REPORT_INTERVAL
            _log.error("not registered with the kubelet", kubelet_root=str(self._kubelet_root))
            self._report("NotRegistered", self._note())

    def must_delete_slices(self) -> bool:
        """Returns whether a driver that stops has to delete its own slices.

        The kubelet deletes only the slices of drivers that it has registered.
        """
        if self._once_registered.is_set() or not self._timeout:
            return False
        return self._clock() - self._started >= min(self._timeout, _USUAL_REGISTRATION_TIME)

    def _note(self) -> str:
        effect = "pods cannot get its devices"
        if self._timeout:
            effect = f"it offers no devices, at the latest {self._timeout:g} s after its start"
        return (
            f"no kubelet has registered this driver, so {effect}; after a reboot, wait two "
            f"minutes; otherwise check that the kubelet's --root-dir is {self._kubelet_root}, or "
            "else set driver.kubeletRoot or distribution in the chart (the flag --kubelet-root)"
        )
