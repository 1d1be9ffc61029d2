"""Rules for node selectors of slices and devices (core/v1 NodeSelector)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from dra_core.schema.shapes import JSON
from dra_core.validation import names
from dra_core.validation.problems import Path, Problems, check_items, forbidden, invalid, required

_NEEDS_VALUES: Final = ("In", "NotIn")
_NO_VALUES: Final = ("Exists", "DoesNotExist")
_ONE_VALUE: Final = ("Gt", "Lt")


def node_selector(selector: JSON, path: Path) -> Problems:
    terms, where = selector.get("nodeSelectorTerms", []), path.child("nodeSelectorTerms")
    if not terms:
        yield required(where, "must have one node selector term")
    yield from check_items(terms, where, _term)


def slice_node_selector(selector: JSON, path: Path) -> Problems:
    """Validates a slice's node selector, which must have exactly one term."""
    yield from node_selector(selector, path)
    count = len(selector.get("nodeSelectorTerms", []))
    if count != 1:
        rule = "terms: write exactly one node selector term"
        yield invalid(path.child("nodeSelectorTerms"), count, rule)


def node_choice(
    holder: JSON,
    path: Path,
    fields: Sequence[str],
    check_selector: Callable[[JSON, Path], Problems],
    reason: str = "",
) -> Problems:
    chosen: list[str] = []
    for field in fields:
        value, where = holder.get(field), path.child(field)
        if value is None:
            continue
        if field == "nodeName":
            yield from names.dns_subdomain(value, where)
        elif field == "nodeSelector":
            yield from check_selector(value, where)
        elif not value:
            yield invalid(where, False, "must be true or absent")
        if value or field == "nodeSelector":
            chosen.append(field)
    rule = f"exactly one of {', '.join(fields)}{reason}"
    if not chosen:
        yield required(path, f"needs {rule}")
    if len(chosen) > 1:
        yield invalid(path, ", ".join(chosen), f"are set: keep {rule}")


def _term(term: JSON, path: Path) -> Problems:
    expressions, fields = term.get("matchExpressions", []), term.get("matchFields", [])
    yield from check_items(expressions, path.child("matchExpressions"), _label_requirement)
    yield from check_items(fields, path.child("matchFields"), _field_requirement)


def _label_requirement(requirement: JSON, path: Path) -> Problems:
    operator, values = requirement["operator"], requirement.get("values", [])
    where = path.child("values")
    if operator in _NEEDS_VALUES:
        if not values:
            yield required(where, f"operator {operator} needs at least one value")
    elif operator in _NO_VALUES:
        if values:
            yield forbidden(where, f"operator {operator} takes no values: remove them")
    elif operator in _ONE_VALUE:
        if len(values) != 1:
            yield required(where, f"operator {operator} needs one whole number as its value")
    else:
        rule = "is not a valid operator: use In, NotIn, Exists, DoesNotExist, Gt or Lt"
        yield invalid(path.child("operator"), operator, rule)
    yield from names.label_key(requirement["key"], path.child("key"))
    yield from check_items(values, where, names.label_value)


def _field_requirement(requirement: JSON, path: Path) -> Problems:
    operator, values = requirement["operator"], requirement.get("values", [])
    if operator not in _NEEDS_VALUES:
        yield invalid(path.child("operator"), operator, "is not supported here: use In or NotIn")
    elif len(values) != 1:
        yield required(path.child("values"), "needs exactly one node name")
    if requirement["key"] != "metadata.name":
        rule = "is not a supported field: use metadata.name"
        yield invalid(path.child("key"), requirement["key"], rule)
    else:
        yield from check_items(values, path.child("values"), names.dns_subdomain)
