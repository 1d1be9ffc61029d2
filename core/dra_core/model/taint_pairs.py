"""Pairs the NoExecute taint of a broken device with NoSchedule, as Kubernetes does for a lost node.

The scheduler ignores ``tolerationSeconds``. With NoExecute alone, a claim that has a grace period
would be allocated the broken device, and its pod be evicted at once. The added NoSchedule taint is
the *second half* of the pair. It only concerns the scheduler, and is no fault of its own.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from dra_core.model.taints import DeviceTaint, Effect

#: How the keys of dragoman's own taints end, after the name of the driver.
_PAIRED: Final = ("/unhealthy", "/removed", "/number-reused")


def paired(taint: DeviceTaint, room: int) -> tuple[DeviceTaint, ...]:
    """Returns the taint, with its second half if it evicts and ``room`` allows two taints."""
    if taint.known_effect is not Effect.NO_EXECUTE or room < 2:
        return (taint,)
    return taint, replace(taint, effect=Effect.NO_SCHEDULE.value)


def is_second_half(taint: DeviceTaint, taints: Collection[DeviceTaint]) -> bool:
    """Returns whether a taint only accompanies one of ``taints``, a device's in its slice."""
    if taint.known_effect is not Effect.NO_SCHEDULE or not taint.key.endswith(_PAIRED):
        return False
    same = (other for other in taints if (other.key, other.value) == (taint.key, taint.value))
    return any(other.known_effect is Effect.NO_EXECUTE for other in same)


def without_second_halves(taints: Sequence[DeviceTaint]) -> list[DeviceTaint]:
    """Returns the taints of a device in its slice, with one taint for each pair."""
    return [taint for taint in taints if not is_second_half(taint, taints)]
