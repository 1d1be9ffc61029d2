"""Warnings about CEL selectors that fail on the given devices, or match none of them.

If a selector fails on any device, the scheduler does not allocate the claim at all. As in the
scheduler, the selectors of the DeviceClass run first, for every device of every driver. The
selectors of the request run only for devices that the class has selected. If the class is not
*given*, that is, among the checked objects, it is unknown which these are: only what holds for all
devices of the driver is reported.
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
    tree = tree or Tree(objects)
    devices_in = cache(_devices)
    # Cache the results, because a cluster has many claims but few distinct selectors.
    results: dict[object, list[tuple[Code, int, str]]] = {}
    for item in objects:
        source = tree.source(item)
        published = tree.published(source)
        if not published.slices:
            continue
        for subject, path, of_class, selectors in _selections(item, tree):
            key = (
                published,
                of_class if isinstance(of_class, str) else _texts(of_class),
                _texts(selectors),
            )
            if key not in results:
                results[key] = list(
                    _check_selectors(of_class, selectors, devices_in(published), deadline)
                )
            for code, index, message in results[key]:
                field_path = f"{path}.selectors[{index}].cel.expression"
                yield LintWarning(code, subject, field_path, message, item)


def _devices(published: Published) -> list[_Device]:
    devices = []
    for resource_slice in published.slices:
        spec = resource_slice.spec
        for device in spec.devices:
            name = f"{spec.driver}/{spec.pool.name}/{device.name}"
            devices.append(_Device(name, spec.driver, device_input(spec.driver, device)))
    return devices


def _texts(selectors: _Selectors) -> tuple[str | None, ...]:
    return tuple(item.expression if _is_cel(item) else None for item in selectors)


def _selections(
    item: AnyObject, tree: Tree
) -> Iterator[tuple[str, str, _Selectors | str, _Selectors]]:
    """Yields (subject, field path, class, selectors) for each list of selectors in an object.

    The class is represented by its selectors or, if it is not given, by its name.
    """
    if isinstance(item, DeviceClass):
        yield f"DeviceClass {item.metadata.name}", "spec", (), item.spec.selectors
    elif isinstance(item, Claim | ClaimTemplate):
        subject, where, spec = devices_of(item)
        for path, request in requests_of(where, spec):
            device_class = tree.device_class(request.device_class_name, tree.source(item))
            if not request.selectors:
                continue
            if not device_class:
                yield subject, path, request.device_class_name, request.selectors
            elif all(map(_is_cel, device_class.spec.selectors)):
                yield subject, path, device_class.spec.selectors, request.selectors


def _check_selectors(
    of_class: _Selectors | str,
    to_check: _Selectors,
    devices: Sequence[_Device],
    deadline: Callable[[], Deadline],
) -> Iterator[tuple[Code, int, str]]:
    """Yields the code, selector index and message of each warning about ``to_check``.

    ``of_class`` has the selectors of the DeviceClass or, if that is not given, its name.
    """
    selectors = _compiled(to_check)
    if isinstance(of_class, str):
        # Guess the driver of the unknown class: the one with the class's name or, failing that,
        # those whose domains the selectors read.
        domains = {named.domain for item in selectors for named in item.program.referenced_fields}
        drivers = {of_class} if any(device.driver == of_class for device in devices) else domains
        devices = [device for device in devices if device.driver in drivers]
    class_selectors = [] if isinstance(of_class, str) else _compiled(of_class)
    for code, selector, message in _evaluate(class_selectors, selectors, devices, deadline):
        # An unknown class may exclude the devices on which the selector fails, so in that case a
        # failure is reported only if it occurs on every device.
        if not isinstance(of_class, str) or len(selector.failed) in (0, len(selector.evaluated)):
            yield code, selector.index, message


def _compiled(selectors: Sequence[DeviceSelector]) -> list[_Selector]:
    """Compiles the selectors before the first that is not CEL. Skips invalid and costly ones."""
    compiled = []
    for index, selector in enumerate(itertools.takewhile(_is_cel, selectors)):
        try:
            program = compile_selector(selector.expression or "")
        except CompileError:
            continue
        if program.max_cost <= MAX_COST:
            compiled.append(_Selector(index, program))
    return compiled


def _is_cel(selector: DeviceSelector) -> bool:
    return selector.expression is not None and not selector.unknown


def _evaluate(
    class_selectors: Sequence[_Selector],
    selectors: Sequence[_Selector],
    devices: Sequence[_Device],
    deadline: Callable[[], Deadline],
) -> Iterator[tuple[Code, _Selector, str]]:
    """Runs the selectors on the devices, and yields those that fail, time out or match none."""
    finished = 0
    try:
        for device in devices:
            _evaluate_device([*class_selectors, *selectors], device, deadline())
            finished += 1
    except DeadlineExceeded:
        pass
    for selector in selectors:
        evaluated = len(selector.evaluated)
        if selector.failed:
            code, message = Code.SELECTOR_ERROR, _failure(selector)
        elif finished < len(devices):
            code = Code.SELECTOR_TIMEOUT
            message = (
                f"evaluated for {finished} of {len(devices)} devices only: time limit exceeded"
            )
        elif evaluated and not selector.matched:
            code = Code.SELECTOR_MATCHES_NOTHING
            message = f"matches 0 of {counted(evaluated, 'device')}{_hints(selector)}"
        else:
            continue
        yield code, selector, message


def _evaluate_device(selectors: Iterable[_Selector], device: _Device, deadline: Deadline) -> None:
    """Runs the selectors until one fails or does not match, and records the result in each."""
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
    devices = selector.evaluated
    parts = []
    for referenced in selector.program.referenced_fields:
        having = sum(_has(device, referenced) for device in devices)
        if having < len(devices):
            verb = "has" if len(devices) == 1 else "have"
            part = f"; {having} of {counted(len(devices), 'device')} {verb} {referenced}"
            similar = None if having else _nearest(devices, referenced)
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
