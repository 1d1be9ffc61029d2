"""Deletions and evictions of the sandbox's API server."""

from __future__ import annotations

from typing import Any

import pytest

from testcluster.api import Api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
BUDGETS = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"


def running_pod(api: Api, name: str = "p") -> None:
    spec = {"nodeName": "n", "containers": [{"name": "c", "image": "x"}]}
    api.ok("POST", PODS, {"metadata": {"name": name, "labels": {"app": "a"}}, "spec": spec})
    conditions = [{"type": "Ready", "status": "True"}]
    status = {"status": {"phase": "Running", "conditions": conditions}}
    api.ok("PATCH", f"{PODS}/{name}/status", status, patch="merge")


def budget(api: Api, name: str = "b", **status: int) -> None:
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "a"}}}
    api.ok("POST", BUDGETS, {"metadata": {"name": name}, "spec": spec})
    known = {"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1, "disruptionsAllowed": 0}
    full = {"status": {**known, "observedGeneration": 1, **status}}
    api.ok("PATCH", f"{BUDGETS}/{name}/status", full, patch="merge")


def evict(api: Api) -> Any:
    return api.call("POST", f"{PODS}/p/eviction", {"metadata": {"name": "p"}})


def test_a_running_pod_stays_for_its_grace_period(embedded_api: Api) -> None:
    running_pod(embedded_api)
    first = embedded_api.ok("DELETE", f"{PODS}/p")["metadata"]
    assert first["deletionGracePeriodSeconds"] == 30
    again = embedded_api.ok("DELETE", f"{PODS}/p", {"gracePeriodSeconds": 60})["metadata"]
    assert again["deletionTimestamp"] == first["deletionTimestamp"]
    embedded_api.ok("DELETE", f"{PODS}/p", {"gracePeriodSeconds": 0})
    assert embedded_api.call("GET", f"{PODS}/p").code == 404


def test_finalizers_keep_an_object_until_the_last_is_removed(embedded_api: Api) -> None:
    embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": "a", "finalizers": ["e.x/f"]}})
    embedded_api.ok("DELETE", f"{CONFIG_MAPS}/a")
    kept = embedded_api.ok("GET", f"{CONFIG_MAPS}/a")
    assert kept["metadata"]["deletionTimestamp"]
    embedded_api.ok("PATCH", f"{CONFIG_MAPS}/a", {"metadata": {"finalizers": None}}, patch="merge")
    assert embedded_api.call("GET", f"{CONFIG_MAPS}/a").code == 404


def test_foreground_deletion_waits_for_garbage_collection(embedded_api: Api) -> None:
    embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": "a"}})
    embedded_api.ok("DELETE", f"{CONFIG_MAPS}/a", {"propagationPolicy": "Foreground"})
    metadata = embedded_api.ok("GET", f"{CONFIG_MAPS}/a")["metadata"]
    assert metadata["finalizers"] == ["foregroundDeletion"]


def test_a_uid_precondition_protects_a_recreated_object(embedded_api: Api) -> None:
    embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": "a"}})
    rejected = embedded_api.call("DELETE", f"{CONFIG_MAPS}/a", {"preconditions": {"uid": "old"}})
    assert (rejected.code, rejected.body["reason"]) == (409, "Conflict")
    assert embedded_api.call("GET", f"{CONFIG_MAPS}/a").code == 200


def test_a_collection_is_deleted_by_selector(embedded_api: Api) -> None:
    for name, app in (("a", "x"), ("b", "x"), ("c", "y")):
        embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": name, "labels": {"app": app}}})
    embedded_api.ok("DELETE", CONFIG_MAPS, labelSelector="app=x")
    left = embedded_api.ok("GET", CONFIG_MAPS)["items"]
    assert [item["metadata"]["name"] for item in left] == ["c"]


def test_an_eviction_deletes_the_pod_and_sets_a_condition(embedded_api: Api) -> None:
    running_pod(embedded_api)
    assert evict(embedded_api).code == 201
    pod = embedded_api.ok("GET", f"{PODS}/p")
    assert pod["metadata"]["deletionTimestamp"]
    condition = pod["status"]["conditions"][-1]
    assert (condition["type"], condition["reason"]) == ("DisruptionTarget", "EvictionByEvictionAPI")


def test_an_exhausted_budget_rejects_the_eviction(embedded_api: Api) -> None:
    running_pod(embedded_api)
    budget(embedded_api)
    rejected = evict(embedded_api)
    assert (rejected.code, rejected.body["reason"]) == (429, "TooManyRequests")
    assert rejected.body["details"]["causes"] == [
        {
            "reason": "DisruptionBudget",
            "message": "The disruption budget b needs 1 healthy pods and has 1 currently",
        }
    ]


def test_an_eviction_decrements_the_allowed_disruptions(embedded_api: Api) -> None:
    running_pod(embedded_api)
    budget(embedded_api, disruptionsAllowed=1, currentHealthy=2)
    assert evict(embedded_api).code == 201
    status = embedded_api.ok("GET", f"{BUDGETS}/b")["status"]
    assert (status["disruptionsAllowed"], list(status["disruptedPods"])) == (0, ["p"])


@pytest.mark.parametrize("allowed", [0, 1])
def test_two_budgets_for_one_pod_are_an_error(embedded_api: Api, allowed: int) -> None:
    running_pod(embedded_api)
    budget(embedded_api, "b", disruptionsAllowed=allowed)
    budget(embedded_api, "c", disruptionsAllowed=allowed)
    rejected = evict(embedded_api)
    assert rejected.code == 500
    assert "more than one PodDisruptionBudget" in rejected.body["message"]
