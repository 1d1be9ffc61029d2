"""The whole of each request with which the operator writes, apart from those of repairs."""

from datetime import UTC, datetime

import pytest

from dra_core.control.maintenance import Maintenance
from dra_core.control.temporary_taints import TemporaryTaint
from dra_core.errors import ApiConflict, ApiError, ApiForbidden, ApiNotFound, ApiUnavailable
from dra_core.model.claims import ClaimReference, DeviceStatus
from dra_core.model.devices import DeviceId
from dra_core.model.objects import Condition
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.model.taints import Effect
from dra_operator.attaching.api_clients import ClaimStatusClient, TaintRuleClient
from dra_operator.attaching.interfaces import ConditionConflict, CurrentClaim
from dra_operator.eviction.pod_client import PodClient
from dra_operator.eviction.rule_client import ProbeRuleClient, RuleStatusClient
from dra_operator.maintenance.client import MaintenanceClient
from dra_operator.process.events import KubeEventRecorder
from dra_operator.process.installation import DeletionRights
from dra_operator.process.interfaces import EvictionRefused, OwnObject
from dra_service.kube.leader_election import LeaseClient
from dra_testing.api.recording_client import RecordingClient, Request, Text

#: Not the newest, so that a request cannot name that by default.
VERSION = "resource.k8s.io/v1beta2"
RULES = f"/apis/{VERSION}/devicetaintrules"
RULE = {"apiVersion": VERSION, "kind": "DeviceTaintRule"}
APPLY = "application/apply-patch+yaml"
POD = Pod("team", "train", "pod-uid")
POD_PATH = "/api/v1/namespaces/team/pods/train"
CLAIM = CurrentClaim(ClaimInUse("team", "gpu", "claim-uid"), "7")
GPU = DeviceId("gpu.example.com", "node-1", "gpu-0")
GPU_FIELDS = {"driver": "gpu.example.com", "pool": "node-1", "device": "gpu-0"}
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
TIME = Text(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")
MICRO_TIME = Text(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z")
CONDITION = Condition("Kind", "True", "Why", "text", NOON)
CONDITION_FIELDS = {
    "type": "Kind",
    "status": "True",
    "reason": "Why",
    "message": "text",
    "lastTransitionTime": "2026-01-01T12:00:00Z",
}
POLICY = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingAdmissionPolicy",
    "name": "dragoman-operator-own-rules",
}
MAINTENANCE = {
    "metadata": {
        "name": "fans",
        "uid": "fans-uid",
        "resourceVersion": "7",
        "generation": 1,
        "creationTimestamp": "2026-01-01T12:00:00Z",
    },
    "spec": {"devices": [GPU_FIELDS], "maxTerminating": 1, "dryRun": False},
}


@pytest.fixture
def api():
    return RecordingClient()


def path(plural):
    return f"/apis/{VERSION}/{plural}"


def only(uid):
    return {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}}


# -- pods


@pytest.mark.parametrize(("dry_run", "query"), [(False, {}), (True, {"dryRun": "All"})])
def test_an_eviction_is_for_one_uid_and_leaves_the_grace_period(api, dry_run, query):
    PodClient(api).evict(POD, dry_run=dry_run)
    body = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"namespace": "team", "name": "train"},
        "deleteOptions": only("pod-uid"),
    }
    assert api.writes == [Request("POST", f"{POD_PATH}/eviction", body, query)]


@pytest.mark.parametrize(
    ("status", "message", "kind"),
    [
        (429, "it would violate the pod's disruption budget", EvictionRefused),
        (409, "the UID in the precondition (a) does not match the UID in record (b)", ApiConflict),
        (409, "the object has been modified", ApiUnavailable),
        (
            403,
            "unable to create new content in namespace team because it is being terminated",
            ApiConflict,
        ),
        (403, "cannot create resource", ApiForbidden),
    ],
)
def test_a_refused_eviction_tells_whether_the_pod_is_gone(api, status, message, kind):
    api.refuse(status, message)
    with pytest.raises(ApiError) as raised:
        PodClient(api).evict(POD)
    assert raised.type is kind


@pytest.mark.parametrize("status", [429, 503])
@pytest.mark.parametrize(
    ("header", "seconds"), [("7", 7), ("86400", 120), ("9" * 400, 120), ("-1", 0)], ids=range(4)
)
def test_retry_after_has_a_limit(api, status, header, seconds):
    api.refuse(status, headers={"Retry-After": header})
    with pytest.raises(ApiUnavailable) as raised:
        PodClient(api).evict(POD)
    assert raised.value.retry_after == seconds


def test_a_deletion_is_for_one_uid_and_keeps_the_other_conditions(api):
    PodClient(api).set_disruption_target(POD, "why")
    PodClient(api).delete(POD)
    condition = {
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "DeletionByDragomanOperator",
        "message": "why",
        "lastTransitionTime": TIME,
    }
    patch = {"metadata": {"uid": "pod-uid"}, "status": {"conditions": [condition]}}
    assert api.writes == [
        Request("PATCH", f"{POD_PATH}/status", patch, {}, "application/strategic-merge-patch+json"),
        Request("DELETE", POD_PATH, only("pod-uid")),
    ]


def test_the_rights_to_delete_are_reviewed_in_each_namespace(api):
    for allowed in (True, True, True, False):
        api.answer({"status": {"allowed": allowed}})
    assert "not allowed to patch pods/status" in DeletionRights(api, ["a", "b"]).check()
    expected = []
    for namespace in "ab":
        for verb, part in (("delete", ""), ("patch", "status")):
            asked = {"resource": "pods", "subresource": part, "verb": verb, "namespace": namespace}
            body = {
                "apiVersion": "authorization.k8s.io/v1",
                "kind": "SelfSubjectAccessReview",
                "spec": {"resourceAttributes": asked},
            }
            expected.append(
                Request("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", body)
            )
    assert api.writes == expected


@pytest.mark.parametrize(
    ("metadata", "runs"),
    [
        ({"uid": "pod-uid"}, True),
        ({"uid": "its-successor"}, False),
        ({"uid": "pod-uid", "deletionTimestamp": "2026-01-01T12:00:00Z"}, False),
    ],
)
def test_a_drain_tells_its_pod_from_a_namesake(api, metadata, runs):
    api.answer({"apiVersion": "v1", "items": [{"metadata": metadata}]})
    assert MaintenanceClient(api, path).is_running(POD) is runs
    assert api.requests[0].query["fieldSelector"] == "metadata.name=train"


# -- rules


def test_a_probe_rule_selects_no_device_and_has_no_effect(api):
    api.answer({"metadata": {"uid": "policy-uid"}})
    client = ProbeRuleClient(api, path)
    name = client.create()
    client.delete(name)
    metadata = {
        "name": Text("dragoman-probe-[0-9a-f]+"),
        "ownerReferences": [POLICY | {"uid": "policy-uid"}],
    }
    spec = {
        "deviceSelector": {"driver": "dragoman-probe.invalid"},
        "taint": {"key": "dragoman/probe", "effect": "None"},
    }
    assert api.writes == [
        Request("POST", RULES, RULE | {"metadata": metadata, "spec": spec}),
        Request("DELETE", f"{RULES}/{name}"),
    ]


def test_only_probe_rules_count_as_left_over(api):
    names = "dragoman-probe-1", "dragoman-maintenance-1", "my-dragoman-probe-1", "broken"
    api.answer({"apiVersion": VERSION, "items": [{"metadata": {"name": name}} for name in names]})
    assert ProbeRuleClient(api, path).list_names() == ["dragoman-probe-1"]


@pytest.mark.parametrize("force", ["true", "false"])
def test_the_condition_of_a_rule_is_applied_to_one_uid(api, force):
    RuleStatusClient(api, path).apply("broken", "rule-uid", CONDITION, force=force == "true")
    body = RULE | {
        "metadata": {"name": "broken", "uid": "rule-uid"},
        "status": {"conditions": [CONDITION_FIELDS]},
    }
    query = {"fieldManager": "dragoman-operator", "force": force}
    assert api.writes == [Request("PATCH", f"{RULES}/broken/status", body, query, APPLY)]


def test_the_manager_of_the_condition_is_told_from_those_of_other_fields(api):
    def entry(manager, kind):
        fields = {"f:status": {"f:conditions": {f'k:{{"type":"{kind}"}}': {"f:status": {}}}}}
        return {"manager": manager, "fieldsV1": fields}

    managers = [entry("stranger", "Kind"), entry("kube-controller-manager", "EvictionInProgress")]
    conditions = [CONDITION_FIELDS, CONDITION_FIELDS | {"type": "EvictionInProgress"}]
    api.answer(
        {
            "metadata": {"uid": "u", "generation": 3, "managedFields": managers},
            "status": {"conditions": conditions},
        }
    )
    found = RuleStatusClient(api, path).read("broken")
    assert (found.uid, found.generation, found.manager) == ("u", 3, "kube-controller-manager")
    assert found.condition.type == "EvictionInProgress"


def test_a_temporary_taint_has_its_end_and_the_present_installation_as_owner(api):
    client = TaintRuleClient(api, path)
    taint = {
        "key": "dragoman-attach-failed",
        "value": "2026-01-01T12.00.00Z",
        "effect": "NoSchedule",
    }
    for uid in ("policy-uid", "after-a-new-installation"):
        api.answer({"metadata": {"uid": uid}})
        assert client.create(TemporaryTaint(GPU, NOON))
        metadata = {
            "name": Text("dragoman-attach-failed-[0-9a-f]{16}"),
            "ownerReferences": [POLICY | {"uid": uid}],
        }
        body = RULE | {"metadata": metadata, "spec": {"deviceSelector": GPU_FIELDS, "taint": taint}}
        assert api.writes[-1] == Request("POST", RULES, body)


@pytest.mark.parametrize(("status", "is_tainted"), [(409, True), (404, False)])
def test_a_temporary_taint_needs_no_owner_and_may_exist(api, status, is_tainted):
    api.refuse(403)
    api.refuse(status)
    assert TaintRuleClient(api, path).create(TemporaryTaint(GPU, NOON)) is is_tainted
    assert api.writes[0].body["metadata"]["ownerReferences"] == []


@pytest.mark.parametrize("status", [200, 404, 409])
def test_an_expired_taint_is_deleted_but_not_its_successor(api, status):
    api.answer({}, status)
    TaintRuleClient(api, path).delete("expired", "rule-uid")
    assert api.writes == [Request("DELETE", f"{RULES}/expired", only("rule-uid"))]


# -- maintenances


@pytest.mark.parametrize("effect", ["NoSchedule", "NoExecute"])
def test_a_maintenance_owns_a_rule_for_each_device_and_may_repeat_its_requests(api, effect):
    client = MaintenanceClient(api, path)
    api.refuse(409)
    client.create_rule(Maintenance.read(MAINTENANCE).rule(GPU, Effect(effect)))
    api.refuse(404)
    client.delete_rule("its-name")
    owner = {
        "apiVersion": "dragoman.internal/v1alpha1",
        "kind": "DeviceMaintenance",
        "name": "fans",
        "uid": "fans-uid",
        "controller": True,
    }
    metadata = {"name": Text("dragoman-maintenance-[-0-9a-f]+"), "ownerReferences": [owner]}
    spec = {
        "deviceSelector": GPU_FIELDS,
        "taint": {"key": "dragoman.internal/maintenance", "value": "fans", "effect": effect},
    }
    assert api.writes == [
        Request("POST", RULES, RULE | {"metadata": metadata, "spec": spec}),
        Request("DELETE", f"{RULES}/its-name"),
    ]


def test_the_status_of_a_maintenance_is_written_to_the_version_that_was_read(api):
    api.answer(MAINTENANCE)
    MaintenanceClient(api, path).write_status(Maintenance.read(MAINTENANCE), {"phase": "Done"})
    body = {"metadata": {"resourceVersion": "7"}, "status": {"phase": "Done"}}
    status = "/apis/dragoman.internal/v1alpha1/devicemaintenances/fans/status"
    assert api.writes == [Request("PATCH", status, body, {}, "application/merge-patch+json")]


# -- claims


def test_each_device_applies_its_conditions_as_its_own_manager_without_force(api):
    for device in (GPU, GPU._replace(device="gpu-1"), GPU):
        entry = DeviceStatus(*device, share_id="share", conditions=(CONDITION,))
        ClaimStatusClient(api, path).apply_conditions(device, CLAIM, [entry])
    body = {
        "apiVersion": VERSION,
        "kind": "ResourceClaim",
        "metadata": {
            "namespace": "team",
            "name": "gpu",
            "uid": "claim-uid",
            "resourceVersion": "7",
        },
        "status": {
            "devices": [GPU_FIELDS | {"shareID": "share", "conditions": [CONDITION_FIELDS]}]
        },
    }
    query = {"fieldManager": Text("dragoman-binding-[0-9a-f]{16}"), "force": "false"}
    first, other, again = api.writes
    assert first == Request(
        "PATCH", f"/apis/{VERSION}/namespaces/team/resourceclaims/gpu/status", body, query, APPLY
    )
    assert first.query == again.query != other.query


@pytest.mark.parametrize(
    ("message", "kind"),
    [
        ('Apply failed with 1 conflict: conflict with "stranger"', ConditionConflict),
        ("the object has been modified", ApiConflict),
    ],
)
def test_a_strangers_condition_is_told_from_a_changed_claim(api, message, kind):
    api.refuse(409, message)
    with pytest.raises(kind):
        ClaimStatusClient(api, path).apply_conditions(GPU, CLAIM, [])
    assert len(api.requests) == 1


def test_a_claim_is_gone_if_a_namesake_exists_but_not_if_claims_are_not_served(api):
    claim = ClaimReference("team", "gpu", "claim-uid")
    api.answer(
        {"metadata": {"namespace": "team", "name": "gpu", "uid": "new", "resourceVersion": "8"}}
    )
    with pytest.raises(ApiNotFound):
        ClaimStatusClient(api, path).read(claim)
    with pytest.raises(ApiError) as raised:
        ClaimStatusClient(api, lambda _: None).read(claim)
    assert raised.type is not ApiNotFound


# -- Events and the Lease


@pytest.mark.parametrize(
    ("subject", "regarding"),
    [
        (POD, {"apiVersion": "v1", "kind": "Pod", "namespace": "team"}),
        (CLAIM.claim, {"apiVersion": VERSION, "kind": "ResourceClaim", "namespace": "team"}),
        (
            OwnObject("DeviceMaintenance", "fans", "u"),
            {"apiVersion": "dragoman.internal/v1alpha1", "kind": "DeviceMaintenance"},
        ),
    ],
)
def test_an_event_is_in_the_namespace_of_its_object_and_is_repeated_only_if_it_failed(
    api, subject, regarding
):
    events = KubeEventRecorder(api, path, "operator-1", "Evict")
    api.refuse(500)
    for _ in range(3):
        events.record(subject, "Warning", "Why", "text")
    namespace = regarding.get("namespace", "default")
    body = {
        "apiVersion": "events.k8s.io/v1",
        "kind": "Event",
        "metadata": {"generateName": f"{subject.name}-", "namespace": namespace},
        "eventTime": MICRO_TIME,
        "reportingController": "dragoman-operator",
        "reportingInstance": "operator-1",
        "action": "Evict",
        "type": "Warning",
        "reason": "Why",
        "note": "text",
        "regarding": regarding | {"name": subject.name, "uid": subject.uid},
    }
    assert api.writes == 2 * [
        Request("POST", f"/apis/events.k8s.io/v1/namespaces/{namespace}/events", body)
    ]


LEASES = "/apis/coordination.k8s.io/v1/namespaces/system/leases"


def lease(metadata, acquired, transitions):
    spec = {
        "holderIdentity": "me",
        "leaseDurationSeconds": 15,
        "renewTime": MICRO_TIME,
        "acquireTime": acquired,
        "leaseTransitions": transitions,
    }
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"namespace": "system", "name": "lock", **metadata},
        "spec": spec,
    }


def test_a_missing_lease_is_created(api):
    api.refuse(404)
    api.answer({"metadata": {"resourceVersion": "1"}})
    client = LeaseClient(api, "system", "lock")
    client.write("me", client.read(), 15)
    assert api.writes == [Request("POST", LEASES, lease({}, MICRO_TIME, 0))]


@pytest.mark.parametrize(
    ("holder", "acquired", "transitions"), [("me", "then", 3), ("other", MICRO_TIME, 4)]
)
def test_a_lease_is_replaced_at_its_version_with_helms_labels(api, holder, acquired, transitions):
    metadata = {"resourceVersion": "7", "labels": {"app.kubernetes.io/managed-by": "Helm"}}
    api.answer(
        {
            "metadata": metadata,
            "spec": {"holderIdentity": holder, "acquireTime": "then", "leaseTransitions": 3},
        }
    )
    client = LeaseClient(api, "system", "lock")
    client.write("me", client.read(), 15)
    assert api.writes == [Request("PUT", f"{LEASES}/lock", lease(metadata, acquired, transitions))]
