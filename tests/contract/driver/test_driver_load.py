"""What a node asks of the control plane does not grow with the cluster."""

import contextlib
import json
from collections import Counter

import pytest

from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.driver.node_folders import DriverHarness
from dra_testing.driver.publisher_process import PROGRAM
from dra_testing.driver.slice_watcher import make_node
from dra_testing.objects import builders
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs.metric_values import scraped
from dra_testing.programs.program import Program
from testcluster.api import Session
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

GROUP, DRIVER = "/apis/resource.k8s.io/v1", "pools.example.com"
CLAIMS = f"{GROUP}/namespaces/default/resourceclaims"


@pytest.fixture
def others(control_plane):
    """Adds claims and slices of the same driver: of other nodes, and of no node."""

    def add(numbers):
        for number in numbers:
            name = f"other-{number}"
            node = name if number % 2 else None
            item = builders.resource_slice(node, {"name": "d"}, driver=DRIVER, name=name, pool=name)
            api.ok("POST", f"{GROUP}/resourceslices", item)
            api.ok("POST", CLAIMS, builders.claim(name, builders.request("r")))

    with contextlib.closing(Session(control_plane.client)) as api:
        yield add
        api.ok("DELETE", f"{GROUP}/resourceslices", fieldSelector=f"spec.driver={DRIVER}")
        api.ok("DELETE", CLAIMS)


class Node:
    def __init__(self, cluster, folder, proxy):
        folder.mkdir()
        self.proxy, self.harness = proxy, DriverHarness(folder, proxy.kubeconfig, DRIVER)
        make_node(cluster, self.harness.node)
        names = self.harness.node, f"gpus-{self.harness.node}"
        pools = [{"name": name, "devices": [{"name": "gpu-0"}]} for name in names]
        (folder / "pools").write_text(json.dumps({"pools": pools}))

    def run(self):
        """Start the driver, and let it idle for ten scans. Counts requests, and listed objects."""
        folder, first = self.harness.folder, len(self.proxy.calls)
        flags = ["--rescan-interval=0.1", "--http-address=127.0.0.1:0", "--log-level=debug"]
        arguments = self.harness.arguments(*flags, f"--option=pools={folder}/pools")
        (folder / "log").unlink(missing_ok=True)
        with Program(arguments, folder / "log", **PROGRAM) as driver:

            def scan(count):
                def scans():
                    return scraped(driver, "dra_driver_")["publisher_discoveries_total/done"]

                end = scans() + count
                wait_for("scans", lambda: scans() >= end)

            driver.wait_for("serving", timeout=60.0)
            self.harness.kubelet().notify(registered=True)
            wait_for("published", lambda: driver.conditions()["Published"][0], 60)
            scan(2)
            started = len(self.proxy.calls)
            scan(10)
            # The check of the pool's name may be due.
            assert len(self.proxy.calls) - started <= 1
        calls = self.proxy.calls[first:started]
        answers = [json.loads(call.received or "{}") for call in calls]
        listed = [len(answer.get("items") or answer.get("rows") or ()) for answer in answers]
        return Counter((c.method, c.path.partition("/node-")[0]) for c in calls), sum(listed)


@pytest.mark.soak
def test_first_start_and_restart_cost_the_same_in_a_larger_cluster(
    control_plane, short_path, others
):
    counted = []
    with contextlib.closing(FaultProxy(administrator(control_plane), short_path)) as proxy:
        for numbers in (range(100), range(100, 300 if FACTOR == 1 else 1000)):
            others(numbers)
            node = Node(control_plane, short_path / str(len(numbers)), proxy)
            counted.append([node.run(), node.run()])
    assert counted[0] == counted[1]
    assert [objects for _, objects in counted[0]] == [1, 3]


def test_a_server_that_cannot_select_by_pool_is_listed_only_for_a_new_name(
    control_plane, short_path, others
):
    others(range(20))
    with contextlib.closing(FaultProxy(administrator(control_plane), short_path)) as proxy:
        proxy.add(lambda call: "spec.pool.name" in call.query, status=400)
        node = Node(control_plane, short_path / "n", proxy)
        assert node.run()[1] > 20
        assert node.run()[1] == 2
