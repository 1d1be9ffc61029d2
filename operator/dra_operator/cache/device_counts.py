"""Counts devices for ``/metrics``, using the same code as ``dra devices``.

Watches only queue changes. One thread processes them in :meth:`DeviceCounts.report`.
"""

from __future__ import annotations

import contextlib
from collections import Counter, deque
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

import structlog
from prometheus_client import Gauge

from dra_core.claims import inventory
from dra_core.claims.inventory import State
from dra_core.claims.snapshot import ClusterSnapshot
from dra_core.wire import JSON, reduced
from dra_operator.process.metrics import Metrics

_log = structlog.get_logger(__name__)

#: A metric has at most this many time series by namespace and class. The smallest are summed up
#: in one series, whose label values are not valid as names of namespaces or classes.
SERIES_MAX: Final = 500
OTHERS: Final = ("(others)", "(others)")
#: Kind, namespace and name.
_Name = tuple[str, str, str]


class DeviceCounts:
    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        #: UIDs with the new object, or None if it was deleted.
        self._changes: deque[tuple[str, JSON | None]] = deque()
        self._cluster = ClusterSnapshot(whole=True)
        self._names: dict[str, _Name] = {}
        #: An object can be deleted after another one with its name was created.
        self._uids: dict[_Name, str] = {}
        #: By UID of a pod without a node: its claims.
        self._waiting: dict[str, list[tuple[str, str]]] = {}
        self._exported = False
        self._series: dict[Gauge, set[tuple[str, str]]] = {}

    def change(self, uid: str, data: Mapping[str, Any]) -> None:
        with _ignoring_invalid(uid):
            read = _waiting_pod if data["kind"] == "Pod" else reduced.listed
            self._changes.append((uid, read(data)))

    def remove(self, uids: Collection[str]) -> None:
        self._changes.extend((uid, None) for uid in uids)

    def report(self, *, export: bool) -> None:
        """Process queued changes, then update the metrics, or clear them if ``export`` is false."""
        changed = bool(self._changes)
        while self._changes:
            uid, item = self._changes.popleft()
            with _ignoring_invalid(uid):
                self._apply(uid, item)
        if export and (changed or not self._exported):
            self._export(inventory.count_devices(self._cluster), self._pending())
        elif self._exported and not export:
            self._export(inventory.Counts(Counter(), Counter()), Counter())
        self._exported = export

    def _apply(self, uid: str, item: JSON | None) -> None:
        self._waiting.pop(uid, None)
        if item is None:
            self._remove(uid)
        elif item["kind"] == "Pod":
            self._waiting[uid] = item["claims"]
        else:
            metadata = item["metadata"]
            name = item["kind"], metadata.get("namespace", ""), metadata["name"]
            self._names[uid], self._uids[name] = name, uid
            self._cluster.add([item])

    def _remove(self, uid: str) -> None:
        name = self._names.pop(uid, None)
        if name and self._uids[name] == uid:
            del self._uids[name]
            kind, namespace, called = name
            metadata = {"namespace": namespace, "name": called}
            self._cluster.change("DELETED", {"kind": kind, "metadata": metadata})

    def _pending(self) -> Counter[tuple[str, str]]:
        """Count the unallocated claims of waiting pods, by namespace and DeviceClass."""
        found: Counter[tuple[str, str]] = Counter()
        for namespace, name in {claim for claims in self._waiting.values() for claim in claims}:
            claim = self._cluster.find("ResourceClaim", namespace, name)
            if claim and not claim["status"].get("allocation"):
                classes = set(inventory.requested_classes(claim).values())
                found.update((namespace, name) for name in classes)
        return found

    def _export(self, counts: inventory.Counts, pending: Counter[tuple[str, str]]) -> None:
        drivers = {driver for driver, _ in counts.states}
        states = {(d, state.value): counts.states[d, state] for d in drivers for state in State}
        self._replace(self._metrics.devices, states)
        self._replace(self._metrics.devices_in_use, _largest(counts.in_use))
        self._replace(self._metrics.claims_pending, _largest(pending))

    def _replace(self, gauge: Gauge, values: Mapping[Any, int]) -> None:
        """Not with ``clear()``: a scrape would miss time series that stay."""
        for labels in self._series.get(gauge, set()) - values.keys():
            gauge.remove(*labels)
        for labels, value in values.items():
            gauge.labels(*labels).set(value)
        self._series[gauge] = set(values)


def _waiting_pod(data: Mapping[str, Any]) -> JSON | None:
    """Returns the pod's claim names if the pod is waiting to be scheduled, otherwise None."""
    pod = reduced.pod(data)
    if pod.node or pod.deleting or pod.finished or data["spec"].get("schedulingGates"):
        return None
    return {"kind": "Pod", "claims": [(pod.namespace, claim.name) for claim in pod.claims]}


def _largest(found: Counter[tuple[str, str]]) -> Mapping[tuple[str, str], int]:
    if len(found) <= SERIES_MAX:
        return found
    ordered = sorted(found.items(), key=lambda item: (-item[1], item[0]))
    kept = dict(ordered[: SERIES_MAX - 1])
    return kept | {OTHERS: found.total() - sum(kept.values())}


@contextlib.contextmanager
def _ignoring_invalid(uid: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # noqa: BLE001 - objects can contain anything
        _log.warning("invalid object left out of device metrics", uid=uid, error=str(error))
