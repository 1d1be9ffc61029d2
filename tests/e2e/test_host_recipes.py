"""The recipes of docs/use/host-recipes.md that involve more than a set, on a real node."""

import os
import re
import stat
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from dra_testing.e2e.namespace import Namespace
from dra_testing.host.device_plugin import DevicePlugin
from dra_testing.host.host_tree import HostTree
from dra_testing.host.loop_device import LOOP, plug
from dra_testing.objects.pods import sleeping_pod
from testcluster import helm
from testcluster.driver_image import ensure_driver_image
from testcluster.fixtures import running
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(1500)]

PAGE = (REPOSITORY / "docs/use/host-recipes.md").read_text()
I915 = "gpu.intel.com/i915"


@pytest.fixture
def cluster(pytestconfig):
    with running(pytestconfig, node=True, gates="none", device_plugins=True) as made:
        made.require_node().import_image(ensure_driver_image())
        yield made


@pytest.fixture
def stack(cluster):
    with ExitStack() as made:
        yield made


def recipe(title):
    return yaml.safe_load(re.search(rf"## {title}\n.*?```yaml\n(.*?)```", PAGE, re.DOTALL)[1])


def requesting(name, *resources):
    made = sleeping_pod(name, {}, {"a": []})
    del made["spec"]["resourceClaims"]
    made["spec"]["containers"][0]["resources"] = {"limits": dict.fromkeys(resources, 1)}
    return made


def published(cluster, driver):
    selector = f"--field-selector=spec.driver={driver}"
    slices = cluster.kubectl_json("get", "resourceslices", selector)["items"]
    return [device["name"] for item in slices for device in item["spec"].get("devices", [])]


def wait_unschedulable(pods, name):
    wait_for(f"{name} waits", lambda: "Unschedulable" in str(pods.get("pod", name)["status"]), 60.0)


def make_gpus(folder, dri):
    """A virtio GPU and one of Intel. Returns the values that show their sysfs to the driver."""
    tree = HostTree(folder)
    tree.gpu(0, "1af4", "virtio-pci", dri.name)
    tree.gpu(1, "8086", "i915", dri.name)
    for file in (tree.dev / dri.name).iterdir():
        _, major, minor = file.read_text().split()
        os.mknod(dri / file.name, stat.S_IFCHR | 0o600, os.makedev(int(major), int(minor)))
    return {
        "options": {"sysfs": str(tree.sys)},
        "extraVolumes": [{"name": "sysfs", "hostPath": {"path": str(tree.sys)}}],
        "extraVolumeMounts": [{"name": "sysfs", "mountPath": str(tree.sys)}],
    }


def test_pods_keep_their_resource_when_intels_plugin_is_replaced(cluster, stack):
    node = cluster.require_node()
    pods = Namespace(cluster, "intel")
    # The runtime needs device files on the host. /dev/dri belongs to this machine.
    dri = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dri-", dir="/dev")))
    driver = make_gpus(cluster.run / "hardware", dri)

    def allocatable():
        return cluster.kubectl_json("get", "node", node.name)["status"]["allocatable"].get(I915)

    def is_served_by_plugin(name):
        pods.running(name, timeout=180.0)
        return "FROM_PLUGIN" in pods.sh(name, "a", "env")

    plugin = DevicePlugin(node.device_plugins, I915, str(dri / "renderD129"), 5)
    stack.callback(plugin.stop)
    wait_for("the plugin is listed", lambda: allocatable() == "5", 60.0)
    pods.apply(requesting("old", I915))
    assert is_served_by_plugin("old")

    values = recipe("Replace Intel's GPU plugin")
    helm.install(cluster, "--wait", driver=driver, operator={"enabled": False}, **values)
    wait_for("the GPU", lambda: "i915" in str(published(cluster, "host.dragoman.internal")), 60.0)
    pods.apply(requesting("meanwhile", I915))
    assert is_served_by_plugin("meanwhile")

    plugin.stop()
    wait_for("the plugin is gone", lambda: allocatable() == "0", 60.0)
    # One at a time: before 1.38, the scheduler counts the share of a pod twice while binding it.
    for number in range(5):
        name = f"new-{number}"
        pods.apply(requesting(name, I915))
        assert not is_served_by_plugin(name)
        assert pods.sh(name, "a", f"ls {dri}").split() == ["card1", "renderD129"]
    assert pods.sh("old", "a", f"ls {dri}").split() == ["renderD129"]
    pods.delete("pod", "old", "meanwhile")

    pods.apply(requesting("sixth", I915))
    wait_unschedulable(pods, "sixth")
    pods.delete("pod", "new-0")
    assert not is_served_by_plugin("sixth")


def test_a_second_release_offers_its_set_only_on_labelled_nodes(cluster, stack):
    plug(present=True)
    stack.callback(plug, present=False)
    path = f"/dev/loop{LOOP}"
    values = recipe("Offer a set on some nodes only")
    values["sets"]["serial"]["nodes"] = [path]
    helm.install(cluster, "--wait")
    helm.install(cluster, "--wait", release="lab", built_in_sets=False, **values)
    cluster.kubectl("get", "deviceclass", re.search(r"the class `(host-serial.*?)`", PAGE)[1])

    pods = Namespace(cluster, "lab")
    pods.apply(requesting("both", "devic.es/serial", "devic.es/fuse"))
    pods.apply(requesting("fuse", "devic.es/fuse"))
    pods.running("fuse", timeout=180.0)
    wait_unschedulable(pods, "both")
    assert not published(cluster, "lab.example.com")

    label = re.search(r"kubectl label node NODE (.*)", PAGE)[1]
    cluster.kubectl("label", "node", cluster.require_node().name, label)
    pods.running("both", timeout=180.0)
    assert pods.sh("both", "a", f"ls /dev/fuse {path}").split() == ["/dev/fuse", path]
    assert published(cluster, "lab.example.com") == ["serial"]

    pods.delete("pod", "both")
    helm.run(cluster, "uninstall", "lab", "--wait")
    pods.apply(requesting("later", "devic.es/fuse"))
    pods.running("later", timeout=180.0)
