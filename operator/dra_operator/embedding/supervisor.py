"""Runs the operator in a thread, and sees to it that a user's handlers never outlast its Lease.

Python cannot stop a thread, and kopf waits ten minutes for a handler. So the one way to stop
handlers in time is to end the process, as controller-runtime does. That happens at once if the
Lease is lost, and if they still work ``GRACE`` seconds after kopf was told to stop. The Lease is
released only by :meth:`Supervisor.close`, when kopf has returned.

If kopf runs outside the main thread, as under KopfRunner, the process is not ours to end. kopf is
then only told to stop.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from types import FrameType
from typing import Final

import structlog

from dra_core.errors import DraError
from dra_operator.manager import Manager
from dra_operator.process.config import PROGRAM
from dra_service.process import program, threads
from dra_service.process.probes import CheckResult

_log = structlog.get_logger(__name__)

#: Seconds that handlers get to end. A pod's grace period is 30 by default, and 45 in the chart.
GRACE = 25.0
#: Seconds for which the handlers' event loop may stand still before ``/healthz`` fails.
STALLED = 30.0
#: Seconds between checks of the operator's thread and the Lease.
_CHECK: Final = 0.2
#: Seconds between signs of life of the event loop.
_BEAT: Final = 1.0
#: The exit timer fires this many seconds before the Lease expires, even if all threads are blocked.
_MARGIN: Final = 2.0
#: kopf ends this task first when it stops, for any reason, and stops when this task ends.
_KOPF_TASK: Final = "stop-flag checker"
_STANDARD_ERROR: Final = 2


class Supervisor:
    """Runs the operator, and stops the user's handlers if it fails or loses the Lease.

    Create it in kopf's event loop. ``before_exit`` is called before it ends the process.
    """

    def __init__(
        self, manager: Manager, control: program.Control, before_exit: Callable[[], None]
    ) -> None:
        self.manager = manager
        self._control = control
        self._before_exit = before_exit
        self._loop = asyncio.get_running_loop()
        self._kopf = next(task for task in asyncio.all_tasks() if task.get_name() == _KOPF_TASK)
        self.owns_process = threading.current_thread() is threading.main_thread()
        self._threads: list[threading.Thread] = []
        self._closed = threading.Event()
        #: The term of the Lease in which the user's handlers have started.
        self.term: int | None = None
        #: The expiry of the Lease for which the exit timer is set.
        self._expiry: float | None = None
        self._heartbeat_at = time.monotonic()
        self._grace_ends_at = math.inf
        #: The error that forced the handlers to stop; empty after a requested stop.
        self.fault = ""

    def start(self) -> None:
        self._heartbeat()
        self.manager.health_checks.append(self._check_event_loop)
        if self.owns_process:
            self._kopf.add_done_callback(lambda _: self._begin_grace())
            self._intercept_signal(signal.SIGTERM)
            self._intercept_signal(signal.SIGINT)
        self._threads.append(threads.start("operator", self._run_operator))
        self._threads.append(threads.start("supervisor", self._supervise))

    async def wait_for_lease(self) -> None:
        """Wait until this instance is the leader, and log each other holder of the Lease."""
        settings = self.manager.settings
        logged_holder = settings.identity
        while (term := self.manager.term()) is None:
            holder = self.manager.lease_holder()
            if holder not in ("", logged_holder, settings.identity):
                logged_holder = holder
                _log.info(
                    "handlers wait for the Lease",
                    lease=f"{self.manager.lease_namespace}/{settings.lease_name}",
                    holder=holder,
                    advice="to run your handlers beside that operator, use kopf run -A FILE, "
                    "without -m dra_operator.embedded and with your own "
                    "settings.persistence.finalizer",
                )
            await asyncio.sleep(_CHECK)
        self._set_exit_timer()
        self.term = term

    def close(self) -> None:
        """Stop the operator, which releases the Lease."""
        self._closed.set()
        self._control.stop()
        for thread in self._threads:
            thread.join()

    def _run_operator(self) -> None:
        try:
            self.manager.run()
        except Exception as error:  # noqa: BLE001 - _supervise ends the process
            fault = str(error) or repr(error)
            is_unexpected = not isinstance(error, DraError)
            _log.error("exiting after an error", error=fault, exc_info=is_unexpected)
            self.fault = fault
        else:
            # A signal may have stopped the operator before kopf installed its signal handlers.
            self._stop_kopf()

    def _stop_kopf(self) -> None:
        with contextlib.suppress(RuntimeError):  # its loop is closed already
            self._loop.call_soon_threadsafe(self._kopf.cancel)

    def _heartbeat(self) -> None:
        """Record that the event loop is running, and schedule the next heartbeat."""
        self._heartbeat_at = time.monotonic()
        if not self._closed.is_set():
            self._loop.call_later(_BEAT, self._heartbeat)

    def _check_event_loop(self) -> CheckResult:
        seconds = time.monotonic() - self._heartbeat_at
        message = f"their event loop last ran {seconds:.1f} s ago"
        if seconds >= STALLED:
            message += "; an async def handler must not block, so make it a plain def"
        return CheckResult("HandlersRunning", seconds < STALLED, message)

    def _intercept_signal(self, number: signal.Signals) -> None:
        """Begin the grace period when this signal arrives, and pass the signal on to kopf.

        kopf learns of a signal through its event loop, which a handler may block.
        """
        kopfs_handler = signal.getsignal(number)

        def handle(number: int, frame: FrameType | None) -> None:
            self._begin_grace()
            if callable(kopfs_handler):
                kopfs_handler(number, frame)

        signal.signal(number, handle)

    def _begin_grace(self) -> None:
        self._grace_ends_at = min(self._grace_ends_at, time.monotonic() + GRACE)

    def _supervise(self) -> None:
        """Watch for a fault, and move the exit timer with each renewal of the Lease."""
        while not self._closed.wait(_CHECK):
            fault = self._find_fault()
            if fault and not self._closed.is_set():
                self._stop_handlers(fault)
                break
            if self.term is not None:
                self._set_exit_timer()
        if self._expiry is not None:
            faulthandler.cancel_dump_traceback_later()

    def _find_fault(self) -> str:
        """Returns why the handlers must stop now, or ""."""
        if self.fault:
            return self.fault
        if self.term is not None and self.term != self.manager.term():
            return "the Lease is lost, so another replica may run the handlers"
        if time.monotonic() >= self._grace_ends_at:
            return (
                f"a handler still works {GRACE:g} s after it was told to stop, so the Lease is "
                "left to expire; let daemons check `stopped`, and keep other handlers shorter"
            )
        return ""

    def _stop_handlers(self, fault: str) -> None:
        """Exit the process at once, or stop kopf and the operator if the process is not ours."""
        self.fault = fault
        if not self.owns_process:
            self._control.stop()
            self._stop_kopf()
            return
        try:
            os.write(_STANDARD_ERROR, f"Error: {PROGRAM}: {fault}\n".encode())
            self._before_exit()
            sys.stdout.flush()
        finally:
            os._exit(1)

    def _set_exit_timer(self) -> None:
        """Set a timer that ends the process shortly before the Lease expires.

        It fires even if a handler holds the GIL, which stops all threads. It prints the stack of
        each thread, and exits with status 1.
        """
        expiry = self.manager.lease_expiry()
        if not self.owns_process or expiry is None or expiry == self._expiry:
            return
        self._expiry = expiry
        seconds = max(_CHECK, expiry - _MARGIN - time.monotonic())
        with contextlib.suppress(RuntimeError):  # at the process limit, the timer gets no thread
            faulthandler.dump_traceback_later(seconds, exit=True, file=_STANDARD_ERROR)
