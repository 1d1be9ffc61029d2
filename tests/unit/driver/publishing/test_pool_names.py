"""A pool is not published under a name that another node uses: the scheduler would merge them."""

import pytest

from dra_core.errors import ApiInvalid, ApiUnavailable
from dra_core.model.slices import Nodes
from dra_driver.publishing.conflicts import NAMES_INTERVAL, NAMES_INTERVAL_ON_NODE
from dra_driver.publishing.slice_client import SliceClient
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.api.embedded_api import serve
from dra_testing.api.recording_client import RecordingClient
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, PublisherInMemory, pool
from dra_testing.objects import builders

TAKEN = {"gpus": "slice 's' of node 'n2'"}
POOLS = (pool("gpus", "x"), pool("n1/nics", "y"))
on_both_versions = pytest.mark.parametrize("minor", [36, 37])


def published(harness):
    return {item["spec"]["pool"]["name"] for item in harness.api.items.values()}


def publish_after(harness, seconds):
    harness.now += seconds
    harness.publish(*POOLS)


@on_both_versions
def test_a_node_leaves_a_name_to_the_node_that_has_it(harness, minor):
    harness.api.minor = minor
    harness.api.pools_of_nodes = TAKEN
    for _ in range(5):
        publish_after(harness, NAMES_INTERVAL)
    assert published(harness) == {"n1/nics"}
    assert len(harness.api.writes) == 1, "not even for a moment"
    assert "rename it to 'n1/gpus'" in harness.publisher.last_error

    harness.api.pools_of_nodes = {}
    publish_after(harness, NAMES_INTERVAL)
    assert published(harness) == {"gpus", "n1/nics"}


def test_a_pool_that_is_named_after_its_node_is_always_published(harness):
    harness.api.pools_of_nodes = {"n1/nics": "slice 's' of node 'n2'"}
    harness.publish(*POOLS)
    assert published(harness) == {"gpus", "n1/nics"}


@on_both_versions
def test_a_node_that_loses_the_race_for_a_name_deletes_its_pool_at_once(harness, minor):
    harness.api.minor = minor
    harness.api.check = lambda _: harness.api.pools_of_nodes.update(TAKEN)
    assert harness.publish(*POOLS) == 0.0
    harness.step()
    assert published(harness) == {"n1/nics"}


@on_both_versions
def test_a_node_that_wins_a_name_just_after_the_first_write_is_noticed_soon(harness, minor):
    harness.api.minor = minor
    harness.publish(*POOLS)
    harness.api.pools_of_nodes = TAKEN
    publish_after(harness, NAMES_INTERVAL)
    assert published(harness) == {"n1/nics"}


def test_a_conflict_that_begins_much_later_is_noticed(harness):
    for _ in range(12):
        publish_after(harness, NAMES_INTERVAL_ON_NODE)
    harness.api.pools_of_nodes = TAKEN
    publish_after(harness, NAMES_INTERVAL_ON_NODE)
    assert published(harness) == {"n1/nics"}


@on_both_versions
def test_a_settled_node_does_not_list_the_slices_of_all_nodes(harness, minor):
    harness.api.minor = minor
    for _ in range(2):
        publish_after(harness, NAMES_INTERVAL)
    harness.api.lists_of_all_nodes = 0
    publish_after(harness, NAMES_INTERVAL_ON_NODE)
    harness.start()
    publish_after(harness, NAMES_INTERVAL_ON_NODE)
    assert harness.api.lists_of_all_nodes == 0


def test_a_node_publishes_while_names_cannot_be_read_and_soon_reads_them_again(harness):
    harness.api.pool_names_error = ApiUnavailable("no answer")
    for _ in range(3):
        publish_after(harness, NAMES_INTERVAL)
    assert published(harness) == {"gpus", "n1/nics"}
    harness.api.pool_names_error = None
    harness.api.pools_of_nodes = TAKEN
    publish_after(harness, NAMES_INTERVAL)
    assert published(harness) == {"n1/nics"}


def test_a_publisher_without_a_node_waits_until_names_can_be_read():
    harness = PublisherInMemory(node=None)
    harness.api.pool_names_error = ApiUnavailable("no answer")
    assert harness.publish(pool("gpus", "x", nodes=Nodes.ALL)) is not None
    assert published(harness) == set()
    harness.api.pool_names_error = None
    harness.step()
    assert published(harness) == {"gpus"}


def test_a_name_belongs_to_the_node_that_has_or_owns_its_slice():
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n3", "uid": "u"}
    slices = [
        builders.resource_slice("n1", driver=DRIVER, name="a", pool="own"),
        builders.resource_slice("n2", driver=DRIVER, name="b", pool="gpus"),
        builders.resource_slice(None, driver=DRIVER, name="c", pool="net", ownerReferences=[owner]),
        builders.resource_slice(None, driver=DRIVER, name="d", pool="of-no-node"),
        builders.resource_slice("n2", name="e", pool="of-another-driver"),
    ]
    with serve() as api:
        for item in slices:
            api.ok("POST", "/apis/resource.k8s.io/v1/resourceslices", item)
        client = SliceClient(ApiClient(Credentials(Target({"server": api.url}))), DRIVER, NODE)
        gpus = {"gpus": "slice 'b' of node 'n2'"}
        assert client.node_pool_names(None) == gpus | {"net": "slice 'c' of node 'n3'"}
        assert client.node_pool_names(["gpus", "own"]) == gpus


@pytest.mark.parametrize("columns", [None, [{"name": "Node"}], [{"name": "Pool"}]])
def test_a_table_without_nodes_and_pools_does_not_mean_that_all_names_are_free(columns):
    server = RecordingClient()
    server.answer({"columnDefinitions": columns})
    with pytest.raises(ApiUnavailable, match="lacks the columns Node and Pool"):
        SliceClient(server, DRIVER, NODE).node_pool_names(None)


def test_a_refused_list_does_not_mean_that_all_names_are_free():
    server = RecordingClient()
    server.refuse(400)
    with pytest.raises(ApiInvalid):
        SliceClient(server, DRIVER, NODE).node_pool_names(None)


def test_a_server_that_cannot_select_by_pool_name_is_no_error():
    server = RecordingClient()
    server.refuse(400, "field label not supported: spec.pool.name")
    assert SliceClient(server, DRIVER, NODE).node_pool_names(["gpus"]) is None


def test_a_restarted_publisher_without_a_node_gives_up_a_name_that_a_node_has_taken():
    harness = PublisherInMemory(node=None)
    fabric = pool("fabric", "x", nodes=Nodes.ALL)
    harness.publish(fabric)
    harness.api.pools_of_nodes = {"fabric": "slice 's' of node 'n2'"}
    harness.start()
    harness.publish(fabric)
    assert harness.api.items == {}
