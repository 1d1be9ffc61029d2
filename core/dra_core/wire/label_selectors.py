"""Parses, evaluates and formats LabelSelectors that are JSON data."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from dra_core.wire.codec import JSON

_KEY: Final = r"[A-Za-z0-9][\w./-]*"
_VALUE: Final = r"[\w.-]*"
_REQUIREMENT: Final = re.compile(
    rf"""\s*(?: !\s*(?P<absent>{_KEY})
    | (?P<key>{_KEY}) (?: \s*(?P<sign>==|=|!=)\s*(?P<value>{_VALUE})
                        | \s*(?P<order>[<>])\s*(?P<number>[0-9]+)
                        | \s+(?P<word>in|notin)\s*\((?P<values>[\w.,\s-]*)\) )? )\s*(?:,(?!$)|$)""",
    re.VERBOSE,
)
_FORMATS: Final = {
    "In": "{key} in ({values})",
    "NotIn": "{key} notin ({values})",
    "Exists": "{key}",
    "DoesNotExist": "!{key}",
    "Gt": "{key}>{values}",
    "Lt": "{key}<{values}",
}


def parse(written: str) -> JSON:
    """Converts text such as ``app=train,tier in (a,b),!old`` to a selector. Raises ValueError."""
    requirements = []
    position = 0
    while position < len(written):
        match = _REQUIREMENT.match(written, position)
        if not match:
            raise ValueError(f"{written!r} is not a label selector such as app=train,tier!=test")
        requirements.append(_requirement(match))
        position = match.end()
    return {"matchExpressions": requirements}


def _requirement(match: re.Match[str]) -> JSON:
    if match["absent"]:
        return {"key": match["absent"], "operator": "DoesNotExist"}
    if match["sign"]:
        operator = "NotIn" if match["sign"] == "!=" else "In"
        return {"key": match["key"], "operator": operator, "values": [match["value"]]}
    if match["order"]:
        operator = "Gt" if match["order"] == ">" else "Lt"
        return {"key": match["key"], "operator": operator, "values": [match["number"]]}
    if match["word"]:
        operator = "NotIn" if match["word"] == "notin" else "In"
        values = [value.strip() for value in match["values"].split(",")]
        return {"key": match["key"], "operator": operator, "values": values}
    return {"key": match["key"], "operator": "Exists"}


def text(selector: JSON) -> str:
    """Formats a selector for the query parameter ``labelSelector``."""
    parts = [f"{key}={value}" for key, value in (selector.get("matchLabels") or {}).items()]
    for item in selector.get("matchExpressions") or ():
        values = ",".join(sorted(item.get("values") or ()))
        parts.append(_FORMATS[item["operator"]].format(key=item["key"], values=values))
    return ",".join(sorted(parts))


def keys_of(selector: JSON) -> set[str]:
    """Returns the label keys that a selector reads."""
    expressions = selector.get("matchExpressions") or []
    return {*(selector.get("matchLabels") or {}), *(item["key"] for item in expressions)}


def selects(selector: JSON | None, labels: Mapping[str, str]) -> bool:
    """Returns whether a selector matches. An empty one matches all labels, a missing one none."""
    if selector is None:
        return False
    return (selector.get("matchLabels") or {}).items() <= labels.items() and all(
        holds(item["key"], item["operator"], tuple(item.get("values") or ()), labels)
        for item in selector.get("matchExpressions") or ()
    )


def holds(key: str, operator: str, values: Sequence[str], labels: Mapping[str, str]) -> bool:
    """Returns whether the labels meet one requirement.

    Gt and Lt occur in node selectors and in the text of a selector, but not in a LabelSelector.
    """
    value = labels.get(key)
    match operator:
        case "In":
            return value in values
        case "NotIn":
            return value not in values
        case "Exists":
            return value is not None
        case "DoesNotExist":
            return value is None
    number = _integer(value or "")
    limit = _integer(values[0]) if values else None
    if number is None or limit is None:
        return False
    return number > limit if operator == "Gt" else number < limit


def _integer(written: str) -> int | None:
    """Parses as Go's ParseInt does. ``int`` alone would also accept ``535_104``."""
    if not re.fullmatch(r"[+-]?[0-9]{1,63}", written):
        return None
    number = int(written)
    return number if -(2**63) <= number < 2**63 else None
