"""Warnings about CEL selectors that fail on the given devices, or match none of them.

If a selector fails on any device, the scheduler does not allocate the claim at all. As in the
scheduler, the selectors of the DeviceClass run first, for every device of every driver. The
selectors of the request run only for devices that the class has selected.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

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
from dra_core.lint.codes import Code
from dra_core.lint.objects import LintWarning, devices_of, requests_of
from dra_core.model.claims import Claim, ClaimTemplate
from dra_core.model.requests import DeviceClass, DeviceSelector
from dra_core.model.slices import ResourceSlice
from dra_core.wire import AnyObject


@dataclass(frozen=True, slots=True)
class _Device:
    name: str
    input: DeviceInput


@dataclass(slots=True)
class _Selector:
    subject: str
    path: str
    program: Program
    evaluated: list[_Device] = field(default_factory=list)
    matched: int = 0
    failed: list[tuple[_Device, EvaluationFailed]] = field(default_factory=list)


def warnings(
    objects: Sequence[AnyObject], deadline: Callable[[], Deadline] = Deadline
) -> Iterator[LintWarning]:
    """Returns warnings about the CEL selectors of classes, claims and templates.

    Skips selectors that do not compile or cost too much, because validation reports them.
    ``deadline`` returns a new deadline for each device.
    """
    devices = [
        _Device(f"{spec.driver}/{spec.pool.name}/{d.name}", device_input(spec.driver, d))
        for spec in (item.spec for item in objects if isinstance(item, ResourceSlice))
        for d in spec.devices
    ]
    if not devices:
        return
    classes = {o.metadata.name: o for o in objects if isinstance(o, DeviceClass)}
    for device_class in classes.values():
        yield from _evaluate([], _class_selectors(device_class), devices, deadline)
    for item in objects:
        if not isinstance(item, Claim | ClaimTemplate):
            continue
        subject, where, spec = devices_of(item)
        for path, request in requests_of(where, spec):
            selectors = _compiled(subject, path, request.selectors)
            of_class = classes.get(request.device_class_name)
            if selectors and (not of_class or all(map(_is_cel, of_class.spec.selectors))):
                before = _class_selectors(of_class) if of_class else []
                yield from _evaluate(before, selectors, devices, deadline)


def _class_selectors(device_class: DeviceClass) -> list[_Selector]:
    subject = f"DeviceClass {device_class.metadata.name}"
    return _compiled(subject, "spec", device_class.spec.selectors)


def _compiled(subject: str, where: str, selectors: Sequence[DeviceSelector]) -> list[_Selector]:
    found = []
    for index, selector in enumerate(itertools.takewhile(_is_cel, selectors)):
        try:
            program = compile_selector(selector.expression or "")
        except CompileError:
            continue
        if program.max_cost <= MAX_COST:
            path = f"{where}.selectors[{index}].cel.expression"
            found.append(_Selector(subject, path, program))
    return found


def _is_cel(selector: DeviceSelector) -> bool:
    return selector.expression is not None and not selector.unknown


def _evaluate(
    before: Sequence[_Selector],
    selectors: Sequence[_Selector],
    devices: Sequence[_Device],
    deadline: Callable[[], Deadline],
) -> Iterator[LintWarning]:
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
            message = f"matches 0 of {evaluated} devices{_hints(selector)}"
        else:
            continue
        yield LintWarning(code, selector.subject, selector.path, message)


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
    return (
        f"fails on {len(selector.failed)} of {len(selector.evaluated)} devices, on {device.name} "
        f"with {error.text!r}, so the scheduler does not allocate the claim. Check for the driver "
        f"first, or for the field with has(…){_hints(selector)}"
    )


def _hints(selector: _Selector) -> str:
    devices, parts = selector.evaluated, []
    for named in selector.program.referenced_fields:
        having = sum(_has(device, named) for device in devices)
        if having < len(devices):
            part = f"; {having} of {len(devices)} devices have {named}"
            similar = None if having else _nearest(devices, named)
            parts.append(f"{part}, did you mean {similar}?" if similar else part)
    return "".join(parts)


def _has(device: _Device, named: DeviceField) -> bool:
    return named.identifier in device.input.identifiers(named.map).get(named.domain, ())


def _nearest(devices: Sequence[_Device], named: DeviceField) -> str | None:
    near = similar_field(named, (device.input for device in devices))
    if near is None:
        return None
    return repr(near.identifier) if near.domain == named.domain else f"the domain {near.domain!r}"
