"""Writes to a claim that refuses patches: on an API server, and with its recorded answers.

With DRAGOMAN_CAPTURE=1, the first test records them anew.
"""

import base64
import json
import os
from unittest.mock import Mock

import pytest

from dra_core import wire
from dra_core.errors import ApiConflict, ApiForbidden, ApiInvalid
from dra_core.model.claims import ClaimReference
from dra_protos.claim_status_pb2 import Envelope
from dra_service.kube import claim_status
from dra_service.kube.api_errors import api_error
from dra_service.kube.claim_status import DRIVER, OPERATOR, UpdateForbidden
from dra_service.kube.client import ApiClient
from dra_testing.driver.node_folders import GPU, AllocatedDevice, Claims
from testcluster.repository import TEST_DATA

RECORDED = TEST_DATA / "driver/claim-that-refuses-patches.json"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
PROTOBUF = "application/vnd.kubernetes.protobuf"
OURS = {"driver": GPU, "pool": "node", "device": "gpu-0"}
SECOND = OURS | {"device": "gpu-1"}
THEIRS = {"driver": "other.example.com", "pool": "node", "device": "nic-0"}
PARAMETERS, FOREIGN_DATA = {"z": 1, "a": 2}, {"y": 3, "b": 4}
NETWORK = {"interfaceName": "net1", "ips": ["10.9.8.7/24"]}
NODE, DEVICE = (GPU, "node"), tuple(OURS.values())


def condition(status, kind="Ready"):
    times = {"lastTransitionTime": "2026-01-02T03:04:05Z"}
    return {"type": kind, "status": status, "reason": "Why", "message": "é", **times}


def patch(metadata, *entries):
    reference = ClaimReference("default", metadata["name"], metadata["uid"])
    made = wire.device_conditions_patch(reference, metadata["resourceVersion"], (), "v1")
    return made | {"status": {"devices": list(entries)}}


def test_each_owner_changes_and_removes_only_its_own(control_plane):
    claims = Claims(control_plane, "node")
    results = [
        AllocatedDevice("gpu-0"),
        AllocatedDevice("gpu-1"),
        AllocatedDevice("nic-0", THEIRS["driver"]),
    ]
    claim = claims.make(results)
    config = {"source": "FromClaim", "opaque": {"driver": GPU, "parameters": PARAMETERS}}
    claims.allocate(claim, results, [config])
    path, api = f"{CLAIMS}/{claim.name}", ApiClient.connect(control_plane.kubeconfig)
    theirs = THEIRS | {"data": FOREIGN_DATA, "conditions": [condition("False", "Theirs")]}
    stored = control_plane.api("GET", path)
    stored["status"]["devices"] = [theirs]
    control_plane.api("PUT", f"{path}/status", stored)

    def write(writer, owner, *entries, force=False):
        body = patch(api.get(path)["metadata"], *entries)
        written = claim_status.write(api, path, body, writer, owner, force=force)
        return [{k: v for k, v in e.items() if v} for e in written["status"]["devices"]]

    def refusal(*entries):
        body = patch(api.get(path)["metadata"], *entries)
        at = f"{path}/status?fieldManager={OPERATOR.manager(DEVICE)}"
        return control_plane.client.call("PATCH", at, body, patch="apply").body

    waiting, ready = (OURS | {"conditions": [condition(s)]} for s in ("False", "True"))
    recorded = {"immutable": refusal(waiting)}
    assert write(OPERATOR, DEVICE, waiting) == [theirs, waiting]
    recorded["conflict"] = refusal(ready)
    data = {"data": {"text": "<é>", "list": [1, None]}, "networkData": NETWORK}
    both = write(DRIVER, NODE, OURS | data, SECOND | data, force=True)
    assert both == [theirs, waiting | data, SECOND | data]
    recorded["metadata"] = patch(api.get(path)["metadata"])["metadata"]
    recorded["protobuf"] = base64.b64encode(api.text(path, PROTOBUF)).decode()
    assert write(OPERATOR, DEVICE, ready) == [theirs, ready | data, SECOND | data]
    less = {"data": {"text": "x"}}
    assert write(DRIVER, NODE, OURS | less, force=True) == [theirs, ready | less]
    assert write(DRIVER, NODE, force=True) == [theirs, ready]
    with pytest.raises(ApiConflict, match="Apply failed"):
        write(
            OPERATOR, tuple(THEIRS.values()), THEIRS | {"conditions": [condition("True", "Theirs")]}
        )
    claims.delete_all()
    if os.environ.get("DRAGOMAN_CAPTURE"):
        RECORDED.write_text(json.dumps(recorded, indent=1) + "\n")


class Server:
    """Refuses the apply with ``refusal``, and has the recorded claim."""

    def __init__(self, refusal):
        self.recorded = json.loads(RECORDED.read_text())
        self.refusal = refusal
        if isinstance(refusal, str):
            answer = self.recorded[refusal]
            self.refusal = api_error("PATCH claim", answer["code"], answer, None)
        self.text = Mock(return_value=base64.b64decode(self.recorded["protobuf"]))
        self.get = Mock(return_value={"status": {"devices": [THEIRS | {"data": FOREIGN_DATA}]}})
        self.put = Mock(return_value={"kind": "ResourceClaim"})

    def request(self, method, path, query, body, content):
        assert path == "/claim/status"
        if method == "PATCH":
            raise self.refusal
        assert (method, content) == ("PUT", PROTOBUF)
        return self.put(query["fieldManager"], body)

    def write(self, writer, owner, *entries, force=False, **metadata):
        body = patch(self.recorded["metadata"] | metadata, *entries)
        return claim_status.write(self, "/claim", body, writer, owner, force=force)

    def sent(self):
        body = self.put.call_args.args[1]
        for kept in (PARAMETERS, FOREIGN_DATA):
            assert json.dumps(kept).encode() in body
        return {d.device: d for d in Envelope.FromString(body[4:]).claim.status.devices}


@pytest.mark.parametrize("refusal", ["immutable", "conflict", ApiInvalid("devices: Forbidden: x")])
def test_a_condition_is_updated_and_all_other_bytes_stay(refusal):
    server = Server(refusal)
    conditions = [condition("True"), condition("False", "New")]
    written = server.write(OPERATOR, DEVICE, OURS | {"conditions": conditions})
    assert written is server.put.return_value
    sent = server.sent()
    found = [(c.type, c.status, c.lastTransitionTime.seconds) for c in sent["gpu-0"].conditions]
    assert found == [("Ready", "True", 1767323045), ("New", "False", 1767323045)]
    assert all(sent[name].data.raw for name in ("gpu-0", "gpu-1", "nic-0"))
    assert server.put.call_args.args[0] == "dragoman-binding"


def test_data_replaces_that_of_its_owner():
    server = Server("immutable")
    server.write(DRIVER, NODE, OURS | {"data": {"b": "<\udcff", "a": 1}}, force=True)
    sent = server.sent()
    assert list(sent) == ["nic-0", "gpu-0"]
    assert sent["gpu-0"].data.raw.decode() == '{"a":1,"b":"\\u003c\ufffd"}'
    assert not sent["gpu-0"].HasField("networkData")
    assert len(sent["gpu-0"].conditions) == 1
    server.write(DRIVER, (GPU, "another node"), SECOND | {"networkData": {"ips": []}}, force=True)
    assert server.sent()["gpu-0"].networkData.ips == NETWORK["ips"]
    assert server.sent()["gpu-1"].networkData.ips == []


@pytest.mark.parametrize(
    ("refusal", "changed", "raised"),
    [
        ("immutable", {"resourceVersion": "1"}, ApiConflict),
        ("immutable", {"uid": "another"}, ApiConflict),
        (ApiConflict('Apply failed: conflict with "agent"'), {}, ApiConflict),
        (ApiInvalid("must be an allocated device"), {}, ApiInvalid),
        (ApiInvalid("status.devices: Forbidden: a right is missing"), {}, ApiForbidden),
    ],
)
def test_nothing_is_updated_for_other_refusals_or_after_a_change(refusal, changed, raised):
    server = Server(refusal)
    server.get.return_value = {"status": {"devices": [OURS | {"data": {}}, THEIRS]}}
    with pytest.raises(raised) as found:
        server.write(OPERATOR, DEVICE, OURS, **changed)
    assert type(found.value) is raised
    server.put.assert_not_called()


@pytest.mark.parametrize("refusal", [ApiForbidden("403"), ApiInvalid("422: Forbidden: driver")])
def test_a_missing_right_to_update_is_named(refusal):
    server = Server("immutable")
    server.put.side_effect = refusal
    with pytest.raises(UpdateForbidden, match=f"associated-node:update on .*{GPU}"):
        server.write(DRIVER, NODE, force=True)
