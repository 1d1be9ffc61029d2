"""Makes sure that the functions of a driver or an attacher run when they are called.

A call of an ``async def`` only creates a coroutine. Where no result is expected, that would look
like success.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from typing import Final

from dra_core.errors import InvalidValue

_ADVICE: Final = "write it with plain def, and call asyncio.run() in it if it needs to await"


def check_methods(owner: str, instance: object, names: Iterable[str]) -> None:
    """Raises InvalidValue if one of these methods is an ``async def``."""
    for name in names:
        method = getattr(instance, name, None)
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            raise InvalidValue(f"{name}() of {owner} is an async def; {_ADVICE}")


def call(function: Callable[..., object], /, *arguments: object, **named: object) -> object:
    """Call a function for its effect. Raises InvalidValue if its body has not run.

    This also finds an ``async def`` behind a decorator or a lambda.
    """
    result = function(*arguments, **named)
    if inspect.iscoroutine(result):
        result.close()
        raise InvalidValue(f"{result.__name__}() has not run, since it is an async def; {_ADVICE}")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise InvalidValue(f"{result.__name__}() has not run, since it has a yield; remove that")
    return result
