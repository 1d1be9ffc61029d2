"""A driver whose sockets are in a folder that no kubelet watches."""

import json
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from dra_driver.kubelet.registration_wait import RegistrationWait
from dra_testing.driver.kubelet import Kubelet
from dra_testing.objects import builders, pods
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for

DRIVER = "gpu.example.com"
UNREGISTERED = ("dragoman.internal/unregistered", "NoSchedule")


@pytest.mark.slow
def test_it_says_so_and_offers_nothing_until_it_is_registered(sandbox, start_driver, short_path):
    def start(*flags):
        return start_driver(
            *("--node-name=node-1", f"--kubeconfig={sandbox.kubeconfig}", "--option=count=2"),
            *(f"--kubelet-root={short_path}", f"--cdi-dir={short_path}/cdi", *flags),
        )

    def taints():
        devices = (d for item in sandbox.objects("ResourceSlice") for d in item["spec"]["devices"])
        return {d["name"]: [(t["key"], t["effect"]) for t in d.get("taints", ())] for d in devices}

    def findings():
        dra("snapshot", short_path / "all.json", f"--kubeconfig={sandbox.kubeconfig}")
        return dra("doctor", "-f", short_path / "all.json", "-o", "json").out

    earlier = start()
    earlier.wait_for("slices synchronized")
    earlier.stop()
    sandbox.apply(json.dumps(builders.device_class(DRIVER, DRIVER)))
    sandbox.apply(json.dumps(builders.claim("one", builders.request("gpu"))))
    sandbox.apply(
        json.dumps(pods.sleeping_pod("p", {"c": {"resourceClaimName": "one"}}, {"a": ["c"]}))
    )
    wait_for("an allocation", lambda: sandbox.objects("ResourceClaim")[0]["status"]["allocation"])

    driver = start("--registration-timeout=0.1")
    wait_for("only the used device is left", lambda: taints() == {"gpu-0": [UNREGISTERED]})
    wait_for("the finding", lambda: "not-registered" in findings())
    assert f"--root-dir is {short_path}, or else set driver.kubeletRoot" in findings()
    assert "RemovedDevicesInUse" not in [event["reason"] for event in sandbox.objects("Event")]
    assert driver.stop() == 0
    assert not sandbox.objects("ResourceSlice")

    start("--registration-timeout=0.1").wait_for("unused devices withdrawn")
    wait_for("the slice shows it", lambda: "gpu-1" not in taints())
    Kubelet(Path(), *short_path.glob("plugins_registry/*.sock")).notify(registered=True)
    wait_for("all are offered", lambda: taints() == {"gpu-0": [], "gpu-1": []})
    # A withdrawal that was under way may still be published, and is undone with the next check.
    wait_for("the finding is gone", lambda: "not-registered" not in findings())


@pytest.mark.slow
def test_it_creates_no_slice_that_no_kubelet_would_delete(sandbox, start_driver, short_path):
    driver = start_driver(
        *("--node-name=node-1", f"--kubeconfig={sandbox.kubeconfig}", "--registration-timeout=600"),
        *(f"--kubelet-root={short_path}", f"--cdi-dir={short_path}/cdi"),
    )
    driver.wait_for("waiting for the kubelet before publishing")
    driver.wait_for("serving")
    assert not sandbox.objects("ResourceSlice")
    Kubelet(Path(), *short_path.glob("plugins_registry/*.sock")).notify(registered=True)
    driver.wait_for("slices synchronized")
    assert len(sandbox.objects("ResourceSlice")) == 1


@pytest.mark.parametrize(("timeout", "was_registered", "events"), [(0, False, 2), (60, True, 0)])
def test_nothing_is_withdrawn_without_a_timeout_or_after_a_registration(
    timeout, was_registered, events
):
    registered = threading.Event()
    if was_registered:
        registered.set()
    calls = Mock()
    calls.clock.return_value = 0
    waiting = RegistrationWait(
        registered,
        Path(),
        timeout,
        limit_to_devices_in_use=calls.limit_to_devices_in_use,
        report=calls.report,
        clock=calls.clock,
    )
    for seconds in range(0, 3600, 20):
        calls.clock.return_value = seconds
        waiting.check()
    assert calls.report.call_count == events
    calls.limit_to_devices_in_use.assert_not_called()
    assert not waiting.must_delete_slices()
