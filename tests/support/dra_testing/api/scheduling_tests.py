"""Tests of the sandbox's scheduler and controllers that run with different API servers."""

from __future__ import annotations

from typing import Any

import pytest

from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects import builders
from dra_testing.objects.builders import from_template, pod_spec
from testcluster.errors import ApiError, NotFound
from testcluster.polling import wait_for

FINALIZER = "resource.kubernetes.io/delete-protection"
LABELS = {"app": "user"}
BAD = {"key": "example.com/bad", "effect": "NoSchedule"}


class SchedulingTests:
    """Test files subclass this, and define the fixture ``harness`` for their API server."""

    def test_a_pod_gets_the_device_that_its_template_asks_for(self, harness: Harness) -> None:
        node = harness.node()
        small, large = ({"index": {"int": index}} for index in (0, 1))
        harness.slice(
            node, {"name": "gpu-0", "attributes": small}, {"name": "gpu-1", "attributes": large}
        )
        selector = {"cel": {"expression": f"device.attributes['{harness.driver}'].index == 1"}}
        harness.template("large", harness.request(selectors=[selector]))
        harness.pod("user", from_template("large"))

        assert harness.wait_scheduled("user") == node
        (claim,) = harness.claims_of("user").values()
        pod = harness.read("pods", "user")
        metadata = claim["metadata"]
        assert metadata["generateName"] == "user-gpu-"
        assert metadata["annotations"] == {"resource.kubernetes.io/pod-claim-name": "gpu"}
        assert metadata["finalizers"] == [FINALIZER]
        (owner,) = metadata["ownerReferences"]
        assert owner["uid"] == pod["metadata"]["uid"]
        assert owner["controller"] is True
        (user,) = claim["status"]["reservedFor"]
        assert user == {"resource": "pods", "name": "user", "uid": pod["metadata"]["uid"]}
        allocation = claim["status"]["allocation"]
        (result,) = allocation["devices"]["results"]
        assert result == {
            "request": "gpu",
            "driver": harness.driver,
            "pool": node,
            "device": "gpu-1",
        }
        here = {"key": "metadata.name", "operator": "In", "values": [node]}
        assert allocation["nodeSelector"] == {"nodeSelectorTerms": [{"matchFields": [here]}]}

    @pytest.mark.parametrize("claim_exists", [True, False])
    def test_a_pod_that_names_its_node_gets_a_claim_that_is_allocated_later(
        self, harness: Harness, claim_exists: bool
    ) -> None:
        node = harness.node()
        harness.slice(node, "gpu-0")
        harness.template("unused", harness.request())
        shared = {"name": "gpu", "resourceClaimName": "shared"}
        if claim_exists:
            harness.claim("shared", harness.request())
        harness.pod("placed", shared, from_template("unused", "other"), nodeName=node)
        wait_for("the controller has handled the pod", lambda: harness.claims_of("placed"))
        if not claim_exists:
            harness.claim("shared", harness.request())
        harness.pod("scheduled", shared)

        def users() -> set[str]:
            status = harness.read("resourceclaims", "shared")["status"]
            return {user["name"] for user in status["reservedFor"]}

        wait_for("both pods have the claim", lambda: users() == {"placed", "scheduled"})

    def test_a_device_is_free_after_its_last_pod_has_ended(self, harness: Harness) -> None:
        harness.slice(harness.node(), "gpu-0")
        harness.claim("shared", harness.request())
        shared = {"name": "gpu", "resourceClaimName": "shared"}
        for name in ("first", "second"):
            harness.pod(name, shared)
            harness.wait_scheduled(name)
        harness.template("one", harness.request())
        harness.pod("waiting", from_template("one"))
        harness.wait_unschedulable("waiting", "request gpu needs 1 device(s)", "1 in use")

        harness.delete_pod("first")
        wait_for(
            "one reservation", lambda: len(_reserved(harness.read("resourceclaims", "shared"))) == 1
        )
        harness.set_phase("second", phase="Succeeded")
        assert harness.devices("waiting") == {"gpu": "gpu-0"}
        claim = wait_for(
            "no finalizer", lambda: _unprotected(harness.read("resourceclaims", "shared"))
        )
        assert "allocation" not in claim.get("status", {})

        (made,) = harness.claims_of("waiting").values()
        harness.delete_pod("waiting")
        name = made["metadata"]["name"]
        wait_for("its claim is deleted", lambda: harness.read("resourceclaims", name) is None)

    def test_a_pod_waits_for_class_device_and_node(self, harness: Harness) -> None:
        harness.template(
            "one", {"name": "gpu", "exactly": {"deviceClassName": f"{harness.name}-late"}}
        )
        harness.pod("user", from_template("one"))
        node = harness.node("cordoned", unschedulable=True)
        harness.node("empty")
        harness.wait_unschedulable("user", f"DeviceClass '{harness.name}-late' does not exist")
        harness.create(builders.device_class(f"{harness.name}-late", harness.driver))
        harness.wait_unschedulable("user", "request gpu needs 1 device(s)", "but none is available")
        harness.slice(node, "gpu-0")
        harness.wait_unschedulable(
            "user", "untolerated taint node.kubernetes.io/unschedulable:NoSchedule"
        )
        harness.api("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": None}})
        assert harness.wait_scheduled("user") == node
        wait_for(
            "both are Events",
            lambda: harness.events("FailedScheduling") and harness.events("Scheduled"),
        )

    def test_a_tainted_device_goes_to_pods_that_tolerate_it(self, harness: Harness) -> None:
        harness.slice(harness.node(), {"name": "tainted", "taints": [BAD]}, "ruled")
        rule = _taint(harness, "ruled")
        harness.template("plain", harness.request())
        harness.template(
            "tolerating", harness.request(tolerations=[{"key": BAD["key"], "operator": "Exists"}])
        )
        harness.pod("plain", from_template("plain"))
        harness.wait_unschedulable("plain", "2 untolerated taint example.com/bad:NoSchedule")
        harness.pod("tolerating", from_template("tolerating"))
        assert harness.devices("tolerating") == {"gpu": "tainted"}
        harness.api("DELETE", rule)
        assert harness.devices("plain") == {"gpu": "ruled"}

    def test_requests_and_claims_of_a_pod_are_satisfied_together(self, harness: Harness) -> None:
        """Greedy choices would fail on the first node, or choose devices of two sockets."""
        for suffix, devices in (("a", "0"), ("b", "0110")):
            node = harness.node(suffix)
            harness.slice(
                node,
                *(
                    {"name": f"{suffix}-{i}", "attributes": {"socket": {"int": int(socket)}}}
                    for i, socket in enumerate(devices)
                ),
            )
        same = {"matchAttribute": f"{harness.driver}/socket"}
        on_one = [{"cel": {"expression": f"device.attributes['{harness.driver}'].socket == 1"}}]
        harness.template(
            "pair",
            harness.request("any"),
            harness.request("one", selectors=on_one),
            constraints=[same],
        )
        choice = [
            {"name": "many", "deviceClassName": harness.driver, "count": 3},
            {"name": "few", "deviceClassName": harness.driver, "count": 2},
        ]
        harness.template("rest", {"name": "rest", "firstAvailable": choice})
        harness.pod("user", from_template("pair", "pair"), from_template("rest", "rest"))
        assert harness.wait_scheduled("user") == f"{harness.name}-b"
        claims = harness.claims_of("user")
        pair, rest = (_results(claims[name]) for name in ("pair", "rest"))
        assert sorted(pair) == [("any", "b-1"), ("one", "b-2")]
        assert sorted(rest) == [("rest/few", "b-0"), ("rest/few", "b-3")]

    def test_a_pod_waits_for_its_device_and_gets_another_if_it_fails(
        self, harness: Harness
    ) -> None:
        conditions = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]}
        devices = [{"name": f"fab-{i}", "bindsToNode": True, **conditions} for i in (0, 1)]
        harness.slice(harness.node(), *devices, nodeName=None, allNodes=True)
        harness.template("one", harness.request())
        harness.pod("user", from_template("one"))

        def allocated(device: str) -> Any:
            claim = harness.claims_of("user")["gpu"]
            assert [item for _, item in _results(claim)] == [device]
            return claim

        claim = wait_for("fab-0 is allocated", lambda: allocated("fab-0"))
        _taint(harness, "fab-0")
        _set_condition(harness, claim, "fab-0", "Broken")
        claim = wait_for("fab-1 is allocated", lambda: allocated("fab-1"))
        assert not harness.read("pods", "user")["spec"].get("nodeName")
        _set_condition(harness, claim, "fab-1", "Attached")
        harness.wait_scheduled("user")

    def test_claims_share_a_device_until_its_capacity_is_taken(self, harness: Harness) -> None:
        policy = {"default": "1", "validRange": {"min": "1", "step": "1"}}
        capacity = {"cpus": {"value": "4", "requestPolicy": policy}}
        shared = {"name": "numa-0", "allowMultipleAllocations": True, "capacity": capacity}
        harness.slice(harness.node(), shared)
        harness.template("three", harness.request(capacity={"requests": {"cpus": "3"}}))
        harness.template("one", harness.request())
        for pod, template in (("first", "three"), ("second", "one")):
            harness.pod(pod, from_template(template))
            assert harness.devices(pod) == {"gpu": "numa-0"}
        (claim,) = harness.claims_of("first").values()
        (result,) = claim["status"]["allocation"]["devices"]["results"]
        assert result["consumedCapacity"] == {"cpus": "3"}
        assert result["shareID"]
        harness.pod("third", from_template("one"))
        harness.wait_unschedulable("third")
        harness.delete_pod("second")
        assert harness.devices("third") == {"gpu": "numa-0"}

    def test_a_device_class_backs_an_extended_resource(self, harness: Harness) -> None:
        harness.slice(harness.node(), "gpu-0", "gpu-1")
        name = f"{harness.name}.example.com/gpu"
        path = f"{RESOURCES}/deviceclasses/{harness.driver}"
        harness.api("PATCH", path, {"spec": {"extendedResourceName": name}})
        amounts = {"limits": {name: "2"}, "requests": {name: "2"}}
        container = {"name": "main", "image": "example.com/none", "resources": amounts}
        harness.pod("user", containers=[container])
        harness.wait_scheduled("user")
        status = harness.read("pods", "user")["status"]["extendedResourceClaimStatus"]
        (mapping,) = status["requestMappings"]
        assert (mapping["containerName"], mapping["resourceName"]) == ("main", name)
        claim = harness.read("resourceclaims", status["resourceClaimName"])
        request = mapping["requestName"]
        assert _results(claim) == [(request, "gpu-0"), (request, "gpu-1")]

    def test_an_invalid_claim_does_not_delay_other_pods(self, harness: Harness) -> None:
        harness.slice(harness.node(), "gpu-0")
        broken = [{"cel": {"expression": "device.attributes['none'].none == 1"}}]
        harness.template("broken", harness.request(selectors=broken))
        harness.pod("broken", from_template("broken"))
        harness.pod("absent", from_template("absent"))
        harness.wait_unschedulable("broken", "no such key")
        harness.template("one", harness.request())
        harness.pod("user", from_template("one"))
        assert harness.devices("user") == {"gpu": "gpu-0"}

        def about_absent() -> list[str]:  # the controller may also see other pods before templates
            return [e for e in harness.events("FailedResourceClaimCreation") if "absent" in e]

        events = wait_for("an Event", about_absent)
        assert events == ["PodResourceClaim gpu: ResourceClaimTemplate 'absent' not found"]

    def test_a_deployment_replaces_pods_as_far_as_its_budget_allows(self, harness: Harness) -> None:
        harness.slice(harness.node(), "gpu-0", "gpu-1", "gpu-2")
        deployment = _deploy(harness, 2)
        budgets = f"/apis/policy/v1/namespaces/{harness.name}/poddisruptionbudgets"
        budget = {"selector": {"matchLabels": LABELS}, "maxUnavailable": 1}
        harness.api("POST", budgets, {"metadata": {"name": "user"}, "spec": budget})

        def running() -> list[str]:
            names = [pod["metadata"]["name"] for pod in harness.pods()]
            assert len(names) == 2
            for name in names:
                harness.wait_scheduled(name)
                harness.set_phase(name)
            status = harness.api("GET", deployment)["status"]
            assert status["readyReplicas"] == status["updatedReplicas"] == 2
            allowed = harness.api("GET", f"{budgets}/user")["status"]
            assert allowed["disruptionsAllowed"] == 1
            assert (allowed["currentHealthy"], allowed["desiredHealthy"]) == (2, 1)
            return names

        first, second = wait_for("both pods run", running)
        _evict(harness, first)
        with pytest.raises(ApiError) as refused:
            _evict(harness, second)
        assert refused.value.status == 429
        harness.delete_pod(first)  # what its kubelet does
        left = wait_for("both run again", running)
        assert first not in left

        harness.api("DELETE", deployment, {"propagationPolicy": "Foreground"})
        wait_for("its pods are being deleted", lambda: not harness.pods())
        assert harness.found(deployment)

        def is_deleted() -> bool:  # a ReplicaSet may replace pods until it sees its own deletion
            for pod in harness.api("GET", f"/api/v1/namespaces/{harness.name}/pods")["items"]:
                if "deletionTimestamp" in pod["metadata"]:
                    harness.delete_pod(pod["metadata"]["name"])
            return harness.found(deployment) is None

        wait_for("the deployment is deleted", is_deleted, forgiving=(NotFound,))

    def test_a_new_version_of_a_deployment_replaces_the_old_one(self, harness: Harness) -> None:
        """There are as many devices as pods: an old pod must end before a new one can run."""
        harness.slice(harness.node(), *(f"gpu-{i}" for i in range(4)))
        deployment = _deploy(harness, 4)

        def running(version: str | None) -> bool:
            for pod in harness.pods():
                if pod["spec"].get("nodeName"):
                    harness.set_phase(pod["metadata"]["name"])
            every = harness.api("GET", f"/api/v1/namespaces/{harness.name}/pods")["items"]
            for pod in every:
                if "deletionTimestamp" in pod["metadata"]:
                    harness.delete_pod(pod["metadata"]["name"])
            found = [pod["metadata"].get("annotations", {}).get("version") for pod in every]
            status = harness.api("GET", deployment)["status"]
            return found == [version] * 4 and status.get("availableReplicas") == 4

        wait_for("the first version runs", lambda: running(None))
        annotated = {"metadata": {"annotations": {"version": "2"}}}
        harness.api("PATCH", deployment, {"spec": {"template": annotated}})
        wait_for("the second version runs", lambda: running("2"))

    def test_a_job_gets_an_event_that_it_is_not_supported(self, harness: Harness) -> None:
        spec = {"template": {"spec": pod_spec() | {"restartPolicy": "Never"}}}
        path = f"/apis/batch/v1/namespaces/{harness.name}/jobs"
        harness.api("POST", path, {"metadata": {"name": "train"}, "spec": spec})
        events = wait_for("an Event", lambda: harness.events("NotSupported"))
        assert events == [
            "The sandbox does not create pods for a Job. Use a Deployment or Pods instead."
        ]

    def test_objects_are_deleted_after_their_last_owner_or_before_a_foreground_one(
        self, harness: Harness
    ) -> None:
        path = f"/api/v1/namespaces/{harness.name}/configmaps"

        def owned(name: str, *owners: str, **metadata: Any) -> str:
            references = [
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "name": owner,
                    "uid": harness.api("GET", f"{path}/{owner}")["metadata"]["uid"],
                    "blockOwnerDeletion": True,
                }
                for owner in owners
            ]
            body = {"metadata": {"name": name, "ownerReferences": references, **metadata}}
            harness.api("POST", path, body)
            return f"{path}/{name}"

        def owners(item: str) -> list[str]:
            found = harness.api("GET", item)["metadata"].get("ownerReferences", [])
            return [reference["name"] for reference in found]

        first, second, third = (owned(name) for name in ("first", "second", "third"))
        shared = owned("shared", "first", "second")
        harness.api("DELETE", first)
        wait_for("one owner is left", lambda: owners(shared) == ["second"])
        harness.api("DELETE", second, {"propagationPolicy": "Orphan"})
        wait_for("no owner is left", lambda: owners(shared) == [])

        held = owned("held", "third", finalizers=["example.com/wait"])
        free = owned("free", "third")
        harness.api("DELETE", third, {"propagationPolicy": "Foreground"})
        wait_for("one is deleted", lambda: harness.found(free) is None)
        wait_for("one waits", lambda: "deletionTimestamp" in harness.found(held)["metadata"])
        assert harness.found(third)
        harness.api("PATCH", held, {"metadata": {"finalizers": None}})
        wait_for("the owner is deleted", lambda: harness.found(third) is None)
        assert harness.found(shared)

    def test_a_pod_that_is_bound_to_a_deleted_node_is_deleted(self, harness: Harness) -> None:
        node = harness.node()
        harness.pod("first", nodeSelector={"harness": harness.name})
        harness.pod("late", schedulerName="by-hand")
        harness.wait_scheduled("first")
        harness.api("DELETE", f"/api/v1/nodes/{node}")
        wait_for("the controller has seen it", lambda: harness.read("pods", "first") is None)
        binding = {"metadata": {"name": "late"}, "target": {"kind": "Node", "name": node}}
        harness.api("POST", f"/api/v1/namespaces/{harness.name}/pods/late/binding", binding)
        wait_for("the late pod is deleted", lambda: harness.read("pods", "late") is None)

    def test_a_deleted_namespace_or_node_leaves_no_objects(self, harness: Harness) -> None:
        node = harness.node()
        owner = harness.api("GET", f"/api/v1/nodes/{node}")["metadata"]["uid"]
        reference = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": owner}
        harness.slice(node, "gpu-0")
        path = f"{RESOURCES}/resourceslices/{node}-slice"
        harness.api("PATCH", path, {"metadata": {"ownerReferences": [reference]}})
        harness.claim("mine", harness.request())
        harness.pod("user", {"name": "gpu", "resourceClaimName": "mine"})
        harness.wait_scheduled("user")
        harness.api("DELETE", f"/api/v1/nodes/{node}")
        wait_for("its slice is deleted", lambda: harness.found(path) is None)
        wait_for("its pod is deleted", lambda: harness.read("pods", "user") is None)
        namespace = f"/api/v1/namespaces/{harness.name}"
        harness.api("DELETE", namespace)
        wait_for("the namespace is deleted", lambda: harness.found(namespace) is None)


def _reserved(claim: Any) -> list[Any]:
    return list(claim["status"].get("reservedFor", []))


def _unprotected(claim: Any) -> Any:
    return claim if FINALIZER not in claim["metadata"].get("finalizers", []) else None


def _results(claim: Any) -> list[tuple[str, str]]:
    results = claim["status"]["allocation"]["devices"]["results"]
    return [(result["request"], result["device"]) for result in results]


def _rule_path(harness: Harness) -> str:
    group = harness.api("GET", "/apis/resource.k8s.io")
    for version in group["versions"]:
        path = f"/apis/{version['groupVersion']}"
        if any(r["name"] == "devicetaintrules" for r in harness.api("GET", path)["resources"]):
            return f"{path}/devicetaintrules"
    raise LookupError("no DeviceTaintRules")


def _taint(harness: Harness, device: str) -> str:
    """Taint a device as the operator does before it reports a failure; returns the rule's path."""
    spec = {"deviceSelector": {"driver": harness.driver, "device": device}, "taint": BAD}
    rules, name = _rule_path(harness), f"{harness.name}-{device}"
    harness.api("POST", rules, {"metadata": {"name": name}, "spec": spec})
    return f"{rules}/{name}"


def _deploy(harness: Harness, replicas: int) -> str:
    """Create a Deployment whose pods need a device each; returns its path."""
    harness.template("one", harness.request())
    path = f"/apis/apps/v1/namespaces/{harness.name}/deployments"
    template = {"metadata": {"labels": LABELS}, "spec": pod_spec(from_template("one"))}
    spec = {"replicas": replicas, "selector": {"matchLabels": LABELS}, "template": template}
    harness.api("POST", path, {"metadata": {"name": "user"}, "spec": spec})
    return f"{path}/user"


def _set_condition(harness: Harness, claim: Any, device: str, condition: str) -> None:
    (result,) = claim["status"]["allocation"]["devices"]["results"]
    changed = "2026-01-01T00:00:00Z"
    now = {"type": condition, "status": "True", "reason": "Test", "lastTransitionTime": changed}
    entry = {name: result[name] for name in ("driver", "pool", "device")} | {"conditions": [now]}
    path = (
        f"{RESOURCES}/namespaces/{harness.name}/resourceclaims/{claim['metadata']['name']}/status"
    )
    harness.api("PATCH", path, {"status": {"devices": [entry]}})


def _evict(harness: Harness, pod: str) -> None:
    path = f"/api/v1/namespaces/{harness.name}/pods/{pod}/eviction"
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    harness.api("POST", path, body)
