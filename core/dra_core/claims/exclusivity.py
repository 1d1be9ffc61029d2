"""Checks whether claims can use the same device at the same time."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence

from dra_core.model.claims import AllocationResult
from dra_core.quantity import Quantity


def conflicts(wanted: AllocationResult, held: AllocationResult) -> bool:
    """Returns whether two allocations of the same device exclude each other.

    Admin access never conflicts, and neither do allocations with different share IDs.
    """
    if wanted.device_id != held.device_id or wanted.admin_access or held.admin_access:
        return False
    return None in (wanted.share_id, held.share_id) or wanted.share_id == held.share_id


def exceeded_capacity(
    shares: Sequence[AllocationResult], capacity: Mapping[str, Quantity]
) -> str | None:
    """Returns the name of a capacity that the allocations of a shared device exceed, or None."""
    for name, available in capacity.items():
        consumed = [s.consumed_capacity[name] for s in shares if name in s.consumed_capacity]
        if consumed and functools.reduce(Quantity.add, consumed) > available:
            return name
    return None
