"""Declares the overloads of CEL functions: ID, argument types, result type and implementation.

The IDs are the same as in Kubernetes, because the cost of a call is looked up by its overload ID.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from dra_core.cel.celtypes import BOOL, INT, Kind, Type


@dataclass(frozen=True, slots=True)
class Overload:
    id: str
    function: str
    #: The types of the arguments. For a member function, the first one is the type of its target.
    params: tuple[Type, ...]
    result: Type
    #: None for operators such as ``&&``, which the evaluators implement.
    call: Callable[..., Any] | None = None
    member: bool = False
    #: Whether the types of the arguments are checked before ``call`` runs.
    guarded: bool = True
    #: The type parameters in ``params`` and ``result``.
    type_params: tuple[Type, ...] = field(init=False)

    def __post_init__(self) -> None:
        found: dict[Type, None] = {}
        for of in (*self.params, self.result):
            found.update(dict.fromkeys(_parameters(of)))
        object.__setattr__(self, "type_params", tuple(found))

    @property
    def is_generic(self) -> bool:
        return bool(self.type_params)


def member(
    identifier: str,
    function: str,
    params: tuple[Type, ...],
    result: Type,
    call: Callable[..., Any] | None = None,
    *,
    guarded: bool = True,
) -> Overload:
    return Overload(identifier, function, params, result, call, member=True, guarded=guarded)


def ordering(name: str, of: Type, compare: Callable[[Any, Any], int]) -> tuple[Overload, ...]:
    greater, less = lambda a, b: compare(a, b) > 0, lambda a, b: compare(a, b) < 0
    return (
        member(f"{name}_is_greater_than", "isGreaterThan", (of, of), BOOL, greater),
        member(f"{name}_is_less_than", "isLessThan", (of, of), BOOL, less),
        member(f"{name}_compare_to", "compareTo", (of, of), INT, compare),
    )


def accepts(parse: Callable[..., object], error: type[Exception]) -> Callable[..., bool]:
    """Builds a function such as ``isIP``, which returns False if ``parse`` raises ``error``."""

    def is_valid(*args: object) -> bool:
        try:
            parse(*args)
        except error:
            return False
        return True

    return is_valid


def _parameters(of: Type) -> Iterator[Type]:
    if of.kind is Kind.PARAM:
        yield of
    for item in of.params:
        yield from _parameters(item)
