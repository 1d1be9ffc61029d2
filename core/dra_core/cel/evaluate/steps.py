"""The operations ("steps") of a compiled CEL expression, which the evaluators run.

Unlike in the syntax tree, constants are already computed, a field access such as
``device.attributes["d"].x`` is a single step, and each call has its Python function. Kubernetes
counts the cost by step, so these steps must be exactly those of its CEL library, cel-go.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from dra_core.cel.values import Value

#: The variables of an evaluation by slot, then its ``CostBound`` or ``CostTracker``, then its
#: ``Deadline``.
Env = list[Any]
Run = Callable[[Env], Value]
#: Runs a call by changing its first argument in place. It gets the ordinary function first, for
#: values that cannot be changed in place, and then the arguments.
ExtendInPlace = Callable[..., Value]


@dataclass(slots=True, eq=False)
class Step:
    id: int


@dataclass(slots=True, eq=False)
class ConstStep(Step):
    value: Value


@dataclass(slots=True, eq=False)
class Qualifier:
    """One field or index access in CEL: ``.name``, ``[key]``, ``.?name`` or ``[?key]``."""

    id: int
    optional: bool
    #: The key, if it is constant.
    value: Value = None
    #: The path whose value is the key.
    attribute: Attribute | None = None
    #: Whether the key is computed, as in ``a[b + c]``, and charged as a path of its own.
    relative: bool = False
    #: Whether it is the last part of ``has(…)``.
    test: bool = False


class Attribute:
    """A value followed by field or index accesses, such as ``device.driver``.

    The name "attribute" comes from the CEL library cel-go, and is unrelated to device attributes.
    """

    __slots__ = ("node", "qualifiers")

    def __init__(self, node: int) -> None:
        self.node = node
        self.qualifiers: list[Qualifier] = []

    @property
    def id(self) -> int:
        return self.qualifiers[-1].id if self.qualifiers else self.node

    def append(self, qualifier: Qualifier) -> None:
        self.qualifiers.append(qualifier)


class Variable(Attribute):
    """A variable, followed by any number of field or index accesses: ``device.driver``.

    ``rooted`` is true if the name starts with a dot, as in ``.device``. Such a name always refers
    to the global variable, never to a loop variable, and accessing its fields costs nothing.
    """

    __slots__ = ("accu", "rooted", "slot")

    def __init__(
        self, node: int, slot: int, accu: Slots | None = None, *, rooted: bool = False
    ) -> None:
        super().__init__(node)
        self.slot = slot
        self.accu = accu
        self.rooted = rooted


class Relative(Attribute):
    """Field or index accesses on a computed value, such as ``f(x).name``."""

    __slots__ = ("operand",)

    def __init__(self, node: int, operand: Step) -> None:
        super().__init__(node)
        self.operand = operand


class Conditional(Attribute):
    """The operator ``?:``, followed by any number of field accesses: ``(c ? a : b).name``."""

    __slots__ = ("condition", "falsy", "truthy")

    def __init__(self, node: int, condition: Step, truthy: Attribute, falsy: Attribute) -> None:
        super().__init__(node)
        self.condition = condition
        self.truthy = truthy
        self.falsy = falsy

    @property
    def id(self) -> int:
        return self.truthy.id if self.truthy.id == self.falsy.id else self.node

    def append(self, qualifier: Qualifier) -> None:
        self.truthy.append(qualifier)
        self.falsy.append(qualifier)


@dataclass(slots=True, eq=False)
class AttributeStep(Step):
    """Reads a variable or field. If ``presence`` is true, only tests whether the field exists."""

    attribute: Attribute
    presence: bool = False


@dataclass(slots=True, eq=False)
class LogicStep(Step):
    terms: list[Step]
    #: False for ``&&``, true for ``||``.
    decided_by: bool


@dataclass(slots=True, eq=False)
class EqualStep(Step):
    args: list[Step]
    negated: bool

    @property
    def function(self) -> str:
        return "_!=_" if self.negated else "_==_"

    @property
    def overload(self) -> str:
        return "not_equals" if self.negated else "equals"


@dataclass(slots=True, eq=False)
class CallStep(Step):
    function: str
    #: Empty if the types of the arguments decide on the overload.
    overload: str
    args: list[Step]
    call: Callable[..., Value]
    #: Whether the second of two arguments is evaluated even if the first one fails.
    eager: bool = False

    @property
    def copies(self) -> bool:
        """Returns whether the call can copy much more data than its CEL cost accounts for."""
        return self.function in ("_+_", "replace", "format", "flatten")


@dataclass(slots=True, eq=False)
class ExtendStep(CallStep):
    """Adds items to the result of a loop such as ``map`` or ``filter``, without copying it."""

    slots: Slots = field(kw_only=True)
    extend_in_place: ExtendInPlace = field(kw_only=True)


@dataclass(slots=True, eq=False)
class NotFalseStep(Step):
    """Decides whether ``all`` or ``exists`` goes on to the next item. Errors do not stop it."""

    function: str
    overload: str
    args: list[Step]


@dataclass(slots=True, eq=False)
class MemberStep(Step):
    """Evaluates ``x in [1, 2]`` for a constant list, with a fast lookup in a set."""

    arg: Step
    keys: frozenset[object]


@dataclass(slots=True, eq=False)
class OrStep(Step):
    left: Step
    right: Step
    #: Whether the call is ``left.orValue(right)`` instead of ``left.or(right)``.
    unwrap: bool


@dataclass(slots=True, eq=False)
class ListStep(Step):
    items: list[Step]
    #: The indexes of items that are written with a ``?``.
    optional: frozenset[int]


@dataclass(slots=True, eq=False)
class MapStep(Step):
    keys: list[Step]
    values: list[Step]
    #: The indexes of entries that are written with a ``?``.
    optional: frozenset[int]


@dataclass(slots=True, eq=False)
class ObjectStep(Step):
    names: list[str]
    values: list[Step]
    optional: frozenset[int]
    make: Callable[[dict[str, Value]], Value]


@dataclass(slots=True, eq=False)
class Slots:
    accu: int
    #: Holds whether the accumulator can be changed in place.
    in_place: int
    var: int
    var2: int
    #: Computes the first value of the accumulator when it is first read.
    init: Step


@dataclass(slots=True, eq=False)
class FoldStep(Step):
    slots: Slots
    range: Step
    condition: Step
    step: Step
    result: Step
    #: Whether the loop has two variables: index and item, or key and value.
    pairs: bool


def identifier(step: Step) -> int:
    if isinstance(step, AttributeStep) and not step.presence:
        return step.attribute.id
    return step.id


@dataclass(frozen=True, slots=True, eq=False)
class Steps:
    root: Step
    #: The number of variables. The first one is ``device``.
    slots: int
    #: Whether computing a cost can end the evaluation.
    needs_costs: bool = False
