"""Selects the slices of a pool's highest generation, and checks that they are complete."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Protocol, TypeVar


class Slice(Protocol):
    @property
    def generation(self) -> int: ...

    @property
    def slice_count(self) -> int: ...


S = TypeVar("S", bound=Slice)


def current(slices: Collection[S]) -> list[S]:
    newest = max((item.generation for item in slices), default=0)
    return [item for item in slices if item.generation == newest]


def is_complete(newest: Sequence[Slice]) -> bool:
    """Returns whether the newest generation of a pool has as many slices as it should have.

    Like kube-scheduler, reads ``resourceSliceCount`` only from the first slice.
    """
    return bool(newest) and len(newest) == newest[0].slice_count


def lacks_slices(newest: Sequence[Slice]) -> bool:
    """Returns whether a pool has fewer slices than the highest ``resourceSliceCount`` in them."""
    return len(newest) < max((item.slice_count for item in newest), default=0)
