"""Known differences between our CEL and cel-go: at most 15, each with an expression.

``test_cel.py`` evaluates every expression in this list, and fails if there is no
difference any more. The random expressions of that test show none of these differences.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Known:
    """``theirs`` is the outcome in cel-go, ``ours`` the outcome here: "match true" or an error."""

    expression: str
    theirs: str
    ours: str
    reason: str


KNOWN: Final = (
    Known(
        '[?device.attributes["a.io"].x].size() == 1',
        "panic",
        "compileError",
        "cel-go panics while it compiles an optional item of unknown type; the API server "
        "then answers 500",
    ),
    Known(
        '{dyn(b"a"): 1}.size() == 1',
        "panic",
        "compileError",
        "cel-go panics while it plans a map with a key of bytes",
    ),
    Known(
        "[1]" + ".map(a, {a: a})" * 13 + ".size() > 0",
        "match true",
        "compileError",
        "checking types is given up after 200,000 steps: each further map doubles the time",
    ),
    Known(
        "cel.bind(a, lists.range(600000), (a + a).size() > 0)",
        "match true",
        "evalError",
        "lists of more than 1,000,000 items are not made: cel-go shares the halves, a copy "
        "here would take the memory that no cost unit stands for",
    ),
    Known(
        '"aaaaaaaaaa"' + '.replace("", "bbbbbbbbbb")' * 6 + ".size() > 0",
        "match true",
        "evalError",
        "texts of more than 10,000,000 characters are not made: reading one costs more than the "
        "limit, making it is free in cel-go",
    ),
    Known(
        'cel.bind(q, quantity("1"), q.isLessThan(quantity("100Ti")) && q.isInteger())',
        "match false",
        "match true",
        "comparing a quantity changes how cel-go holds it, and isInteger() looks at that",
    ),
    Known(
        '"a".matches("(\\\\pL{400}){2}") || true',
        "match true",
        "compileError",
        "patterns that compile to more than 8 MiB are refused",
    ),
    Known(
        'dyn([quantity("1")]) + dyn([1]) == dyn([1]) + dyn([1])',
        "evalError",
        "match true",
        "an item that cannot be compared counts as equal in a list, but as an error in a list that "
        "`+` made, which cel-go keeps in its two parts",
    ),
    Known(
        "dyn(device) in {dyn(device): 1}",
        "match false",
        "match true",
        "as a key of a map, an object is only itself, and cel-go makes another one of the "
        "device each time it is named",
    ),
)
