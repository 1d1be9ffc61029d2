"""The control plane gets and loses a feature gate under running pods, as in an upgrade."""

import json

import pytest

from dra_testing.driver.slice_watcher import driver_kubeconfig, slices_of
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

DRIVER = "host.dragoman.internal"
SETS = dict.fromkeys(("fuse", "tun", "kvm", "render")) | {
    "zero": {"nodes": ["/dev/zero"], "shares": 3, "unplugged": {"evictAfter": "0s"}}
}


def test_pods_of_a_shared_device_survive_and_count(make_control_plane, start_driver, tmp_path):
    cluster = make_control_plane(node=True, gates="none,DRAConsumableCapacity=false")
    node, namespace = cluster.require_node(), Namespace(cluster, "gates")
    (tmp_path / "sets.yaml").write_text(json.dumps({"sets": SETS}))
    cluster.api("POST", "/apis/resource.k8s.io/v1/deviceclasses", device_class("zero", DRIVER))
    arguments = (
        "--profile=host",
        f"--node-name={node.name}",
        f"--kubeconfig={driver_kubeconfig(cluster, node.name)}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
        f"--option=sets={tmp_path / 'sets.yaml'}",
    )

    def published():
        """Each device with its shares, or with its taints if it has any."""
        return {
            d["name"]: [t["key"].partition("/")[2] for t in d.get("taints", ())]
            or int(d.get("capacity", {}).get("shares", {}).get("value", 1))
            for item in slices_of(cluster, DRIVER)
            for d in item["spec"].get("devices", ())
        }

    def expect(devices):
        def check():
            assert published() == devices
            return True

        wait_for("the devices are published", check, 60.0)

    def create(name):
        user = sleeping_pod(name, {"c": {"resourceClaimName": name}}, {"a": ["c"]})
        namespace.apply(claim(name, request("r", "zero")), user)

    def waits(name):
        conditions = namespace.get("pod", name)["status"].get("conditions", [])
        return any(c.get("reason") == "Unschedulable" for c in conditions)

    def containers(*names):
        return [
            p["status"]["containerStatuses"][0]["containerID"] for p in namespace.running(*names)
        ]

    driver = start_driver(*arguments)
    expect({f"zero-share-{n}": 1 for n in (1, 2, 3)})
    create("old")
    started = containers("old")

    cluster.restart_control_plane("none")
    expect({"zero": 2, "zero-share-1": 1})
    create("new")
    started += containers("new")
    assert namespace.allocated("new") == ["zero"]
    driver.stop()
    start_driver(*arguments).wait_for("registered with the kubelet", timeout=30.0)

    cluster.restart_control_plane("none,DRAConsumableCapacity=false")
    expect({"zero-share-1": 1, "zero-share-2": 1, "zero": ["replaced"]})
    create("third")
    namespace.running("third", timeout=60.0)
    create("fourth")
    wait_for("the fourth pod waits", lambda: waits("fourth"), 60.0)
    assert containers("old", "new") == started

    namespace.delete("pod", "new")
    namespace.running("fourth", timeout=90.0)
    assert namespace.allocated("fourth") == ["zero-share-3"]
    namespace.close()
