"""Suggests changes to a request's selectors that would make them match a device."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from dra_core.allocation.reasons import Change, Reason
from dra_core.cel import conjuncts, version_comparisons
from dra_core.model.requests import DeviceSelector, ExactRequest

#: Matches a quoted version in a CEL expression, such as "1.2.3".
_VERSION: Final = re.compile(r"""(['"])[0-9]+\.[0-9]+\.[0-9]+[^'"]*\1""")


def for_false_operand(reason: Reason) -> Iterator[Change]:
    """Suggests how to change or remove a selector condition that the device does not meet."""
    operand = reason.facts["operand"]
    value = reason.facts.get("value")
    old = reason.facts.get("compared", "")
    is_opposite = {value, old.strip("'\"")} == {"true", "false"}
    if value and not is_opposite:
        new = value.join(operand.rsplit(old, 1))
        # For a number, quote the whole condition: "4 instead of 8" could mean the device count.
        text = " ".join(new.split()) if old.isdigit() else f"{value} instead of {old}"
        yield Change(f"with {text}", lambda r: _with_operand(r, operand, new))
        wider = _inclusive(new)
        if wider != new:
            yield Change(
                f"with {' '.join(wider.split())}", lambda r: _with_operand(r, operand, wider)
            )
    yield Change("without this condition", lambda r: _with_operand(r, operand, ""), removes=True)


def _inclusive(comparison: str) -> str:
    """Changes a comparison such as ``a > 4`` so that it is true for equal values."""
    inclusive = re.sub(r"(?<=\s)([<>])(?=\s)", r"\1=", comparison)
    for method, operator in (("isGreaterThan", ">="), ("isLessThan", "<=")):
        if f".{method}(" in inclusive and inclusive.rstrip().endswith(")") and "!" not in inclusive:
            return f"{inclusive.replace(method, 'compareTo').rstrip()} {operator} 0"
    return inclusive


def _with_operand(request: ExactRequest, old: str, new: str) -> ExactRequest:
    """Replaces an operand of ``&&`` in the request's selectors. An empty ``new`` removes it."""
    selectors = []
    for selector in request.selectors:
        parts = conjuncts(selector.expression or "")
        if old not in parts:
            selectors.append(selector)
        elif kept := [new if part == old else part for part in parts if new or part != old]:
            selectors.append(DeviceSelector(" && ".join(kept)))
    return replace(request, selectors=tuple(selectors))


def for_error(reason: Reason) -> Iterator[Change]:
    """Suggests fixes for a selector that fails to evaluate, such as adding a ``has()`` check."""
    if reason.facts["selectorOf"] == "class":
        return
    expression = reason.facts["expression"]
    missing = reason.facts.get("missing")
    if version := reason.facts.get("version"):
        yield from _for_version(expression, version)
    if missing is None:
        return
    if similar := reason.facts.get("similar"):
        yield _corrected(expression, missing, similar)
    guard = f"has({missing}) && "
    needs_parentheses = len(conjuncts(guard + expression)) == 1  # && binds tighter than || and ?:
    where = "(…) around" if needs_parentheses else "before"
    yield _rewritten(f"with {guard}{where} the selector", expression, f"{guard}({expression})")


def _for_version(expression: str, attribute: str) -> Iterator[Change]:
    """Suggests how to compare a version attribute with ``semver()`` instead of a string."""
    if corrections := version_comparisons(expression, attribute):
        changed = expression
        for old, new in corrections.items():
            changed = changed.replace(old.written, new)
        yield _rewritten(f"with {' and '.join(corrections.values())}", expression, changed)
    elif literal := _VERSION.search(expression):
        yield _replacement(expression, literal[0], f"semver({literal[0]})")


def _corrected(expression: str, missing: str, similar: str) -> Change:
    """Returns a change that reads the field ``similar`` instead of the field ``missing``."""
    old_domain, old = _domain_and_name(missing)
    domain, new = _domain_and_name(similar)
    if missing.split("[", maxsplit=1)[0] != similar.split("[", maxsplit=1)[0] or (
        domain != old_domain and new != old
    ):
        whole = rf"""device\.\w+\[(["']){re.escape(old_domain)}\1\]\.{re.escape(old)}\b"""
        changed = re.sub(whole, lambda _: similar, expression)
        return _rewritten(f"with {similar} instead of {missing}", expression, changed)
    if domain == old_domain:
        return _replacement(expression, old, new)
    field = re.compile(rf"""(["']){re.escape(old_domain)}(\1\]\.\??{re.escape(old)})\b""")
    changed = field.sub(rf"\g<1>{domain}\g<2>", expression)
    return _rewritten(f"with {domain} instead of {old_domain}", expression, changed)


def _domain_and_name(field: str) -> list[str]:
    """Splits ``device.attributes["DOMAIN"].NAME`` into domain and name."""
    return field.split('["')[1].split('"].')


def _replacement(expression: str, old: str, new: str) -> Change:
    return _rewritten(f"with {new} instead of {old}", expression, expression.replace(old, new))


def _rewritten(text: str, old: str, new: str) -> Change:
    """Returns a change that replaces the whole selector ``old`` with ``new``."""

    def apply(request: ExactRequest) -> ExactRequest:
        selectors = (DeviceSelector(new) if s.expression == old else s for s in request.selectors)
        return replace(request, selectors=tuple(selectors))

    return Change(text, apply)
