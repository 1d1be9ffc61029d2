"""Shows where a vendor's constructor hangs, although it blocks the main thread.

A second thread can log the stack in time. But Linux lets only a process with a single thread enter
a user namespace, so a process that could do that prints the stack when it is stopped instead. A
timer signal is no alternative, because it would cut short a sleep in a C library.
"""

from __future__ import annotations

import contextlib
import faulthandler
import signal
import threading
from collections.abc import Iterator
from typing import Final

from dra_core.errors import ThreadLimitReached
from dra_driver.process import crashes, running_calls
from dra_service.process import threads

#: With this flag, unshare(2) changes nothing. It fails if the process has several threads.
_CLONE_THREAD: Final = 0x10000


@contextlib.contextmanager
def watching() -> Iterator[None]:
    """Reveal the stack of a constructor that hangs in the ``with`` block."""
    if _may_enter_namespaces():
        with _printing_stack_on(signal.SIGTERM), _printing_stack_on(signal.SIGINT):
            yield
    else:
        with _logging_stack_if_slow():
            yield


def _may_enter_namespaces() -> bool:
    """Returns False if another thread or a seccomp profile already rules that out."""
    try:
        import ctypes  # noqa: PLC0415 - a minimal image may lack libffi

        return bool(ctypes.CDLL(None).unshare(_CLONE_THREAD) == 0)
    except (ImportError, OSError, AttributeError):
        return False


@contextlib.contextmanager
def _printing_stack_on(number: signal.Signals) -> Iterator[None]:
    """Print the stack before the signal's handler runs. This also works during a call into C."""
    faulthandler.register(number, crashes.STANDARD_ERROR, all_threads=False, chain=True)
    signal.siginterrupt(number, True)  # faulthandler would let a blocked system call continue
    own_handler = crashes.handler_of(number)
    try:
        yield
    finally:
        if crashes.handler_of(number) == own_handler:  # otherwise it is the constructor's
            faulthandler.unregister(number)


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
