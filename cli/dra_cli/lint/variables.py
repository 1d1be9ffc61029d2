"""Checks objects with variables such as ``${APP}``, which Flux or envsubst replace later."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from dra_cli.lint.codes import Code
from dra_cli.lint.findings import Finding

_VARIABLE: Final = re.compile(r"(?<!\$)\$\{[A-Za-z_][^{}]*\}")
#: Values that replace a variable in a non-string field, tried in order. None counts as unset.
_STAND_INS: Final = (1, None)
_Objects = Sequence[Mapping[str, Any]]


def find_around(
    data: _Objects, find: Callable[[_Objects], list[Finding]]
) -> tuple[list[Finding], list[tuple[int, str]]]:
    """Runs ``find``, and drops the findings that a variable causes.

    Returns the remaining findings, and the variables that caused the dropped ones. Each variable is
    a pair: the index of its object in ``data``, and its text, such as ``${APP}``.
    """
    findings = find(data)
    causes = [(finding.index, _variable(finding, data[finding.index])) for finding in findings]
    filled = list(data)
    for stand_in in _STAND_INS:
        # A variable in a non-string field makes its object undecodable, which hides the object's
        # other findings. So replace the variable, and check again.
        undecodable = [f for f in findings if f.type == Code.UNDECODABLE]
        blocking = [f for f in undecodable if _variable(f, data[f.index])]
        if not blocking:
            break
        for finding in blocking:
            filled[finding.index] = copy.deepcopy(filled[finding.index])
            for parent, key in _locate(filled[finding.index], finding.field):
                parent[key] = stand_in
        findings = find(filled)
    kept = [finding for finding in findings if not _variable(finding, data[finding.index])]
    return kept, [(index, variable) for index, variable in dict.fromkeys(causes) if variable]


def _variable(finding: Finding, obj: Mapping[str, Any]) -> str:
    """Returns the variable that a finding is about, or ""."""
    if finding.type == Code.UNKNOWN_FIELD:
        return ""
    values = [parent[key] for parent, key in _locate(obj, finding.field)]
    if finding.level == "error" or finding.type == Code.UNKNOWN_CLAIM:
        values.append(finding.message)
    for value in values:
        if isinstance(value, str) and (match := _VARIABLE.search(value)):
            return match[0]
    return ""


def _locate(value: Any, field: str) -> Iterator[tuple[Any, Any]]:
    """Finds a field by a path such as ``a.b[0].c[example.com/d]``, and yields (parent, key).

    Keys can contain dots, so the path is matched against the actual keys instead of being split.
    """
    if not isinstance(value, Mapping | list):
        return
    field = field.removeprefix(".")
    for key in list(value) if isinstance(value, Mapping) else range(len(value)):
        for step in (str(key), f"[{key}]"):
            if field == step:
                yield value, key
            elif field.startswith((f"{step}.", f"{step}[")):
                yield from _locate(value[key], field.removeprefix(step))
