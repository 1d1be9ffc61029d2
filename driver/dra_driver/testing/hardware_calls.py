"""Intercepts the functions with which a driver changes its hardware."""

from __future__ import annotations

import contextlib
import functools
import inspect
import pkgutil
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal
from unittest import mock

from dra_core.errors import InvalidValue

Side = Literal["before", "after"]
#: Gets the side of a call, and the function's name. Its exception takes the place of the call's
#: effect, or of its result.
Observer = Callable[[Side, str], None]


class HardwareCalls:
    """Shows each call of the functions with these ``names`` to an observer, if there is one."""

    def __init__(self, names: Sequence[str]) -> None:
        if isinstance(names, str) or not names:
            raise InvalidValue(
                f"changes is {names!r}; pass a list with the name of each function that changes "
                "the hardware, such as ['acme.create', 'acme.destroy']"
            )
        self.names = list(dict.fromkeys(names))
        self._observer: Observer | None = None

    @contextlib.contextmanager
    def patched(self) -> Iterator[None]:
        """Replace the functions. Raises InvalidValue if a name is not that of a plain function."""
        with contextlib.ExitStack() as patches:
            for name in self.names:
                patches.enter_context(mock.patch(name, self._replacement(name)))
            yield

    @contextlib.contextmanager
    def observed_by(self, observer: Observer | None) -> Iterator[None]:
        previous = self._observer
        self._observer = observer
        try:
            yield
        finally:
            self._observer = previous

    def _replacement(self, name: str) -> object:
        try:
            owner_name, attribute = name.rsplit(".", 1)
            owner = pkgutil.resolve_name(owner_name)
            function = getattr(owner, attribute)
        except (AttributeError, ImportError, ValueError) as error:
            raise InvalidValue(
                f"changes has {name!r}, which names no function ({error}); write it as for "
                "mock.patch, such as 'acme.create'"
            ) from error
        is_deferred = inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function)
        if is_deferred or not callable(function):
            raise InvalidValue(
                f"changes has {name!r}, which is no plain function; name one that has changed the "
                "hardware when it returns"
            )

        @functools.wraps(function)
        def call(*arguments: Any, **keywords: Any) -> object:
            self._notify("before", attribute)
            result = function(*arguments, **keywords)
            self._notify("after", attribute)
            return result

        if inspect.isclass(owner) and not inspect.isfunction(
            inspect.getattr_static(owner, attribute)
        ):
            return staticmethod(call)  # it takes no ``self``
        return call

    def _notify(self, side: Side, name: str) -> None:
        observer = self._observer
        if observer is not None:
            observer(side, name)
