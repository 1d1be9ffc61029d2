"""Lets a built-in profile report the problems of a node that is to have no ResourceSlice."""

from __future__ import annotations

from dataclasses import dataclass

from dra_core.model.slices import Pool


@dataclass(frozen=True, slots=True)
class OptionalPool(Pool):
    """A pool that counts as not reported while it is empty, except for its ``problems``."""
