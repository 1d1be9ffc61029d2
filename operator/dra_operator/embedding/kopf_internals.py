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
import kopf
from kopf._cogs.clients import errors
from kopf._cogs.structs.references import Selector

#: What kopf raises when it gives up a request.
REQUEST_ERRORS: Final = (errors.APIError, aiohttp.ClientError, TimeoutError)


def patched_selectors(registry: kopf.OperatorRegistry) -> frozenset[Selector]:
    """Selects the resources in whose objects kopf stores its progress or its finalizer."""
    return registry._changing.get_all_selectors() | registry._spawning.get_all_selectors()  # noqa: SLF001


def watched_selectors(registry: kopf.OperatorRegistry) -> frozenset[Selector]:
    """Selects the resources of all handlers and indexes, except those of admission handlers."""
    only_read = registry._watching.get_all_selectors() | registry._indexing.get_all_selectors()  # noqa: SLF001
    return only_read | patched_selectors(registry)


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
