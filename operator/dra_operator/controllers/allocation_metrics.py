"""Exports who has which device, with ``--allocation-metrics``.

The series are made from the store during each scrape. A Gauge would keep half a kilobyte for each.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final

from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse
from dra_operator.cache.store import Store
from dra_operator.manager import Manager
from dra_operator.process.metrics import Metrics

#: The most series of a scrape.
SERIES_MAX: Final = 25_000


def setup(manager: Manager) -> None:
    def is_leading() -> bool:
        return manager.watches.status.synced and manager.may_write()

    if manager.settings.allocation_metrics:
        export(manager.store, manager.metrics, is_leading)


def export(store: Store, metrics: Metrics, is_leading: Callable[[], bool]) -> None:
    """Let each scrape of ``metrics`` have the allocations, as long as this instance leads."""

    def series() -> Iterator[tuple[str, ...]]:
        claims = []
        if is_leading():
            with store.locked() as cluster:
                claims = cluster.newest_claims()
        counts: Counter[str] = Counter()
        for claim in claims:
            counts[claim.namespace] += len(_devices(claim))
        metrics.allocations_omitted.set(max(0, counts.total() - SERIES_MAX))
        # The largest namespaces come last, so that no tenant can push the others over the limit.
        claims.sort(key=lambda claim: (counts[claim.namespace], claim.namespace, claim.name))
        return islice(_labels(claims), SERIES_MAX)

    metrics.allocations = series


def _labels(claims: Sequence[ClaimInUse]) -> Iterator[tuple[str, ...]]:
    for claim in claims:
        pod = _only_pod(claim)
        for device in _devices(claim):
            yield *device, claim.namespace, claim.name, pod


def _devices(claim: ClaimInUse) -> list[DeviceId]:
    """Returns the devices that the claim uses. It can have several shares of one."""
    used = (result.device_id for result in claim.results if not result.admin_access)
    return list(dict.fromkeys(used))


def _only_pod(claim: ClaimInUse) -> str:
    """Returns the name of the claim's pod, or "" unless it is reserved for exactly one."""
    if len(claim.reserved_for) != 1:
        return ""
    (consumer,) = claim.reserved_for
    return consumer.name if consumer.resource == "pods" else ""
