"""Counts devices for ``/metrics``, using the same code as ``dra devices``.

The store only queues changes. One thread processes them in :meth:`DeviceCounts.report`.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import structlog
from prometheus_client import Gauge

from dra_core.cluster import inventory
from dra_core.cluster.inventory import State
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.model.devices import DeviceId
from dra_core.model.usage import Pod
from dra_core.wire import JSON, reduced
from dra_operator.cache.store import Change
from dra_operator.manager import Manager, When
from dra_operator.process.metrics import Metrics

_log = structlog.get_logger(__name__)

NAME: Final = "device metrics"
#: A metric has at most this many time series by namespace and class. The smallest are summed up
#: in one series, whose label values are not valid as names of namespaces or classes.
SERIES_MAX: Final = 500
OTHERS: Final = ("(others)", "(others)")
#: Kind, namespace and name.
_Name = tuple[str, str, str]


def setup(manager: Manager) -> None:
    if manager.settings.namespaces:
        return  # devices that other namespaces use would look free
    counts = DeviceCounts(manager.metrics)

    def report() -> float:
        """Pauses long enough to use at most 5% of a CPU core."""
        begun = time.thread_time()
        export = manager.watches.status.synced and manager.may_write()
        counts.report(export=export)
        with manager.store.locked() as cluster:
            counts.report_unhealthy(cluster.unhealthy_devices() if export else ())
        return 1.0 + 19 * (time.thread_time() - begun)

    manager.store.subscribe(NAME, counts.changed)
    manager.add(NAME, report, When.ALWAYS)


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
        self._series: dict[Gauge, set[tuple[str, ...]]] = {}

    def changed(self, change: Change) -> None:
        item, data = change.item, change.data
        with _ignoring_invalid(change.uid):
            if data is None:
                self._changes.append((change.uid, None))
            elif isinstance(item, Pod):
                self._changes.append((change.uid, _waiting_pod(item, data)))
            else:
                self._changes.append((change.uid, reduced.listed(data)))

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

    def report_unhealthy(self, devices: Iterable[DeviceId]) -> None:
        drivers = {labels[:1]: 0 for labels in self._series.get(self._metrics.devices, ())}
        self._replace(self._metrics.devices_unhealthy, drivers | Counter(d[:1] for d in devices))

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
        known = [state for state in State if state is not State.UNKNOWN]
        states = {(d, state.value): counts.states[d, state] for d in drivers for state in known}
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


def _waiting_pod(pod: Pod, data: Mapping[str, Any]) -> JSON | None:
    """Returns the pod's claim names if the pod is waiting to be scheduled, otherwise None."""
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
