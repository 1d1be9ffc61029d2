"""The whole of each request with which the driver writes the status of a claim."""

import hashlib
import json
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from dra_core import wire
from dra_core.errors import ApiConflict, ApiForbidden, ApiInvalid, ApiNotFound
from dra_core.model.claims import ClaimReference
from dra_driver.api import BindingConditionUpdate
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.conditions import BindingConditions
from dra_protos.claim_status_pb2 import Envelope
from dra_service.kube.claim_status import UpdateForbidden
from dra_testing.api.recording_client import RecordingClient, Request

DRIVER = "d.example.com"
CLAIM = ClaimReference("team", "train", "uid")
STATUS = "/apis/resource.k8s.io/v1/namespaces/team/resourceclaims/train/status"
METADATA = {"namespace": "team", "name": "train", "uid": "uid", "resourceVersion": "7"}
DEVICE = {"driver": DRIVER, "pool": "p", "device": "a"}
ENTRY = DEVICE | {"data": {"port": 1}}
THEIRS = ENTRY | {"driver": "other.example.com"}
IMMUTABLE = {"message": "invalid", "details": {"causes": [{"field": "status.allocation"}]}}


def manager(*owner):
    """Claims store this name, so each release must compute the same."""
    return "dragoman-driver-" + hashlib.sha256("/".join(owner).encode()).hexdigest()[:16]


OF_NODE = manager(DRIVER, "n1")


def claim(entries=(), managers=()):
    result = DEVICE | {"request": "r", "bindingConditions": ["Seen"]}
    fields = [{"manager": name, "operation": "Apply"} for name in managers]
    status = {"allocation": {"devices": {"results": [result]}}, "devices": list(entries)}
    return {"metadata": METADATA | {"managedFields": fields}, "spec": {}, "status": status}


def applied(status, by=OF_NODE, force="true"):
    body = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": METADATA}
    query = {"fieldManager": by, "force": force}
    return Request(
        "PATCH", STATUS, body | {"status": status}, query, "application/apply-patch+yaml"
    )


@pytest.fixture
def api():
    return RecordingClient()


def write_data(api, entries, stored=None):
    found = wire.claim_from_json(stored or claim())
    return ClaimClient(api).apply_data(found, (DRIVER, "n1"), entries)


def test_a_condition_is_applied_to_one_version_without_force(api):
    api.answer(claim([THEIRS]))
    now = datetime(2026, 1, 1, tzinfo=UTC)
    conditions = BindingConditions(DRIVER, ClaimClient(api), lambda: now, Mock())
    assert conditions.set(BindingConditionUpdate(CLAIM, "p", "a", "Seen", True, "Found", "on bus"))
    condition = {"type": "Seen", "status": "True", "reason": "Found", "message": "on bus"}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"devices": [DEVICE | {"conditions": [condition]}]}
    assert api.writes == [applied(status, manager(DRIVER, "p", "a", "Seen"), "false")]


@pytest.mark.parametrize(
    ("stored", "entries", "writes"),
    [
        (claim([THEIRS]), [ENTRY], [applied({"devices": [ENTRY]})]),
        (claim([THEIRS, ENTRY], [OF_NODE]), [ENTRY], []),
        (claim([ENTRY | {"data": {"port": 2}}]), [ENTRY], [applied({"devices": [ENTRY]})]),
        (claim([THEIRS, ENTRY], [OF_NODE]), [], [applied({})]),
        (claim([ENTRY], [manager(DRIVER, "n2")]), [], []),
    ],
    ids=["new", "unchanged", "changed", "removed", "of another node"],
)
def test_data_is_applied_as_the_node_and_only_if_it_differs(api, stored, entries, writes):
    assert write_data(api, entries, stored) == bool(writes)
    assert api.writes == writes


def as_protobuf(*entries, version="7", uid="uid"):
    """This node's manager owns the data of device "old"; that of n2 owns the data of "b"."""
    envelope = Envelope()
    envelope.claim.MergeFromString(b"\x12\x04spec")  # a field that our messages lack
    metadata = envelope.claim.metadata
    metadata.uid = uid
    metadata.resourceVersion = version
    for name, device in ((OF_NODE, "old"), (manager(DRIVER, "n2"), "b")):
        owned = {f"k:{json.dumps(DEVICE | {'device': device})}": {"f:data": {}}}
        fields = metadata.managedFields.add(manager=name)
        fields.fieldsV1.raw = json.dumps({"f:status": {"f:devices": owned}}).encode()
    for driver, device, data in entries:
        envelope.claim.status.devices.add(driver=driver, pool="p", device=device).data.raw = data
    return b"k8s\0" + envelope.SerializeToString()


def test_an_update_changes_no_byte_of_others_and_removes_its_own_old_data(api):
    others = [("other.example.com", "a", b'{"z": 1,  "a": 2}'), (DRIVER, "b", b'{"n": 2}')]
    api.answer(IMMUTABLE, 422)
    api.answer(as_protobuf(*others, (DRIVER, "old", b"{}")))
    api.answer(claim())
    write_data(api, [ENTRY])
    body = as_protobuf(*others, (DRIVER, "a", b'{"port":1}'))
    content = "application/vnd.kubernetes.protobuf"
    assert api.writes[1:] == [Request("PUT", STATUS, body, {"fieldManager": OF_NODE}, content)]


@pytest.mark.parametrize("change", [{"version": "8"}, {"uid": "namesake"}])
def test_a_claim_that_has_changed_is_not_updated(api, change):
    api.answer(IMMUTABLE, 422)
    api.answer(as_protobuf(**change))
    with pytest.raises(ApiConflict):
        write_data(api, [ENTRY])
    assert [request.method for request in api.writes] == ["PATCH"]


@pytest.mark.parametrize(
    ("status", "message", "kind"),
    [
        (409, 'conflict with "stranger"', ApiConflict),
        (409, f'conflicts with "{OF_NODE}", conflicts with "stranger"', ApiConflict),
        (409, "the object has been modified", ApiConflict),
        (422, "status.devices[0].data: Too long", ApiInvalid),
        (422, "status.devices: Forbidden: requires associated-node:patch", ApiForbidden),
    ],
)
def test_other_refusals_of_the_apply_lead_to_no_update(api, status, message, kind):
    api.refuse(status, message)
    api.answer(claim([ENTRY]) if kind is ApiForbidden else as_protobuf())
    with pytest.raises(kind):
        write_data(api, [ENTRY])
    assert [request.method for request in api.writes] == ["PATCH"]


FORBIDDEN = "status.devices: Forbidden: requires associated-node:patch"
THEIR_CONDITIONS = DEVICE | {"driver": "other.example.com", "conditions": []}


def test_a_conflict_with_its_own_earlier_update_leads_to_another(api):
    api.refuse(409, f'Apply failed with 1 conflict: conflict with "{OF_NODE}"')
    api.answer(as_protobuf())
    api.answer(claim())
    write_data(api, [ENTRY])
    assert [request.method for request in api.writes] == ["PATCH", "PUT"]


@pytest.mark.parametrize("message", [FORBIDDEN, 'resourceclaims "train" is forbidden'])
def test_an_apply_that_is_forbidden_beside_data_of_another_driver_leads_to_an_update(api, message):
    api.refuse(422, message)
    api.answer(claim([ENTRY, THEIRS]))
    api.answer(as_protobuf())
    api.answer(claim())
    write_data(api, [ENTRY])
    assert [request.method for request in api.writes] == ["PATCH", "PUT"]


@pytest.mark.parametrize(
    "stored",
    [
        pytest.param(claim([THEIR_CONDITIONS]), id="only conditions of another driver"),
        pytest.param(claim([ENTRY]), id="only its own data"),
        pytest.param({"metadata": METADATA, "status": {}}, id="no devices"),
        pytest.param({"metadata": METADATA}, id="no status"),
    ],
)
def test_an_apply_that_is_forbidden_without_data_of_others_names_the_missing_right(api, stored):
    api.refuse(422, FORBIDDEN)
    api.answer(stored)
    with pytest.raises(ApiForbidden, match="requires associated-node:patch"):
        write_data(api, [ENTRY])
    assert [request.method for request in api.requests] == ["PATCH", "GET"]


@pytest.mark.parametrize(
    ("name", "operation", "methods"),
    [
        pytest.param(OF_NODE, "Update", ["PATCH", "GET", "PUT"], id="its own update"),
        pytest.param(OF_NODE, "Apply", ["PATCH"], id="its own apply"),
        pytest.param("stranger", "Update", ["PATCH"], id="an update of another manager"),
    ],
)
def test_data_that_an_apply_cannot_remove_is_removed_by_an_update(api, name, operation, methods):
    fields = [{"manager": name, "operation": operation}]
    api.answer(claim() | {"metadata": METADATA | {"managedFields": fields}})
    api.answer(as_protobuf((DRIVER, "old", b"{}")))
    api.answer(claim())
    write_data(api, [ENTRY])
    assert [request.method for request in api.requests] == methods


def test_an_invalid_update_is_not_blamed_on_a_missing_right(api):
    api.answer(IMMUTABLE, 422)
    api.answer(as_protobuf())
    api.refuse(422, "status.devices[0].data: Too long")
    with pytest.raises(ApiInvalid, match="Too long"):
        write_data(api, [ENTRY])


def test_a_forbidden_update_names_the_missing_verbs(api):
    api.answer(IMMUTABLE, 422)
    api.answer(as_protobuf())
    api.refuse(403)
    with pytest.raises(UpdateForbidden, match="associated-node:update on resourceclaims/driver"):
        write_data(api, [ENTRY])


def test_a_404_of_a_proxy_does_not_mean_that_the_claim_is_deleted(api):
    api.refuse(404, "page not found")
    with pytest.raises(ApiNotFound, match="the API server must serve"):
        ClaimClient(api).read(CLAIM)
