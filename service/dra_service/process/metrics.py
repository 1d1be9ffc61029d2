"""Prometheus metrics. A metric is exported only after its first value is recorded."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, TypeVar

from prometheus_client import Counter, Gauge, Histogram, Metric, generate_latest

K = TypeVar("K", bound=tuple[str, ...])

#: Seconds. The kubelet ends a call after 45.
_BUCKETS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20, 45)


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

    def replace(self, name: str, labels: Sequence[str], values: Mapping[K, float]) -> None:
        """Replace all time series of a gauge. ``values`` is keyed by tuples of label values."""
        with self._lock:
            self._metrics.pop(name, None)
            for key, value in values.items():
                self.set(name, value, **dict(zip(labels, key, strict=True)))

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
