"""Serves the metrics of a program, which are the objects of prometheus-client."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Mapping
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

    def histogram(self, name: str, text: str, *labels: str) -> Histogram:
        return self._declare(Histogram, name, text, labels, buckets=_BUCKETS)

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


class Registry:
    """A thread-safe metrics registry. ``descriptions`` maps unprefixed names to help texts."""

    def __init__(self, prefix: str, descriptions: Mapping[str, str]) -> None:
        self._prefix = prefix
        self._descriptions = descriptions
        self._lock = threading.RLock()
        self._metrics: dict[str, Any] = {}
        self._labels: dict[str, Collection[str]] = {}

    def add(self, name: str, amount: float = 1.0, **labels: str) -> None:
        self._series(Counter, name, labels).inc(amount)

    def set(self, name: str, value: float, **labels: str) -> None:
        self._series(Gauge, name, labels).set(value)

    def observe(self, name: str, seconds: float, **labels: str) -> None:
        self._series(Histogram, name, labels, buckets=_BUCKETS).observe(seconds)

    def gauge(self, name: str) -> Gauge:
        """Returns a gauge without labels."""
        found: Gauge = self._series(Gauge, name, {})
        return found

    def forget(self, **labels: str) -> None:
        """Remove all time series that have these labels."""
        with self._lock:
            for name, metric in self._metrics.items():
                if all(label in self._labels[name] for label in labels):
                    metric.remove_by_labels(labels)

    def text(self) -> str:
        with self._lock:
            return generate_latest(self).decode()

    def collect(self) -> Iterator[Metric]:
        for metric in self._metrics.values():
            for family in metric.collect():
                family.samples = [s for s in family.samples if not s.name.endswith("_created")]
                yield family

    def _series(self, kind: type, name: str, labels: Mapping[str, str], **options: Any) -> Any:
        with self._lock:
            if name not in self._metrics:
                full, text = self._prefix + name, self._descriptions[name]
                self._metrics[name] = kind(full, text, labels, registry=None, **options)
                self._labels[name] = tuple(labels)
            return self._metrics[name].labels(**labels) if labels else self._metrics[name]
