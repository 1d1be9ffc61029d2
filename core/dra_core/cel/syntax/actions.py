"""Makes the node of the syntax tree for each rule of cel-python's grammar, and expands macros.

Nodes have the same positions as in Kubernetes: a call or macro is located at its opening bracket,
a field at the dot, a map entry at the colon, and anything else at its first character.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from dra_core.cel.syntax import literals, macros, tree
from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.dialect import TYPE_NAME
from dra_core.cel.syntax.grammar import Action, Terminal
from dra_core.cel.syntax.nesting import Nesting
from dra_core.cel.syntax.tree import Call, Const, Ident, Node, Select

#: Identifiers that can only be names of fields and member functions.
RESERVED: Final = frozenset(
    {"as", "break", "const", "continue", "else", "for", "function", "if", "import", "let", "loop"}
    | {"package", "namespace", "return", "var", "void", "while"}
)

#: The rules for a left operand with its operator.
_COMPARISONS: Final = [f"relation_{name}" for name in ("lt", "le", "gt", "ge", "eq", "ne", "in")]
_ARITHMETIC: Final = [
    "addition_add",
    "addition_sub",
    "multiplication_mul",
    "multiplication_div",
    "multiplication_mod",
]

#: What a rule has matched: terminals, operands, and a list for what stands between brackets.
_Symbols = list[Any]


@dataclass(slots=True)
class _Operand:
    node: Node
    #: As :mod:`.nesting` describes it.
    height: int = 0


class _Chain:
    """An operand ``a && b && …`` or ``a || b || …`` that may get further terms."""

    def __init__(self, builder: Builder, sign: str, first: _Operand | _Chain) -> None:
        self._builder = builder
        self._terms = [first.node]
        self._operator_ids: list[int] = []
        self.sign = sign
        self.height: int = first.height

    def append(self, operator: Terminal, term: _Operand | _Chain) -> None:
        self._operator_ids.append(self._builder.new_id(operator.at))
        self._terms.append(term.node)
        self.height = max(self.height, term.height)

    @property
    def node(self) -> Node:
        """Returns a balanced tree, like Kubernetes."""
        return self._balanced(0, len(self._terms) - 1)

    def _balanced(self, first: int, last: int) -> Node:
        if first == last:
            return self._terms[first]
        middle = (first + last) // 2
        halves = [self._balanced(first, middle), self._balanced(middle + 1, last)]
        return Call(self._operator_ids[middle], f"_{self.sign}_", halves)


class Actions:
    def __init__(self, builder: Builder, nesting: Nesting) -> None:
        self._builder = builder
        self._new_id = builder.new_id
        self._nesting = nesting

    def by_rule(self) -> dict[str, Action]:
        return {
            "expr": self._conditional,
            "conditionalor": self._logical,
            "conditionaland": self._logical,
            **dict.fromkeys(_COMPARISONS, self._begin_comparison),
            "relation": self._comparison,
            **dict.fromkeys(_ARITHMETIC, self._begin_arithmetic),
            "addition": self._arithmetic,
            "multiplication": self._arithmetic,
            "unary": self._unary,
            "member_dot": self._field,
            "member_dot_arg": self._method_call,
            "member_index": self._index,
            "member_object": self._object,
            "ident": self._name,
            "ident_arg": self._name,
            "dot_ident": self._name,
            "dot_ident_arg": self._name,
            "paren_expr": self._group,
            "list_lit": self._list,
            "map_lit": self._map,
            "literal": self._literal,
        }

    def _conditional(self, symbols: _Symbols) -> _Operand:
        condition, question_mark, then, _, otherwise = symbols
        self._nesting.else_branches -= 1
        return self._operation("_?_:_", question_mark, [condition, then, otherwise])

    def _logical(self, symbols: _Symbols) -> _Chain:
        left, operator, right = symbols
        if isinstance(left, _Chain) and left.sign == operator.text:
            chain = left
        else:
            chain = _Chain(self._builder, operator.text, left)
        chain.append(operator, right)
        return chain

    def _begin_comparison(self, symbols: _Symbols) -> _Symbols:
        _, operator = symbols
        self._nesting.comparisons += 1
        self._nesting.check(operator.at)
        return symbols

    def _comparison(self, symbols: _Symbols) -> _Operand:
        (left, operator), right = symbols
        self._nesting.comparisons -= 1
        function = "@in" if operator.text == "in" else f"_{operator.text}_"
        return self._operation(function, operator, [left, right])

    def _begin_arithmetic(self, symbols: _Symbols) -> _Symbols:
        _, operator = symbols
        self._nesting.arithmetic += 1
        self._nesting.check(operator.at)
        return symbols

    def _arithmetic(self, symbols: _Symbols) -> _Operand:
        (left, operator), right = symbols
        self._nesting.arithmetic -= 1
        return self._operation(f"_{operator.text}_", operator, [left, right])

    def _unary(self, symbols: _Symbols) -> _Operand:
        signs, operand = symbols
        node = operand.node
        if len(signs.text) % 2:  # two signs cancel each other
            node = Call(self._new_id(signs.at), f"{signs.kind}_", [node])
        return _Operand(node, operand.height)

    def _field(self, symbols: _Symbols) -> _Operand:
        target, dot, name = symbols
        if dot.optional:
            field = _Operand(Const(self._new_id(name.at), name.text))
            return self._operation("_?._", dot, [target, field])
        return self._above(target.height, Select(self._new_id(dot.at), target.node, name.text), dot)

    def _method_call(self, symbols: _Symbols) -> _Operand:
        target, _, name, *brackets = symbols
        call = self._call(name.text, target.node, brackets)
        return self._above(max(target.height, call.height), call.node, brackets[0])

    def _index(self, symbols: _Symbols) -> _Operand:
        target, bracket, index, _ = symbols
        function = "_[?_]" if bracket.optional else "_[_]"
        return self._operation(function, bracket, [target, index])

    def _name(self, symbols: _Symbols) -> _Operand | Terminal:
        """Handles ``a``, ``.a``, ``f(…)`` and ``.f(…)``."""
        first: Terminal = symbols[0]
        if first.kind == TYPE_NAME:
            return first
        dot = symbols.pop(0).text if first.text == "." else ""
        name, *brackets = symbols
        refused = None
        if name.text in RESERVED:
            refused = self._builder.add_issue(first.at, f"{name.text} is a reserved identifier")
        if brackets:
            return self._call(dot + name.text, None, brackets)
        return _Operand(refused or Ident(self._new_id(name.at), dot + name.text))

    def _group(self, symbols: _Symbols) -> _Operand:
        _, inner, _ = symbols
        return _Operand(inner.node, inner.height)  # this ends a chain

    def _list(self, symbols: _Symbols) -> _Operand:
        rows = _rows(symbols, 2)
        items = [item for _, item in rows]
        optional = frozenset(index for index, (before, _) in enumerate(rows) if before.optional)
        node = tree.ListNode(self._new_id(symbols[0].at), [item.node for item in items], optional)
        return _Operand(node, _height(items))

    def _map(self, symbols: _Symbols) -> _Operand:
        entries = []
        height = 0
        for before, key, colon, value in _rows(symbols, 4):
            number = self._new_id(colon.at)
            entries.append(tree.Entry(number, key.node, value.node, before.optional))
            height = max(height, key.height, value.height)
        return _Operand(tree.MapNode(self._new_id(symbols[0].at), entries), height)

    def _object(self, symbols: _Symbols) -> _Operand:
        type_name, *brackets = symbols
        fields = []
        height = 0
        for before, name, colon, value in _rows(brackets, 4):
            number = self._new_id(colon.at)
            fields.append(tree.FieldInit(number, name.text, value.node, before.optional))
            height = max(height, value.height)
        node = tree.StructNode(self._new_id(brackets[0].at), type_name.text, fields)
        return _Operand(node, height)

    def _literal(self, symbols: _Symbols) -> _Operand:
        (token,) = symbols
        try:
            value = literals.value_of(token.kind, token.text)
        except ValueError as error:
            return _Operand(self._builder.add_issue(token.at, str(error)))
        return _Operand(Const(self._new_id(token.at), value))

    def _call(self, function: str, target: Node | None, brackets: _Symbols) -> _Operand:
        at = brackets[0].at
        arguments = [argument for _, argument in _rows(brackets, 2)]
        nodes = [argument.node for argument in arguments]
        node = macros.expand(self._builder, at, function, target, nodes)
        if node is None:
            node = Call(self._new_id(at), function, nodes, target)
        return _Operand(node, _height(arguments))

    def _operation(self, function: str, token: Terminal, operands: list[_Operand]) -> _Operand:
        call = Call(self._new_id(token.at), function, [operand.node for operand in operands])
        return self._above(_height(operands), call, token)

    def _above(self, height: int, node: Node, token: Terminal) -> _Operand:
        self._nesting.limit(height + 1, token.at)
        return _Operand(node, height + 1)


def _rows(brackets: _Symbols, width: int) -> list[_Symbols]:
    """Returns the symbols of each item between two brackets, from the bracket or comma before."""
    if len(brackets) == 2:
        return []
    opener, content, _ = brackets
    symbols = [opener, *content]
    return [symbols[start : start + width] for start in range(0, len(symbols), width)]


def _height(operands: Sequence[_Operand]) -> int:
    return max((operand.height for operand in operands), default=0)
