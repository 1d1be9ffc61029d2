"""Counts the kinds of answers to generated expressions."""

from __future__ import annotations

import collections
import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from dra_testing.cel.go_oracle import Oracle
from dra_testing.cel.random_expressions import Sample

JSON = dict[str, Any]
KINDS = ("match", "attribute", "compileError", "evalError", "panic", "error")


def kind_of(answer: JSON) -> str:
    return next(kind for kind in KINDS if kind in answer)


@dataclass
class Mix:
    count: int = 0
    kinds: collections.Counter[str] = field(default_factory=collections.Counter)
    values: collections.Counter[str] = field(default_factory=collections.Counter)
    libraries: collections.Counter[str] = field(default_factory=collections.Counter)

    def add(self, sample: Sample, answer: JSON) -> None:
        self.count += 1
        kind = kind_of(answer)
        self.kinds["value" if kind in ("match", "attribute") else kind] += 1
        if kind in ("match", "attribute"):
            self.values[
                json.dumps(answer[kind]) if kind == "match" else next(iter(answer[kind]))
            ] += 1
        self.libraries.update(sample.libraries)

    def share(self, kind: str) -> float:
        return self.kinds[kind] / self.count

    def text(self) -> str:
        return f"{self.count} expressions: {self.kinds}\n{self.values}\n{self.libraries}"


def mix(oracle: Oracle, samples: Iterable[Sample]) -> Mix:
    asked = list(samples)
    result = Mix()
    for sample, answer in zip(asked, oracle.ask([s.question for s in asked]), strict=True):
        result.add(sample, answer)
    return result
