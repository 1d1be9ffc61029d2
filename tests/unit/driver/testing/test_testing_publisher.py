"""``Node(name=None)`` runs a publisher, and a Node with a name claims the publisher's devices."""

import pytest

from dra_driver import api, testing
from dra_testing.sample_drivers.network_disks import Disks, OnlyHealth


class Ports:
    DRIVER_NAME, SUMMARY, OPTIONS = "ports.example.com", "ports", ()
    nodes = api.Nodes.ALL

    def __init__(self, context):
        self.context = context

    def pools(self):
        return [api.Pool("fabric", [api.Device("port-0")], nodes=self.nodes)]


def test_a_class_with_only_pools_runs_without_a_node(tmp_path):
    publisher = testing.Node(Ports, tmp_path, name=None)
    publisher.restart()
    assert list(publisher.devices()) == ["port-0"]
    assert publisher.context.node is None
    assert publisher.context.folder is None
    assert list(tmp_path.iterdir()) == []


def test_a_pool_of_a_node_is_refused(tmp_path):
    publisher = testing.Node(Ports, tmp_path, name=None)
    publisher.driver.nodes = api.Nodes.THIS
    with pytest.raises(api.InvalidValue, match="fabric"):
        publisher.pools()


def test_health_calls_cluster_health(tmp_path):
    class Split(Disks):
        def health(self):
            return {}

    (tmp_path / "disk-1.fault").touch()
    health = testing.Node(Split, tmp_path, {"array": tmp_path}, name=None).health()
    assert {name: item.state for name, item in health.items()} == {
        "disk-0": "Healthy",
        "disk-1": "Unhealthy",
    }


@pytest.mark.parametrize(
    ("profile", "advice"),
    [(OnlyHealth, "write cluster_health = health"), (Ports, r"no method cluster_health\(\)")],
)
def test_without_cluster_health_the_error_says_what_to_add(tmp_path, profile, advice):
    with pytest.raises(api.InvalidValue, match=advice):
        testing.Node(profile, tmp_path, name=None).health()


class WithArgument(Ports):
    def cluster_health(self, pool): ...


class Asynchronous(Ports):
    async def cluster_health(self): ...


class Generator(Ports):
    def cluster_health(self):
        yield


@pytest.mark.parametrize("profile", [WithArgument, Asynchronous, Generator])
def test_a_cluster_health_that_cannot_be_called_is_refused_at_the_start(tmp_path, profile):
    with pytest.raises(api.InvalidValue, match="cluster_health"):
        testing.Node(profile, tmp_path, name=None)


NEED_A_NODE = {
    "claim": lambda publisher, _: publisher.claim("disk-0"),
    "prepare": lambda publisher, claim: publisher.prepare(claim),
    "unprepare": lambda publisher, claim: publisher.unprepare(claim),
    "reboot": lambda publisher, _: publisher.reboot(),
    "check_crashes": lambda publisher, _: testing.check_crashes(
        publisher, "disk-0", changes=[], hardware=list, reset_hardware=list
    ),
}


@pytest.mark.parametrize("method", NEED_A_NODE)
def test_a_publisher_has_no_claims(tmp_path, method):
    claim = testing.Node(Disks, tmp_path).claim("disk-0", pool="array")
    with pytest.raises(api.InvalidValue, match=rf"^{method}\(\) needs a node.*pool=POOL"):
        NEED_A_NODE[method](testing.Node(Disks, tmp_path, name=None), claim)


connected = set()


def connect(disk):
    connected.add(disk)


def disconnect(disk):
    connected.discard(disk)


class Connects(Disks):
    def prepare(self, claim, results):
        for result in results:
            connect(f"{result.pool}/{result.device}")
        return super().prepare(claim, results)

    def unprepare(self, _claim, results=()):
        for result in results:
            disconnect(f"{result.pool}/{result.device}")


class StaysConnected(Connects):
    def unprepare(self, _claim, results=()):
        pass


def check_crashes(profile, folder, **arguments):
    connected.clear()
    return testing.check_crashes(
        testing.Node(profile, folder),
        "disk-0",
        beside=["disk-1"],
        changes=[f"{__name__}.connect", f"{__name__}.disconnect"],
        hardware=lambda: sorted(connected),
        reset_hardware=connected.clear,
        **arguments,
    )


def test_check_crashes_claims_the_devices_of_a_publisher(tmp_path):
    assert "a kill in prepare, after connect" in check_crashes(Connects, tmp_path, pool="array")
    with pytest.raises(AssertionError, match="array/disk-0"):
        check_crashes(StaysConnected, tmp_path, pool="array")


def test_without_the_pool_the_error_asks_for_it(tmp_path):
    with pytest.raises(api.InvalidValue, match="pass pool=POOL"):
        check_crashes(Connects, tmp_path)
