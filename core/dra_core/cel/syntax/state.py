"""The state of the CEL parser: its tokens, the operands read so far, and the open brackets."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import ClassVar, NoReturn

from dra_core.cel.syntax import lexer
from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.lexer import END, INVALID, Token
from dra_core.cel.syntax.operands import Operands


class Frame(ABC):
    """Base class for parsing a nested part of an expression: brackets, a call or ``?:``."""

    __slots__ = ()

    #: What may follow an operand in this frame, for error messages.
    expected: ClassVar[str]

    @abstractmethod
    def end(self, state: ParserState, sign: str) -> bool | None:
        """Handles the token after an operand, such as a comma or a closing bracket.

        Returns True if the token ends this nested part, False if another operand must follow, and
        None at the end of the whole expression.
        """


class ParserState:
    __slots__ = ("braces", "builder", "frames", "index", "operands", "tokens")

    def __init__(self, builder: Builder, outermost: Frame) -> None:
        self.builder = builder
        self.tokens = lexer.tokenize(builder.source)
        #: The index of the next token.
        self.index = 0
        self.operands = Operands(builder)
        self.frames = [outermost]
        #: Whether the expression contains a ``{``, so that a name can start an object literal.
        self.braces = "{" in builder.source
        kind, _, at = self.tokens[-1]
        if kind == INVALID:
            builder.issues.append(lexer.issue_at(builder.source, at))

    @property
    def at(self) -> int:
        return self.tokens[self.index - 1][2]

    def next(self) -> Token:
        token = self.tokens[self.index]
        self.index += 1
        return token

    def skip(self, kind: str) -> bool:
        if self.tokens[self.index][0] != kind:
            return False
        self.index += 1
        return True

    def unexpected(self, expected: str) -> NoReturn:
        kind, text, at = self.tokens[self.index - 1]
        if kind == INVALID:  # reported by the lexer
            self.builder.raise_issues()
        found = "end of expression" if kind == END else repr(text[:40])
        self.builder.abort(at, f"unexpected {found}, expected {expected}")

    def open(self, frame: Frame, at: int) -> None:
        self.operands.enter(at)
        self.frames.append(frame)

    def close(self) -> None:
        self.frames.pop()
        self.operands.leave()
