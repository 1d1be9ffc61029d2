"""Shows where a vendor's constructor hangs, although it blocks the main thread.

A second thread can log the stack in time. But Linux lets only a process with a single thread enter
a user namespace, so a process that could do that logs the stack only when it is stopped.

Signals are no alternative. A timer would cut short a sleep in a C library. A second handler for
SIGTERM would clash with the vendor's handlers, and forked children would inherit it.
"""

from __future__ import annotations

import contextlib
import threading
import traceback
from collections.abc import Iterator
from typing import Final

import structlog

from dra_core.errors import ThreadLimitReached
from dra_driver.process import running_calls
from dra_service.process import threads
from dra_service.process.program import Control

_log = structlog.get_logger(__name__)

#: With this flag, unshare(2) changes nothing. It fails if the process has several threads.
_CLONE_THREAD: Final = 0x10000


@contextlib.contextmanager
def watching(control: Control) -> Iterator[None]:
    """Reveal the stack of a constructor that hangs in the ``with`` block, and let it be stopped."""
    # This is the only trace of a hang in C that no thread watches and that SIGTERM does not end.
    _log.debug("calling the driver's constructor")
    with contextlib.ExitStack() as stack:
        if not _may_enter_namespaces():
            stack.enter_context(_logging_stack_if_slow())
        with control.interruptible(), _logging_stack_if_stopped(control):
            yield


def _may_enter_namespaces() -> bool:
    """Returns False if another thread or a seccomp profile already rules that out."""
    try:
        import ctypes  # noqa: PLC0415 - a minimal image may lack libffi

        return bool(ctypes.CDLL(None).unshare(_CLONE_THREAD) == 0)
    except (ImportError, OSError, AttributeError):
        return False


@contextlib.contextmanager
def _logging_stack_if_stopped(control: Control) -> Iterator[None]:
    try:
        yield
    except SystemExit as interruption:
        if control.stopping:  # otherwise the constructor has exited by itself
            frames = list(traceback.walk_tb(interruption.__traceback__))
            stack = running_calls.format_stack(frames)
            _log.info("stopped in the driver's constructor", stack=stack)
        raise


@contextlib.contextmanager
def _logging_stack_if_slow() -> Iterator[None]:
    calls = running_calls.RunningCalls()
    returned = threading.Event()

    def watch() -> None:
        while not returned.wait(running_calls.SLOW):
            calls.log_slow()

    with calls.track("__init__"), contextlib.ExitStack() as stack:
        with contextlib.suppress(ThreadLimitReached):
            stack.callback(threads.start("constructor-watch", watch).join)
            stack.callback(returned.set)
        yield
