"""Runs the parser of cel-python on our tokens. No other module knows cel-python or lark.

Importing this module builds the tables of the parser.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final, cast

import lark
from celpy.celparser import CELParser

from dra_core.cel.syntax.lexer import END, LITERALS, NAME

#: Gets the symbols that a rule of the grammar has matched, and returns what stands for them.
Action = Callable[[list[Any]], Any]


def _load() -> lark.Lark:
    # cel-python keeps one parser for the process, with the options of its first user. A vendor's
    # code that uses cel-python must not get ours.
    shared = CELParser.CEL_PARSER
    parser = CELParser().CEL_PARSER
    CELParser.CEL_PARSER = shared
    return cast("lark.Lark", parser)


_PARSER: Final = _load()

#: The grammar's name for each kind of token. It treats all literals alike.
TYPES: Final = {
    **{terminal.pattern.value: terminal.name for terminal in _PARSER.terminals},
    **dict.fromkeys(LITERALS, "INT_LIT"),
    NAME: "IDENT",
    END: "$END",
}


@dataclass(slots=True)
class Terminal:
    """A token as the parser gets it. It can stand for several of the lexer, such as ``.?``."""

    #: One of ``TYPES``. The parser refuses any other.
    type: str
    kind: str
    text: str
    at: int
    #: Whether the ``?`` of an optional field, index, item or entry follows.
    optional: bool = False


def _flatten(symbols: list[Any]) -> list[Any]:
    """Joins a repetition. The list grows in place, or a long one would take quadratic time."""
    items = symbols.pop(0) if isinstance(symbols[0], list) else []
    for symbol in symbols:
        if isinstance(symbol, list):
            items.extend(symbol)
        else:
            items.append(symbol)
    return items


def _default_action(rule: lark.grammar.Rule) -> Action | None:
    name = rule.origin.name
    # lark makes rules such as ``__exprlist_star_0`` for the repeated parts.
    if name.lstrip("_").startswith(("exprlist", "mapinits", "fieldinits")):
        return _flatten
    if len(rule.expansion) == 1 and name not in ("ident", "literal"):
        return itemgetter(0)
    return None


_DEFAULT_ACTIONS: Final = {rule: _default_action(rule) for rule in _PARSER.rules}
_OTHER_RULES: Final = [
    (rule, str(rule.origin.name)) for rule, action in _DEFAULT_ACTIONS.items() if action is None
]


class Parser:
    """Parses one expression, and calls the action of each rule that it completes.

    ``actions`` has the names of the rules in cel-python's ``cel.lark``. A list with commas needs
    none, and arrives as one list of its symbols. Nor does a rule that passes one symbol on.
    """

    def __init__(self, actions: Mapping[str, Action]) -> None:
        self._parser: Any = _PARSER.parse_interactive("")
        # These replace the callbacks that build lark's parse tree, for this expression alone.
        # That tree has ten nodes for each operand, and would take most of the time.
        callbacks: dict[Any, Any] = _DEFAULT_ACTIONS.copy()
        for rule, name in _OTHER_RULES:
            callbacks[rule] = actions[name]
        self._parser.parser_state.parse_conf.callbacks = callbacks
        #: After the token ``END``: what the last action has returned.
        self.result: Any = None

    def feed(self, token: Terminal) -> bool:
        """Returns whether the grammar allows the token here."""
        try:
            self.result = self._parser.feed_token(token)
        except lark.UnexpectedToken:
            return False
        return True
