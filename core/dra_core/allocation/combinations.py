"""Explains why requests that can be satisfied individually cannot be satisfied together."""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Sequence
from dataclasses import replace

from dra_core.allocation.devices import PublishedDevice
from dra_core.allocation.groups import grouped
from dra_core.allocation.places import Places
from dra_core.allocation.reasons import Code, Finding
from dra_core.allocation.requests import Option, options
from dra_core.allocation.selector_reasons import value_text
from dra_core.allocation.trials import change_finding, with_devices
from dra_core.cel import CelError
from dra_core.errors import listed
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.requests import DeviceConstraint

_DISTINCT = "distinctAttribute", "different values"


def explain_together(claims: Sequence[Claim], places: Places) -> Finding:
    """Names a node that has devices for all claims together, or explains why there is none."""
    for claim in claims:
        requests = claim.spec.devices.requests
        choices = (filter(None, (r.exactly, *r.first_available)) for r in requests)
        count = sum(min(item.device_count for item in items) for items in choices)
        if count > DEVICES_MAX:
            text = f"requests {count} devices, but a claim can have at most {DEVICES_MAX}"
            return Finding(Code.COMBINATION, f"claim {claim.metadata.name} {text}; use two claims")
    found = places.find_node(claims, places.nodes.values())
    if found.node:
        text = f"node {found.node} has devices for all requests"
        return Finding(Code.FITS, text, {"node": found.node})
    if found.short:
        return Finding(Code.NODE_RESOURCES, f"devices fit, but {found.short}")
    if not found.complete:
        return Finding(
            Code.NOT_SEARCHED,
            "each request fits alone, but the search for a node with devices for all requests "
            "reached its limit; kube-scheduler may still find one",
        )
    text = "each request fits alone, but no node has enough devices for all of them together"
    if any(claim.spec.devices.constraints for claim in claims):
        text = "devices match, but no node has enough devices that satisfy the constraints"
    if found.failed:
        text = f"a CEL evaluation error aborts the allocation: {found.error}"
    code = Code.SELECTOR_ERROR if found.failed else Code.COMBINATION
    return Finding(code, text, details=tuple(_constraints(claims, places)))


def _constraints(claims: Sequence[Claim], places: Places) -> Iterator[Finding]:
    """Yields a finding for each constraint whose correction or removal makes the claims fit."""
    for claim in claims:
        for constraint in claim.spec.devices.constraints:
            devices = [
                (option, device)
                for request in claim.spec.devices.requests
                for option in options(claim, request, places.classes, places.devices.gates_off)
                if option.is_in(constraint.requests)
                for device in grouped(option, places)[0]
            ]
            for text, changed in _changes(constraint, devices):
                others = (changed if c is constraint else c for c in claim.spec.devices.constraints)
                kept = replace(claim.spec.devices, constraints=tuple(filter(None, others)))
                trial = with_devices(claim, kept)
                all_claims = [trial if item is claim else item for item in claims]
                if places.find_node(all_claims, places.nodes.values()).node:
                    change = change_finding(text, trial)
                    yield _constraint(constraint, devices, change)
                    break


def _changes(
    constraint: DeviceConstraint, devices: Sequence[tuple[Option, PublishedDevice]]
) -> Iterator[tuple[str, DeviceConstraint | None]]:
    """Yields possible fixes for a constraint, each as a description and the new constraint.

    If the attribute name looks misspelt, the first fix corrects it. The last fix removes the
    constraint, so its new constraint is None.
    """
    attribute = _attribute(constraint)
    if similar := _similar(attribute, devices):
        corrected = (
            replace(constraint, match_attribute=similar)
            if constraint.match_attribute
            else replace(constraint, distinct_attribute=similar)
        )
        yield f"with {similar} instead of {attribute}", corrected
    yield "without this constraint", None


def _attribute(constraint: DeviceConstraint) -> str:
    return constraint.match_attribute or constraint.distinct_attribute or ""


def _similar(attribute: str, devices: Sequence[tuple[Option, PublishedDevice]]) -> str | None:
    if any(_value(attribute, *item) for item in devices):
        return None
    known = {
        name if "/" in name else f"{device.id.driver}/{name}"
        for _, device in devices
        for name in device.device.attributes
    }
    return next(iter(difflib.get_close_matches(attribute, sorted(known), 1)), None)


def _value(attribute: str, option: Option, device: PublishedDevice) -> str | None:
    try:
        found = option.derived.find(attribute, device.candidate)
    except CelError:
        return "a derived attribute that fails to evaluate"
    return None if found is None else value_text(found)


def _constraint(
    constraint: DeviceConstraint,
    devices: Sequence[tuple[Option, PublishedDevice]],
    change: Finding,
) -> Finding:
    attribute = _attribute(constraint)
    values: dict[str, dict[str, None]] = {}
    for option, device in devices:
        text = _value(attribute, option, device) or "no such attribute"
        values.setdefault(option.name, {})[text] = None
    shown = "; ".join(f"devices for {name} have {listed(found)}" for name, found in values.items())
    kind, needed = ("matchAttribute", "equal values") if constraint.match_attribute else _DISTINCT
    facts = {"attribute": attribute, "values": {name: list(v) for name, v in values.items()}}
    return Finding(Code.CONSTRAINT, f"{kind} {attribute} needs {needed}; {shown}", facts, (change,))
