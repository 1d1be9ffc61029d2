"""Reads the metrics of a program that runs in the test's process."""

from __future__ import annotations

from dra_service.process.metrics import MetricSet


def values(metrics: MetricSet, prefix: str = "dra_operator_") -> dict[str, float]:
    """By name without ``prefix``, followed by the values of its labels: ``evictions/due``."""
    return {
        "/".join([sample.name.removeprefix(prefix), *sample.labels.values()]): sample.value
        for family in metrics.collect()
        for sample in family.samples
    }
