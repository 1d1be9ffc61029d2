"""What the first pools of a driver with health checks offer."""

import threading
from unittest.mock import Mock

import pytest

from dra_driver import api
from dra_driver.health import monitor
from dra_driver.health.faults import Faults
from dra_driver.process.metrics import Metrics


@pytest.mark.parametrize("start", ["slow", "failing"])
def test_a_broken_device_is_not_offered_after_a_bad_start(start, tmp_path):
    pools, asked = [api.Pool("node", [api.Device("gpu-0")])], threading.Event()
    driver = Mock()
    driver.health = lambda: asked.set() or {"gpu-0": api.Health("Unhealthy", effect="NoSchedule")}
    health = monitor.HealthMonitor(
        "gpu.example.com",
        driver,
        Faults(tmp_path / "health.json", 60),
        interval=3600,
        prepared=list,
        pools_changed=Mock(),
        report=Mock(),
        metrics=Metrics(),
    )
    thread = threading.Thread(target=health.run)
    thread.start()
    try:
        if start == "failing":
            driver.pools.side_effect = OSError
            with pytest.raises(OSError):  # noqa: PT011
                health.pools()
        assert asked.wait(30)
        driver.pools = lambda: pools
        assert health.pools()[0].devices[0].taints
    finally:
        health.stop()
        thread.join()
