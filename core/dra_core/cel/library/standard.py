"""Declares the CEL operators for logic, equality and indexing, such as ``&&``, ``==`` and ``[]``.

The evaluators implement most of these operators themselves, because they are not ordinary calls:
``x || true`` is true even if ``x`` fails, and ``?:`` evaluates only one branch.
"""

from __future__ import annotations

import operator
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, INT
from dra_core.cel.library.signatures import Overload

#: Functions that are called when the expression is compiled, if their only argument is constant. If
#: the call fails, the expression does not compile.
CONVERSIONS: Final = frozenset(
    ("bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint")
)

#: Functions with a single implementation, which looks at the types of the values. Other functions
#: have an implementation for each overload.
SINGLETONS: Final = frozenset(
    (
        *("_?_:_", "_&&_", "_||_", "!_", "_==_", "_!=_", "_[_]", "@in", "size", "type", "dyn"),
        *("_+_", "_-_", "_*_", "_/_", "_%_", "-_", "_<_", "_<=_", "_>_", "_>=_", "matches"),
    )
)

_A = celtypes.param("A")
_B = celtypes.param("B")


def _not_strictly_false(value: bool) -> bool:
    return value


OVERLOADS: Final[tuple[Overload, ...]] = (
    Overload("conditional", "_?_:_", (BOOL, _A, _A), _A),
    Overload("logical_and", "_&&_", (BOOL, BOOL), BOOL),
    Overload("logical_or", "_||_", (BOOL, BOOL), BOOL),
    Overload("logical_not", "!_", (BOOL,), BOOL, operator.not_),
    Overload("not_strictly_false", "@not_strictly_false", (BOOL,), BOOL, _not_strictly_false),
    Overload("equals", "_==_", (_A, _A), BOOL),
    Overload("not_equals", "_!=_", (_A, _A), BOOL),
    Overload("index_list", "_[_]", (celtypes.list_of(_A), INT), _A),
    Overload("index_map", "_[_]", (celtypes.map_of(_A, _B), _A), _B),
)
