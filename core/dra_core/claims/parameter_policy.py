"""Generates a ValidatingAdmissionPolicy that refuses the parameters which a driver would refuse.

Each function returns a CEL expression whose value is a text with the problems of a value: empty if
there are none. The rules are those of :func:`dra_core.claims.configuration.read`, except the code
in ``__post_init__``.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from dra_core.claims import parameter_shapes
from dra_core.claims.configuration import SAFE_TEXT, known_kinds
from dra_core.claims.parameter_shapes import Shape, expected
from dra_core.errors import InvalidValue

#: Annotation of the policy: the driver's name and the shape of its parameters, for ``dra lint``.
ANNOTATION: Final = "dragoman/parameters"
_API: Final = "admissionregistration.k8s.io/v1"
_KIND: Final = "ValidatingAdmissionPolicy"
_TYPE_TESTS: Final = {
    "str": "type(@) == string",
    "int": "type(@) == int",
    "float": "(type(@) == int || type(@) == double)",
    "bool": "type(@) == bool",
    "null": "type(@) == null_type",
    "quantity": "(type(@) == int || type(@) == double || type(@) == string && isQuantity(@))",
    "list": "type(@) == list",
    "map": "type(@) == map",
    "object": "type(@) == map",
    "any": "true",
}
_CONFIGS: Final = (
    "(request.resource.resource == 'deviceclasses' ? dyn(object).?spec.?config : "
    "request.resource.resource == 'resourceclaims' ? dyn(object).?spec.?devices.?config : "
    "dyn(object).?spec.?spec.?devices.?config).orValue([])"
)
_OLD_CONFIGS: Final = "(oldObject == null ? [] : dyn(oldObject).?spec.?config.orValue([]))"
_NONE: Final = '""'


def policy(driver: str, shape: Shape) -> list[dict[str, Any]]:
    """Returns the policy for a driver's parameters, and its binding."""
    name, described = f"{driver}-parameters", parameter_shapes.to_json(shape)
    problems = _problems(parameter_shapes.from_json(described), "p", "", 0)
    is_own = f"c.?opaque.?driver.orValue('') == {_text(driver)} && has(c.opaque.parameters)"
    own = f".map(c, {is_own}, c.opaque.parameters)"
    new = "!(p in variables.before)"  # a class from before the policy can still get a label
    message = f"invalid parameters for driver {driver}"

    def rule(operations: list[str], *resources: str) -> dict[str, Any]:
        served = {"apiGroups": ["resource.k8s.io"], "apiVersions": ["*"]}
        return {**served, "operations": operations, "resources": list(resources)}

    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {
            "resourceRules": [
                rule(["CREATE"], "resourceclaims", "resourceclaimtemplates"),  # immutable specs
                rule(["CREATE", "UPDATE"], "deviceclasses"),
            ]
        },
        "variables": [
            {"name": "given", "expression": f"{_CONFIGS}{own}"},
            {"name": "before", "expression": f"{_OLD_CONFIGS}{own}"},
            {
                "name": "problems",
                "expression": f"variables.given.map(p, {new}, {problems}).join('')",
            },
        ],
        "validations": [
            {
                "expression": "variables.problems == ''",
                "message": message,
                "messageExpression": f"{_text(message + ':')} + variables.problems.substring(1)",
            }
        ],
    }
    notes = {ANNOTATION: json.dumps({"driver": driver, "shape": described})}
    binding = {"policyName": name, "validationActions": ["Deny"]}
    return [
        {
            "apiVersion": _API,
            "kind": _KIND,
            "metadata": {"name": name, "annotations": notes},
            "spec": spec,
        },
        {
            "apiVersion": _API,
            "kind": f"{_KIND}Binding",
            "metadata": {"name": name},
            "spec": binding,
        },
    ]


def described_by(item: Mapping[str, Any]) -> tuple[str, Shape] | None:
    """Returns driver and shape if an object is such a policy. Raises InvalidValue if damaged."""
    try:
        text = item["metadata"]["annotations"][ANNOTATION] if item["kind"] == _KIND else None
    except (KeyError, TypeError):
        return None
    if text is None:
        return None
    try:
        data = json.loads(text)
        return str(data["driver"]), parameter_shapes.from_json(data["shape"])
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise InvalidValue(f"not a description of parameters: {error!r}") from error


def _text(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _problem(path: str, text: str) -> str:
    return _text(f"; {path or 'the parameters'} {text}")


def _problems(shape: Shape, value: str, path: str, depth: int) -> str:
    """``value`` is an expression, ``path`` its name in messages, ``depth`` names new variables."""
    if shape.type == "any":
        return _NONE
    cases = []
    objects = shape.objects() if shape.type == "union" else []
    if len(objects) > 1:
        for choosers, member in objects:
            fits = [
                f"(!({_text(n)} in {value}) || {_is_one_of(f'{value}[{_text(n)}]', values)})"
                for n, values in choosers.items()
            ]
            test = " && ".join([f"type({value}) == map", *fits])
            cases.append((test, _contents(member, value, path, depth)))
        wrong_kind = _problem(f"{path}.kind".lstrip("."), f"must be {known_kinds(shape)}")
        cases.append((f"type({value}) == map", wrong_kind))
    cases += [
        (_has_type(member, value), _contents(member, value, path, depth))
        for member in (shape.members if shape.type == "union" else [shape])
        if member.type != "object" or len(objects) < 2
    ]
    return _first(cases, _problem(path, f"must be {expected(shape)}"))


def _first(cases: list[tuple[str, str]], otherwise: str = _NONE) -> str:
    return f"({''.join(f'{test} ? {result} : ' for test, result in cases)}{otherwise})"


def _has_type(shape: Shape, value: str) -> str:
    if shape.type == "union":
        return f"({' || '.join(_has_type(member, value) for member in shape.members)})"
    if shape.type == "choice":
        return _is_one_of(value, shape.values)
    return _TYPE_TESTS[shape.type].replace("@", value)


def _is_one_of(value: str, allowed: list[Any]) -> str:
    tests = []
    for kind, name in (str, "string"), (int, "int"), (bool, "bool"), (type(None), "null_type"):
        same = json.dumps([item for item in allowed if type(item) is kind], ensure_ascii=False)
        if same != "[]":
            tests.append(f"type({value}) == {name} && {value} in {same}")
    return f"({' || '.join(tests)})"


def _contents(shape: Shape, value: str, path: str, depth: int) -> str:
    """Returns the problems of a value that has the right type."""
    item = f"v{depth}"
    match shape.type:
        case "union":
            return _problems(shape, value, path, depth)
        case "str":
            return _first([(_is_unsafe(value), _problem(path, f"must be {SAFE_TEXT}"))])
        case "list":
            inner = _problems(shape.members[0], item, f"{path}[*]", depth + 1)
            return f"{value}.map({item}, {inner}).join('')"
        case "map":
            inner = _problems(shape.members[0], f"{value}[{item}]", f"{path}[*]", depth + 1)
            key = _is_unsafe(item), _problem(path, f"must have keys that are {SAFE_TEXT}")
            return f"{value}.map({item}, {_first([key], inner)}).join('')"
        case "object":
            return _fields(shape, value, path, depth)
    return _limits(shape, value, path)


def _is_unsafe(value: str) -> str:
    return rf"(!{value}.matches(r'^[\pL\pM\pN\pP\pS ]*$') || '..' in {value}.split('/'))"


def _limits(shape: Shape, value: str, path: str) -> str:
    cases = []
    for bound, sign, words in (shape.minimum, "<", "at least"), (shape.maximum, ">", "at most"):
        if bound is None:
            continue
        test = f"double({value}) {sign} double({_text(str(bound))})"
        if shape.type == "int" and abs(int(bound)) < 2**63:
            test = f"{value} {sign} {bound}"
        elif shape.type == "quantity":
            test = f"quantity(string({value})).compareTo(quantity({_text(str(bound))})) {sign} 0"
        cases.append((test, _problem(path, f"must be {words} {bound}")))
    return _first(cases) if cases else _NONE


def _fields(shape: Shape, value: str, path: str, depth: int) -> str:
    key, prefix = f"v{depth}", f"{path}." if path else ""
    known = json.dumps(list(shape.fields), ensure_ascii=False)
    advice = _text(f" is not known (use {', '.join(shape.fields) or 'an empty object'})")
    unknown = f"{_text(f'; {prefix}')} + {key} + {advice}"
    parts = [f"{value}.map({key}, !({key} in {known}), {unknown}).join('')"]
    for name, item in shape.fields.items():
        missing = _problem(prefix + name, "is required") if name in shape.required else _NONE
        inner = _problems(item, f"{value}[{_text(name)}]", prefix + name, depth + 1)
        parts.append(_first([(f"{_text(name)} in {value}", inner)], missing))
    return f"[{', '.join(parts)}].join('')"
