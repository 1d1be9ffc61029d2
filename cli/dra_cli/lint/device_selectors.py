"""Warnings about CEL selectors that fail on the given devices, or match none of them.

If a selector fails on any device, the scheduler does not allocate the claim at all. As in the
scheduler, the selectors of the DeviceClass run first, for every device of every driver. The
selectors of the request run only for devices that the class has selected. If the class is not
given, it is unknown which these are: only what holds for all devices of the driver is reported.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache

from dra_cli.lint.codes import Code
from dra_cli.lint.objects import LintWarning, devices_of, requests_of
from dra_cli.lint.tree import Published, Tree
from dra_core.cel import (
    MAX_COST,
    CompileError,
    Deadline,
    DeadlineExceeded,
    DeviceField,
    DeviceInput,
    EvaluationFailed,
    Program,
    compile_selector,
    device_input,
    similar_field,
)
from dra_core.errors import counted
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.model.requests import DeviceClass, DeviceSelector
from dra_core.wire import AnyObject

_Selectors = tuple[DeviceSelector, ...]


@dataclass(frozen=True, slots=True)
class _Device:
    name: str
    driver: str
    input: DeviceInput


@dataclass(slots=True)
class _Selector:
    """A compiled selector, its position in its list, and its results so far."""

    index: int
    program: Program
    evaluated: list[_Device] = field(default_factory=list)
    matched: int = 0
    failed: list[tuple[_Device, EvaluationFailed]] = field(default_factory=list)


def warnings(
    objects: Sequence[AnyObject],
    deadline: Callable[[], Deadline] = Deadline,
    tree: Tree | None = None,
) -> Iterator[LintWarning]:
    """Returns warnings about the CEL selectors of classes, claims and templates.

    Skips selectors that do not compile or cost too much, because validation reports them.
    ``deadline`` returns a new deadline for each device.
    """
    tree, devices_in = tree or Tree(objects), cache(_devices)
    # The claims of a cluster are many, and their selectors few.
    known: dict[object, list[tuple[Code, int, str]]] = {}
    for item in objects:
        source = tree.source(item)
        if not (published := tree.published(source)).slices:
            continue
        for subject, path, before, selectors in _selections(item, tree):
            key = (
                published,
                before if isinstance(before, str) else _texts(before),
                _texts(selectors),
            )
            if key not in known:
                known[key] = list(_judge(before, selectors, devices_in(published), deadline))
            for code, index, message in known[key]:
                at = f"{path}.selectors[{index}].cel.expression"
                yield LintWarning(code, subject, at, message, item)


def _devices(published: Published) -> list[_Device]:
    return [
        _Device(f"{s.driver}/{s.pool.name}/{d.name}", s.driver, device_input(s.driver, d))
        for s in (item.spec for item in published.slices)
        for d in s.devices
    ]


def _texts(selectors: _Selectors) -> tuple[str | None, ...]:
    return tuple(item.expression if _is_cel(item) else None for item in selectors)


def _selections(
    item: AnyObject, tree: Tree
) -> Iterator[tuple[str, str, _Selectors | str, _Selectors]]:
    """Yields each list of selectors in an object, with its subject, path and class.

    The class is represented by its selectors or, if it is not given, by its name.
    """
    if isinstance(item, DeviceClass):
        yield f"DeviceClass {item.metadata.name}", "spec", (), item.spec.selectors
    elif isinstance(item, Claim | ClaimTemplate):
        subject, where, spec = devices_of(item)
        for path, request in requests_of(where, spec):
            found = tree.device_class(request.device_class_name, tree.source(item))
            if request.selectors and (not found or all(map(_is_cel, found.spec.selectors))):
                before = found.spec.selectors if found else request.device_class_name
                yield subject, path, before, request.selectors


def _judge(
    before: _Selectors | str,
    own: _Selectors,
    devices: Sequence[_Device],
    deadline: Callable[[], Deadline],
) -> Iterator[tuple[Code, int, str]]:
    """Yields the code, selector index and message of each warning about ``to_check``.

    ``of_class`` has the selectors of the DeviceClass or, if that is not given, its name.
    """
    selectors = _compiled(own)
    if isinstance(before, str):
        domains = {named.domain for item in selectors for named in item.program.referenced_fields}
        drivers = {before} if any(device.driver == before for device in devices) else domains
        devices = [device for device in devices if device.driver in drivers]
    first = [] if isinstance(before, str) else _compiled(before)
    for code, found, message in _evaluate(first, selectors, devices, deadline):
        if not isinstance(before, str) or len(found.failed) in (0, len(found.evaluated)):
            yield code, found.index, message


def _compiled(selectors: Sequence[DeviceSelector]) -> list[_Selector]:
    found = []
    for index, selector in enumerate(itertools.takewhile(_is_cel, selectors)):
        try:
            program = compile_selector(selector.expression or "")
        except CompileError:
            continue
        if program.max_cost <= MAX_COST:
            found.append(_Selector(index, program))
    return found


def _is_cel(selector: DeviceSelector) -> bool:
    return selector.expression is not None and not selector.unknown


def _evaluate(
    before: Sequence[_Selector],
    selectors: Sequence[_Selector],
    devices: Sequence[_Device],
    deadline: Callable[[], Deadline],
) -> Iterator[tuple[Code, _Selector, str]]:
    """Runs the selectors on the devices, and yields those that fail, time out or match none."""
    count = 0
    try:
        for device in devices:
            _evaluate_device([*before, *selectors], device, deadline())
            count += 1
    except DeadlineExceeded:
        pass
    for selector in selectors:
        evaluated = len(selector.evaluated)
        if selector.failed:
            code, message = Code.SELECTOR_ERROR, _failure(selector)
        elif count < len(devices):
            code = Code.SELECTOR_TIMEOUT
            message = f"evaluated for {count} of {len(devices)} devices only: time limit exceeded"
        elif evaluated and not selector.matched:
            code = Code.SELECTOR_MATCHES_NOTHING
            message = f"matches 0 of {counted(evaluated, 'device')}{_hints(selector)}"
        else:
            continue
        yield code, selector, message


def _evaluate_device(selectors: Iterable[_Selector], device: _Device, deadline: Deadline) -> None:
    for selector in selectors:
        deadline.check()
        selector.evaluated.append(device)
        try:
            matches = selector.program.matches(device.input, deadline)
        except DeadlineExceeded:
            raise
        except EvaluationFailed as error:
            selector.failed.append((device, error))
            return
        if not matches:
            return
        selector.matched += 1


def _failure(selector: _Selector) -> str:
    device, error = selector.failed[0]
    text = (
        f"fails on {len(selector.failed)} of {counted(len(selector.evaluated), 'device')}, on "
        f"{device.name} with {error.text!r}, so the scheduler does not allocate the claim"
    )
    if any(failure.text.startswith("no such key") for _, failure in selector.failed):
        text += ". Check for the driver first, or for the field with has(…)"
    return text + _hints(selector)


def _hints(selector: _Selector) -> str:
    """Says which referenced fields some devices lack, and suggests similar names."""
    devices, parts = selector.evaluated, []
    for named in selector.program.referenced_fields:
        having = sum(_has(device, named) for device in devices)
        if having < len(devices):
            verb = "has" if len(devices) == 1 else "have"
            part = f"; {having} of {counted(len(devices), 'device')} {verb} {named}"
            similar = None if having else _nearest(devices, named)
            parts.append(f"{part}, did you mean {similar}?" if similar else part)
    return "".join(parts)


def _has(device: _Device, named: DeviceField) -> bool:
    return named.identifier in device.input.identifiers(named.map).get(named.domain, ())


def _nearest(devices: Sequence[_Device], named: DeviceField) -> str | None:
    near = similar_field(named, (device.input for device in devices))
    if near is None:
        return None
    if near.domain == named.domain:
        return repr(near.identifier)
    if near.identifier == named.identifier:
        return f"the domain {near.domain!r}"
    return str(near)
