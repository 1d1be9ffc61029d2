"""``dra devices`` lists as free what the scheduler still allocates."""

from __future__ import annotations

import contextlib
import json
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.objects.builders import from_template
from dra_testing.operator import operator_process
from dra_testing.programs import command_line
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]

ANYWHERE: dict[str, Any] = {"tolerations": [{"operator": "Exists"}]}


def device(name: str, gpu_memory: str = "", **fields: Any) -> dict[str, Any]:
    """A device; with ``gpu_memory`` it is a part of a GPU."""
    counters = {"counterSet": "gpu", "counters": {"memory": {"value": gpu_memory}}}
    consumed = {"consumesCounters": [counters]} if gpu_memory else {}
    return {"name": name, "attributes": {"id": {"string": name}}, **consumed, **fields}


def publish(harness: Harness, node: str) -> None:
    pool = {"name": node, "generation": 1, "resourceSliceCount": 2}
    counters = {"name": "gpu", "counters": {"memory": {"value": "80Gi"}}}
    spec = {"driver": harness.driver, "pool": pool, "nodeName": node, "sharedCounters": [counters]}
    body = {"metadata": {"name": f"{node}-counters"}, "spec": spec}
    harness.api("POST", f"{RESOURCES}/resourceslices", body)
    harness.slice(
        node,
        device("plain"),
        device("spare"),
        device("broken", taints=[{"key": "failed", "effect": "NoSchedule"}]),
        device("nic", allowMultipleAllocations=True, capacity={"ports": {"value": "8"}}),
        device("whole", "80Gi"),
        device("half-1", "40Gi"),
        device("half-2", "40Gi"),
        pool=pool,
    )


def run(cluster: Cluster, *arguments: str) -> str:
    done = command_line.dra("devices", f"--kubeconfig={cluster.kubeconfig}", *arguments)
    assert done.status == 0, done.err
    return done.out


def test_free_devices_are_those_that_the_scheduler_allocates(control_plane: Cluster) -> None:
    harness = Harness(control_plane.api)
    publish(harness, harness.node())

    driver = f"--driver={harness.driver}"

    def in_state(state: str) -> set[str]:
        found = json.loads(run(control_plane, driver, "-o", "json"))["devices"]
        return {item["device"] for item in found if item["state"] == state}

    def create(pod: str, expression: str = "true", **exactly: Any) -> None:
        request = harness.request(selectors=[{"cel": {"expression": expression}}], **exactly)
        harness.template(pod, request)
        harness.pod(pod, from_template(pod), **ANYWHERE)

    for name, exactly in {
        "plain": {},
        "half-1": {},
        "nic": {"capacity": {"requests": {"ports": "3"}}},
    }.items():
        create(name, f"device.attributes['{harness.driver}'].id == '{name}'", **exactly)
        harness.wait_scheduled(name)
    wait_for("all are in use", lambda: in_state("used") == {"plain", "half-1"})
    half = f"pod {harness.name}/half-1"
    assert [" ".join(line.split()[2:]) for line in run(control_plane, driver).splitlines()[1:]] == [
        f"plain used {harness.name}/plain",
        "spare free",
        "broken tainted failed:NoSchedule",
        f"nic shared {harness.name}/nic ports 5 of 8 left",
        f"whole blocked memory of gpu has 40Gi left, and it needs 80Gi; used by {half}",
        f"half-1 used {harness.name}/half-1",
        "half-2 free",
        "2 free, 1 shared, 2 used, 1 tainted, 1 blocked",
    ]

    assert in_state("free") == {"spare", "half-2"}
    for number in (1, 2):
        create(f"more-{number}")
        harness.wait_scheduled(f"more-{number}")
    create("too-many")
    harness.wait_unschedulable("too-many")
    assert in_state("free") == set()


def test_a_device_is_attached_when_its_binding_conditions_are_true(control_plane: Cluster) -> None:
    harness = Harness(control_plane.api)
    node, driver = harness.node(), f"--driver={harness.driver}"
    harness.slice(node, device("far", bindingConditions=["Up"], bindingFailureConditions=["Down"]))
    harness.claim("c", harness.request())
    harness.pod("p", {"name": "c", "resourceClaimName": "c"}, **ANYWHERE)
    wait_for("it is allocated", lambda: "/p  not attached yet" in run(control_plane, driver))
    up = {
        "type": "Up",
        "status": "True",
        "reason": "Up",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
    entry = {"driver": harness.driver, "pool": node, "device": "far", "conditions": [up]}
    path = f"{RESOURCES}/namespaces/{harness.name}/resourceclaims/c/status"
    harness.api("PATCH", path, {"status": {"devices": [entry]}})
    assert "/p  attached" in run(control_plane, driver)


def test_warnings_of_the_server_stay_out_of_the_output(
    control_plane: Cluster, tmp_path: Path
) -> None:
    with contextlib.closing(FaultProxy(administrator(control_plane), tmp_path)) as proxy:
        headers = {"Warning": '299 - "deprecated"'}
        rule = proxy.add(lambda call: call.path != "/version", status=200, headers=headers)
        output = run(control_plane, f"--kubeconfig={proxy.kubeconfig}", "-o", "json")
    assert rule.used
    assert json.loads(output)["devices"] == []


def test_changes_are_printed_until_it_is_interrupted(control_plane: Cluster) -> None:
    harness = Harness(control_plane.api)
    node = harness.node()
    harness.slice(node, "gpu-0", "gpu-1")
    harness.template("one", harness.request())
    # Programs that a shell starts in the background ignore SIGINT, and so do those they start.
    command = ["env", "--default-signal=INT", sys.executable, "-m", "dra_cli", "devices", "--watch"]
    command += [f"--driver={harness.driver}", f"--kubeconfig={control_plane.kubeconfig}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        output = iter(process.stdout or ())

        def line() -> list[str]:
            return next(output).split()[2:]

        assert [line() for _ in range(3)][1:] == [["gpu-0", "free"], ["gpu-1", "free"]]
        harness.pod("train", from_template("one"), **ANYWHERE)
        device, *rest = line()
        assert rest == ["used", f"{harness.name}/train"]
        harness.delete_pod("train")
        assert line() == [device, "free"]
        harness.api("DELETE", f"{RESOURCES}/resourceslices/{node}-slice")
        assert sorted([line(), line()]) == [["gpu-0", "removed"], ["gpu-1", "removed"]]
        process.send_signal(signal.SIGINT)
        assert process.wait() == 130


@pytest.mark.slow
def test_a_slice_deleted_before_the_watch_starts_is_removed(
    control_plane: Cluster, tmp_path: Path
) -> None:
    harness = Harness(control_plane.api)
    old, new = harness.node("old"), harness.node("new")
    harness.slice(old, "old")

    def replace_before_second_list(_: object) -> None:
        if rule.used == 2:
            harness.api("DELETE", f"{RESOURCES}/resourceslices/{old}-slice")
            harness.slice(new, "new")

    with contextlib.closing(FaultProxy(administrator(control_plane), tmp_path)) as proxy:
        rule = proxy.add(
            lambda call: call.about_slices and "continue" not in call.query,
            act=replace_before_second_list,
        )
        command = [sys.executable, "-m", "dra_cli", "devices", "--watch"]
        command += [f"--driver={harness.driver}", f"--kubeconfig={proxy.kubeconfig}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            states: dict[str, str] = {}
            for line in process.stdout or ():
                name, states[name] = line.split()[2:4]
                if (name, states[name]) == ("new", "free"):
                    harness.api("DELETE", f"{RESOURCES}/resourceslices/{new}-slice")
                elif name == "new":
                    process.kill()
    assert states == {"DEVICE": "STATE", "old": "removed", "new": "removed"}


@pytest.mark.slow
def test_a_watch_tells_when_it_has_lost_the_server(control_plane: Cluster, tmp_path: Path) -> None:
    harness = Harness(control_plane.api)
    node = harness.node()
    harness.slice(node, "gpu-0")
    with contextlib.closing(FaultProxy(administrator(control_plane), tmp_path)) as proxy:
        command = [sys.executable, "-m", "dra_cli", "devices", "--watch", "-o=name"]
        command += [f"--driver={harness.driver}", f"--kubeconfig={proxy.kubeconfig}"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, text=True, **pipes) as process:
            try:
                assert next(process.stdout) == f"{harness.driver}/{node}/gpu-0\n"
                wait_for("it watches", proxy.watches)
                proxy.add(lambda _: True, status=503)
                proxy.cut_watches()
                assert next(process.stderr).startswith("dra: lost the API server, so the list may")
                proxy.clear()
                assert next(process.stderr) == "dra: the API server is back\n"
                harness.api("DELETE", f"{RESOURCES}/resourceslices/{node}-slice")
                assert next(process.stdout) == f"{harness.driver}/{node}/gpu-0\n"
            finally:
                process.kill()


@pytest.mark.slow
def test_a_watch_names_the_pods_whose_slice_is_deleted(control_plane: Cluster) -> None:
    harness = Harness(control_plane.api)
    node = harness.node()
    harness.slice(node, "gpu-0")
    harness.pod("user", from_template(harness.template("one", harness.request())), **ANYWHERE)
    harness.wait_scheduled("user")
    command = [sys.executable, "-m", "dra_cli", "devices", "--watch", "-o=name"]
    command += [f"--driver={harness.driver}", f"--kubeconfig={control_plane.kubeconfig}"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as process:
        try:
            assert next(process.stdout) == f"{harness.driver}/{node}/gpu-0\n"
            harness.api("DELETE", f"{RESOURCES}/resourceslices/{node}-slice")
            assert f"in use by pod {harness.name}/user;" in next(process.stderr)
        finally:
            process.kill()


@pytest.mark.slow
def test_the_operator_exports_the_same_numbers(control_plane: Cluster, tmp_path: Path) -> None:
    harness = Harness(control_plane.api)
    driver, namespace = harness.driver, harness.name
    publish(harness, harness.node())

    def create(pod: str, device: str, capacity: Any = None, **spec: Any) -> None:
        selector = {"cel": {"expression": f"device.attributes['{driver}'].id == '{device}'"}}
        harness.template(pod, harness.request(selectors=[selector], capacity=capacity))
        harness.pod(pod, from_template(pod), **ANYWHERE, **spec)

    flags = ("--mode=observe", "--no-leader-election")
    account = control_plane.kubeconfig
    with operator_process.Operator(None, tmp_path / "log", *flags, account=account) as operator:

        def exported(metric: str, labels: str) -> dict[str, int]:
            """The values of a metric by the one label that is not in ``labels``."""
            text = operator.get("/metrics")[1].replace(labels, "").replace(",", "")
            found = re.findall(
                rf'^dra_operator_{metric}{{\w+="([^"]*)"}} (\d+)\.0$', text, re.MULTILINE
            )
            return {label: int(value) for label, value in found}

        def agrees(**expected: int) -> bool:
            listed = json.loads(run(control_plane, f"--driver={driver}", "-o", "json"))
            assert {name: count for name, count in listed["totals"].items() if count} == expected
            assert exported("devices", f'driver="{driver}"') == listed["totals"]
            used = sum(bool(item["claims"]) for item in listed["devices"])
            in_use = exported("devices_in_use", f'namespace="{namespace}"')
            assert in_use == ({driver: used} if used else {})
            return True

        def pending() -> dict[str, int]:
            return exported("claims_pending", f'namespace="{namespace}"')

        wait_for("nothing is in use", lambda: agrees(free=6, tainted=1))
        create("nic", "nic", {"requests": {"ports": "3"}})
        for device in ("plain", "half-1"):
            create(device, device)
            harness.wait_scheduled(device)
        wait_for("some are in use", lambda: agrees(free=2, shared=1, used=2, tainted=1, blocked=1))
        create("gated", "plain", schedulingGates=[{"name": "example.com/later"}])
        create("waits", "plain")
        wait_for("one claim is pending", lambda: pending() == {driver: 1})
        resource = f"{driver}/stick"
        harness.api(
            "PATCH",
            f"{RESOURCES}/deviceclasses/{driver}",
            {"spec": {"extendedResourceName": resource}},
        )
        for pod, name, count in (
            ("limits", resource, "20"),
            ("implicit", f"deviceclass.resource.kubernetes.io/{driver}", "20"),
            ("plugin", "example.com/plugin", "1"),
        ):
            containers = [{"name": "c", "image": "none", "resources": {"limits": {name: count}}}]
            harness.pod(pod, containers=containers, **ANYWHERE)
        wait_for("pods with limits count, too", lambda: pending() == {driver: 3})
        for pod in ("limits", "implicit", "plugin"):
            harness.delete_pod(pod)
        harness.delete_pod("plain")
        harness.delete_pod("half-1")
        wait_for("none is pending", lambda: pending() == {})
        wait_for("a device is free again", lambda: agrees(free=4, shared=1, used=1, tainted=1))
        assert operator.stop() == 0
        records = operator.records()
        assert not [r for r in records if r.get("level") == "error" or "invalid" in r["event"]]
