"""Serves the metrics of a program, which are the objects of prometheus-client."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, TypeVar

from prometheus_client import Counter, Gauge, Histogram, Metric, generate_latest

M = TypeVar("M", Counter, Gauge, Histogram)

#: Seconds. The kubelet ends a call after 45.
_BUCKETS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20, 45)


class MetricSet:
    """The metrics of one run of a program. A subclass creates them as its attributes.

    A metric without labels is exported from the start. One with labels is exported for each
    combination that was passed to its ``labels()``, so call that early for known values. Unlike a
    CollectorRegistry, this class allows a gauge ``x`` beside a counter ``x_total``.
    """

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        #: By full name: the metric and the names of its labels.
        self.declared: dict[str, tuple[Counter | Gauge | Histogram, tuple[str, ...]]] = {}

    def counter(self, name: str, text: str, *labels: str) -> Counter:
        return self._declare(Counter, name, text, labels)

    def gauge(self, name: str, text: str, *labels: str) -> Gauge:
        return self._declare(Gauge, name, text, labels)

    def histogram(
        self, name: str, text: str, *labels: str, buckets: tuple[float, ...] = _BUCKETS
    ) -> Histogram:
        return self._declare(Histogram, name, text, labels, buckets=buckets)

    def _declare(
        self, kind: type[M], name: str, text: str, labels: tuple[str, ...], **options: Any
    ) -> M:
        metric = kind(self._prefix + name, text, labels, registry=None, **options)
        self.declared[self._prefix + name] = metric, labels
        return metric

    def collect(self) -> Iterator[Metric]:
        for metric, _ in self.declared.values():
            for family in metric.collect():
                family.samples = [s for s in family.samples if not s.name.endswith("_created")]
                if family.samples:
                    yield family

    def text(self) -> str:
        return generate_latest(self).decode()
