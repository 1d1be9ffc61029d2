"""Decodes equal data once. Nodes of one kind publish the same partitions, thousands of times."""

from __future__ import annotations

import marshal
from collections.abc import Callable
from typing import Any, Final, Generic, TypeVar

from dra_core.wire.codec import Codec

T = TypeVar("T")
R = TypeVar("R")

#: How many values each cache has at most. A node with 8 GPUs and MIG has 208 partitions.
_VALUES_MAX: Final = 2048
#: In later formats the bytes also depend on which objects are referenced from elsewhere.
_MARSHAL_FORMAT: Final = 2


class Shared(Generic[T]):
    """A codec that returns the same object for equal data. Nobody may change that object."""

    def __init__(self, codec: Codec[T]) -> None:
        self._codec = codec
        self._values: dict[bytes, T] = {}

    def read(self, data: Any, where: str) -> T:
        try:
            key = marshal.dumps(data, _MARSHAL_FORMAT)  # unlike ==, this tells 1 from true
        except ValueError:  # YAML has more types than JSON
            return self._codec.read(data, where)
        value = self._values.get(key)
        if value is None:
            value = self._codec.read(data, where)
            if len(self._values) >= _VALUES_MAX:
                self._values.clear()
            self._values[key] = value
        return value

    def write(self, value: T) -> Any:
        return self._codec.write(value)


def once_for_each(function: Callable[[T], R]) -> Callable[[T], R]:
    """Caches a function of a shared value, by its identity. Nobody may change the result."""
    # An entry keeps its argument alive, so that no other object gets the same id.
    entries: dict[int, tuple[T, R]] = {}

    def cached(value: T) -> R:
        entry = entries.get(id(value))
        if entry is None:
            entry = (value, function(value))
            if len(entries) >= _VALUES_MAX:
                entries.clear()
            entries[id(value)] = entry
        return entry[1]

    return cached
