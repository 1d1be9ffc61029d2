"""Handles signals, reloads, threads and probes of an instance, with or without a node."""

from __future__ import annotations

import os
import select
import signal
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from types import FrameType
from typing import Final

import structlog

from dra_core.errors import InvalidValue
from dra_driver.api import Context, PoolSource
from dra_driver.process import config
from dra_driver.process.config import Profiles, Settings
from dra_service.process import threads
from dra_service.process.metrics import Registry
from dra_service.process.probes import Check, ProbeServer

_log = structlog.get_logger(__name__)

#: Seconds between repairs.
_REPAIR_INTERVAL: Final = 2.0


class Lifetime:
    """How long the program runs: until a signal stops it or a thread fails.

    Must be created in the main thread, because Python handles signals only there.
    """

    def __init__(self, settings: Settings, profiles: Profiles, arguments: Sequence[str]) -> None:
        self._settings = settings
        self._profiles = profiles
        self._arguments = arguments
        self._options = settings.options
        # Not a threading.Event: a signal handler that interrupts the main thread within a method of
        # the Event would wait for the Event's lock forever.
        self._stop = False
        self._reload = False
        self._creating = False
        #: Whether a thread failed, so that the process has to be restarted.
        self.failed = False
        #: Called when the driver's pools may have changed.
        self.refresh_pools: Callable[[], None] = lambda: None
        self._wakeup, self._wakeup_writer = os.pipe()
        os.set_blocking(self._wakeup_writer, False)
        self._handle_signals()

    def create_driver(self, context: Context) -> PoolSource:
        """SIGTERM interrupts the vendor's constructor, which may wait for hardware."""
        self._creating = True
        try:
            if self._stop:
                raise SystemExit(0)
            driver = self._profiles.get(self._settings.profile)(context)
        finally:
            self._creating = False
        if not hasattr(driver, "pools"):
            raise InvalidValue(f"profile {self._settings.profile!r} has no method pools(); add one")
        return driver

    def options(self) -> Mapping[str, str]:
        return self._options

    def refresh(self) -> None:
        self.refresh_pools()

    def wait(self, repair: Callable[[], None] = lambda: None) -> None:
        """Wait for SIGTERM, SIGINT or a failed thread, and call ``repair`` every two seconds."""
        while not self._stop:
            if select.select([self._wakeup], [], [], _REPAIR_INTERVAL)[0]:
                os.read(self._wakeup, 4096)
            if not self._stop:
                repair()
            if self._reload:
                self._reload = False
                self._reload_options()
                self.refresh()

    def end(self) -> int:
        _log.info("stopped", driver=self._settings.driver_name)
        return 1 if self.failed else 0

    def thread(self, name: str, work: Callable[[], None]) -> threading.Thread:
        """Start a thread. If ``work`` raises an exception, the process ends with exit status 1."""

        def run() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001
                _log.exception("thread failed", thread=name)
                self.failed = self._stop = True
                os.write(self._wakeup_writer, b"\0")

        return threads.start(name, run)

    def serve_probes(
        self, stack: ExitStack, *metrics: Registry, alive: Check, ready: Check
    ) -> None:
        if self._settings.http_address is None:
            return
        checks = {"/healthz": alive, "/readyz": ready}
        pages = {"/metrics": lambda: "".join(registry.text() for registry in metrics)}
        server = ProbeServer(self._settings.http_address, checks, pages)
        server.start()
        stack.callback(server.stop)

    def _reload_options(self) -> None:
        try:
            settings = config.parse(self._arguments, self._profiles)
        except (InvalidValue, OSError) as error:
            _log.error("failed to reload settings", error=str(error))
            return
        if not isinstance(settings, Settings):
            return
        if settings.fixed_part() != self._settings.fixed_part():
            _log.warning("SIGHUP reloads only options; restart the driver to apply other settings")
        if settings.profile != self._settings.profile:
            return
        self._options = settings.options
        _log.info("settings reloaded")

    def _handle_signals(self) -> None:
        def stop(number: int, frame: FrameType | None) -> None:  # noqa: ARG001 - signal's signature
            self._stop = True
            if self._creating:
                raise SystemExit(0)

        def reload(number: int, frame: FrameType | None) -> None:  # noqa: ARG001 - as for stop
            self._reload = True

        # Every signal also writes a byte into the pipe that the main thread waits for.
        signal.set_wakeup_fd(self._wakeup_writer, warn_on_full_buffer=False)
        signal.signal(signal.SIGTERM, stop)
        signal.signal(signal.SIGINT, stop)
        signal.signal(signal.SIGHUP, reload)
