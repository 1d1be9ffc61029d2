"""Expands CEL macros such as ``exists`` and ``map``, which look like calls but are mostly loops.

The expansions are exactly those of Kubernetes, because the cost depends on them. Their internal
variables start with ``@``, so they cannot hide a variable of the expression.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.tree import Call, Const, Fold, Ident, ListNode, MapNode, Node, Select

#: The name of a loop's accumulator. The older name is reserved, too.
ACCUMULATOR: Final = "@result"
_OLD_ACCUMULATOR: Final = "__result__"
#: The loop variable of ``cel.bind`` and ``optMap``, which become loops over an empty list.
UNUSED: Final = "#unused"
_SORT_INPUT: Final = "@__sortBy_input__"
_INSERT: Final = "cel.@mapInsert"


class _InvalidArgument(Exception):
    def __init__(self, node: Node, text: str) -> None:
        super().__init__(text)
        self.node = node


class _Range(NamedTuple):
    range: Node
    var: str
    var2: str = ""


class _NodeFactory:
    __slots__ = ("at", "builder")

    def __init__(self, builder: Builder, at: int) -> None:
        self.builder = builder
        self.at = at

    def const(self, value: Any) -> Const:
        return Const(self.builder.new_id(self.at), value)

    def name(self, name: str) -> Ident:
        return Ident(self.builder.new_id(self.at), name)

    def accu(self) -> Ident:
        return Ident(self.builder.new_id(self.at), ACCUMULATOR)

    def items(self, *items: Node) -> ListNode:
        return ListNode(self.builder.new_id(self.at), list(items))

    def empty_map(self) -> MapNode:
        return MapNode(self.builder.new_id(self.at), [])

    def call(self, function: str, *args: Node) -> Call:
        return Call(self.builder.new_id(self.at), function, list(args))

    def member(self, function: str, target: Node, *args: Node) -> Call:
        return Call(self.builder.new_id(self.at), function, list(args), target)

    def copy(self, node: Node) -> Node:
        return self.builder.copy(node, self.at)

    def fold(self, over: _Range, init: Node, *, condition: Node, step: Node, result: Node) -> Fold:
        number = self.builder.new_id(self.at)
        var, var2 = over.var, over.var2
        return Fold(number, over.range, var, var2, ACCUMULATOR, init, condition, step, result)

    def let(self, name: str, value: Node, result: Node) -> Fold:
        """Returns the syntax tree for ``cel.bind(name, value, result)``, a local variable."""
        return Fold(
            self.builder.new_id(self.at),
            range=self.items(),
            var=UNUSED,
            var2="",
            accu=name,
            init=value,
            condition=self.const(value=False),
            step=self.name(name),
            result=result,
        )


#: Replaces a call ``a.f(…)``. Returns None if the call is no macro after all.
_Expander = Callable[[_NodeFactory, Node, list[Node]], Node | None]
#: Creates the loop of a macro. The nodes are the macro's arguments after its variables.
_Loop = Callable[[_NodeFactory, _Range, list[Node]], Node]


def expand(
    builder: Builder, at: int, function: str, target: Node | None, args: list[Node]
) -> Node | None:
    """Returns the expression that replaces a macro call, or None if the call is not a macro."""
    try:
        if target is None:
            if function == "has" and len(args) == 1:
                return _has(_NodeFactory(builder, at), args[0])
            return None
        expander = _MACROS.get((function, len(args)))
        return None if expander is None else expander(_NodeFactory(builder, at), target, args)
    except _InvalidArgument as error:
        return builder.add_issue(builder.offset_of(error.node), str(error))


def _has(make: _NodeFactory, tested: Node) -> Node:
    if not isinstance(tested, Select):
        raise _InvalidArgument(tested, "has() needs a field selection such as has(a.b)")
    return Select(make.builder.new_id(make.at), tested.operand, tested.field, test_only=True)


def _name_of(node: Node) -> str:
    if not isinstance(node, Ident):
        raise _InvalidArgument(node, "macro variable must be a simple identifier")
    return node.name


def _no_accumulator(node: Node, name: str) -> None:
    if name in (ACCUMULATOR, _OLD_ACCUMULATOR):
        raise _InvalidArgument(node, f"macro variable cannot be named {name}")


def _over(target: Node, variable: Node) -> _Range:
    name = _name_of(variable)
    _no_accumulator(variable, name)
    return _Range(target, name)


def _one(loop: _Loop) -> _Expander:
    """Returns the function that expands a macro with one loop variable: ``a.exists(x, x > 1)``."""

    def expander(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
        return loop(make, _over(target, args[0]), args[1:])

    return expander


def _two(loop: _Loop) -> _Expander:
    """Returns the function that expands a macro with two loop variables: ``a.all(i, x, x > i)``."""

    def expander(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
        first, second = _name_of(args[0]), _name_of(args[1])
        if first == second:
            raise _InvalidArgument(args[1], f"macro variables must have different names: {first}")
        _no_accumulator(args[0], first)
        _no_accumulator(args[1], second)
        return loop(make, _Range(target, first, second), args[2:])

    return expander


def _all(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    condition = make.call("@not_strictly_false", make.accu())
    step = make.call("_&&_", make.accu(), args[0])
    return make.fold(
        over, make.const(value=True), condition=condition, step=step, result=make.accu()
    )


def _exists(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    condition = make.call("@not_strictly_false", make.call("!_", make.accu()))
    step = make.call("_||_", make.accu(), args[0])
    return make.fold(
        over, make.const(value=False), condition=condition, step=step, result=make.accu()
    )


def _exists_one(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    more = make.call("_+_", make.accu(), make.const(1))
    step = make.call("_?_:_", args[0], more, make.accu())
    result = make.call("_==_", make.accu(), make.const(1))
    return make.fold(
        over, make.const(0), condition=make.const(value=True), step=step, result=result
    )


def _gather(make: _NodeFactory, over: _Range, init: Node, step: Node, only: list[Node]) -> Node:
    if only:
        step = make.call("_?_:_", only[0], step, make.accu())
    return make.fold(over, init, condition=make.const(value=True), step=step, result=make.accu())


def _map(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    step = make.call("_+_", make.accu(), make.items(args[-1]))
    return _gather(make, over, make.items(), step, args[:-1])


def _transform_map(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    step = make.call(_INSERT, make.accu(), make.name(over.var), args[-1])
    return _gather(make, over, make.empty_map(), step, args[:-1])


def _transform_entry(make: _NodeFactory, over: _Range, args: list[Node]) -> Node:
    step = make.call(_INSERT, make.accu(), args[-1])
    return _gather(make, over, make.empty_map(), step, args[:-1])


def _filter(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
    over = _over(target, args[0])
    step = make.call("_+_", make.accu(), make.items(args[0]))
    return _gather(make, over, make.items(), step, args[1:])


def _bind(make: _NodeFactory, target: Node, args: list[Node]) -> Node | None:
    """Expands the macro ``cel.bind(x, value, result)``. Returns None for any other ``bind``."""
    if not (isinstance(target, Ident) and target.name == "cel"):
        return None
    return make.let(_name_of(args[0]), args[1], args[2])


def _opt_flat_map(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
    return _opt(make, target, args, lambda mapped: mapped)


def _opt_map(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
    return _opt(make, target, args, lambda mapped: make.call("optional.of", mapped))


def _opt(make: _NodeFactory, target: Node, args: list[Node], wrap: Callable[[Node], Node]) -> Node:
    name = _name_of(args[0])
    return make.call(
        "_?_:_",
        make.member("hasValue", target),
        wrap(make.let(name, make.member("value", make.copy(target)), args[1])),
        make.call("optional.none"),
    )


def _sort_by(make: _NodeFactory, target: Node, args: list[Node]) -> Node:
    if not isinstance(target, ListNode | Select | Ident | Fold | Call):
        raise _InvalidArgument(target, "sortBy() needs a list")
    keys = _map(make, _over(make.name(_SORT_INPUT), args[0]), args[1:])
    call = make.member("@sortByAssociatedKeys", make.name(_SORT_INPUT), keys)
    return make.let(_SORT_INPUT, target, call)


_MACROS: Final[dict[tuple[str, int], _Expander]] = {
    ("all", 2): _one(_all),
    ("exists", 2): _one(_exists),
    ("exists_one", 2): _one(_exists_one),
    ("map", 2): _one(_map),
    ("map", 3): _one(_map),
    ("filter", 2): _filter,
    ("all", 3): _two(_all),
    ("exists", 3): _two(_exists),
    ("existsOne", 3): _two(_exists_one),
    ("exists_one", 3): _two(_exists_one),
    ("transformList", 3): _two(_map),
    ("transformList", 4): _two(_map),
    ("transformMap", 3): _two(_transform_map),
    ("transformMap", 4): _two(_transform_map),
    ("transformMapEntry", 3): _two(_transform_entry),
    ("transformMapEntry", 4): _two(_transform_entry),
    ("bind", 3): _bind,
    ("optMap", 2): _opt_map,
    ("optFlatMap", 2): _opt_flat_map,
    ("sortBy", 2): _sort_by,
}
