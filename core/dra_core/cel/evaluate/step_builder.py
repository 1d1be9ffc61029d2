"""Converts a type-checked syntax tree to the operations ("steps") that the evaluators run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from dra_core.cel.celtypes import DYN, Kind, Type
from dra_core.cel.check.declarations import Declarations
from dra_core.cel.check.overloads import bind_overload
from dra_core.cel.cost.call_costs import MAY_ABORT
from dra_core.cel.errors import EvalError, EvaluationFailed, InvalidConstant, Issue
from dra_core.cel.evaluate import steps
from dra_core.cel.evaluate.operations import KEYS, extend_list, insert_entries, put_entry
from dra_core.cel.evaluate.steps import Step, Steps
from dra_core.cel.library import standard
from dra_core.cel.library.objects import OBJECTS, unknown
from dra_core.cel.library.regexps import precompiled
from dra_core.cel.syntax import tree
from dra_core.cel.syntax.tree import Checked, Node
from dra_core.cel.values import INT_MAX, INT_MIN, UINT_MAX, Map, TypeValue, Uint, Value, key_of

_DEVICE: Final = 0
_DEVICE_NAME: Final = "device"
#: Functions that use one implementation for two arguments, whatever overloads the checker chose.
_BINARY: Final = standard.SINGLETONS | {"@sortByAssociatedKeys"}


def build_steps(checked: Checked, declarations: Declarations) -> Steps:
    """Converts a type-checked expression to the operations that the evaluators run.

    Constant subexpressions are computed now. Raises ``InvalidConstant`` if one fails, such as
    ``int("x")``.
    """
    builder = _StepBuilder(checked, declarations)
    return Steps(builder.step(checked.root), builder.slots, builder.needs_costs)


class _StepBuilder:
    def __init__(self, checked: Checked, declarations: Declarations) -> None:
        self._checked = checked
        self._functions = declarations.functions
        self._type_names = declarations.types
        self._scopes: list[dict[str, steps.Variable]] = []
        self.slots = 1
        self.needs_costs = False
        self._makers: dict[type[Node], Callable[..., Step]] = {
            tree.Call: self._call,
            tree.Ident: self._ident,
            tree.Const: lambda node: steps.ConstStep(node.id, node.value),
            tree.Select: self._select,
            tree.ListNode: self._list,
            tree.MapNode: self._map,
            tree.StructNode: self._object,
            tree.Fold: self._fold,
        }

    def step(self, node: Node) -> Step:
        return self._makers[type(node)](node)

    # -- names and paths ---------------------------------------------------------------------------
    def _ident(self, node: tree.Ident) -> Step:
        name = node.name
        reference = self._checked.references.get(node.id)
        if reference is not None and reference.value is not None:
            return steps.ConstStep(node.id, reference.value)
        of = self._checked.types[node.id]
        if of.kind is Kind.TYPE:
            if name not in self._type_names:
                raise self._invalid(node.id, f"reference to undefined type: {name}")
            return steps.ConstStep(node.id, TypeValue(of.params[0].name if of.params else name))
        for scope in reversed(self._scopes):
            if name in scope:
                known = scope[name]
                return steps.AttributeStep(node.id, steps.Variable(node.id, known.slot, known.accu))
        if name.removeprefix(".") != _DEVICE_NAME:
            # A loop variable in a key that is read outside of all loops has no value.
            return steps.CallStep(node.id, "", "", [], lambda: _missing(name))
        return steps.AttributeStep(
            node.id, steps.Variable(node.id, _DEVICE, rooted=name != _DEVICE_NAME)
        )

    def _outside(self, node: Node) -> Step:
        scopes, self._scopes = self._scopes, []
        step = self.step(node)
        self._scopes = scopes
        return step

    def _select(self, node: tree.Select) -> Step:
        attribute = _attribute_of(self.step(node.operand))
        attribute.append(
            steps.Qualifier(node.id, optional=False, value=node.field, test=node.test_only)
        )
        return steps.AttributeStep(node.id, attribute, presence=node.test_only)

    def _index(self, node: tree.Call, args: Sequence[Step], *, optional: bool) -> Step:
        operand, key = args
        attribute = _attribute_of(operand)
        if isinstance(attribute, steps.Variable) and attribute.rooted:
            key = self._outside(node.args[1])
        if isinstance(key, steps.ConstStep):
            if type(key.value) not in KEYS:
                raise self._invalid(key.id, "a key or index must be a string, number or bool")
            qualifier = steps.Qualifier(node.id, optional, key.value)
        elif isinstance(key, steps.AttributeStep):
            qualifier = steps.Qualifier(node.id, optional, attribute=key.attribute)
        else:
            computed = steps.Relative(node.id, key)
            qualifier = steps.Qualifier(node.id, optional, attribute=computed, relative=True)
        attribute.append(qualifier)
        return steps.AttributeStep(node.id, attribute)

    # -- calls -------------------------------------------------------------------------------------
    def _call(self, node: tree.Call) -> Step:
        operands = node.args if node.target is None else [node.target, *node.args]
        args = [self.step(operand) for operand in operands]
        special = _OPERATORS.get(node.function)
        if special is not None:
            return special(self, node, args)
        chosen = self._checked.references[node.id].overloads
        overload = chosen[0] if len(chosen) == 1 else ""
        self.needs_costs = self.needs_costs or overload in MAY_ABORT
        if node.function in ("or", "orValue") and len(args) == 2:
            return steps.OrStep(node.id, args[0], args[1], unwrap=node.function == "orValue")
        overloads = self._functions[node.function]
        types = [self._certain_type(operand) for operand in operands]
        call = bind_overload(overloads, chosen, types)
        eager = len(args) == 2 and (bool(overload) or node.function in _BINARY)
        step = steps.CallStep(node.id, node.function, overload, args, call, eager)
        return self._specialised(step)

    def _certain_type(self, node: Node) -> Type:
        """Returns the type of a subexpression, or ``dyn`` if the type may differ at run time."""
        return self._checked.types[node.id] if self._is_certain(node) else DYN

    def _is_certain(self, node: Node) -> bool:
        if isinstance(node, tree.Const):
            return True
        if isinstance(node, tree.Ident):
            return not any(node.name in scope for scope in self._scopes)
        if isinstance(node, tree.Select):
            return self._is_certain(node.operand)
        if not isinstance(node, tree.Call):
            return False
        if node.function == "_[_]":
            return self._is_certain(node.args[0])
        chosen = self._checked.references[node.id].overloads
        known = [one for one in self._functions.get(node.function, ()) if one.id in chosen]
        return len(chosen) == 1 and len(known) == 1 and not known[0].is_generic

    def _specialised(self, step: steps.CallStep) -> Step:
        if step.overload == "in_list" and isinstance(step.args[1], steps.ConstStep):
            return _member(step, step.args[1].value)
        if step.function in standard.CONVERSIONS and len(step.args) == 1:
            return self._folded(step)
        try:
            precompiled_call = precompiled(step.function, step.overload, _constants(step.args))
        except EvaluationFailed as error:
            raise self._invalid(step.id, error.text) from error
        if precompiled_call is not None:
            step.call, step.eager = precompiled_call, False
            return step
        return self._extending(step)

    def _folded(self, step: steps.CallStep) -> Step:
        argument = step.args[0]
        if not isinstance(argument, steps.ConstStep):
            return step
        try:
            return steps.ConstStep(step.id, step.call(argument.value))
        except EvaluationFailed as error:
            raise self._invalid(step.id, error.text) from error

    def _extending(self, step: steps.CallStep) -> Step:
        extend_in_place = _EXTENDING.get(step.function)
        target = step.args[0] if step.args else None
        if (
            extend_in_place is None
            or not isinstance(target, steps.AttributeStep)
            or target.attribute.qualifiers
        ):
            return step
        attribute = target.attribute
        if not isinstance(attribute, steps.Variable) or attribute.accu is None:
            return step
        return steps.ExtendStep(
            step.id,
            step.function,
            step.overload,
            step.args,
            step.call,
            step.eager,
            slots=attribute.accu,
            extend_in_place=extend_in_place,
        )

    def _conditional(self, node: tree.Call, args: Sequence[Step]) -> Step:
        condition, truthy, falsy = args
        branches = [
            branch.attribute
            if isinstance(branch, steps.AttributeStep)
            else steps.Relative(branch.id, branch)
            for branch in (truthy, falsy)
        ]
        return steps.AttributeStep(node.id, steps.Conditional(node.id, condition, *branches))

    # -- containers and loops ----------------------------------------------------------------------
    def _list(self, node: tree.ListNode) -> Step:
        items = [self.step(item) for item in node.items]
        constants = _constants(items)
        if None in constants or node.optional:
            return steps.ListStep(node.id, items, node.optional)
        return steps.ConstStep(node.id, [constant[0] for constant in constants if constant])

    def _map(self, node: tree.MapNode) -> Step:
        keys: list[Step] = []
        values: list[Step] = []
        for entry in node.entries:
            keys.append(self.step(entry.key))
            values.append(self.step(entry.value))
        optional = frozenset(place for place, entry in enumerate(node.entries) if entry.optional)
        known_keys, known_values = _constants(keys), _constants(values)
        if None in known_keys or None in known_values or optional:
            return steps.MapStep(node.id, keys, values, optional)
        entries: dict[object, tuple[Value, Value]] = {}
        for known, of in zip(known_keys, known_values, strict=True):
            if known is not None and of is not None:
                try:
                    put_entry(entries, known[0], of[0], optional=False)
                except EvaluationFailed as error:
                    raise self._invalid(node.id, error.text) from error
        return steps.ConstStep(node.id, Map(entries))

    def _object(self, node: tree.StructNode) -> Step:
        name = node.type_name.removeprefix(".")
        make = OBJECTS.get(name) or unknown(name)
        return steps.ObjectStep(
            node.id,
            [init.name for init in node.fields],
            [self.step(init.value) for init in node.fields],
            frozenset(place for place, init in enumerate(node.fields) if init.optional),
            make,
        )

    def _fold(self, node: tree.Fold) -> Step:
        init = self.step(node.init)
        over = self.step(node.range)
        first = self.slots
        self.slots += 4
        slots = steps.Slots(first, first + 1, first + 2, first + 3, init)
        self._scopes.append({node.accu: steps.Variable(0, slots.accu, slots)})
        items = {node.var: steps.Variable(0, slots.var)}
        if node.var2:
            items[node.var2] = steps.Variable(0, slots.var2)
        self._scopes.append(items)
        condition = self.step(node.condition)
        step = self.step(node.step)
        self._scopes.pop()
        result = self.step(node.result)
        self._scopes.pop()
        return steps.FoldStep(node.id, slots, over, condition, step, result, bool(node.var2))

    def _invalid(self, node: int, text: str) -> InvalidConstant:
        parsed = self._checked.parsed
        return InvalidConstant(parsed.source, (Issue(parsed.positions.get(node, 0), text),))


def _missing(name: str) -> NoReturn:
    raise EvalError(f"the variable {name} has no value in this part of the expression")


def _attribute_of(step: Step) -> steps.Attribute:
    if isinstance(step, steps.AttributeStep) and not step.presence:
        return step.attribute
    return steps.Relative(step.id, step)


def _constants(args: Sequence[Step]) -> list[tuple[Value] | None]:
    return [(step.value,) if isinstance(step, steps.ConstStep) else None for step in args]


def _member(step: steps.CallStep, items: list[Value]) -> Step:
    if not items:
        return steps.ConstStep(step.id, False)
    keys: set[object] = set()
    for item in items:
        if type(item) not in KEYS:
            return step
        keys.add(key_of(item))
        keys.update(_other_kinds(item))
    return steps.MemberStep(step.id, step.args[0], frozenset(keys))


def _other_kinds(item: Value) -> list[object]:
    """Returns map keys for the same number in the other CEL types: ``1u`` and ``1.0`` for ``1``."""
    kind = type(item)
    if kind in (str, bool) or (kind is float and not item.is_integer()):
        return []
    whole = int(item)
    found: list[object] = []
    if kind is not float:
        found.append(key_of(float(whole)))
    if kind is not int and INT_MIN < whole <= INT_MAX:
        found.append(key_of(whole))
    if kind is not Uint and 0 <= whole <= UINT_MAX:
        found.append(key_of(Uint(whole)))
    return found


_EXTENDING: Final[dict[str, steps.ExtendInPlace]] = {
    "_+_": extend_list,
    "cel.@mapInsert": insert_entries,
}

_OPERATORS: Final[dict[str, Callable[[_StepBuilder, tree.Call, list[Step]], Step]]] = {
    "_&&_": lambda _, node, args: steps.LogicStep(node.id, args, decided_by=False),
    "_||_": lambda _, node, args: steps.LogicStep(node.id, args, decided_by=True),
    "_?_:_": _StepBuilder._conditional,  # noqa: SLF001
    "_==_": lambda _, node, args: steps.EqualStep(node.id, args, negated=False),
    "_!=_": lambda _, node, args: steps.EqualStep(node.id, args, negated=True),
    "_[_]": lambda builder, node, args: builder._index(node, args, optional=False),  # noqa: SLF001
    "_[?_]": lambda builder, node, args: builder._index(node, args, optional=True),  # noqa: SLF001
    "_?._": lambda builder, node, args: builder._index(node, args, optional=True),  # noqa: SLF001
    "@not_strictly_false": lambda _, node, args: steps.NotFalseStep(
        node.id, node.function, "not_strictly_false", args
    ),
}
