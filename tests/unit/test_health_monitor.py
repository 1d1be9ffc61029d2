"""What the pools of a driver with health checks offer, and what its log says."""

import contextlib
import threading
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from dra_driver import api
from dra_driver.health import monitor
from dra_driver.health.faults import Faults
from dra_driver.process.metrics import Metrics

POOLS = [api.Pool("node", [api.Device("gpu-0")])]
BAD = api.Health("Unhealthy", effect="NoSchedule")


@contextlib.contextmanager
def running(driver, folder):
    health = monitor.HealthMonitor(
        "gpu.example.com",
        driver,
        Faults(folder / "health.json", 60),
        interval=3600,
        prepared=list,
        pools_changed=Mock(),
        report=Mock(),
        metrics=Metrics(),
    )
    thread = threading.Thread(target=health.run)
    thread.start()
    try:
        yield health
    finally:
        health.stop()
        thread.join()


@pytest.mark.parametrize("start", ["slow", "failing"])
def test_a_broken_device_is_not_offered_after_a_bad_start(start, tmp_path):
    asked = threading.Event()
    driver = Mock(health=lambda: asked.set() or {"gpu-0": BAD})
    with running(driver, tmp_path) as health:
        if start == "failing":
            driver.pools.side_effect = OSError("no library")
            with pytest.raises(OSError, match="no library"):
                health.pools()
        assert asked.wait(30)
        driver.pools = lambda: POOLS
        assert health.pools()[0].devices[0].taints


@pytest.mark.parametrize(("code", "value"), [(79, "79"), (None, "")])
def test_a_fault_whose_code_is_no_text_taints_the_device(code, value, tmp_path):
    def report():
        return {"gpu-0": api.Health("Unhealthy", "hot", "NoSchedule", code)}

    with running(Mock(pools=lambda: POOLS, health=report), tmp_path) as health:
        assert [taint.value for taint in health.pools()[0].devices[0].taints] == [value]


def test_a_fault_under_a_name_that_no_device_has_is_logged(tmp_path):
    driver = Mock(pools=lambda: POOLS, health=lambda: {"gpu0": BAD, ("node", "gpu-0"): BAD})
    with capture_logs() as logs, running(driver, tmp_path) as health:
        health.pools()
    assert [line["names"] for line in logs if "names" in line] == [["gpu0"]]
