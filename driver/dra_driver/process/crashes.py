"""Makes a crash in a vendor's C library leave a Python traceback on standard error."""

from __future__ import annotations

import faulthandler
import signal
from typing import Final

#: faulthandler takes these signals together with SIGSEGV.
_OTHER_SIGNALS: Final = (signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL)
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
    kept = {}
    for number in filter(handler_of, _OTHER_SIGNALS):
        kept[number] = ctypes.create_string_buffer(_SIGACTION_SIZE)
        sigaction(number, None, kept[number])
    faulthandler.enable(_STANDARD_ERROR, all_threads=False)
    for number, action in kept.items():
        sigaction(number, action, None)
