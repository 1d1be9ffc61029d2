"""Parses the nested parts of a CEL expression: brackets, calls, lists, maps and ``?:``.

Instead of using recursion, the parser keeps an object ("frame") on a stack for each unfinished
part.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import ClassVar

from dra_core.cel.syntax import macros
from dra_core.cel.syntax.lexer import NAME, QUOTED
from dra_core.cel.syntax.state import Frame, ParserState
from dra_core.cel.syntax.tree import Call, Entry, FieldInit, ListNode, MapNode, Node, StructNode


class Whole(Frame):
    __slots__ = ()
    expected = "an operator or end of expression"

    def end(self, state: ParserState, sign: str) -> bool | None:
        if sign:
            state.unexpected(self.expected)
        return None


class Group(Frame):
    __slots__ = ()
    expected = "an operator or ')'"

    def end(self, state: ParserState, sign: str) -> bool:
        if sign != ")":
            state.unexpected(self.expected)
        state.close()
        return True


class Arguments(Frame):
    __slots__ = ("_args", "_at", "_function", "_height", "_target")
    expected = "an operator, ',' or ')'"

    def __init__(
        self, function: str, at: int, *, target: Node | None = None, height: int = 0
    ) -> None:
        self._function = function
        self._at = at
        self._args: list[Node] = []
        self._target = target
        #: The greatest height of the target and the arguments so far.
        self._height = height

    def begin(self, state: ParserState) -> bool:
        if state.skip(")"):
            return self._finish(state)
        state.open(self, self._at)
        return False

    def end(self, state: ParserState, sign: str) -> bool:
        node, height = state.operands.nodes.pop()
        self._args.append(node)
        self._height = max(self._height, height)
        if sign == ",":
            return False
        if sign != ")":
            state.unexpected(self.expected)
        state.close()
        return self._finish(state)

    def _finish(self, state: ParserState) -> bool:
        operands, builder = state.operands, state.builder
        function, target, args, at = self._function, self._target, self._args, self._at
        node = macros.expand(builder, at, function, target, args)
        if node is None:
            node = Call(builder.new_id(at), function, args, target)
        if target is None:
            operands.nodes.append((node, self._height))
        else:
            operands.push_nested(node, self._height, at)
        return True


class Index(Frame):
    __slots__ = ("_at", "_function")
    expected = "an operator or ']'"

    def __init__(self, state: ParserState, at: int) -> None:
        self._at = at
        self._function = "_[?_]" if state.skip("?") else "_[_]"

    def end(self, state: ParserState, sign: str) -> bool:
        if sign != "]":
            state.unexpected(self.expected)
        state.close()
        operands = state.operands
        index, height = operands.nodes.pop()
        target, target_height = operands.nodes.pop()
        call = Call(state.builder.new_id(self._at), self._function, [target, index])
        operands.push_nested(call, max(height, target_height), self._at)
        return True


class Then(Frame):
    """Parses the first branch of a conditional expression: ``b`` in ``a ? b : c``."""

    __slots__ = ("at",)
    expected = "an operator or ':'"

    def __init__(self, at: int) -> None:
        self.at = at

    def end(self, state: ParserState, sign: str) -> bool:
        if sign != ":":
            state.unexpected(self.expected)
        state.operands.deeper(state.at)
        state.frames[-1] = Else(self.at)
        return False


class Else(Frame):
    """Parses the second branch of a conditional expression: ``c`` in ``a ? b : c``."""

    __slots__ = ("_at",)
    expected = "an operator or end of expression"

    def __init__(self, at: int) -> None:
        self._at = at

    def end(self, state: ParserState, sign: str) -> bool:  # noqa: ARG002 - signature of Frame
        """Never called: the parser calls :meth:`finish` at the end of ``a ? b : c`` instead."""
        state.unexpected(self.expected)

    def finish(self, state: ParserState) -> None:
        operands = state.operands
        operands.shallower()
        parts = operands.nodes[-3:]
        del operands.nodes[-3:]
        node = Call(state.builder.new_id(self._at), "_?_:_", [part for part, _ in parts])
        operands.push_nested(node, max(height for _, height in parts), self._at)


class _Container(Frame):
    """Base class for parsing list, map and protobuf message literals."""

    __slots__ = ("_at", "_height", "_is_optional")

    _closer: ClassVar[str]

    def __init__(self, at: int) -> None:
        #: The offset of the opening bracket.
        self._at = at
        self._height = 0
        #: Whether the current item, entry or field starts with a ``?``.
        self._is_optional = False

    def begin(self, state: ParserState) -> bool:
        if state.skip(","):
            if not state.skip(self._closer):
                state.next()
                state.unexpected(f"'{self._closer}'")
            return self._finish(state)
        if state.skip(self._closer):
            return self._finish(state)
        state.open(self, self._at)
        return self._part(state)

    def _part(self, state: ParserState) -> bool:
        self._is_optional = state.skip("?")
        return False

    def _pop(self, state: ParserState) -> Node:
        node, height = state.operands.nodes.pop()
        self._height = max(self._height, height)
        return node

    def _next(self, state: ParserState, sign: str) -> bool:
        if sign == "," and not state.skip(self._closer):
            return self._part(state)
        if sign not in (",", self._closer):
            state.unexpected(f"an operator, ',' or '{self._closer}'")
        state.close()
        return self._finish(state)

    def _finish(self, state: ParserState) -> bool:
        node = self._node(state.builder.new_id(self._at))
        state.operands.nodes.append((node, self._height))
        return True

    @abstractmethod
    def _node(self, number: int) -> Node: ...


class Items(_Container):
    __slots__ = ("_items", "_optional")
    expected = "an operator, ',' or ']'"
    _closer = "]"

    def __init__(self, at: int) -> None:
        super().__init__(at)
        self._items: list[Node] = []
        self._optional: set[int] = set()

    def end(self, state: ParserState, sign: str) -> bool:
        if self._is_optional:
            self._optional.add(len(self._items))
        self._items.append(self._pop(state))
        return self._next(state, sign)

    def _node(self, number: int) -> Node:
        return ListNode(number, self._items, frozenset(self._optional))


class Entries(_Container):
    """Parses a map literal such as ``{"a": 1}``. A ``?`` before a key marks an optional entry."""

    __slots__ = ("_colon", "_entries", "_key")
    expected = "an operator, ',', ':' or '}'"
    _closer = "}"

    def __init__(self, at: int) -> None:
        super().__init__(at)
        self._colon = 0
        self._entries: list[Entry] = []
        self._key: Node | None = None

    def end(self, state: ParserState, sign: str) -> bool:
        node = self._pop(state)
        key = self._key
        if key is None:
            if sign != ":":
                state.unexpected("an operator or ':'")
            self._key = node
            self._colon = state.at
            return False
        self._key = None
        number = state.builder.new_id(self._colon)
        self._entries.append(Entry(number, key, node, self._is_optional))
        return self._next(state, sign)

    def _node(self, number: int) -> Node:
        return MapNode(number, self._entries)


class Fields(_Container):
    """Parses a protobuf message literal such as ``google.protobuf.Duration{seconds: 1}``."""

    __slots__ = ("_colon", "_fields", "_name", "_type_name")
    expected = "an operator, ',' or '}'"
    _closer = "}"

    def __init__(self, type_name: str, at: int) -> None:
        super().__init__(at)
        self._type_name = type_name
        self._colon = 0
        self._name = ""
        self._fields: list[FieldInit] = []

    def _part(self, state: ParserState) -> bool:
        super()._part(state)
        kind, text, _ = state.next()
        if kind == QUOTED:
            text = text[1:-1]
        elif kind != NAME:
            state.unexpected("a field name")
        self._name = text
        sign, _, self._colon = state.next()
        if sign != ":":
            state.unexpected("':'")
        return False

    def end(self, state: ParserState, sign: str) -> bool:
        node = self._pop(state)
        number = state.builder.new_id(self._colon)
        self._fields.append(FieldInit(number, self._name, node, self._is_optional))
        return self._next(state, sign)

    def _node(self, number: int) -> Node:
        return StructNode(number, self._type_name, self._fields)
