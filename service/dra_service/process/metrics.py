"""Metrics in the text format of Prometheus."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

_Labels = tuple[tuple[str, str], ...]
K = TypeVar("K", bound=tuple[str, ...])


@dataclass(frozen=True, slots=True)
class _Series:
    name: str
    labels: _Labels


class Registry:
    """Thread-safe. Metrics whose name ends in ``_total`` are counters, all others are gauges.

    ``descriptions`` maps names without ``prefix`` to help texts.
    """

    def __init__(self, prefix: str, descriptions: Mapping[str, str]) -> None:
        self._prefix = prefix
        self._descriptions = descriptions
        self._lock = threading.Lock()
        self._values: dict[_Series, float] = {}

    def add(self, name: str, amount: float = 1.0, **labels: str) -> None:
        series = self._series(name, labels)
        with self._lock:
            self._values[series] = self._values.get(series, 0.0) + amount

    def set(self, name: str, value: float, **labels: str) -> None:
        with self._lock:
            self._values[self._series(name, labels)] = float(value)

    def replace(self, name: str, labels: Sequence[str], values: Mapping[K, float]) -> None:
        """Set all time series of a metric, by the values of ``labels``, and remove others."""
        made = {
            self._series(name, dict(zip(labels, key, strict=True))): float(value)
            for key, value in values.items()
        }
        with self._lock:
            kept = {series: v for series, v in self._values.items() if series.name != name}
            self._values = kept | made

    def forget(self, **labels: str) -> None:
        """Remove all time series that have these labels."""
        removed = set(labels.items())
        with self._lock:
            self._values = {s: v for s, v in self._values.items() if not removed <= set(s.labels)}

    def text(self) -> str:
        with self._lock:
            values = sorted(self._values.items(), key=lambda e: (e[0].name, e[0].labels))
        lines = []
        for name, what in self._descriptions.items():
            found = [(s, v) for s, v in values if s.name == name]
            if found:
                kind = "counter" if name.endswith("_total") else "gauge"
                full = self._prefix + name
                lines += [f"# HELP {full} {what}", f"# TYPE {full} {kind}"]
                lines += [f"{full}{_shown(s.labels)} {_number(v)}" for s, v in found]
        return "\n".join(lines) + "\n"

    def _series(self, name: str, labels: Mapping[str, str]) -> _Series:
        if name not in self._descriptions:
            raise KeyError(name)
        return _Series(name, tuple(sorted(labels.items())))


def _shown(labels: _Labels) -> str:
    if not labels:
        return ""
    parts = [f'{key}="{_escaped(value)}"' for key, value in labels]
    return "{" + ",".join(parts) + "}"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _number(value: float) -> str:
    return str(int(value)) if value.is_integer() else repr(value)
