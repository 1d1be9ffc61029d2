"""From a device plugin to profile host and back on a real node, as in docs/use/device-plugins.md.

The kubelet lists a removed plugin for 5 minutes, which cannot be configured.
"""

import subprocess
import sys
from contextlib import ExitStack

import pytest

from dra_testing.e2e.namespace import Namespace
from dra_testing.host.device_plugin import DevicePlugin
from dra_testing.host.loop_device import LOOP, plug
from dra_testing.objects.pods import sleeping_pod
from testcluster import helm
from testcluster.driver_image import ensure_driver_image
from testcluster.fixtures import running
from testcluster.polling import wait_for

pytestmark = [pytest.mark.node, pytest.mark.timeout(1500)]

PATHS = {"stick": f"/dev/loop{LOOP}", "tun": "/dev/net/tun", "fuse": "/dev/fuse"}


class Move:
    def __init__(self, cluster, stack):
        self.cluster, self.node, self.stack = cluster, cluster.require_node(), stack
        self.pods = Namespace(cluster, "move")

    def start_plugin(self):
        folder = self.node.device_plugins
        plugins = [
            DevicePlugin(folder, f"devic.es/{name}", path, 1 if name == "stick" else 10)
            for name, path in PATHS.items()
        ]
        for plugin in plugins:
            self.stack.callback(plugin.stop)
        wait_for("the plugin is listed", lambda: "0" not in self.listed("allocatable"), 60.0)
        return plugins

    def listed(self, field):
        status = self.cluster.kubectl_json("get", "node", self.node.name)["status"]
        return {status[field].get(f"devic.es/{name}", "0") for name in PATHS}

    def published(self):
        slices = self.cluster.kubectl_json("get", "resourceslices")["items"]
        return {device["name"] for item in slices for device in item["spec"].get("devices", [])}

    def create(self, *names):
        """Pods that are named after their resource, and know nothing of DRA."""
        for name in names:
            made = sleeping_pod(name, {}, {"a": []})
            del made["spec"]["resourceClaims"]
            (container,) = made["spec"]["containers"]
            container["resources"] = {"limits": {f"devic.es/{name.partition('-')[0]}": 1}}
            self.pods.apply(made)

    def served_by(self, name):
        self.pods.running(name, timeout=180.0)
        path = PATHS[name.partition("-")[0]]
        assert self.pods.sh(name, "a", f"ls {path}").strip() == path
        return "plugin" if "FROM_PLUGIN" in self.pods.sh(name, "a", "env") else "driver"

    def events(self):
        return self.cluster.kubectl("get", "events", "-A", "--field-selector=reason=DriverProblem")

    def dra(self, *arguments):
        command = [sys.executable, "-m", "dra_cli", *arguments]
        command += ["--kubeconfig", str(self.cluster.kubeconfig)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return " ".join((done.stdout + done.stderr).split())


@pytest.fixture
def move(pytestconfig):
    with ExitStack() as stack:
        plug(present=True)
        stack.callback(plug, present=False)
        options = {"node": True, "gates": "none", "device_plugins": True}
        cluster = stack.enter_context(running(pytestconfig, **options))
        cluster.require_node().import_image(ensure_driver_image())
        yield Move(cluster, stack)


def test_pods_move_from_a_plugin_to_the_driver_and_back(move):
    plugins = move.start_plugin()
    old = ("stick-old", "tun-old", "fuse-old")
    move.create(*old)
    assert {move.served_by(name) for name in old} == {"plugin"}

    # 1. Install the driver beside the plugin.
    helm.install(move.cluster, "--wait", sets={"stick": {"nodes": [PATHS["stick"]]}})
    wait_for("the driver publishes", lambda: "tun" in move.published(), 60.0)
    assert "stick" not in move.published()

    # 2. Remove the plugin. 3. Replace the pods of shared devices; that of fuse is overlooked.
    for plugin in plugins:
        plugin.stop()
    wait_for("nothing is allocatable", lambda: move.listed("allocatable") == {"0"}, 60.0)
    move.create("tun-new", "stick-new")
    assert move.served_by("tun-new") == "driver"
    move.pods.delete("pod", "tun-old")

    # 4. Once the kubelet has dropped the plugin, replace the pods of exclusive devices.
    wait_for("the plugin is dropped", lambda: move.listed("capacity") == {"0"}, 400.0)
    held = "pod move/stick-old still has devic.es/stick"
    wait_for("an Event names the pod", lambda: held in move.events(), 90.0)
    assert "stick" not in move.published()
    assert not move.pods.get("pod", "stick-new")["spec"].get("nodeName")
    assert move.served_by("stick-old") == "plugin"

    move.create("fuse-new")
    remedy = "delete the pods that got it from the plugin: move/fuse-old"

    def explained():
        assert remedy in move.dra("explain", "pod", "fuse-new", "-n", "move")
        return True

    wait_for("explain names the remedy", explained, 90.0)
    assert remedy in move.dra("doctor")

    move.pods.delete("pod", "stick-old", "fuse-old")
    move.create("tun-later")
    assert {move.served_by(name) for name in ("stick-new", "fuse-new", "tun-later")} == {"driver"}

    # The kubelet's checkpoint still has the old pods.
    move.node.restart_kubelet()
    move.create("fuse-later")
    assert move.served_by("fuse-later") == "driver"

    # Back: stop the pods of exclusive devices, start the plugin, start the pods.
    move.pods.delete("pod", "stick-new")
    move.start_plugin()
    move.create("stick-back", "tun-back")
    assert {move.served_by(name) for name in ("stick-back", "tun-back")} == {"plugin"}
    wait_for("the stick is withheld", lambda: "stick" not in move.published(), 120.0)
    assert move.served_by("tun-new") == "driver"
    (status,) = move.pods.get("pod", "tun-new")["status"]["containerStatuses"]
    assert status["restartCount"] == 0
