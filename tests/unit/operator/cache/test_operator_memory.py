"""How much memory the cache uses for each object."""

from __future__ import annotations

import gc
import json
import tracemalloc
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, SLICES
from dra_testing.operator.bulk_objects import (
    DEVICES,
    claim_status,
    pod_body,
    pod_status,
    slice_body,
)

pytestmark = pytest.mark.slow

COUNT = 500


def an_object(kind: str, number: int, body: dict[str, Any]) -> dict[str, Any]:
    """As parsed from a response: shares no string with other objects."""
    metadata = body.get("metadata", {}) | {
        "uid": f"{number:08d}-1111-2222-3333-444444444444",
        "namespace": "load-0",
        "creationTimestamp": "2026-01-01T00:00:00Z",
    }
    version = "v1" if kind == "Pod" else "resource.k8s.io/v1"
    made = body | {"apiVersion": version, "kind": kind, "metadata": metadata}
    found: dict[str, Any] = json.loads(json.dumps(made))
    return found


def a_pod(n: int) -> dict[str, Any]:
    body = pod_body(f"pod-{n}", whole=True) | {"status": pod_status(whole=True)}
    return an_object("Pod", n, body)


def a_claim(n: int) -> dict[str, Any]:
    status = claim_status(f"pool-{n}", "dev-0", f"pod-{n}", f"{n:08d}-1111-2222-3333-444444444444")
    return an_object("ResourceClaim", n, {"metadata": {"name": f"pod-{n}"}, "status": status})


def a_slice(n: int) -> dict[str, Any]:
    return an_object("ResourceSlice", n, slice_body(f"slice-{n}", f"pool-{n}", range(DEVICES)))


@pytest.mark.parametrize(
    ("plural", "make", "most"),
    [(PODS, a_pod, 1300), (CLAIMS, a_claim, 1800), (SLICES, a_slice, 3200)],
)
def test_the_cache_keeps_only_the_needed_fields(
    plural: str, make: Callable[[int], dict[str, Any]], most: int
) -> None:
    store = Store(ClusterCache(lambda: datetime(2026, 1, 1, tzinfo=UTC)), Metrics())
    store.handle(plural, None, make(COUNT))
    tracemalloc.start()
    try:
        gc.collect()
        before, _ = tracemalloc.get_traced_memory()
        for number in range(COUNT):
            store.handle(plural, None, make(number))
        gc.collect()
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(store.uids(plural)) == COUNT + 1
    assert 200 < (after - before) / COUNT < most
