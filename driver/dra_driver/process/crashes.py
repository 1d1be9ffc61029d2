"""Makes a crash in a vendor's C library leave a Python traceback on standard error."""

from __future__ import annotations

import atexit
import faulthandler
import signal
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

#: faulthandler installs handlers for all of these signals; it cannot be limited to some.
_SIGNALS: Final = (signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL)
#: Bytes that are enough for a ``struct sigaction`` of any platform.
_SIGACTION_SIZE: Final = 512
_STANDARD_ERROR: Final = 2


def enable_tracebacks() -> None:
    """Turn on faulthandler, except for the signals that a library already handles.

    Runtimes such as Go's and Java's need their handlers in normal operation. ``signal.getsignal``
    does not see a handler that C code has installed, so this asks the C library.
    """
    try:
        import ctypes  # noqa: PLC0415 - a minimal image may lack libffi

        sigaction = ctypes.CDLL(None).sigaction
        handler_of = ctypes.pythonapi["PyOS_getsig"]
    except (ImportError, OSError, AttributeError):
        return
    handler_of.restype = ctypes.c_void_p
    if handler_of(signal.SIGSEGV):
        return

    def call_keeping(numbers: Iterable[int], function: Callable[[], object]) -> None:
        """Call ``function``, and then restore the handlers of these signals."""
        saved_actions = {number: ctypes.create_string_buffer(_SIGACTION_SIZE) for number in numbers}
        for number, action in saved_actions.items():
            sigaction(number, None, action)
        function()
        for number, action in saved_actions.items():
            sigaction(number, action, None)

    enable = partial(faulthandler.enable, _STANDARD_ERROR, all_threads=False)
    call_keeping(filter(handler_of, _SIGNALS), enable)
    own_handler = handler_of(signal.SIGSEGV)

    @atexit.register
    def keep_handlers_of_libraries() -> None:
        """Stop Python from resetting a library's handlers at exit, while its threads still run."""
        if taken := [number for number in _SIGNALS if handler_of(number) != own_handler]:
            call_keeping(taken, faulthandler.disable)
