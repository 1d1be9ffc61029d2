"""Estimates the maximum cost of a CEL expression for any device, without evaluating it.

An API server rejects expressions whose estimate is above its limit. This module computes the same
number as the server's CEL library, cel-go 0.29.2, or 0.33.4 for Kubernetes 1.38. It visits the
syntax tree with generators, so that deep trees do not exceed Python's recursion limit.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Final

from dra_core.cel.celtypes import Kind
from dra_core.cel.check.environment import SCHEDULER_1_37, Environment
from dra_core.cel.cost.call_costs import NEW_LIST
from dra_core.cel.cost.estimate_calls import Calls
from dra_core.cel.cost.estimate_sizes import Argument, EntrySize, Sizes
from dra_core.cel.cost.ranges import (
    MAX,
    NO_SIZE,
    CostEstimate,
    SizeEstimate,
    fixed_cost,
    fixed_size,
)
from dra_core.cel.syntax import tree
from dra_core.cel.syntax.tree import Checked, Node

_FREE: Final = fixed_cost(0)
_STEP: Final = fixed_cost(1)
_NEW_LIST: Final = fixed_cost(NEW_LIST)
_NEW_MAP: Final = fixed_cost(30)
_NEW_OBJECT: Final = fixed_cost(40)
#: The start value for ``union``: its union with another range is that other range.
_NO_COST: Final = CostEstimate(MAX, 0)
#: Reading a field costs one unit for these types, and before 1.38 nothing for others.
_WITH_FIELDS: Final = frozenset({Kind.MAP, Kind.STRUCT, Kind.PARAM})
#: Overloads of the index operator, and the part that they add to a path.
_ITEMS: Final = {"index_list": "@items", "index_map": "@values"}

#: Yields the child nodes, receives the cost of each one, and returns the total cost.
_Rule = Generator[Node, CostEstimate, CostEstimate]


def estimate_cost(checked: Checked, environment: Environment = SCHEDULER_1_37) -> CostEstimate:
    """Returns the cost range of an expression for any device. ``MAX`` means unlimited."""
    return _Estimate(checked, environment).run()


class _Estimate:
    def __init__(self, checked: Checked, environment: Environment) -> None:
        self._root = checked.root
        self._revised = environment.revised_estimates
        self._references = checked.references
        self._sizes = Sizes(checked, environment)
        self._calls = Calls(self._sizes, environment)

    def run(self) -> CostEstimate:
        rules = [self._whole()]
        cost: CostEstimate | None = None
        while True:
            try:
                node = next(rules[-1]) if cost is None else rules[-1].send(cost)
            except StopIteration as end:
                cost = end.value
                rules.pop()
                if not rules:
                    return cost
                continue
            if type(node) is tree.Const:
                cost = _FREE
            elif type(node) is tree.Ident:
                self._sizes.set_variable(node)
                cost = _STEP
            else:
                rules.append(self._rule(node))
                cost = None

    def _whole(self) -> _Rule:
        return (yield self._root)

    def _rule(self, node: Node) -> _Rule:
        match node:
            case tree.Call():
                return self._dyn(node) if node.function == "dyn" else self._call(node)
            case tree.Select():
                return self._select(node)
            case tree.ListNode():
                return self._list(node)
            case tree.Fold():
                return self._bind(node) if _is_bind(node) else self._loop(node)
            case tree.MapNode():
                return self._map(node)
            case tree.StructNode():
                return self._object(node)
        raise TypeError(type(node).__name__)

    def _select(self, node: tree.Select) -> _Rule:
        cost = yield node.operand
        if node.test_only:
            if self._revised and _has_computed_branch(node.operand):
                return cost.add(CostEstimate(0, 1))
            return cost
        path = self._sizes.path(node.operand)
        if path.parts() or not self._revised:
            self._sizes.set_path(node, path.to(node.field))
        has_fields = self._sizes.type(node.operand).kind in _WITH_FIELDS
        return cost.add(_STEP) if has_fields or self._revised else cost

    def _list(self, node: tree.ListNode) -> _Rule:
        total = _NEW_LIST
        size = NO_SIZE if node.items or self._revised else fixed_size(0)
        most = 0
        for index, item in enumerate(node.items):
            total = total.add((yield item))
            value = _unwrapped(item) if self._revised and index in node.optional else item
            if value is not None:
                most += 1
                size = size.union(self._sizes.size_or_unknown(value))
        if self._revised:
            self._sizes.set_size(node, SizeEstimate(len(node.items) - len(node.optional), most))
        self._sizes.set_entries(node, EntrySize(True, fixed_size(1), size))
        return total

    def _map(self, node: tree.MapNode) -> _Rule:
        total = _NEW_MAP
        keys = values = NO_SIZE if node.entries or self._revised else fixed_size(0)
        for entry in node.entries:
            total = total.add((yield entry.key))
            total = total.add((yield entry.value))
            keys = keys.union(self._sizes.size_or_unknown(entry.key))
            values = values.union(self._sizes.size_or_unknown(entry.value))
        self._sizes.set_entries(node, EntrySize(False, keys, values))
        return total

    def _object(self, node: tree.StructNode) -> _Rule:
        total = _NEW_OBJECT
        for init in node.fields:
            total = total.add((yield init.value))
        return total

    # -- loops -------------------------------------------------------------------------------------
    def _bind(self, node: tree.Fold) -> _Rule:
        total = yield node.range
        total = total.add((yield node.init))
        self._sizes.bind(node.accu, node.init)
        total = total.add((yield node.result))
        returns_variable = type(node.result) is tree.Ident and node.result.name == node.accu
        if self._revised and returns_variable:
            self._sizes.set_size(node, self._sizes.size(node.result))
            self._sizes.unbind(node.accu)
        else:
            self._sizes.unbind(node.accu)
            self._sizes.copy(node, node.result)
        return total

    def _loop(self, node: tree.Fold) -> _Rule:
        sizes = self._sizes
        total = yield node.range
        total = total.add((yield node.init))
        sizes.bind(node.accu, node.init)
        sizes.bind_items(node.var, node.var2, node.range)
        turn = yield node.condition
        turn = turn.add((yield node.step))
        sizes.unbind(node.var, node.var2)
        total = total.add((yield node.result))
        sizes.unbind(node.accu)
        turns = sizes.size_or_unknown(node.range)
        if type(node.init) is tree.Const:
            sizes.set_size(node, sizes.size(node.init))
        elif type(node.init) in {tree.ListNode, tree.MapNode}:
            sizes.set_size(node, turns)
            sizes.set_entries(node, sizes.entries(node.step))
        return total.add(turns.multiply_by_cost(turn))

    # -- calls -------------------------------------------------------------------------------------
    def _dyn(self, node: tree.Call) -> _Rule:
        cost = yield node.args[0]
        self._sizes.copy(node, node.args[0])
        return cost.add(_STEP)

    def _call(self, node: tree.Call) -> _Rule:
        costs: list[CostEstimate] = []
        args: list[Argument] = []
        for arg in node.args:
            costs.append((yield arg))
            args.append(Argument(self._sizes, arg))
        reference = self._references.get(node.id)
        if reference is None or not reference.overloads:
            return _FREE
        if node.target is None:
            return self._overloads(node, reference.overloads, None, args, costs)
        cost = yield node.target
        target = Argument(self._sizes, node.target)
        return cost.add(self._overloads(node, reference.overloads, target, args, costs))

    def _overloads(
        self,
        node: tree.Call,
        overloads: Sequence[str],
        target: Argument | None,
        args: list[Argument],
        costs: list[CostEstimate],
    ) -> CostEstimate:
        sizes = self._sizes
        cost = _NO_COST
        size: SizeEstimate | None = None
        for overload in overloads:
            call = self._calls.estimate(node, overload, target, args, costs)
            cost = cost.union(call.cost)
            if call.result_size is not None:
                size = call.result_size if size is None else size.union(call.result_size)
            part = _ITEMS.get(overload)
            if part is not None and args:
                entries = sizes.entries(args[0].node)
                size = None if entries is None else entries.values
                sizes.set_path(node, sizes.path(args[0].node).to(part))
            if size is None or size == NO_SIZE:
                size = sizes.size(node)
        sizes.set_size(node, size)
        return cost


def _has_computed_branch(operand: Node) -> bool:
    """Returns whether ``has()`` looks into a ``?:`` with a branch that is no variable or field."""
    pending = [(operand, False)]
    while pending:
        node, is_branch = pending.pop()
        match node:
            case tree.Select(test_only=False):
                pending.append((node.operand, False))
            case tree.Call(function="_[_]" | "_[?_]" | "_?._"):
                pending.append((node.args[0], False))
            case tree.Call(function="_?_:_"):
                pending += [(branch, True) for branch in node.args[1:]]
            case _ if is_branch and type(node) is not tree.Ident:
                return True
    return False


def _unwrapped(item: Node) -> Node | None:
    """Returns what ``[?item]`` contains, as far as the text of the item shows it."""
    match item:
        case tree.Call(function="optional.none"):
            return None
        case tree.Call(function="optional.of" | "optional.ofNonZeroValue", args=[value]):
            return value
    return item


def _is_bind(node: tree.Fold) -> bool:
    """Returns whether the node is a ``cel.bind``, which is parsed as a loop over an empty list."""
    return (
        type(node.range) is tree.ListNode
        and not node.range.items
        and type(node.condition) is tree.Const
        and node.condition.value is False
        and node.accu != "__result__"
    )
