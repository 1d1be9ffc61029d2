"""Explanations as indented text or JSON."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from dra_core.allocation.reasons import Finding


def lines(finding: Finding, depth: int = 0) -> Iterator[str]:
    yield "  " * depth + " ".join(finding.text.split())
    for detail in finding.details:
        yield from lines(detail, depth + 1)


def to_json(finding: Finding) -> dict[str, Any]:
    return {
        "code": finding.code.value,
        "text": finding.text,
        "facts": dict(finding.facts),
        "details": [to_json(detail) for detail in finding.details],
    }
