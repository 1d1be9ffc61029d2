"""A real kubelet and a driver whose ``unprepare`` fails: no device is freed too early or never."""

import itertools
from pathlib import Path

import pytest

from dra_core.control.maintenance import KIND, PATH
from dra_testing.driver.node_folders import VENDOR, VENDOR_PROGRAM
from dra_testing.driver.slice_watcher import driver_kubeconfig, slices_of
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.operator import operator_process
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.node

#: Seconds. The kubelet can wait more than a minute before it repeats a call.
LONG = 150.0
_numbers = itertools.count(1)


@pytest.fixture(scope="module", params=["1.37.2", on_version("1.36.3")])
def cluster(request, pytestconfig):
    with fixtures.running(pytestconfig, version=request.param, node=True) as made:
        yield made


class Card:
    """The only device of a driver, and the pods that use it. It can be too busy to unprepare."""

    def __init__(self, cluster, start_driver, folder):
        self.node = cluster.require_node()
        self.driver = start_driver(
            f"--node-name={self.node.name}",
            f"--kubeconfig={driver_kubeconfig(cluster, self.node.name)}",
            f"--kubelet-root={self.node.kubelet_root}",
            f"--cdi-dir={self.node.cdi_dir}",
            "--profile=vendor",
            f"--option=folder={folder}",
            "--on-stop=withdraw",
            **VENDOR_PROGRAM,
        )
        self.driver.wait_for("registered with the kubelet", timeout=60.0)
        wait_for("slices are published", lambda: slices_of(cluster, VENDOR))
        self.busy = folder / "busy"
        self._calls = folder / "calls"
        self.namespace = Namespace(cluster, f"card-{next(_numbers)}")
        self.namespace.apply(device_class(VENDOR, VENDOR))

    def start_pod(self, name, claim_name, **spec):
        wanted = sleeping_pod(name, {"r": {"resourceClaimName": claim_name}}, {"a": ["r"]})
        wanted["spec"] |= spec
        self.namespace.apply(claim(claim_name, request("r", VENDOR)), wanted)

    def delete_while_busy(self, name):
        self.busy.touch()
        self.namespace.cluster.kubectl(
            "-n", self.namespace.name, "delete", "pod", name, "--wait=false"
        )
        self.wait_for_unprepare()

    def wait_for_unprepare(self):
        wait_for("the kubelet calls unprepare", lambda: "unprepare" in self.calls(), LONG)

    def calls(self):
        return self._calls.read_text().split()[::2]

    def pod_names(self):
        return [item["metadata"]["name"] for item in self.namespace.get("pods")["items"]]

    def recoveries(self):
        completed = self.driver.events("claim operation completed")
        return sum(record["operation"] == "recover" for record in completed)

    def cdi_files(self):
        return list(Path(self.node.cdi_dir).glob(f"k8s.{VENDOR}-*"))


@pytest.fixture
def card(cluster, start_driver, tmp_path):
    made = Card(cluster, start_driver, tmp_path)
    yield made
    made.busy.unlink(missing_ok=True)
    made.namespace.close()
    made.driver.finish()


def test_a_pod_that_joins_during_a_failed_unprepare_starts_only_after_the_wipe(cluster, card):
    card.start_pod("old", "shared")
    card.namespace.running("old", timeout=LONG)
    card.delete_while_busy("old")

    card.start_pod("new", "shared")

    if cluster.version.startswith("1.36"):
        refusal = "/dev/a-device-of-the-claim-is-absent"
        wait_for("the runtime refuses", lambda: refusal in str(card.namespace.get("events")), LONG)
        wait_for("the old pod is gone", lambda: card.pod_names() == ["new"], LONG)
        calls, recoveries = card.calls(), card.recoveries()
        card.busy.unlink()
        wait_for("the driver looks at the claim", lambda: card.recoveries() > recoveries, LONG)
        assert card.calls() == calls
        card.namespace.delete("pod", "new")
        card.start_pod("new", "shared")
    else:
        refusal = "ResourceClaim shared is being unprepared"
        wait_for("it is held back", lambda: refusal in str(card.namespace.get("events")), LONG)
        card.busy.unlink()
    card.namespace.running("new", timeout=LONG)
    assert card.calls()[-2:] == ["unprepare", "prepare"]
    assert len(card.cdi_files()) == 1
    card.namespace.delete("pod", "new")
    assert card.cdi_files() == []


def test_the_device_is_freed_although_the_kubelet_has_lost_its_checkpoint(card):
    card.start_pod("old", "first")
    card.namespace.running("old", timeout=LONG)
    card.delete_while_busy("old")

    card.node.stop_kubelet()
    (Path(card.node.kubelet_root) / "dra_manager_state").unlink()
    card.node.start_kubelet()
    wait_for("the kubelet forgets the pod", lambda: not card.pod_names(), LONG)
    card.busy.unlink()

    wait_for("the driver unprepares the claim", lambda: not card.cdi_files(), LONG)
    card.start_pod("next", "second")
    card.namespace.running("next", timeout=LONG)


def test_a_drain_waits_until_a_pod_without_a_grace_period_is_unprepared(cluster, card, tmp_path):
    def phase():
        return cluster.api("GET", f"{PATH}/fans").get("status", {}).get("phase")

    names = ("namespace", "rbac", "admission", "devicemaintenance")
    cluster.apply(*(MANIFESTS / f"components/operator/{name}.yaml" for name in names))
    card.start_pod("abrupt", "own", terminationGracePeriodSeconds=0)
    card.namespace.running("abrupt", timeout=LONG)
    card.busy.touch()
    flags = "--mode=observe", "--no-leader-election"
    with operator_process.Operator(cluster, tmp_path / "operator.log", *flags) as operator:
        operator.wait_for("caches synced", timeout=LONG)
        spec = {"devices": [{"driver": VENDOR}]}
        cluster.api("POST", PATH, {**KIND, "metadata": {"name": "fans"}, "spec": spec})
        try:
            card.wait_for_unprepare()
            wait_for("the kubelet tries again", lambda: card.calls().count("unprepare") > 1, LONG)
            assert phase() == "Draining"
            assert card.pod_names() == ["abrupt"]

            card.busy.unlink()

            wait_for("the drain is done", lambda: phase() == "Done", LONG)
            assert card.cdi_files() == []
        finally:
            cluster.api("DELETE", f"{PATH}/fans")
            cluster.kubectl("delete", "devicetaintrules", "--all")
