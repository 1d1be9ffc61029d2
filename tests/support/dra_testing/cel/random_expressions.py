"""Random CEL expressions for every library that device selectors can use.

``expression_writer`` writes well-typed expressions, and ``wrong_expressions`` invalid ones.
``hostile_expressions`` has expressions for limits and edge cases, and ``costly_expressions`` those
near the cost limit. ``answer_counts`` counts the kinds of answers that the oracle (cel-go) gives.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from dra_testing.cel.expression_writer import Writer
from dra_testing.cel.random_devices import Device
from dra_testing.cel.random_selectors import a_selector, about
from dra_testing.cel.template_tables import LIBRARIES
from dra_testing.cel.typed_templates import parse_type
from dra_testing.cel.wrong_expressions import a_wrong_selector


class Sample(NamedTuple):
    """A question for the oracle, and the CEL libraries that its expression uses."""

    question: dict[str, Any]
    libraries: frozenset[str]


def selectors(rng: random.Random, devices: Sequence[Device], count: int) -> Iterator[Sample]:
    """Selectors for each library in turn; a fifth of them is invalid on purpose."""
    for number in range(count):
        library = LIBRARIES[number % len(LIBRARIES)]
        device = rng.choice(devices)
        if rng.random() < 0.2:
            expression, writer = a_wrong_selector(rng, device, library)
        else:
            writer = Writer(rng, device)
            expression = a_selector(writer, library)
        question = {"id": number, "kind": "selector", "expression": expression, "device": device}
        yield Sample(question, frozenset(writer.libraries))


#: What a derived attribute may be, and what not.
_DERIVED = (
    *["string", "int", "bool", "semver", "list(string)", "list(int)", "list(bool)", "list(semver)"],
)
_FORBIDDEN = (
    "double", "uint", "bytes", "quantity", "duration", "timestamp", "ip", "url", "list(double)",
    "list(list(int))", "map(string, int)", "optional(int)", "optional(string)", "list(quantity)",
)  # fmt: skip


def derived(rng: random.Random, devices: Sequence[Device], count: int) -> Iterator[Sample]:
    """Derived attributes of every valid type, and some of invalid ones."""
    for number in range(count):
        device = rng.choice(devices)
        writer = Writer(rng, device)
        kind = parse_type(rng.choice(_FORBIDDEN if rng.random() < 0.1 else _DERIVED))
        roll = rng.random()
        if roll < 0.1:
            text = rng.choice(["", "dyn"]) + f"({writer.make(kind, 2).text})"
        elif roll < 0.2:
            expression, its = about(writer, rng.choice(LIBRARIES), 1)
            text = expression.text if its.name in ("bool", "int") else f"[dyn({expression.text})]"
        else:
            text = writer.make(kind, rng.choice([1, 2, 2, 3])).text
        question = {"id": number, "kind": "derived", "expression": text, "device": device}
        yield Sample(question, frozenset(writer.libraries))
