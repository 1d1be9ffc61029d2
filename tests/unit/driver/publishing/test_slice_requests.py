"""The whole of each request with which the driver writes slices, and which slices are its own."""

import json
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiConflict, ApiNotFound, ApiUnavailable
from dra_core.model.taints import DeviceTaint
from dra_core.quantity import Quantity
from dra_driver.publishing.slice_client import SliceClient
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import AllocationClient
from dra_service.kube.watch import WatchEvent
from dra_testing.api.recording_client import RecordingClient, Request, Text
from dra_testing.driver.publisher_in_memory import (
    DRIVER,
    NODE,
    PublisherInMemory,
    copied,
    device,
    pool,
)
from dra_testing.objects import builders

SLICES = "/apis/resource.k8s.io/v1/resourceslices"
MARK = {"dragoman/publisher": Text(".*identity.*host")}


class Server(RecordingClient):
    """Has a Node, lists ``listed``, and accepts each write."""

    def __init__(self):
        super().__init__()
        self.node_uid = "node-uid"
        self.listed = []
        self.stored = None

    def serve(self, request):
        if request.path == "/api/v1/nodes/n1":
            return {"metadata": {"name": "n1", "uid": self.node_uid}}, 200, None
        if request.path.startswith("/version"):
            return {"major": "1", "minor": "37", "gitVersion": "v1.37.0"}, 200, None
        if request.method in ("GET", "DELETE"):
            columns = [{"name": "Node"}, {"name": "Pool"}]
            found = {"metadata": {"resourceVersion": "1"}, "columnDefinitions": columns}
            return found | {"items": self.listed}, 200, None
        self.stored = copied(request.body)
        self.stored["metadata"] |= {"uid": "slice-uid", "resourceVersion": str(len(self.writes))}
        return self.stored, 200, None


@pytest.fixture
def server():
    return Server()


@pytest.fixture
def harness(server):
    harness = PublisherInMemory()
    harness.api = SliceClient(server, DRIVER, NODE)
    harness.start()
    return harness


def owner(uid="node-uid"):
    return {"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": uid, "controller": True}


def body(metadata, devices, generation=1):
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceSlice",
        "metadata": {"ownerReferences": [owner()], **metadata},
        "spec": {
            "driver": DRIVER,
            "nodeName": "n1",
            "pool": {"name": "n1", "generation": generation, "resourceSliceCount": 1},
            "devices": devices,
        },
    }


def test_a_new_slice_has_its_index_first_and_the_node_as_controller(harness, server):
    harness.publish(pool("n1", "a"))
    metadata = {"name": Text(f"00000-n1-{DRIVER}-[a-z0-9]+"), "annotations": MARK}
    assert server.writes == [Request("POST", SLICES, body(metadata, [{"name": "a"}]))]


def test_an_update_is_for_one_version_and_keeps_what_others_have_added(harness, server):
    harness.publish(pool("n1", "a"))
    changed = copied(server.stored)
    added = {"labels": {"team": "a"}, "finalizers": ["example.com/keep"], "resourceVersion": "7"}
    changed["metadata"] |= added
    changed["metadata"]["annotations"]["note"] = "theirs"
    harness.publisher.handle(WatchEvent("MODIFIED", changed))
    harness.publish(pool("n1", "a", "b"))

    name = changed["metadata"]["name"]
    metadata = added | {"name": name, "uid": "slice-uid", "annotations": MARK | {"note": "theirs"}}
    wanted = body(metadata, [{"name": "a"}, {"name": "b"}], generation=2)
    assert server.writes[1:] == [Request("PUT", f"{SLICES}/{name}", wanted)]


def test_a_node_that_was_created_anew_owns_the_next_slice(harness, server):
    harness.publish(pool("n1", "a"))
    harness.publish(pool("n1", "a", "b"))
    server.node_uid = "second-uid"
    harness.publisher.handle(WatchEvent("DELETED", server.stored))
    harness.step()
    created = server.writes[-1]
    assert created.method == "POST"
    assert created.body["metadata"]["ownerReferences"] == [owner("second-uid")]
    assert created.body["spec"]["pool"]["generation"] == 2, "the generation does not go back"


def test_a_feature_is_tried_by_a_dry_run_under_a_free_name(harness, server):
    harness.publish(pool("n1", device("a", taints=(DeviceTaint("example.com/hot", "NoSchedule"),))))
    devices = [{"name": "a", "taints": [{"key": "example.com/hot", "effect": "NoSchedule"}]}]
    tried = body({"name": Text("dry-run-[0-9a-f]{32}")}, devices)
    assert server.writes[0] == Request("POST", SLICES, tried, {"dryRun": "All"})
    assert [request.query for request in server.writes[1:]] == [{}]


def test_a_deletion_is_for_one_uid(harness, server):
    harness.publish(pool("n1", "a"))
    path = f"{SLICES}/{server.stored['metadata']['name']}"
    harness.publisher.withdraw()
    harness.step()
    options = {"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "slice-uid"}}
    assert server.writes[1:] == [Request("DELETE", path, options)]
    assert harness.publisher.withdrawn.is_set()


def test_a_slice_that_is_gone_counts_as_deleted_but_not_its_namesake(server):
    slices = SliceClient(server, DRIVER, NODE)
    server.refuse(404)
    slices.delete("a", "uid")
    server.refuse(409)
    with pytest.raises(ApiConflict):
        slices.delete("a", "uid")


def test_a_name_that_a_stranger_has_is_given_up(harness, server, monkeypatch):
    serve = server.serve

    def refuse_the_first_name(request):
        if request.method == "POST" and request.body == server.writes[0].body:
            return {"message": "already exists"}, 409, None
        return serve(request)

    monkeypatch.setattr(server, "serve", refuse_the_first_name)
    assert harness.publish(pool("n1", "a")) is not None
    harness.step()
    first, second = (request.body["metadata"]["name"] for request in server.writes)
    assert first != second
    assert harness.publisher.last_error == ""


def test_without_its_node_no_slice_is_written(server):
    slices = SliceClient(server, DRIVER, NODE)
    server.refuse(404)
    with pytest.raises(ApiNotFound, match="Node 'n1' does not exist; check --node-name"):
        slices.owner()
    for node in ({"metadata": {"name": "n1"}}, {"metadata": {"uid": "u"}}, {}):
        server.answer(node)
        with pytest.raises(ApiUnavailable, match="without a name or UID"):
            slices.owner()


def listed(name, *, driver=DRIVER, owned_by=()):
    owners = [{"kind": kind, "name": owner} for kind, owner in owned_by]
    return {"metadata": {"name": name, "ownerReferences": owners}, "spec": {"driver": driver}}


@pytest.mark.parametrize(("node", "own"), [("n1", ["of-n1"]), (None, ["of-a-pod", "of-nobody"])])
def test_slices_without_node_name_belong_to_the_node_that_owns_them(server, node, own):
    server.listed = [
        listed("of-n1", owned_by=[("Node", "n1")]),
        listed("of-n2", owned_by=[("Node", "n2")]),
        listed("of-a-pod", owned_by=[("Pod", "n1")]),
        listed("of-nobody"),
    ]
    found = SliceClient(server, DRIVER, node).list(Scope.SHARED)
    assert [item["metadata"]["name"] for item in found.items] == own
    assert server.requests[0].query["fieldSelector"] == f"spec.driver={DRIVER},spec.nodeName="


def test_slices_of_other_drivers_on_the_node_are_never_its_own(server):
    SliceClient(server, DRIVER, NODE).list(Scope.NODE)
    assert server.requests[0].query["fieldSelector"] == f"spec.driver={DRIVER},spec.nodeName=n1"

    own, theirs = server.listed = [listed("own"), listed("theirs", driver="other.example.com")]
    others = Mock()
    slices = SliceClient(server, DRIVER, NODE, others)
    assert slices.list(Scope.NODE).items == (own,)
    assert server.requests[1].query["fieldSelector"] == "spec.nodeName=n1"
    assert list(others.replace.call_args.args[0]) == [theirs]

    server.answer(json.dumps({"type": "DELETED", "object": theirs}).encode() + b"\n")
    assert [event.kind for event in slices.watch(Scope.NODE, "1")] == ["BOOKMARK"]
    others.update.assert_called_once_with(theirs, deleted=True)


def test_a_slice_that_another_node_takes_over_is_gone_for_this_one(server):
    taken = listed("a", owned_by=[("Node", "n2")])
    server.answer(json.dumps({"type": "MODIFIED", "object": taken}).encode() + b"\n")
    events = SliceClient(server, DRIVER, NODE).watch(Scope.SHARED, "1")
    assert list(events) == [WatchEvent("DELETED", taken)]


def test_only_claims_of_the_driver_without_admin_access_keep_a_removed_device(server):
    def claim(name, **fields):
        status = builders.allocated(builders.result(DRIVER, "n1", "a") | fields)
        return {"metadata": {"namespace": "team", "name": name, "uid": name}, "status": status}

    server.listed = [
        claim("own"),
        claim("theirs", driver="other.example.com"),
        claim("monitor", adminAccess=True),
        {"metadata": {"name": "pending"}, "status": {}},
        {"metadata": {"name": "new"}},
    ]
    claims = AllocationClient(server, DRIVER)
    (found,) = claims.of_all()
    assert found.name == "own"
    server.refuse(404)
    assert not claims.of(found)
    server.answer({"kind": "Status"})
    with pytest.raises(ApiUnavailable):  # it does not mean that there are no claims
        claims.of_all()


def test_the_share_of_a_claim_is_read_with_its_size(server):
    share = builders.result(DRIVER, "n1", "a", shareID="one", consumedCapacity={"memory": "10Gi"})
    metadata = {"namespace": "team", "name": "c", "uid": "u"}
    server.listed = [{"metadata": metadata, "status": builders.allocated(share)}]
    ((result,),) = AllocationClient(server, DRIVER).of_all().values()
    assert result.share_id == "one"
    assert result.consumed_capacity == {"memory": Quantity.parse("10Gi")}


def test_a_list_of_slices_for_all_nodes_says_nothing_about_other_drivers(server):
    server.listed = [listed("of-n2", owned_by=[("Node", "n2")])]
    others = Mock()
    slices = SliceClient(server, DRIVER, NODE, others)
    slices.list(Scope.SHARED)
    server.answer(json.dumps({"type": "MODIFIED", "object": server.listed[0]}).encode() + b"\n")
    assert [event.kind for event in slices.watch(Scope.SHARED, "1")] == ["DELETED"]
    assert others.mock_calls == []


def test_a_bookmark_is_not_taken_for_a_slice(server):
    bookmark = {"metadata": {"resourceVersion": "7"}}
    server.answer(json.dumps({"type": "BOOKMARK", "object": bookmark}).encode() + b"\n")
    events = SliceClient(server, DRIVER, NODE, Mock()).watch(Scope.NODE, "1")
    assert list(events) == [WatchEvent("BOOKMARK", bookmark)]
