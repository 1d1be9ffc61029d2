"""The settings and shared services that the operator passes to the repair controller."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from dra_operator.cache.confirmations import Confirmations
from dra_operator.cache.store import Store
from dra_operator.process import config
from dra_operator.process.interfaces import Clock, EventRecorder
from dra_operator.process.metrics import Metrics
from dra_operator.repair.client import RepairClient
from dra_operator.repair.prometheus import Answer


@dataclass(frozen=True, slots=True)
class RepairSettings:
    namespace: str
    #: By driver: the namespace and name of its DaemonSet, and those of its other clients.
    daemon_sets: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    client_daemon_sets: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict)
    pause_priority_class: str = ""
    #: The namespace and the name that the operator's pod has, if it runs in the cluster.
    operator_pod: tuple[str, str] | None = None
    #: None if the operator asks for no reboots.
    max_rebooting_nodes: int | None = None
    history_days: int = config.HISTORY_DAYS
    history_limit: int = config.HISTORY_LIMIT

    def clients_of(self, driver: str) -> list[str]:
        """Returns the DaemonSets that keep a driver's cards open, as ``namespace/name``.

        The driver's own DaemonSet comes last.
        """
        driver_daemon_set = self.daemon_sets.get(driver)
        others = [
            item for item in self.client_daemon_sets.get(driver, ()) if item != driver_daemon_set
        ]
        return ["/".join(item) for item in (*others, driver_daemon_set) if item]

    def why_not_restartable(self, drivers: Iterable[str]) -> str:
        """Returns an error message if a driver's DaemonSet is not configured, or else ""."""
        unknown = set(drivers) - {"", *self.daemon_sets}
        if not unknown:
            return ""
        return (
            f"restartDriver or pauseClients needs the operator's setting --driver-daemonset="
            f"{min(unknown)}=NAMESPACE/NAME (in the chart: operator.repair.driverDaemonSets)"
        )


@dataclass(frozen=True, slots=True)
class Dependencies:
    client: RepairClient
    store: Store
    confirmations: Confirmations
    settings: RepairSettings
    #: Returns why no device can be drained in this cluster, or "".
    obstacle: Callable[[], str]
    events: EventRecorder
    metrics: Metrics
    clock: Clock
    #: Returns whether this instance leads and its caches are synced.
    may_write: Callable[[], bool]
    #: Returns the last answer about these alerts. None if the operator knows no Prometheus.
    prometheus: Callable[[Collection[str]], Answer] | None = None
    #: Policies share nodes and cards, so each holds this lock from its uncached reads until its
    #: last write.
    write_lock: AbstractContextManager[object] = field(default_factory=threading.Lock)
