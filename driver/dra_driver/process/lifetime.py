"""Manages the threads, health probes and settings reloads of the driver process."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Final

import structlog

from dra_core.errors import InvalidValue
from dra_driver.interfaces import Context, PoolSource
from dra_driver.process import config
from dra_driver.process.config import Profiles, Settings
from dra_driver.process.metrics import Metrics
from dra_service.process import threads
from dra_service.process.probes import Check, ProbeServer
from dra_service.process.program import Control

_log = structlog.get_logger(__name__)

#: Seconds between checks that the driver's sockets still exist.
_REPAIR_INTERVAL: Final = 2.0


class Lifetime:
    """Keeps the driver running until ``control`` stops it or one of its threads fails."""

    def __init__(
        self, settings: Settings, profiles: Profiles, arguments: Sequence[str], control: Control
    ) -> None:
        self.control = control
        self._settings = settings
        self._profiles = profiles
        self._arguments = arguments
        self._options = settings.options
        #: Whether a thread failed, so that the process has to be restarted.
        self.failed = False
        #: Called when the driver's pools may have changed.
        self.refresh_pools: Callable[[], None] = lambda: None

    def create_driver(self, context: Context) -> PoolSource:
        with self.control.interruptible():
            driver = self._profiles.get(self._settings.profile)(context)
        if not hasattr(driver, "pools"):
            raise InvalidValue(f"profile {self._settings.profile!r} has no method pools(); add one")
        return driver

    def options(self) -> Mapping[str, str]:
        return self._options

    def refresh(self) -> None:
        self.refresh_pools()

    def wait(self, repair: Callable[[], None] = lambda: None) -> None:
        """Wait for SIGTERM, SIGINT or a failed thread, and call ``repair`` every two seconds."""
        control = self.control
        while not control.stopping:
            control.wait(_REPAIR_INTERVAL)
            if not control.stopping:
                repair()
            if control.reload_requested:
                control.reload_requested = False
                self._reload_options()
                self.refresh()

    def end(self) -> int:
        _log.info("driver stopped", driver=self._settings.driver_name)
        return 1 if self.failed else 0

    def thread(self, name: str, work: Callable[[], None]) -> threading.Thread:
        """Start a thread. If ``work`` raises an exception, the process ends with exit status 1."""

        def run() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001
                _log.exception("thread failed", thread=name)
                self.failed = True
                self.control.stop()

        return threads.start(name, run)

    def serve_probes(
        self, stack: ExitStack, metrics: Metrics, *, alive: Check, ready: Check
    ) -> None:
        if self._settings.http_address is None:
            return
        checks = {"/healthz": alive, "/readyz": ready}
        pages = {"/metrics": metrics.text}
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
        if replace(settings, options=self._settings.options) != self._settings:
            _log.warning("SIGHUP reloads only profile options; restart to apply other settings")
        if settings.profile != self._settings.profile:
            return
        self._options = settings.options
        _log.info("settings reloaded")
