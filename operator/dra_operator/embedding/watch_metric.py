"""Exports which resources a user's kopf handlers cannot watch."""

from __future__ import annotations

from collections.abc import Callable

from prometheus_client import Gauge

#: Returns whether a watch fails now. The thread that serves the metrics calls it.
IsFailing = Callable[[], bool]


class WatchMetric:
    """Exports one series for each resource, which is 1 if its watch fails in any namespace.

    Use it only in the thread of the handlers' kopf.
    """

    def __init__(self, gauge: Gauge) -> None:
        self._gauge = gauge
        self._watches: dict[str, set[IsFailing]] = {}

    def add(self, resource: str, is_failing: IsFailing) -> None:
        watches = self._watches.setdefault(resource, set())
        watches.add(is_failing)
        self._gauge.labels(resource).set_function(lambda: any(fails() for fails in watches.copy()))

    def remove(self, resource: str, is_failing: IsFailing) -> None:
        self._watches[resource].remove(is_failing)
        if not self._watches[resource]:
            del self._watches[resource]
            self._gauge.remove(resource)


def resource_name(name: str, group: str | None) -> str:
    """Returns a name as kubectl takes it, such as ``deployments.apps``."""
    return f"{name}.{group}" if group else name
