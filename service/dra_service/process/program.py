"""Starts and stops a long-running program.

Only :func:`main` installs signal handlers and exits the process, so a test can run a program in a
thread and stop it with a :class:`Control`.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import weakref
from collections.abc import Callable, Iterator

import structlog

from dra_core import passwords
from dra_core.errors import DraError, InvalidValue, StorageError

_log = structlog.get_logger(__name__)


class Control:
    """Tells a program to stop, or to reload its settings.

    It uses a pipe, because the lock of a threading.Event could deadlock in a signal handler.
    """

    def __init__(self) -> None:
        self.stopping = False
        self.reload_requested = False
        #: The program sets this if it has stopped, but threads with a vendor's code still run.
        self.threads_left = False
        self._interruptible = False
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._writer, False)
        for descriptor in (self._reader, self._writer):
            weakref.finalize(self, os.close, descriptor).atexit = False

    def stop(self) -> None:
        self.stopping = True
        with contextlib.suppress(BlockingIOError):
            os.write(self._writer, b"\0")

    def wait(self, seconds: float) -> None:
        """Sleep for ``seconds``, or until :meth:`stop` is called or a signal arrives."""
        if select.select([self._reader], [], [], seconds)[0]:
            os.read(self._reader, 4096)

    @contextlib.contextmanager
    def interruptible(self) -> Iterator[None]:
        """Make SIGTERM raise SystemExit inside the ``with`` block, to cut a long wait short."""
        self._interruptible = True
        try:
            if self.stopping:
                raise SystemExit(0)
            yield
        finally:
            self._interruptible = False

    def handle_signals(self, *, reloads: bool) -> None:
        # Wakes the main thread even if another thread receives the signal.
        signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
        for number in (signal.SIGTERM, signal.SIGINT, *([signal.SIGHUP] if reloads else [])):
            signal.signal(number, self._handle)

    def _handle(self, number: int, _: object) -> None:
        if number == signal.SIGHUP:
            self.reload_requested = True
            return
        self.stopping = True
        if self._interruptible:
            raise SystemExit(0)


def main(name: str, run: Callable[[Control], int], *, reloads: bool = False) -> int:
    """Call ``run`` and return its exit status. On errors, return 1, or 2 for invalid settings."""
    control = Control()
    control.handle_signals(reloads=reloads)
    try:
        status = run(control)
    except (InvalidValue, StorageError) as error:
        message = passwords.hide_in_text(str(error))
        sys.stderr.write(f"{name}: {' '.join(message.split())}\n")
        return 2
    except DraError as error:
        _log.error("exiting after an error", error=str(error))
        return 1
    if control.threads_left:
        os._exit(status)  # a normal exit would wait for them
    return status
