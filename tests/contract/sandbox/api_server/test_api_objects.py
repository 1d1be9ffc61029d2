"""The sandbox's API server stores objects by the rules of Kubernetes."""

from __future__ import annotations

import pytest

from testcluster.api import Api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
PODS = "/api/v1/namespaces/default/pods"
POD = {"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "busybox:1"}]}}
CLAIM = {
    "metadata": {"name": "c"},
    "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}},
}


def test_a_new_object_gets_system_metadata(embedded_api: Api) -> None:
    sent = {"metadata": {"generateName": "a-", "uid": "mine", "generation": 7}, "data": {"k": "v"}}
    made = embedded_api.ok("POST", CONFIG_MAPS, sent)
    assert made["metadata"]["name"].startswith("a-")
    assert len(made["metadata"]["name"]) == len("a-") + 5
    assert made["metadata"]["uid"] != "mine"
    assert "generation" not in made["metadata"]
    assert embedded_api.ok("GET", f"{CONFIG_MAPS}/{made['metadata']['name']}") == made


def test_errors_for_existing_and_missing_objects(embedded_api: Api) -> None:
    embedded_api.ok("POST", CLAIMS, CLAIM)
    taken, missing = (
        embedded_api.call("POST", CLAIMS, CLAIM),
        embedded_api.call("GET", f"{CLAIMS}/x"),
    )
    assert (taken.code, taken.body["reason"]) == (409, "AlreadyExists")
    assert taken.body["message"] == 'resourceclaims.resource.k8s.io "c" already exists'
    assert (missing.code, missing.body["reason"]) == (404, "NotFound")
    assert missing.body["details"] == {
        "name": "x", "group": "resource.k8s.io", "kind": "resourceclaims",
    }  # fmt: skip


@pytest.mark.parametrize("subresource", ["attach", "exec", "portforward"])
def test_a_call_into_a_container_is_refused_with_advice(subresource, embedded_api):
    embedded_api.ok("POST", PODS, POD)
    refused = embedded_api.call("POST", f"{PODS}/p/{subresource}")
    assert refused.code == 404
    assert f"no containers, so it has no {subresource}; kubectl logs" in refused.body["message"]


def test_an_outdated_update_is_a_conflict(embedded_api: Api) -> None:
    first = embedded_api.ok("POST", CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"k": "1"}})
    embedded_api.ok("PUT", f"{CONFIG_MAPS}/a", {**first, "data": {"k": "2"}})
    late = embedded_api.call("PUT", f"{CONFIG_MAPS}/a", {**first, "data": {"k": "3"}})
    assert (late.code, late.body["reason"]) == (409, "Conflict")


def test_an_update_creates_a_lease_unless_it_names_a_deleted_one(embedded_api: Api) -> None:
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/a"
    deleted = embedded_api.ok("PUT", path, {"metadata": {"name": "a"}})
    embedded_api.ok("DELETE", path)
    assert embedded_api.call("PUT", path, deleted).code == 409


def test_an_update_that_changes_nothing_keeps_the_resource_version(embedded_api: Api) -> None:
    first = embedded_api.ok("POST", PODS, POD)
    assert embedded_api.ok("PUT", f"{PODS}/p", first) == first
    patch = {"metadata": {"labels": None}}
    assert embedded_api.ok("PATCH", f"{PODS}/p", patch, patch="merge") == first


def test_spec_and_status_are_updated_separately(embedded_api: Api) -> None:
    made = embedded_api.ok("POST", PODS, {**POD, "status": {"phase": "Running"}})
    assert made["status"]["phase"] == "Pending"
    both = {"spec": {"activeDeadlineSeconds": 5}, "status": {"phase": "Running"}}
    status = embedded_api.ok("PATCH", f"{PODS}/p/status", both, patch="merge")
    assert status["status"]["phase"] == "Running"
    assert status["spec"] == made["spec"]
    assert status["metadata"]["generation"] == 1
    spec = embedded_api.ok("PATCH", f"{PODS}/p", {**both, "status": None}, patch="merge")
    assert (spec["spec"]["activeDeadlineSeconds"], spec["status"]["phase"]) == (5, "Running")
    assert spec["metadata"]["generation"] == 2


def test_a_dry_run_stores_nothing(embedded_api: Api) -> None:
    sent = {"metadata": {"name": "a"}}
    assert embedded_api.ok("POST", CONFIG_MAPS, sent, dryRun="All")["metadata"]["uid"]
    assert embedded_api.call("GET", f"{CONFIG_MAPS}/a").code == 404
    embedded_api.ok("POST", CONFIG_MAPS, sent)
    embedded_api.ok("DELETE", f"{CONFIG_MAPS}/a", dryRun="All")
    embedded_api.ok("PATCH", f"{CONFIG_MAPS}/a", {"data": {"k": "v"}}, patch="merge", dryRun="All")
    assert "data" not in embedded_api.ok("GET", f"{CONFIG_MAPS}/a")


def test_objects_of_resource_k8s_io_are_validated(embedded_api: Api) -> None:
    made = embedded_api.ok("POST", CLAIMS, CLAIM)
    request = made["spec"]["devices"]["requests"][0]["exactly"]
    assert (request["allocationMode"], request["count"]) == ("ExactCount", 1)
    reserved = {"status": {"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}]}}
    rejected = embedded_api.call("PATCH", f"{CLAIMS}/c/status", reserved, patch="merge")
    assert rejected.code == 422
    assert [cause["field"] for cause in rejected.body["details"]["causes"]] == [
        "status.reservedFor"
    ]


@pytest.mark.parametrize(
    ("validation", "code", "warned"),
    [("Strict", 400, False), ("Warn", 201, True), ("Ignore", 201, False)],
)
def test_unknown_fields_are_rejected_warned_about_or_ignored(
    embedded_api: Api, validation: str, code: int, warned: bool
) -> None:
    sent = {"metadata": {"name": "a"}, "dota": {"k": "v"}}
    reply = embedded_api.call("POST", CONFIG_MAPS, sent, fieldValidation=validation)
    assert reply.code == code
    assert "dota" not in reply.body
    assert ('unknown field \\"dota\\"' in reply.headers.get("Warning", "")) == warned


def test_objects_cannot_be_created_in_a_missing_or_terminating_namespace(embedded_api: Api) -> None:
    config_maps, sent = "/api/v1/namespaces/n/configmaps", {"metadata": {"name": "a"}}
    missing = embedded_api.call("POST", config_maps, sent)
    assert (missing.code, missing.body["details"]["kind"]) == (404, "namespaces")
    embedded_api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "n"}})
    assert embedded_api.ok("DELETE", "/api/v1/namespaces/n")["status"]["phase"] == "Terminating"
    late = embedded_api.call("POST", config_maps, sent)
    assert late.code == 403
    assert late.body["details"]["causes"][0]["reason"] == "NamespaceTerminating"
    namespace = embedded_api.ok("GET", "/api/v1/namespaces/n")
    namespace["spec"] = {}
    embedded_api.ok("PUT", "/api/v1/namespaces/n/finalize", namespace)
    assert embedded_api.call("GET", "/api/v1/namespaces/n").code == 404


def test_events_are_served_in_two_groups(embedded_api: Api) -> None:
    new = "/apis/events.k8s.io/v1/namespaces/default/events"
    pod = {"kind": "Pod", "namespace": "default", "name": "p"}
    sent = {"metadata": {"name": "e"}, "regarding": pod, "note": "hello", "reason": "Tested"}
    assert embedded_api.ok("POST", new, sent)["note"] == "hello"
    [event] = embedded_api.ok(
        "GET", "/api/v1/namespaces/default/events", fieldSelector="involvedObject.name=p"
    )["items"]
    assert (event["message"], event["involvedObject"]["name"]) == ("hello", "p")
    embedded_api.ok("PATCH", f"{new}/e", {"note": "bye"}, patch="merge")
    assert embedded_api.ok("GET", "/api/v1/namespaces/default/events/e")["message"] == "bye"


@pytest.mark.parametrize(
    ("method", "path", "code"),
    [
        ("POST", f"{PODS}/p", 405),
        ("PUT", PODS, 405),
        ("POST", f"{PODS}/p/exec", 404),
        ("GET", "/apis/apps/v1/nonsense", 404),
        ("GET", f"{PODS}?limit=many", 400),
        ("GET", f"{PODS}?watch=1&timeoutSeconds=long", 400),
        ("GET", f"{PODS}?resourceVersion={'9' * 18}", 504),
        ("DELETE", f"{PODS}/p?dryRun=Some", 422),
    ],
)
def test_invalid_requests_are_rejected(
    embedded_api: Api, method: str, path: str, code: int
) -> None:
    embedded_api.ok("POST", PODS, POD)
    rejected = embedded_api.call(method, path, None if method == "GET" else POD)
    assert (rejected.code, rejected.body["kind"]) == (code, "Status")


def test_requests_with_another_host_name_are_rejected(embedded_api: Api) -> None:
    port = embedded_api.url.rpartition(":")[2]
    hosts = {f"localhost:{port}": 200, "evil.example": 403, f"evil.example:{port}": 403}
    for host, code in hosts.items():
        assert embedded_api.call("GET", "/api/v1/pods", headers={"Host": host}).code == code


def test_a_conflict_of_server_side_apply_names_the_other_manager(embedded_api: Api) -> None:
    path = f"{CONFIG_MAPS}/a"
    first = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "1"}}
    embedded_api.ok("PATCH", path, first, patch="apply", fieldManager="one")
    second = first | {"data": {"k": "2"}}
    refused = embedded_api.call("PATCH", path, second, patch="apply", fieldManager="two")
    (cause,) = refused.body["details"]["causes"]
    assert (cause["message"], cause["field"]) == ('conflict with "one"', ".data.k")
