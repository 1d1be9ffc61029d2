"""Reads the metrics of a program in the test's process, or in another one."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from dra_service.process.metrics import MetricSet


def values(metrics: MetricSet, prefix: str = "dra_operator_") -> dict[str, float]:
    """By name without ``prefix``, followed by the values of its labels: ``evictions/due``."""
    return _by_name(metrics.collect(), prefix)


def scraped(process, prefix="dra_operator_"):
    """Like :func:`values`, for a Program. The labels are in the order of their names."""
    status, text = process.get("/metrics")
    assert status == 200
    return _by_name(text_string_to_metric_families(text), prefix)


def total(metric, **labels):
    """The sum of the series of one gauge or counter that have these labels; 0 if there is none."""
    (family,) = metric.collect()
    samples = (item for item in family.samples if not item.name.endswith("_created"))
    return sum(item.value for item in samples if item.labels.items() >= labels.items())


def _by_name(families, prefix):
    return {
        "/".join([sample.name.removeprefix(prefix), *sample.labels.values()]): sample.value
        for family in families
        for sample in family.samples
    }
