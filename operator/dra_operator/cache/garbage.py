"""Frees the objects that have passed through kopf.

kopf's ``Body`` is a reference cycle, so only Python's collector frees an object. The collector
counts containers and not bytes: by itself it would keep thousands of events, however large.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

#: Bytes of JSON between two collections of young objects, which take about a millisecond.
_YOUNG_BYTES: Final = 2 * 2**20
#: One in this many collections is a full one. It frees the objects that were still in use during
#: the others, and its duration grows with the size of the store.
_FULL_COLLECTION_EVERY: Final = 128
#: Bytes of JSON for the user's handlers between two collections of generation 1.
_MIDDLE_BYTES: Final = 4 * _YOUNG_BYTES
#: Bytes of JSON for the user's handlers between two full collections, per allocated block of
#: Python's heap. This keeps the collections' share of CPU time constant as the store grows.
_BYTES_PER_BLOCK: Final = 24


class Garbage:
    """Runs the garbage collector at the rate at which the watches receive JSON. Not thread-safe."""

    def __init__(self) -> None:
        self._bytes = 0
        self._collections = 0

    def count_bytes(self, size: int) -> None:
        """Count ``size`` bytes of JSON that kopf is about to get, and collect garbage if due."""
        self._bytes += size
        if self._bytes >= _YOUNG_BYTES:
            self._bytes = 0
            self._collections += 1
            gc.collect(1 if self._collections % _FULL_COLLECTION_EVERY else 2)


class HandlerGarbage:
    """Runs the garbage collector for the watches of a user's handlers. Not thread-safe.

    Handlers can still be working on many objects during a collection. Those objects move to an
    older generation, so the older generations are collected sooner than for the operator's watches.
    """

    def __init__(self) -> None:
        self._bytes = 0
        #: For each generation, the value of ``_bytes`` when it was last collected.
        self._collected_at = [0, 0, 0]

    def count_bytes(self, size: int) -> None:
        """Count ``size`` bytes of JSON that kopf is about to get, and collect garbage if due."""
        self._bytes += size
        if self._bytes_since(0) < _YOUNG_BYTES:
            return
        if self._bytes_since(1) < _MIDDLE_BYTES:
            self._collect(0)
        elif self._bytes_since(2) < _BYTES_PER_BLOCK * sys.getallocatedblocks():
            self._collect(1)
        else:
            self._collect(2)

    def _bytes_since(self, generation: int) -> int:
        return self._bytes - self._collected_at[generation]

    def _collect(self, oldest: int) -> None:
        gc.collect(oldest)
        for generation in range(oldest + 1):
            self._collected_at[generation] = self._bytes
