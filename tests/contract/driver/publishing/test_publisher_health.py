"""``cluster_health`` in real processes: two replicas of a publisher, and the driver of a node."""

import os
import signal
import sys

import pytest

from dra_testing.objects import builders, pods
from dra_testing.sample_drivers import network_disks
from testcluster.repository import REPOSITORY

pytestmark = pytest.mark.slow

QUICK = "--health-interval=0.2", "--health-recovery=1"


@pytest.fixture(autouse=True)
def _python_path(monkeypatch):
    folders = [str(REPOSITORY / "tests" / name) for name in ("support", "cluster")]
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(folders))


def start_publisher(sandbox, name, profile, *flags, variables=()):
    command = ["env", *variables, sys.executable, "-m", "dra_driver", "--no-node", *flags]
    command += [f"--profile={network_disks.__name__}:{profile}", "--lease-namespace=default"]
    command += [f"--identity={name}", f"--pod-uid=00000000-0000-4000-8000-00000000000{name[-1]}"]
    process = sandbox.run_program(name, command)
    sandbox.wait("it has started", lambda: "cluster publisher started" in sandbox.log(name))
    sandbox.wait("the disks are published", lambda: sandbox.objects("ResourceSlice"))
    return process


def taints(sandbox):
    (item,) = sandbox.objects("ResourceSlice")
    return {d["name"]: d["taints"] for d in item["spec"]["devices"] if d.get("taints")}


def events(sandbox, reason):
    return [event for event in sandbox.objects("Event") if event["reason"] == reason]


def test_a_fault_evicts_the_pod_and_only_the_publisher_claims_the_taint(dra_sandbox, tmp_path):
    start_publisher(dra_sandbox, "publisher-1", "Disks", f"--option=array={tmp_path}", *QUICK)
    dra_sandbox.run_driver("node-1", network_disks.Disks, {"array": tmp_path}, arguments=QUICK)
    dra_sandbox.apply(
        builders.device_class("disk", "disks.example.com"),
        builders.claim("user", builders.request("r", "disk")),
        pods.sleeping_pod("user", {"c": {"resourceClaimName": "user"}}, {"a": ["c"]}),
    )
    assert dra_sandbox.container("user").env == {"DISK": "disk-0"}

    (tmp_path / "disk-1.fault").touch()
    (tmp_path / "disk-0.fault").touch()
    dra_sandbox.wait("both are tainted", lambda: len(taints(dra_sandbox)) == 2)
    node_log = "Disks-driver-node-1"
    dra_sandbox.wait("the node sees it", lambda: "device unhealthy" in dra_sandbox.log(node_log))
    dra_sandbox.run("operator", "dra_operator", "--mode=evict")
    dra_sandbox.wait("the pod is evicted", lambda: not dra_sandbox.objects("Pod"))

    assert dra_sandbox.log("publisher-1").count("device tainted") == 2
    assert "device tainted" not in dra_sandbox.log(node_log)
    assert "nothing is tainted" not in str(events(dra_sandbox, "DeviceUnhealthy"))


def test_a_taint_outlasts_a_change_of_leader_and_ends_with_the_recovery(dra_sandbox, tmp_path):
    (tmp_path / "disk-0.fault").touch()
    first = start_publisher(dra_sandbox, "publisher-1", "Disks", f"--option=array={tmp_path}")
    settings = tmp_path / "settings.yaml"
    settings.write_text(f"options: {{array: {tmp_path}/unreachable}}")
    variables = "DRA_DRIVER_HEALTH_INTERVAL=0.2", "DRA_DRIVER_HEALTH_RECOVERY=1"
    flag = f"--config={settings}"
    second = start_publisher(dra_sandbox, "publisher-2", "Disks", flag, variables=variables)
    (event,) = dra_sandbox.wait("the Event", lambda: events(dra_sandbox, "DeviceUnhealthy"))
    assert "publisher-1" in str(event)
    assert "health check failed" not in dra_sandbox.log("publisher-2")
    before = dra_sandbox.objects("ResourceSlice")

    first.terminate()
    dra_sandbox.wait("it leads", lambda: "slices synchronized" in dra_sandbox.log("publisher-2"))
    assert "health check failed" in dra_sandbox.log("publisher-2")
    assert list(taints(dra_sandbox)) == ["disk-0"]
    assert dra_sandbox.objects("ResourceSlice") == before

    (tmp_path / "disk-0.fault").unlink()
    settings.write_text(f"options: {{array: {tmp_path}}}")
    second.send_signal(signal.SIGHUP)
    dra_sandbox.wait("the disk recovers", lambda: not taints(dra_sandbox), timeout=45)


def test_health_is_never_called_and_its_vendor_is_told(dra_sandbox, tmp_path):
    (tmp_path / "disk-0.fault").touch()
    for name in ("publisher-1", "publisher-2"):
        start_publisher(dra_sandbox, name, "OnlyHealth", f"--option=array={tmp_path}")
        assert "cluster_health = health" in dra_sandbox.log(name)
    (event,) = dra_sandbox.wait("the Event", lambda: events(dra_sandbox, "HealthNotCalled"))
    assert "cluster_health = health" in str(event)
    assert "publisher-1" in str(event)
    assert not (tmp_path / "checked-by-None").exists()
    assert taints(dra_sandbox) == {}
