"""What repairs need of the operator."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from dra_operator.cache.cluster import ClusterCache
from dra_operator.process import config
from dra_operator.process.interfaces import Clock, EventRecorder
from dra_operator.process.metrics import Metrics
from dra_operator.repair.client import RepairClient
from dra_operator.repair.prometheus import Answer


@dataclass(frozen=True, slots=True)
class Dependencies:
    client: RepairClient
    #: Locks the cache of the cluster for the duration of a ``with`` block.
    cache: Callable[[], AbstractContextManager[ClusterCache]]
    #: Returns why no device can be drained in this cluster, or "".
    obstacle: Callable[[], str]
    events: EventRecorder
    metrics: Metrics
    clock: Clock
    #: Returns whether this instance leads and its caches are synced.
    may_write: Callable[[], bool]
    #: Returns the last answer about these alerts. None if the operator knows no Prometheus.
    prometheus: Callable[[Collection[str]], Answer] | None = None
    #: By driver: the namespace and name of its DaemonSet, and those of its other clients.
    daemon_sets: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    client_daemon_sets: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict)
    pause_priority_class: str = ""
    #: None if the operator asks for no reboots.
    max_rebooting_nodes: int | None = None
    history_days: int = config.HISTORY_DAYS
    history_limit: int = config.HISTORY_LIMIT

    def clients_of(self, driver: str) -> list[str]:
        """Returns DaemonSets as ``namespace/name``, the driver's last."""
        own = self.daemon_sets.get(driver)
        others = [item for item in self.client_daemon_sets.get(driver, ()) if item != own]
        return ["/".join(item) for item in (*others, own) if item]
