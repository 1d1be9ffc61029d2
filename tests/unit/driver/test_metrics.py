"""The driver's metrics in the text format of Prometheus."""

from __future__ import annotations

from dra_driver.process.metrics import Metrics


def test_counters_and_histograms_are_present_from_the_start():
    lines = Metrics().text().splitlines()
    for series in (
        'publisher_writes_total{verb="create"}',
        'publisher_discoveries_total{result="failed"}',
        "publisher_failures_total",
        'claim_operation_seconds_count{operation="prepare",result="failed"}',
        "orphaned_claims",
    ):
        assert f"dra_driver_{series} 0.0" in lines
    assert not [line for line in lines if "_created" in line]


def test_a_pool_can_have_any_name_and_be_forgotten():
    metrics = Metrics()
    for pool in ('a"b\\c\n', "other"):
        metrics.pool_devices.labels(pool).set(3)
        metrics.devices_rejected.labels(pool, "server").set(1)
    metrics.forget_pool("other")
    assert 'dra_driver_publisher_pool_devices{pool="a\\"b\\\\c\\n"} 3.0\n' in metrics.text()
    assert 'pool="other"' not in metrics.text()
