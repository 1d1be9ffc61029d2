"""Wraps functions of kopf, where neither a setting nor our HTTP session can change what it does.

A user's ``on.login`` replaces that session, and ``error_backoffs`` also applies to writes.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any, Final

import aiohttp
from kopf._cogs.clients import errors

#: What kopf raises when it gives up a request.
REQUEST_ERRORS: Final = (errors.APIError, aiohttp.ClientError, TimeoutError)


@contextlib.contextmanager
def wrapped(module: ModuleType, name: str, wrapper: Callable[..., Any]) -> Iterator[None]:
    """Call ``wrapper`` in place of a function, with that function as its first argument.

    This holds only in the present thread, and thus not for the operator's own kopf.
    """
    original = getattr(module, name)
    thread = threading.current_thread()

    def call(*args: Any, **kwargs: Any) -> Any:
        if threading.current_thread() is thread:
            return wrapper(original, *args, **kwargs)
        return original(*args, **kwargs)

    setattr(module, name, call)
    try:
        yield
    finally:
        setattr(module, name, original)
