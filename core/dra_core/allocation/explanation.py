"""Explains for each request which devices can be allocated, and why the others cannot.

Every result, including suggested changes, is verified by :func:`dra_core.allocation.search.search`.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Sequence
from typing import Final

from dra_core.allocation.combinations import explain_together
from dra_core.allocation.devices import PublishedDevice
from dra_core.allocation.groups import Group, grouped
from dra_core.allocation.places import Places
from dra_core.allocation.reasons import Code, Finding, Unschedulable
from dra_core.allocation.requests import Option, options
from dra_core.allocation.selector_reasons import not_of_class
from dra_core.allocation.trials import Trial, with_devices
from dra_core.errors import InvalidValue
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.requests import DeviceClaim, DeviceRequest, ExactRequest

#: How many groups of devices are shown, and for how many of them changes are tried.
_GROUPS, _TRIED = 5, 3
#: How many devices of each driver are compared with a class to which none belongs.
_COMPARED: Final = 1000


def explain_claims(claims: Sequence[Claim], places: Places) -> list[Finding]:
    """Explains whether devices can be allocated for the claims of a pod.

    Returns one finding if all requests fit together, and otherwise one for each request. If the
    requests fit only separately, an additional finding explains why.
    """
    found = [
        explain_request(claim, request, places)
        for claim in claims
        for request in claim.spec.devices.requests
    ]
    if any(finding.code is not Code.FITS for finding in found):
        return found
    together = explain_together(claims, places)
    return [together] if together.code is Code.FITS else [*found, together]


def explain_request(claim: Claim, request: DeviceRequest, places: Places) -> Finding:
    """Explains which devices match one request, ignoring the claim's other requests."""
    name = f"request {request.name} of claim {claim.metadata.name}"
    for exact in [*filter(None, [request.exactly]), *request.first_available]:
        if exact.device_class_name not in places.classes:
            return _missing_class(claim, request, exact, places)
    try:
        found = options(claim, request, places.classes, places.devices.gates_off)
        parts = [_explain_option(option, request, places) for option in found]
    except (Unschedulable, InvalidValue) as error:
        return Finding(Code.INVALID_REQUEST, f"{name}: {error}")
    if len(parts) == 1:
        return parts[0]
    fits = any(part.code is Code.FITS for part in parts)
    text = f"{name}: {'one' if fits else 'none'} of {len(parts)} alternatives fits"
    code = Code.FITS if fits else Code.NO_DEVICE_FITS
    alone = with_devices(claim, DeviceClaim((request,)))
    if fits and places.find_node([alone], places.nodes.values()).failed:
        code, text = Code.SELECTOR_ERROR, f"{text}, but a selector error aborts the allocation"
    return Finding(code, text, {"request": request.name}, tuple(parts))


def _missing_class(
    claim: Claim, request: DeviceRequest, exact: ExactRequest, places: Places
) -> Finding:
    missing = exact.device_class_name
    near = difflib.get_close_matches(missing, places.classes)
    known = ", ".join(sorted(places.classes)[:_GROUPS]) or "none"
    hint = f"did you mean {' or '.join(near)}?" if near else f"existing classes: {known}"
    facts = {"class": missing} | ({"similar": near[0]} if near else {})
    change = Trial(claim, request, exact, places).other_class(near)
    text = f"request {request.name} of claim {claim.metadata.name}: DeviceClass {missing}"
    return Finding(Code.CLASS_MISSING, f"{text} does not exist; {hint}", facts, change)


def _explain_option(option: Option, request: DeviceRequest, places: Places) -> Finding:
    fitting, groups = grouped(option, places)
    total = len(fitting) + sum(len(group.devices) for group in groups)
    what = _what(option)
    facts = {
        "request": option.name,
        "class": option.request.device_class_name,
        "devices": total,
        "fitting": len(fitting),
    }
    if not total:
        return Finding(Code.NO_DEVICES, f"{what}: {_no_devices(option, places)}", facts)
    trial = Trial(option.claim, request, option.request, places)
    text = f"{what}: {_fit(len(fitting), total)}"
    failing = [d for group in groups if Code.SELECTOR_ERROR in group.codes for d in group.devices]
    ended = bool(fitting) and trial.ends(option.request, trial.nodes(failing))
    result = trial.search(option.request, () if ended else trial.nodes(fitting))
    if result.node:
        return Finding(Code.FITS, text, facts)
    if result.short:
        return Finding(Code.NODE_RESOURCES, f"{text}, but {result.short}", facts)
    details = tuple(_details(groups, fitting, trial))
    if not fitting:
        return Finding(Code.NO_DEVICE_FITS, text, facts, details)
    if ended:
        text += ", but selector errors on other devices abort the allocation"
        return Finding(Code.SELECTOR_ERROR, text, facts, details)
    if option.needs_all:
        total -= sum(len(g.devices) for g in groups if Code.SELECTOR in g.codes)
    found = _too_few(option, fitting, total, trial, complete=result.complete)
    return Finding(found.code, f"{what}: {found.text}", facts, (*found.details, *details))


def _what(option: Option) -> str:
    devices = f"class {option.request.device_class_name}"
    if option.needs_all:
        devices = f"all devices of {devices}"
    elif option.request.device_count > 1:
        devices = f"{option.request.device_count} devices of {devices}"
    return f"request {option.name} of claim {option.claim.metadata.name} ({devices})"


def _fit(count: int, total: int) -> str:
    if total == 1:
        return "the only device fits" if count else "the only device does not fit"
    return f"{count or 'none'} of {total} devices {'fit' if count > 1 else 'fits'}"


def _no_devices(option: Option, places: Places) -> str:
    drivers: dict[str, list[PublishedDevice]] = {}
    for pool in places.devices.pools():
        drivers.setdefault(pool.id[0], []).extend(pool.devices)
    if not drivers:
        return "there are no ResourceSlices; is a DRA driver running on the nodes?"
    compared = [device for devices in drivers.values() for device in devices[:_COMPARED]]
    if not compared:
        return f"the ResourceSlices of {', '.join(drivers)} have no devices"
    why = not_of_class(option, compared)
    if why.startswith("device.driver"):
        verb = "publish" if len(drivers) > 1 else "publishes"
        why += f"; is that driver running? Only {', '.join(drivers)} {verb} devices"
    return f"no device belongs to the class: its selector {why}"


def _details(
    ordered: Sequence[Group], fitting: Sequence[PublishedDevice], trial: Trial
) -> Iterator[Finding]:
    total = len(fitting) + sum(len(group.devices) for group in ordered)
    tried: set[frozenset[Code]] = set()
    for group in ordered[:_GROUPS]:
        change: tuple[Finding, ...] = ()
        if group.codes not in tried and len(tried) < _TRIED:
            tried.add(group.codes)
            change = trial.change(group, fitting)
        if not fitting and group is ordered[0] and group.codes == {Code.IN_USE}:
            change = trial.waiting(group)
        text = f"{len(group.devices)} of {total}: {group}"
        yield Finding(group.reasons[0].code, text, group.facts(), change)
    if others := sum(len(group.devices) for group in ordered[_GROUPS:]):
        yield Finding(Code.NO_DEVICE_FITS, f"{others} of {total}: other reasons")


def _too_few(
    option: Option, fitting: Sequence[PublishedDevice], total: int, trial: Trial, *, complete: bool
) -> Finding:
    """Explains why the matching devices are not enough for the request, and suggests a change."""
    nodes = list(trial.nodes(fitting))
    best, wanted = trial.most_on_one_node(fitting), option.request.device_count
    if option.needs_all:
        text = f"all devices are requested, but only {len(fitting)} of {total} fit"
        if len(fitting) == total:
            text = trial.error(option.request, nodes)
        return Finding(Code.NOT_ALL, text, details=trial.exact_count(best, nodes))
    text = f"{_fit(len(fitting), total)}, at most {best} on one node"
    code = Code.TOO_FEW
    if wanted > DEVICES_MAX:
        text = f"a claim can have at most {DEVICES_MAX} devices"
    elif 1 < wanted <= best:
        text = f"{_fit(len(fitting), total)} alone, but not {wanted} together"
        if not complete:
            code = Code.NOT_SEARCHED
            text += " in the combinations tried; kube-scheduler may still find one"
    count = max(min(best, wanted - 1, DEVICES_MAX), 1)
    return Finding(code, text, details=trial.fewer_devices(count, nodes))
