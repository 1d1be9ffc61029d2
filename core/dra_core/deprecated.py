"""Keeps old names working. Each package lists its own in a module ``deprecated``."""

from __future__ import annotations

import functools
import importlib
import sys
import warnings
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

T = TypeVar("T")


def warn(old: str, new: str, *, depth: int = 1) -> None:
    """Warn about the line that is ``depth`` calls above the caller."""
    warnings.warn(f"{old} is deprecated; use {new}", DeprecationWarning, stacklevel=2 + depth)


def renamed_names(module: str, renamed: Mapping[str, str]) -> Callable[[str], Any]:
    """Returns a ``__getattr__`` for ``module``. ``renamed`` maps old names to new ones."""

    def find(name: str) -> Any:
        if name not in renamed:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        warn(f"{module}.{name}", renamed[name])
        return getattr(sys.modules[module], renamed[name])

    return find


def renamed_members(**renamed: str) -> Callable[[type[T]], type[T]]:
    """Decorates a class: old names stand for new ones, as attributes and as keywords."""

    def decorate(kind: Any) -> Any:
        create = kind.__init__

        @functools.wraps(create)
        def initialize(self: object, *values: object, **named: object) -> None:
            for old in renamed.keys() & named.keys():
                warn(f"{kind.__name__}({old}=)", f"{renamed[old]}=")
                named[renamed[old]] = named.pop(old)
            create(self, *values, **named)

        kind.__init__, kind._renamed = initialize, renamed  # noqa: SLF001
        for old, new in renamed.items():
            setattr(kind, old, _alias(kind.__name__, old, new))
        return kind

    return decorate


def _alias(kind: str, old: str, new: str) -> property:
    def read(self: object) -> Any:
        warn(f"{kind}.{old}", f"{kind}.{new}")
        return getattr(self, new)

    return property(read)


def moved(old: str, new: str, advice: str) -> None:
    """Make the module ``old``, which is being imported, another name of the module ``new``."""
    warn(old, advice, depth=2)
    sys.modules[old] = importlib.import_module(new)


def quantity_is_zero(self: Any) -> bool:
    warn("Quantity.is_zero()", "Quantity.sign() == 0")
    return bool(self.sign() == 0)
