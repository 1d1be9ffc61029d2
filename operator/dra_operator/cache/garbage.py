"""Frees the objects that have passed through kopf.

kopf's ``Body`` is a reference cycle, so only Python's collector frees an object. The collector
counts containers and not bytes: by itself it would keep thousands of events, however large.
"""

from __future__ import annotations

import gc
from typing import Final

#: Bytes of JSON between two collections of young objects, which take about a millisecond.
_YOUNG_BYTES: Final = 2 * 2**20
#: Every so many collections, one is complete. It frees what was in use during the others, and
#: takes as long as the store is large.
_COMPLETE: Final = 128


class Garbage:
    """Not thread-safe."""

    def __init__(self) -> None:
        self._bytes = 0
        self._collections = 0

    def expect(self, size: int) -> None:
        """kopf is about to get so many bytes of JSON."""
        self._bytes += size
        if self._bytes >= _YOUNG_BYTES:
            self._bytes = 0
            self._collections += 1
            gc.collect(1 if self._collections % _COMPLETE else 2)
