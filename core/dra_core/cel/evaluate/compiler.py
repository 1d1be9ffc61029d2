"""Compiles the text of an expression to Python functions that evaluate it.

Importing this module loads the parser, the checker and the function libraries. To save startup
time, :mod:`dra_core.cel.program` delays the import until the first expression is compiled.
"""

from __future__ import annotations

from functools import cached_property, lru_cache

from dra_core.cel.check.checker import check
from dra_core.cel.check.constants import check_constants
from dra_core.cel.check.declarations import declarations
from dra_core.cel.check.environment import Environment, ExpressionKind
from dra_core.cel.cost.estimate import estimate_cost
from dra_core.cel.errors import CompileError, Issue
from dra_core.cel.evaluate import costed, plain
from dra_core.cel.evaluate.limits import MAX_LENGTH, with_deep_stack
from dra_core.cel.evaluate.step_builder import build_steps
from dra_core.cel.evaluate.steps import Run, Steps
from dra_core.cel.syntax.lexer import QUOTED, tokenize
from dra_core.cel.syntax.parser import parse
from dra_core.cel.syntax.tree import Checked, Parsed, copied


class Compiled:
    def __init__(self, checked: Checked, steps: Steps, environment: Environment) -> None:
        self.checked = checked
        self.steps = steps
        self._environment = environment

    @cached_property
    def max_cost(self) -> int:
        return estimate_cost(self.checked, self._environment).max

    @cached_property
    def plain(self) -> plain.Evaluator:
        return with_deep_stack(lambda: plain.compile_step(self.steps.root))

    @cached_property
    def costed(self) -> Run:
        return with_deep_stack(lambda: costed.compile_step(self.steps.root))


def compile_expression(kind: ExpressionKind, expression: str, environment: Environment) -> Compiled:
    """Parses and type-checks a CEL expression. Raises ``CompileError`` if it is invalid."""
    size = len(expression.encode("utf-8", "surrogatepass"))
    if size > MAX_LENGTH:
        text = f"expression is {size} bytes long, at most {MAX_LENGTH} are allowed"
        raise CompileError(expression[:80], (Issue(0, text),))
    _check_quoted(expression, environment)
    known = declarations(environment)
    parsed = _parse_once(expression)
    if isinstance(parsed, CompileError):
        raise CompileError(parsed.source, parsed.issues)
    checked = check(copied(parsed), known)  # the checker changes its tree
    check_constants(checked)
    error = environment.type_error(kind, checked.type)
    if error:
        raise CompileError(checked.parsed.source, (Issue(0, error),))
    return Compiled(checked, build_steps(checked, known), environment)


@lru_cache(maxsize=256)
def _parse_once(expression: str) -> Parsed | CompileError:
    """A text is compiled for each environment, and one with an error again for each use."""
    try:
        return parse(expression)
    except CompileError as error:
        # A raised error would keep the frames of its callers alive.
        return CompileError(error.source, error.issues)


def forget_parsed() -> None:
    _parse_once.cache_clear()


def _check_quoted(expression: str, environment: Environment) -> None:
    if environment.quoted_fields or "`" not in expression:
        return
    for kind, text, at in tokenize(expression):
        if kind == QUOTED:
            error = f'{text} is not supported before Kubernetes 1.37; use ["{text[1:-1]}"]'
            raise CompileError(expression, (Issue(at, error),))
