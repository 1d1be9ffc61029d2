"""Finds the part of a selector that rejects a device or fails to evaluate."""

from __future__ import annotations

import difflib
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final

from dra_core.allocation.allocator.devices import Devices, PublishedDevice
from dra_core.allocation.allocator.requests import Option
from dra_core.allocation.reasons import Code, Reason
from dra_core.cel import (
    CelError,
    CompileError,
    DeviceField,
    EvaluationFailed,
    TypesTooLarge,
    compile_selector,
    conjuncts,
    similar_field,
    version_comparisons,
    with_hints,
)
from dra_core.errors import InvalidValue
from dra_core.model.devices import AttributeValue, Version
from dra_core.quantity import Quantity

_SUMMARY: Final = "not selected by the request"
#: Matches the error for a malformed version or quantity, which already includes advice.
_INVALID_LITERAL: Final = re.compile(r"\b(version|quantity) .* is not valid: ")
#: Matches a device field or a literal in CEL. Fields are matched so that their quoted domain is not
#: mistaken for a literal.
_TOKEN: Final = re.compile(
    r"""device\.\w+\[(["']).*?\1\]\.\??\w+
    | (?P<literal>"[^"\\]*" | '[^'\\]*' | \b\d+\b | \btrue\b | \bfalse\b)""",
    re.VERBOSE,
)


def false_operands(option: Option, published: PublishedDevice) -> Iterator[Reason]:
    """Yields a reason for each operand of ``&&`` in the selectors that is false for the device."""
    for selector in option.request.selectors:
        expression = selector.expression or ""
        if _evaluate(expression, published) is not False:
            continue
        operands = [o for o in conjuncts(expression) if _evaluate(o, published) is False]
        for operand in operands or [expression]:
            values = ", ".join(_value_texts(operand, published))
            derived = _about_derived(option, operand, published)
            text = f"{_one_line(operand)} is false{derived}" + ("; found" if values else "")
            facts = {"expression": expression, "operand": operand}
            facts |= _compared(operand, published)
            yield Reason(Code.SELECTOR, _SUMMARY, text, values, facts, _distance(facts))


def _distance(facts: dict[str, str]) -> float:
    """Returns how far the device's value is from the one in the selector, from 0 to 1.

    Versions and quantities are compared as numbers, and other values by their spelling. The result
    is 1 if :func:`_compared` found no pair of values.
    """
    if "value" not in facts:
        return 1.0
    texts = [facts[name].strip("\"'") for name in ("compared", "value")]
    versions = [re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", text) for text in texts]
    try:
        numbers = [int(v[1]) * 1e8 + int(v[2]) * 1e4 + int(v[3]) for v in versions if v]
        if not all(versions):
            numbers = [Quantity.parse(text).approximate_float() for text in texts]
    except InvalidValue:
        return 1 - difflib.SequenceMatcher(None, texts[0].lower(), texts[1].lower()).ratio()
    # atan maps any relative difference to less than 0.5, and keeps the order.
    return math.atan(abs(numbers[0] - numbers[1]) / max(abs(numbers[0]), 1e-9)) / math.pi


def names_driver(option: Option, driver: str) -> bool:
    """Returns whether a selector of the request or its class mentions the driver."""
    selectors = (*option.device_class.spec.selectors, *option.request.selectors)
    quoted = re.compile(rf"""["']{re.escape(driver)}["'/]""")
    return any(quoted.search(selector.expression or "") for selector in selectors)


def is_of_kind(option: Option, published: PublishedDevice) -> bool:
    """Returns whether the request seems meant for this device of another class.

    A selector must name the device's driver. Also, none of the request's selector conditions may be
    false; if it has no selectors, those of its class are used. Conditions that fail to evaluate are
    ignored.
    """
    selectors = option.request.selectors or option.device_class.spec.selectors
    operands = (o for selector in selectors for o in conjuncts(selector.expression or ""))
    return names_driver(option, published.id.driver) and all(
        _evaluate(operand, published) is not False for operand in operands
    )


def _compared(operand: str, published: PublishedDevice) -> dict[str, str]:
    """Returns the expected and the actual value for a condition such as ``model == "a100"``.

    The result is empty unless the condition compares one device field with one literal.
    """
    all_literals = [token["literal"] for token in _TOKEN.finditer(operand) if token["literal"]]
    # If the condition has strings, ignore other literals, such as the 0 in compareTo(…) >= 0.
    literals = [literal for literal in all_literals if literal[0] in "\"'"] or all_literals
    values = [value for _, value in _fields(operand, published)]
    if len(literals) != 1 or len(values) != 1:
        return {}
    literal = literals[0]
    actual = values[0]
    if actual is None or isinstance(actual, tuple):
        return {}
    actual_text = value_text(actual)
    if isinstance(actual, Version | Quantity):
        actual_text = f'"{actual_text}"'
    if literal.replace("'", '"') == actual_text:
        return {}
    return {"compared": literal, "value": actual_text}


def not_of_class(option: Option, devices: Sequence[PublishedDevice]) -> tuple[str, str]:
    """Explains why a DeviceClass selects none of the devices.

    Returns a selector condition that the closest device does not meet, and a text about it.
    """
    selectors = option.device_class.spec.selectors
    operands = [o for selector in selectors for o in conjuncts(selector.expression or "")]
    unmet = [[o for o in operands if not _evaluate(o, published)] for published in devices]
    nearest = min(range(len(devices)), key=lambda index: len(unmet[index]))
    operand = unmet[nearest][0]
    values = ", ".join(_value_texts(operand, devices[nearest]))
    return operand, f"{_one_line(operand)} is false" + (f" (found {values})" if values else "")


def failure(
    option: Option, published: PublishedDevice, devices: Devices, error: CelError
) -> Reason:
    """Converts a selector error to a Reason, with a hint about the likely cause."""
    of_class = [item.expression or "" for item in option.device_class.spec.selectors]
    of_request = [item.expression or "" for item in option.request.selectors]
    failed = next(e for e in chain(of_class, of_request) if _evaluate(e, published) is None)
    where = "class" if failed in of_class else "request"
    facts = {"expression": failed, "selectorOf": where}
    if isinstance(error, TypesTooLarge):
        text = f"the selector of the {where} is not evaluated: {error.REASON}"
        return Reason(Code.SELECTOR_ERROR, "selector not evaluated", text, facts=facts)
    hint = ""
    if isinstance(error, EvaluationFailed):
        versions = (f.identifier for f, v in _fields(failed, published) if isinstance(v, Version))
        missing_field = next(_missing_fields(failed, published), None)
        if missing_field:
            facts["missing"] = str(missing_field)
        if derived := _about_derived(option, failed, published):
            hint = derived
        elif missing_field:
            similar, hint = _about_missing(missing_field, published, devices)
            if similar:
                facts |= {"similar": str(similar)}
        elif version := next(versions, None):
            facts["version"] = version
            if not _INVALID_LITERAL.search(str(error)):
                hint = _about_version(failed, version)
    problem = with_hints(error) if isinstance(error, CompileError) else str(error)
    failing = f"the selector of the {where} fails, so the claim gets no device at all"
    return Reason(Code.SELECTOR_ERROR, "selector fails", f"{failing}: {problem}{hint}", facts=facts)


def _about_version(expression: str, attribute: str) -> str:
    """Returns a hint on how to compare a version attribute."""
    corrections = version_comparisons(expression, attribute)
    if not corrections:
        return f"; {attribute} is a version, compare it with semver(…)"
    hints = (f"; replace {old} with {new}" for old, new in corrections.items())
    return f"; {attribute} is a version{''.join(hints)}"


def _about_derived(option: Option, expression: str, published: PublishedDevice) -> str:
    """Returns a hint if the expression reads a derived attribute of the request, or ""."""
    names = [item.name for item in option.request.derived_attributes]
    if not names:
        return ""
    for field in _missing_fields(expression, published):
        if field.is_attribute(names):
            return (
                f"; {field.domain}/{field.identifier} is a derived attribute, which selectors "
                "cannot see: repeat its expression in the selector"
            )
    return ""


def _about_missing(
    field: DeviceField, published: PublishedDevice, devices: Devices
) -> tuple[DeviceField | None, str]:
    """Returns a hint for a selector that reads an attribute or capacity that the device lacks.

    The result is a pair: a field with a similar name (or None), and the text of the hint.
    """
    if devices.have(field):
        return None, "; other devices have this field"
    other = replace(field, map="capacity" if field.map == "attributes" else "attributes")
    if _has_field(published, other):
        kind = "a capacity" if other.map == "capacity" else "an attribute"
        return other, f"; {field.identifier} is {kind}: {other}"
    # The selector may have the whole name in the brackets, as in attributes["example.com/model"].
    domain, _, identifier = field.domain.partition("/")
    split = replace(field, domain=domain, identifier=identifier)
    if _has_field(published, split):
        return split, f"; did you mean {split}?"
    if near := similar_field(field, [published.candidate.input]):
        if _has_field(published, near):
            suggestion = near.identifier if near.domain == field.domain else str(near)
            return near, f"; did you mean {suggestion}?"
        field = near
    identifiers = published.candidate.input.identifiers(field.map).get(field.domain, ())
    if not identifiers and "." not in field.domain:
        example = DeviceField(field.map, published.id.driver, "NAME")
        return None, f"; the key in brackets must be a domain, as in {example}"
    return None, f"; the device has: {', '.join(sorted(identifiers)) or 'none'}"


def _has_field(published: PublishedDevice, field: DeviceField) -> bool:
    return field.identifier in published.candidate.input.identifiers(field.map).get(
        field.domain, ()
    )


def _evaluate(expression: str, published: PublishedDevice) -> bool | None:
    """Evaluates the selector for the device. Returns None if the evaluation fails."""
    try:
        return published.is_selected_by(expression)
    except CelError:
        return None


def _missing_fields(expression: str, published: PublishedDevice) -> Iterator[DeviceField]:
    fields = compile_selector(expression).referenced_fields
    return (named for named in fields if not _has_field(published, named))


def _value_texts(expression: str, published: PublishedDevice) -> Iterator[str]:
    """Yields a text such as ``model "a100"`` for each field that the expression reads."""
    for field, value in _fields(expression, published):
        absent = f"no {field.identifier}"
        yield absent if value is None else f"{field.identifier} {value_text(value)}"


def _fields(
    expression: str, published: PublishedDevice
) -> Iterator[tuple[DeviceField, AttributeValue | Quantity | None]]:
    """Yields each field that the expression reads, with the device's value or None."""
    device = published.device
    for field in compile_selector(expression).referenced_fields:
        names = [f"{field.domain}/{field.identifier}"]
        if field.domain == published.id.driver:
            names += [field.identifier]
        attributes = [device.attributes[n] for n in names if n in device.attributes]
        capacities = [device.capacity[n].value for n in names if n in device.capacity]
        values = attributes if field.map == "attributes" else capacities
        yield field, values[0] if values else None


def value_text(value: AttributeValue | Quantity) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str):
        return f'"{value}"'
    if isinstance(value, Version):
        return value.text
    if isinstance(value, tuple):
        return f"[{', '.join(map(value_text, value))}]"
    return str(value)


def _one_line(expression: str) -> str:
    text = " ".join(expression.split())
    return text if len(text) <= 120 else f"{text[:117]}..."
