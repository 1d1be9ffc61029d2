"""Finds out since when the scheduler has waited for the binding conditions of a pod.

The scheduler gives up after a failure or a timeout, and allocates the claim again. So an allocation
can be new although its pod is stuck, and only the scheduler's Events show the earlier attempts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot

#: The scheduler's Event on a pod, each time that it begins to wait for binding conditions.
REASON: Final = "BindingConditionsPending"
#: Attempts that begin further apart than this count as separate waits. By default, the scheduler
#: gives up an attempt after 10 minutes.
_ATTEMPT_GAP: Final = timedelta(minutes=15)
#: The gap that applies after repeated failures. It is longer, because the operator then taints the
#: device for up to 15 minutes.
_GAP_AFTER_FAILURES: Final = timedelta(minutes=30)


@dataclass(frozen=True, slots=True)
class Attempts:
    """One or more attempts of the scheduler to bind a pod, and when the first and last began."""

    first: datetime
    last: datetime
    count: int


def attempts_by_pod(cluster: ClusterSnapshot) -> dict[str, list[Attempts]]:
    """Reads the binding attempts from the scheduler's Events, by pod UID.

    A repeated Event has either ``series``, or the older fields ``count`` and ``lastTimestamp``.
    """
    attempts = defaultdict(list)
    for event in cluster.objects.get("Event", {}).values():
        uid = (event.get("involvedObject") or {}).get("uid")
        first = event.get("firstTimestamp") or event.get("eventTime")
        if event.get("reason") != REASON or not uid or not first:
            continue
        series = event.get("series") or {}
        last = series.get("lastObservedTime") or event.get("lastTimestamp") or first
        count = series.get("count") or event.get("count") or 1
        attempts[uid].append(Attempts(times.parse(first), times.parse(last), count))
    return attempts


def attempts_until(end: datetime, attempts: Sequence[Attempts]) -> Attempts:
    """Combines the attempts that lead up to ``end`` without a long gap.

    In the result, ``last`` is ``end``, and ``count`` is 0 if there is no such attempt.
    """
    earlier_count = sum(attempt.count for attempt in attempts if attempt.first < end)
    longest_gap = _GAP_AFTER_FAILURES if earlier_count > 1 else _ATTEMPT_GAP
    start = end
    count = 0
    for attempt in sorted(attempts, key=lambda attempt: attempt.last, reverse=True):
        if start - attempt.last > longest_gap:
            break
        start = min(start, attempt.first)
        count += attempt.count
    return Attempts(start, end, count)
