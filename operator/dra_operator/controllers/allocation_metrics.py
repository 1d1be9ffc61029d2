"""Exports who has which device, with ``--allocation-metrics``.

The series are made from the store during each scrape. A Gauge would keep half a kilobyte for each.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final

from dra_core.cluster import card_shares
from dra_core.cluster.card_shares import Part
from dra_core.model.claims import AllocationResult
from dra_core.model.reduced import ClaimInUse
from dra_operator.cache.store import Store
from dra_operator.controllers.allocated_parts import NAME, AllocatedParts
from dra_operator.manager import Manager, When
from dra_operator.process.metrics import Metrics

#: The most series of a scrape.
SERIES_MAX: Final = 25_000
#: Seconds for which a scrape, and one round in the background, may measure new allocations.
_MEASURING: Final = 0.3

#: A claim, and the part of each of its results.
_Measured = tuple[ClaimInUse, Sequence[Part]]


def setup(manager: Manager) -> None:
    def is_leading() -> bool:
        return manager.watches.status.synced and manager.may_write()

    if manager.settings.allocation_metrics:
        parts = export(manager.store, manager.metrics, is_leading)
        manager.add(NAME, lambda: 1.0 if parts.update(_MEASURING) else _MEASURING, When.SYNCED)


def export(store: Store, metrics: Metrics, is_leading: Callable[[], bool]) -> AllocatedParts:
    """Let each scrape of ``metrics`` have the allocations, as long as this instance leads."""
    parts = AllocatedParts(store, metrics)

    def series() -> Iterator[tuple[tuple[str, ...], float]]:
        claims = []
        if is_leading():
            parts.update(_MEASURING)
            with store.locked() as cluster:
                claims = cluster.newest_claims()
        counts: Counter[str] = Counter()
        for claim in claims:
            counts[claim.namespace] += _series_count(claim)
        # The largest namespaces come last, so that no tenant can push the others over the limit.
        claims.sort(key=lambda claim: (counts[claim.namespace], claim.namespace, claim.name))
        measured = list(_measured(claims, parts))
        available = sum(_series_count(claim) for claim, _ in measured)
        metrics.allocations_omitted.set(counts.total() - min(available, SERIES_MAX))
        return islice(_series(measured), SERIES_MAX)

    metrics.allocations = series
    return parts


def _measured(claims: Sequence[ClaimInUse], parts: AllocatedParts) -> Iterator[_Measured]:
    """Yields the claims that have been measured, until there are enough series."""
    count = 0
    for claim in claims:
        claim_parts = parts.of(claim)
        if claim_parts is None:
            continue
        yield claim, claim_parts
        count += _series_count(claim)
        if count >= SERIES_MAX:
            return


def _series(measured: Sequence[_Measured]) -> Iterator[tuple[tuple[str, ...], float]]:
    """Yields labels and values. Only shares depend on other claims, so only they are held."""
    uses = (use for claim, parts in measured if _has_shares(claim) for use in _uses(claim, parts))
    shared = card_shares.used(uses)
    for claim, parts in measured:
        for labels, share in card_shares.used(_uses(claim, parts)).items():
            yield labels, shared.get(labels, share)


def _has_shares(claim: ClaimInUse) -> bool:
    return any(result.share_id for result in claim.results)


def _uses(
    claim: ClaimInUse, parts: Sequence[Part]
) -> Iterator[tuple[tuple[str, ...], AllocationResult, Part]]:
    """Yields each result with the labels of its series."""
    owner = claim.namespace, claim.name, _only_pod(claim)
    for result, part in zip(claim.results, parts, strict=True):
        labels = result.driver, result.pool, result.device, part.card, part.model, *owner
        yield labels, result, part


def _series_count(claim: ClaimInUse) -> int:
    """Counts the devices that the claim uses. It can have several shares of one."""
    return len({(r.driver, r.pool, r.device) for r in claim.results if not r.admin_access})


def _only_pod(claim: ClaimInUse) -> str:
    """Returns the name of the claim's pod, or "" unless it is reserved for exactly one."""
    if len(claim.reserved_for) != 1:
        return ""
    (consumer,) = claim.reserved_for
    return consumer.name if consumer.resource == "pods" else ""
