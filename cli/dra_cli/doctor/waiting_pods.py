"""Finds the pods that wait for a node, and what their claims request."""

from __future__ import annotations

from collections.abc import Iterator

from dra_cli.doctor.view import View
from dra_core.cluster.snapshot import namespace_of
from dra_core.model.requests import DeviceRequest
from dra_core.wire import JSON, claim_from_json, to_v1
from dra_core.wire.pods import claim_names, created_at, is_pending


def unscheduled(view: View) -> Iterator[JSON]:
    """Yields the pods that have waited for a node long enough to be reported."""
    for pod in view.cluster.unbound_pods().values():
        if is_pending(pod) and view.lasts([created_at(pod)]):
            yield pod


def unallocated_requests(pod: JSON, view: View) -> Iterator[DeviceRequest]:
    """Yields the requests of the pod's claims that have no devices yet."""
    for name in claim_names(pod).values():
        if stored := view.cluster.find("ResourceClaim", namespace_of(pod), name):
            claim = claim_from_json(to_v1(stored))
            if claim.allocation is None:
                yield from claim.spec.devices.requests
