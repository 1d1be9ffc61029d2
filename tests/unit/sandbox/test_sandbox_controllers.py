"""The work queue and functions of the sandbox's controllers and kubelets."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from dra_core.errors import ApiConflict
from dra_core.schema.servers import server
from dra_sandbox.controllers.claim_templates import claim_of
from dra_sandbox.controllers.disruption import budget_status
from dra_sandbox.kubelet.claims import Claims
from dra_sandbox.reconciling import Reconciler

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def test_long_names_of_pod_and_claim_are_both_shortened() -> None:
    pod = {"metadata": {"name": "p" * 100, "uid": "1"}}
    made = claim_of(pod, "c" * 50, {"spec": {"spec": {}}})
    assert made["metadata"]["generateName"] == "p" * 37 + "-" + "c" * 18


@pytest.mark.parametrize(
    ("spec", "desired", "allowed"),
    [
        ({"minAvailable": 2}, 2, 1),
        ({"minAvailable": "50%"}, 2, 1),
        ({"maxUnavailable": 1}, 3, 0),
        ({"maxUnavailable": "50%"}, 2, 1),
    ],
)
def test_how_many_pods_a_budget_allows_to_evict(
    spec: dict[str, Any], desired: int, allowed: int
) -> None:
    """Pod a was just evicted, d is being deleted, and the eviction of b has timed out."""
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    pods: list[Any] = [{"metadata": {"name": name}, "status": ready} for name in "abcd"]
    pods[3]["metadata"]["deletionTimestamp"] = "2026-01-01T12:00:00Z"
    disrupted = {
        "a": "2026-01-01T11:59:00Z",
        "b": "2026-01-01T11:00:00Z",
        "d": "2026-01-01T11:59:00Z",
    }
    budget = {"metadata": {"generation": 1}, "spec": spec, "status": {"disruptedPods": disrupted}}
    status = budget_status(budget, [*pods, {"metadata": {"name": "e"}, "status": ready}], 4, NOW)
    assert status["disruptedPods"] == {"a": "2026-01-01T11:59:00Z"}
    assert (status["currentHealthy"], status["desiredHealthy"]) == (3, desired)
    assert status["disruptionsAllowed"] == allowed


def test_a_failed_key_is_retried_and_does_not_delay_others() -> None:
    done: list[str] = []

    async def reconcile(key: str) -> None:
        if key == "bad" and done.count("good") < 3:
            raise ApiConflict("changed")
        done.append(key)
        if key == "good" and done.count("good") < 3:
            reconciler.request("good")  # like the event of its own write

    reconciler = Reconciler("test", reconcile, workers=1)

    async def run() -> None:
        reconciler.request("bad")
        reconciler.request("good")
        task = asyncio.create_task(reconciler.run())
        async with asyncio.timeout(10):
            while "bad" not in done:
                await asyncio.sleep(0)
        task.cancel()

    asyncio.run(run())
    assert done == ["good", "good", "good", "bad"]


def test_a_claim_is_unprepared_after_a_pod_that_started_while_the_last_one_ended() -> None:
    entry = {"name": "c", "resourceClaimName": "c"}
    pods = [
        {"metadata": {"uid": uid, "namespace": "n"}, "spec": {"resourceClaims": [entry]}}
        for uid in "ab"
    ]
    status = {
        "allocation": {"devices": {"results": [{"driver": "d"}]}},
        "reservedFor": [{"uid": "a"}, {"uid": "b"}],
    }
    api, plugins = AsyncMock(), AsyncMock()
    api.request.return_value = {"metadata": {"uid": "c"}, "status": status}
    plugins.prepare.return_value = ()
    plugins.check_registered = Mock(name="check_registered")

    async def slow(*_: object) -> None:
        await asyncio.sleep(0)

    plugins.unprepare.side_effect = slow
    claims = Claims(api, plugins, server("1.36"))

    async def run() -> None:
        await claims.prepare(pods[0])
        await asyncio.gather(claims.unprepare(pods[0]), claims.prepare(pods[1]))
        await claims.unprepare(pods[1])

    asyncio.run(run())
    assert [call[0] for call in plugins.method_calls] == ["prepare", "unprepare"] * 2
