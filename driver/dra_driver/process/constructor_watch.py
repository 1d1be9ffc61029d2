"""Shows where a vendor's constructor hangs, although it blocks the main thread.

A second thread can log the stack in time. But it would stop a privileged driver from entering the
host's mount namespace, and any driver from entering a user namespace. So a process that could enter
a namespace gets no such thread, and logs the stack only when it is stopped.

Signals are no alternative. A timer would cut short a sleep in a C library. A second handler for
SIGTERM would clash with the vendor's handlers, and forked children would inherit it.
"""

from __future__ import annotations

import contextlib
import threading
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import structlog

from dra_core.errors import ThreadLimitReached
from dra_driver.process import running_calls
from dra_service.process import threads
from dra_service.process.program import Control

_log = structlog.get_logger(__name__)

_STATUS: Final = Path("/proc/self/status")
_SECCOMP_FILTER: Final = "2"
_CAP_SYS_ADMIN: Final = 1 << 21


@contextlib.contextmanager
def watching(control: Control) -> Iterator[None]:
    """Reveal the stack of a constructor that hangs in the ``with`` block, and let it be stopped."""
    # If the constructor hangs in C code, where SIGTERM cannot interrupt it, and there is no watcher
    # thread, this log line is the only clue.
    _log.debug("calling the driver's constructor")
    with contextlib.ExitStack() as stack:
        if not _may_enter_namespaces():
            stack.enter_context(_logging_stack_if_slow())
        with control.interruptible(), _logging_stack_if_stopped(control):
            yield
    _log.debug("the driver's constructor returned")


def _may_enter_namespaces() -> bool:
    """Returns whether the process might be able to enter a mount or user namespace.

    Another thread rules that out, and so does containerd's default seccomp profile without
    CAP_SYS_ADMIN. This does not try unshare(2), because a custom profile may kill the process for
    it.
    """
    try:
        lines = _STATUS.read_text(errors="replace").splitlines()
    except OSError:  # not Linux
        return False
    status = {}
    for line in lines:
        name, _, value = line.partition(":")
        status[name] = value.strip()
    if status.get("Threads", "1") != "1":
        return False
    if status.get("Seccomp") != _SECCOMP_FILTER:
        return True
    if status.get("NoNewPrivs") != "1":
        # The chart's pod sets NoNewPrivs. Another pod's seccomp filter may allow namespaces.
        return True
    return bool(int(status["CapBnd"], 16) & _CAP_SYS_ADMIN)


@contextlib.contextmanager
def _logging_stack_if_stopped(control: Control) -> Iterator[None]:
    try:
        yield
    except SystemExit as interruption:
        if control.stopping:  # otherwise the constructor has exited by itself
            frames = list(traceback.walk_tb(interruption.__traceback__))
            stack = running_calls.format_stack(frames)
            _log.warning("stopped in the driver's constructor", stack=stack)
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
