"""Proposes corrections for common mistakes in CEL expressions.

A correction keeps the user's operator and operands, so that it selects what the user meant.
"""

from __future__ import annotations

import contextlib
import re
from typing import Final

from dra_core import semver
from dra_core.cel.errors import SHOWN_ERRORS, CompileError, Issue
from dra_core.cel.syntax.comparisons import Comparison, comparisons
from dra_core.errors import InvalidValue
from dra_core.quantity import Quantity

_QUANTITY: Final = "kubernetes.Quantity"
_SEMVER: Final = "kubernetes.Semver"
#: The type of an attribute, which depends on a feature gate.
_ATTRIBUTE: Final = ("dyn", "any")
_NUMBERS: Final = ("int", "uint", "double")
_OPERAND_TYPES: Final = re.compile(r"applied to '\(([\w.]+), ([\w.]+)\)'")
_STRING: Final = re.compile(r"""(["'])([^"'\\]*)\1""")
_QUANTITY_LITERAL: Final = re.compile(rf"quantity\({_STRING.pattern}\)")
_VERSION_LITERAL: Final = re.compile(rf"semver\({_STRING.pattern}\)")
#: A longer comparison is not quoted in a message.
_QUOTED_MAX: Final = 300
_ATTRIBUTE_DOMAIN: Final = 'name the domain: device.attributes["DRIVER"].NAME'
#: Hints that do not depend on the expression, by a part of the compiler's message.
_FIXED: Final = {
    "applied to '(map(string, any)": _ATTRIBUTE_DOMAIN,
    "applied to '(map(string, dyn)": _ATTRIBUTE_DOMAIN,
    f"map(string, {_QUANTITY})": 'name the domain: device.capacity["DRIVER"].NAME',
    "reference to 'includes'": "includes() needs Kubernetes 1.36 or newer with the feature gate "
    "DRAListTypeAttributes",
    "reference to 'memory'": 'write device.capacity["DRIVER"].memory',
}


def with_hints(error: CompileError) -> str:
    """Returns the summary of a compile error, followed by the corrections that are known."""
    hints = [hint for part, hint in _FIXED.items() if part in error.summary]
    hints += [_comparison_hint(error.source, issue) for issue in error.issues[:SHOWN_ERRORS]]
    if not any(hints) and f"applied to '({_QUANTITY}" in error.summary:
        hints.append('use the methods of a quantity, such as .compareTo(quantity("…")) and .add(…)')
    return "; ".join([error.summary, *filter(None, dict.fromkeys(hints))])


def cost_hint(source: str) -> str:
    """Says how to lower an expression's cost. Kubernetes has no bound for ``!=`` of quantities."""
    for item in comparisons(source):
        has_quantity = any(map(_QUANTITY_LITERAL.fullmatch, (item.left, item.right)))
        if item.operator == "!=" and has_quantity and len(str(item)) <= _QUOTED_MAX:
            return f"replace {item} with {_compare_to(item.left, item, item.right)}"
    return "simplify it"


def version_comparisons(source: str, attribute: str) -> dict[Comparison, str]:
    """Corrects each comparison that orders a version attribute and a string, as ``v > "1.2.3"``.

    These compile, because the type of an attribute is known only for a device.
    """
    reads_attribute = re.compile(rf"""\b{re.escape(attribute)}(["']\])?$""")
    found = {}
    for item in comparisons(source):
        if item.operator in ("==", "!="):
            continue
        for field, value in ((item.left, item.right), (item.right, item.left)):
            if reads_attribute.search(field) and _STRING.fullmatch(value):
                with contextlib.suppress(InvalidValue):
                    found[item] = _compare_to(_as_version(item.left), item, _as_version(item.right))
    return found


def _comparison_hint(source: str, issue: Issue) -> str:
    """Quantities and versions have no ``<`` or ``>``, and equal no string or number."""
    types = _OPERAND_TYPES.search(issue.text)
    if types is None:
        return ""
    item = next((item for item in comparisons(source) if item.offset == issue.offset), None)
    if item is None or len(str(item)) > _QUOTED_MAX:
        return ""
    left_type, right_type = types.groups()
    both = {left_type, right_type}
    try:
        if _SEMVER in both and both <= {_SEMVER, "string", *_ATTRIBUTE}:
            left, right = _as_version(item.left), _as_version(item.right)
        elif _QUANTITY in both and both <= {_QUANTITY, "string", *_NUMBERS, *_ATTRIBUTE}:
            left, right = _as_quantity(item.left, left_type), _as_quantity(item.right, right_type)
        else:
            return ""
    except InvalidValue as error:
        return str(error)
    return f"replace {item} with {_compare_to(left, item, right)}"


def _compare_to(left: str, comparison: Comparison, right: str) -> str:
    return f"{left}.compareTo({right}) {comparison.operator} 0"


def _as_version(operand: str) -> str:
    """Raises InvalidValue for a text such as "latest", which would fail for every device."""
    literal = _STRING.fullmatch(operand) or _VERSION_LITERAL.fullmatch(operand)
    if literal is None:
        return operand
    version = semver.from_reported(literal[2])
    if not semver.has_syntax(version):
        raise InvalidValue(f"{literal[2]!r} is not a version: use MAJOR.MINOR.PATCH")
    return f'semver("{version}")'


def _as_quantity(operand: str, cel_type: str) -> str:
    """Raises InvalidValue for an amount such as "16GB", which would fail for every device."""
    if literal := _STRING.fullmatch(operand) or _QUANTITY_LITERAL.fullmatch(operand):
        Quantity.parse(literal[2])
    if cel_type == _QUANTITY:
        return operand
    if cel_type == "string":
        return f"quantity({operand})"
    if re.fullmatch(r"[0-9.]+([eE][+-]?[0-9]+)?", operand):
        return f'quantity("{operand}")'
    if cel_type in _ATTRIBUTE:
        raise InvalidValue(
            "an attribute is not a quantity; read amounts from device.capacity, and compare them "
            "with .compareTo(…)"
        )
    if cel_type != "int":
        raise InvalidValue(f"write {operand} as a quantity, and compare with .compareTo(…)")
    return f'quantity("0").add({operand})'  # quantity(string(…)) exceeds the cost limit
