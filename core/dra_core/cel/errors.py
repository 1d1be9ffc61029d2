"""Errors that occur while a CEL expression is compiled or evaluated."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from dra_core.errors import DraError

#: How many parts of types one check may visit. Each ``.map(a, {a: a})`` doubles a type's size.
TYPE_STEPS_MAX: Final = 200_000
#: How many errors of an expression a message shows.
SHOWN_ERRORS: Final = 5
#: How many characters it shows on each side of an error's position, and of the error's text.
_SIDE: Final = 60
_TEXT: Final = 300


def excerpt(source: str, offset: int) -> tuple[str, str]:
    """Returns the line of ``offset`` in two parts: before it, and from it on. Long ones are cut."""
    offset = max(offset, 0)
    before = source[:offset].rpartition("\n")[2]
    after = source[offset:].partition("\n")[0]
    if len(before) + len(after) <= 2 * _SIDE:
        return before, after
    if len(before) > _SIDE:
        before = f"...{before[-_SIDE:]}"
    if len(after) > _SIDE:
        after = f"{after[:_SIDE]}..."
    return before, after


@dataclass(frozen=True, slots=True)
class Issue:
    """One compile error. ``offset`` is its position in the expression, in characters."""

    offset: int
    text: str

    def located(self, source: str) -> str:
        line, column = self._position(source)
        text = self.text if len(self.text) <= _TEXT else f"{self.text[:_TEXT]}..."
        return f"{line + 1}:{column + 1}: {text}"

    def with_caret(self, source: str) -> str:
        before, after = excerpt(source, self.offset)
        return f"{self.located(source)}\n | {before}{after}\n | {'.' * len(before)}^"

    def _position(self, source: str) -> tuple[int, int]:
        before = source[: max(self.offset, 0)]
        return before.count("\n"), len(before) - (before.rfind("\n") + 1)


class CelError(DraError): ...


class CompileError(CelError):
    """Raised if an expression does not compile. ``issues`` lists the reasons."""

    def __init__(self, source: str, issues: tuple[Issue, ...]) -> None:
        self.source = source
        self.issues = issues
        lines = [issue.with_caret(source) for issue in issues[:SHOWN_ERRORS]]
        if len(issues) > SHOWN_ERRORS:
            lines.append(f"and {len(issues) - SHOWN_ERRORS} more")
        super().__init__("\n".join(lines))

    @property
    def summary(self) -> str:
        """Returns the first compile error in one line, with the number of further errors."""
        more = len(self.issues) - 1
        return self.issues[0].located(self.source) + (f" (and {more} more)" if more else "")


class InvalidConstant(CompileError):
    """Raised if a constant subexpression, such as ``int("x")``, fails at compile time.

    An API server reports such an expression as an internal error, not as an invalid value.
    """


class TypesTooLarge(CompileError):
    """Raised if dragoman gives up checking an expression's types. Kubernetes has no such limit."""

    REASON: Final = (
        f"checking its types exceeds dragoman's limit of {TYPE_STEPS_MAX} steps, although "
        "Kubernetes may accept it; nest fewer lists and maps"
    )

    def __init__(self, source: str) -> None:
        super().__init__(source, (Issue(0, self.REASON),))


class EvaluationFailed(CelError):
    """Raised if the evaluation of an expression fails for a device.

    The allocation of the whole claim then fails, even if other devices match.
    """

    def __init__(self, text: str, node: int = 0) -> None:
        super().__init__(text)
        self.text = text
        #: The identifier of the part that failed; 0 if unknown.
        self.node = node


class EvalError(EvaluationFailed):
    """An evaluation error that ``||`` and ``&&`` can ignore: ``1 / 0 == 1 || true`` is true."""


class Aborted(EvaluationFailed):
    """An error that ends the whole evaluation at once, such as exceeding the cost limit."""


class CostExceeded(Aborted): ...


class SizeExceeded(CostExceeded):
    """Raised before a value would take too much memory. Kubernetes has no such limit."""

    def __init__(self, what: str, limit: int) -> None:
        super().__init__(above_own_limit(what, limit))


class DeadlineExceeded(Aborted): ...


def above_own_limit(what: str, limit: int | str) -> str:
    """Returns the message for a size that only dragoman limits."""
    return (
        f"{what}, which exceeds dragoman's limit of {limit}, although Kubernetes may accept it; "
        "make it smaller"
    )


def no_such_overload(function: str = "") -> EvalError:
    return EvalError(f"no such overload: {function}" if function else "no such overload")
