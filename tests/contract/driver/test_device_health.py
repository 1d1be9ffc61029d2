"""A driver's health checks, from its process to the status of a pod and the taints of a slice."""

import json
import os
import signal

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.e2e import advice
from dra_testing.objects import builders, pods
from dra_testing.programs.command_line import dra
from testcluster.api import Api
from testcluster.polling import wait_for

NODE = "node-1"
RESOURCES = "/apis/resource.k8s.io/v1"
PODS = "/api/v1/namespaces/default/pods"
TAINT = {"key": "gpu.example.com/unhealthy", "value": "simulated", "effect": "NoSchedule"}

VENDOR = """
import pathlib, time
from dra_driver import api
from dra_driver.profiles.gpu import GpuProfile

class Moody(GpuProfile):
    def pools(self):
        mood = pathlib.Path(__file__).with_name("mood")
        while mood.read_text() == "endless scan":
            time.sleep(0.05)
        if mood.read_text() == "no scan":
            raise RuntimeError
        return super().pools()

    def health(self):
        mood = pathlib.Path(__file__).with_name("mood")
        while mood.read_text() == "hang":
            time.sleep(0.05)
        if mood.read_text() == "raise":
            raise RuntimeError("token-5f2c")
        if mood.read_text() == "silent":
            return {}
        if mood.read_text() == "broken":
            return {name: api.Health("Unhealthy", value="simulated") for name in ("gpu-0", "gpu-1")}
        if mood.read_text() == "text":
            return {"gpu-0": "fine"}
        if mood.read_text().startswith("fault "):
            value, message = mood.read_text()[6:], "hot \\udcff\\x1b" + "é" * 5000 + "\\0"
            return {"gpu-0": api.Health("Unhealthy", message, "NoSchedule", value)}
        return super().health()

raise SystemExit(api.main(profiles={"gpu": Moody}))
"""


class Node:
    def __init__(self, sandbox):
        self.sandbox, self.api = sandbox, Api(sandbox.url)
        self.faults = sandbox.node(NODE).plugins / "gpu.example.com" / "gpu-faults"
        self.faults.mkdir(parents=True)
        self.mood = sandbox.folder / "mood"
        self.mood.write_text("")
        (sandbox.folder / "moody.py").write_text(VENDOR)

    def start(self, recovery):
        folders = self.sandbox.node(NODE)
        self.driver = self.sandbox.run(
            "driver",
            "moody",
            f"--node-name={NODE}",
            f"--kubelet-root={folders.kubelet_root}",
            f"--cdi-dir={folders.cdi}",
            "--option=count=2",
            "--health-interval=0.1",
            f"--health-recovery={recovery}",
        )

    def taints(self):
        slices = self.api.ok("GET", f"{RESOURCES}/resourceslices")["items"]
        return {
            device["name"]: [{k: t[k] for k in TAINT} for t in device.get("taints", [])]
            for item in slices
            for device in item["spec"]["devices"]
        }

    def wait_for_health(self, state, message=""):
        def probe():
            (container,) = self.api.ok("GET", f"{PODS}/user")["status"].get(
                "containerStatuses", [{}]
            )
            found = container.get("allocatedResourcesStatus", [{"resources": [{}]}])[0]
            resource = found["resources"][0]
            assert resource.get("health") == state, resource
            assert message in resource.get("message", ""), resource
            return found

        return wait_for(f"the pod's device is {state}", probe, 30)


@pytest.fixture
def node(monkeypatch):
    with Sandbox.start(f"health-{os.getpid()}", nodes=[NODE]) as sandbox:
        monkeypatch.setenv("PYTHONPATH", str(sandbox.folder))
        node = Node(sandbox)
        gpus = builders.device_class("gpu.example.com", "gpu.example.com")
        node.api.call("POST", f"{RESOURCES}/deviceclasses", gpus)
        claim = builders.claim("one", builders.request("gpu"))
        node.api.ok("POST", f"{RESOURCES}/namespaces/default/resourceclaims", claim)
        user = pods.sleeping_pod("user", {"gpu": {"resourceClaimName": "one"}}, {"main": ["gpu"]})
        node.api.ok("POST", PODS, user)
        yield node


def test_a_fault_shows_in_the_pod_and_its_taint_outlasts_a_restart(node):
    node.start(recovery=3600)
    assert node.wait_for_health("Healthy")["name"] == "claim:gpu"

    (node.faults / "gpu-0").write_text("fell off the bus\n")
    node.wait_for_health("Unhealthy", "fell off the bus")
    wait_for("the taint", lambda: node.taints() == {"gpu-0": [TAINT], "gpu-1": []})
    wait_for(
        "the Event", lambda: "DeviceUnhealthy" in json.dumps(node.api.ok("GET", "/api/v1/events"))
    )

    (node.faults / "gpu-0").unlink()
    node.wait_for_health("Healthy")
    node.driver.send_signal(signal.SIGTERM)
    assert node.driver.wait(20) == 0, "the open stream must not delay the stop by its grace period"
    node.wait_for_health("Unknown")
    node.api.ok("DELETE", f"{RESOURCES}/resourceslices")
    node.start(recovery=3600)
    assert wait_for("slices", node.taints) == {"gpu-0": [TAINT], "gpu-1": []}

    node.driver.kill()
    node.driver.wait()
    node.start(recovery=0.3)
    wait_for("the taint is lifted", lambda: node.taints() == {"gpu-0": [], "gpu-1": []})


@pytest.mark.slow
def test_cards_that_drop_out_stay_tainted_until_the_command_of_the_manual_clears_one(node):
    node.start(recovery=0.1)
    node.wait_for_health("Healthy")
    node.mood.write_text("broken")
    wait_for("the taints", lambda: node.taints() == {"gpu-0": [TAINT], "gpu-1": [TAINT]})
    node.driver.kill()
    node.driver.wait()
    node.mood.write_text("silent")
    node.start(recovery=0.1)
    node.wait_for_health("Unknown", "does not report")
    command = advice.scripts("operate/troubleshooting.md", "A sound device stays tainted")[
        0
    ].partition(" -- dra ")[2]
    command = command.replace("/var/lib/kubelet/plugins/DRIVER", str(node.faults.parent))
    arguments = command.replace("POOL/DEVICE", f"{NODE}/gpu-1").split()

    done = dra(*arguments, f"--cdi-dir={node.sandbox.node(NODE).cdi}")

    assert done.status == 0, done.err
    wait_for("one taint is left", lambda: node.taints() == {"gpu-0": [TAINT], "gpu-1": []})


@pytest.mark.slow
def test_a_check_that_hangs_or_fails_makes_devices_unknown_and_lifts_no_taint(node):
    (node.faults / "gpu-1").touch()
    node.start(recovery=0)
    node.wait_for_health("Healthy")

    for mood, message in [
        ("raise", "health check failed: RuntimeError, see the driver's log"),
        ("text", "must return Health objects, not 'fine'"),
        ("hang", "takes over 2 s"),
    ]:
        node.mood.write_text(mood)
        assert "token" not in json.dumps(node.wait_for_health("Unknown", message))
        assert node.taints() == {"gpu-0": [], "gpu-1": [TAINT]}

    node.mood.write_text("")
    node.wait_for_health("Healthy")
    assert node.sandbox.log("driver").count("health check failed") == 1


@pytest.mark.slow
def test_any_text_is_passed_on_and_the_taint_follows_the_fault(node):
    def has_taint(value):
        wait_for(value, lambda: node.taints().get("gpu-0") == [TAINT | {"value": value}], 20)

    node.start(recovery=3600)
    node.wait_for_health("Healthy")
    node.mood.write_text("fault thermal")
    has_taint("thermal")
    node.wait_for_health("Unhealthy", "hot \\udcff éé")
    node.mood.write_text("fault XID 79: fell off the bus")
    has_taint("XID-79-fell-off-the-bus")

    def reasons():
        return sorted(e["reason"] for e in node.api.ok("GET", "/api/v1/events")["items"])

    wait_for(
        "Events", lambda: reasons().count("DeviceUnhealthy") > 1 and "InvalidHealth" in reasons()
    )


@pytest.mark.slow
@pytest.mark.parametrize("mood", ["no scan", "endless scan"])
def test_taints_follow_the_health_while_discovery_fails_or_hangs(node, mood):
    node.start(recovery=0.1)
    wait_for("the devices", node.taints)
    node.mood.write_text(mood)
    (node.faults / "gpu-0").touch()
    wait_for("the taint", lambda: node.taints() == {"gpu-0": [TAINT], "gpu-1": []})
    (node.faults / "gpu-0").unlink()
    wait_for("it is lifted", lambda: node.taints() == {"gpu-0": [], "gpu-1": []})
    assert ("discovery failed" in node.sandbox.log("driver")) == (mood == "no scan")


@pytest.mark.slow
def test_a_claim_with_a_grace_period_does_not_get_the_broken_device(dra_sandbox):
    faults = dra_sandbox.node(NODE).plugins / "gpu.example.com" / "gpu-faults"
    faults.mkdir(parents=True)
    (faults / "gpu-0").touch()
    dra_sandbox.run_driver(NODE, "gpu", {"count": "2", "fault-effect": "NoExecute"})
    dra_sandbox.wait("the taint", lambda: "NoExecute" in str(dra_sandbox.objects("ResourceSlice")))
    grace = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}

    dra_sandbox.apply(
        builders.device_class("gpu.example.com", "gpu.example.com"),
        builders.claim("one", builders.request("gpu", tolerations=[grace])),
        pods.sleeping_pod("user", {"gpu": {"resourceClaimName": "one"}}, {"main": ["gpu"]}),
    )

    dra_sandbox.wait_for_pod("user")
    allocation = dra_sandbox.get("ResourceClaim", "one")["status"]["allocation"]
    assert [result["device"] for result in allocation["devices"]["results"]] == ["gpu-1"]
