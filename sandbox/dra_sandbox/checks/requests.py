"""Checks of claims as users write them, judged by what the container of each request gets.

No check knows what a driver's variables mean. So each learns from simpler claims what belongs to a
device or to the parameters, and then looks for that.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, NamedTuple

from dra_core.errors import listed
from dra_core.model.devices import DeviceId
from dra_core.names import DeviceName, DriverName
from dra_sandbox import containers
from dra_sandbox.checks import counts, harm, prepared, traces
from dra_sandbox.checks.claims import SUBREQUEST, Claim, Request
from dra_sandbox.checks.outcomes import Failed, NotApplicable, Refused
from dra_sandbox.checks.prepared import Prepared
from dra_sandbox.checks.trial import Trial

_OTHER_DRIVER: Final = DriverName("other.conformance.example.com")
_DEVICE_NODE: Final = "the device node"


class Grant(NamedTuple):
    """One thing that a container gets. A variable with a list has one for each item."""

    kind: str
    value: str


def answer(trial: Trial) -> None:
    _check_all_are_answered(trial, trial.allocate())
    with contextlib.suppress(NotApplicable):
        counts.need(trial, 2)
        _check_all_are_answered(trial, trial.allocate({"count": 2}))


def _check_all_are_answered(trial: Trial, claim: Claim) -> None:
    item = trial.prepare(claim)
    for result in claim.results:
        if not any(device.stands_for(result) for device in item.answer):
            raise Failed(
                f"prepare answers without the device {result.device}, so the kubelet passes "
                "nothing of it to a container; waive this check if the driver uses NRI"
            )
    if not prepared.cdi_ids(item.answer):
        if any(path.parent == trial.node.cdi for path in item.mentions):
            raise Failed(f"prepare writes a CDI file for {claim}, but answers with no CDI device")
        raise NotApplicable("the answer has no CDI device; what NRI gives to containers is unknown")
    trial.end(claim)


def two_requests(trial: Trial) -> None:
    first, second = two_free_devices(trial)
    counts.need(trial, 1)
    counts.need(trial, 2)
    requests = [Request("r0", first), Request("r1", second)]
    alone: dict[str, set[Grant]] = {}
    for request in requests:
        alone |= _usual_grants(trial, partial(trial.allocate, request))
    item = trial.prepare(trial.allocate(*requests), "prepare of a claim with two requests")
    if alone["r0"] == alone["r1"]:
        raise NotApplicable("the container edits do not tell two devices apart")
    for name, other in (("r0", "r1"), ("r1", "r0")):
        grants = _grants(trial, item, name)
        whom = f"of two requests, the container of {name}"
        if foreign := grants & (alone[other] - alone[name]):
            raise Failed(f"{whom} gets what belongs to the device of {other}: {_shown(foreign)}")
        _check_has_device(whom, grants, alone[name])


def first_available(trial: Trial) -> None:
    device = _single_device(trial)
    usual = _usual_grants(trial, partial(trial.allocate, Request("r0", device)))["r0"]
    claim = trial.allocate(Request("r0", device, first_available=True))
    item = trial.prepare(claim, "prepare of a claim with firstAvailable")
    if prepared.cdi_ids(item.answer) != prepared.cdi_ids(item.answer, "r0"):
        raise Failed(
            f"prepare answers with the request 'r0/{SUBREQUEST}', but the kubelet looks for 'r0', "
            "so a container that names its request lacks the device"
        )
    _check_has_device("with firstAvailable, the container", _grants(trial, item, "r0"), usual)


def parameters(trial: Trial) -> None:
    if trial.settings.parameters is None:
        raise NotApplicable("it needs parameters; set --parameters or PARAMETERS")
    first, second = two_free_devices(trial)
    requests = [Request("r0", first), Request("r1", second)]
    if not counts.accepts(trial, *requests):
        raise NotApplicable("it needs two requests for one device each, which the driver refuses")
    _check_scopes(trial, requests, ["r0", "r1"])
    with contextlib.suppress(NotApplicable):
        requests = [Request("r0", first), Request("r1", second, first_available=True)]
        _check_scopes(trial, requests, [f"r1/{SUBREQUEST}", "r1"])


def _check_scopes(trial: Trial, requests: list[Request], scopes: list[str]) -> None:
    configured = _usual_grants(trial, partial(trial.allocate, *requests))
    try:
        default = _usual_grants(trial, partial(trial.allocate, *requests, config=[]))
    except Refused as error:
        raise NotApplicable(f"without parameters, {error}") from error
    if configured == default:
        raise NotApplicable("the parameters change nothing that a container gets")
    opaque = {"driver": trial.plugin.name, "parameters": trial.settings.parameters}
    for scope in scopes:
        claim = trial.allocate(*requests, config=[{"requests": [scope], "opaque": opaque}])
        item = trial.prepare(claim, "prepare of a claim with parameters for one request")
        for result in claim.results:
            name = result.main_request
            applies = scope in (name, result.request)
            expected = configured[name] if applies else default[name]
            affected = configured[name] ^ default[name]
            grants = _grants(trial, item, name)
            whom = f"with parameters for {scope} alone, the container of {result.request}"
            if wrong := (grants - expected) & affected:
                raise Failed(f"{whom} gets {_shown(wrong)}")
            if missing := (expected - grants) & affected:
                raise Failed(f"{whom} lacks {_shown(missing)}")
        trial.end(claim)


def other_driver(trial: Trial) -> None:
    device = _free_device(trial)
    own = Request("r1", _single_device(trial))
    usual = _usual_grants(trial, partial(trial.allocate, own))["r1"]
    opaque = {"driver": _OTHER_DRIVER, "parameters": {"kind": "OtherConfig"}}
    config = [*trial.claims.usual_config(trial.plugin.name), {"opaque": opaque}]
    # Two drivers often have the same names: the node's for the pool, gpu-1 for a device.
    namesakes = [other.device for other in trial.devices() if other != device]
    what = "a claim that also has another driver's device and parameters"
    for name in (DeviceName("other-0"), *namesakes[:1]):
        foreign = Request("r0", DeviceId(_OTHER_DRIVER, device.pool, name), is_published=False)
        item = trial.prepare(trial.allocate(foreign, own, config=config), f"prepare of {what}")
        grants = _grants(trial, item, "r1")
        _check_has_device(f"with {what}, the container", grants, usual)
        if _nodes(usual) and len(_nodes(grants)) > len(_nodes(usual)):
            more = _shown(_nodes(grants - usual))
            raise Failed(f"with {what}, the container also gets {more}")
        trial.end(item.claim)


def several_claims(trial: Trial) -> None:
    counts.need(trial, 1)
    requests = [Request("r0", device) for device in two_free_devices(trial)]
    alone = [_usual_grants(trial, partial(trial.allocate, request))["r0"] for request in requests]
    claims = [trial.allocate(request) for request in requests]
    call = "prepare of two claims in one call"
    for repeats_first in (False, True):
        if repeats_first:  # as the kubelet does after a call that has failed for the second
            trial.prepare(claims[0])
        items = trial.prepare_all([claims], call)
        for item, own, other in zip(items, alone, reversed(alone), strict=True):
            grants = _grants(trial, item, "r0")
            whom = f"after {call}, the container of {item.claim}"
            if foreign := grants & (other - own):
                raise Failed(f"{whom} gets what belongs to the other claim: {_shown(foreign)}")
            _check_has_device(whom, grants, own)
        trial.unprepare_all([[claim.reference for claim in claims]], f"un{call}")
        for claim in claims:
            harm.check_no_file_is_left(trial, claim, f"un{call}")


def _single_device(trial: Trial) -> DeviceId | None:
    """Returns None if the driver refuses one alone. A request then keeps the user's number."""
    return _free_device(trial) if counts.accepts(trial, {"count": 1}) else None


def _free_device(trial: Trial) -> DeviceId:
    claim = trial.allocate({"count": 1})
    trial.claims.delete(claim)
    return claim.devices[0]


def two_free_devices(trial: Trial) -> list[DeviceId]:
    first = trial.allocate({"count": 1})
    try:
        second = trial.allocate({"count": 1}, other=True)
    except NotApplicable as error:
        raise NotApplicable("it needs two devices that are usable at the same time") from error
    finally:
        trial.claims.delete(first)
    trial.claims.delete(second)
    return [*first.devices, *second.devices]


def _usual_grants(trial: Trial, allocate: Callable[[], Claim]) -> dict[str, set[Grant]]:
    """Returns for each request what two such claims both get, so no UID, time or random name."""
    usual: dict[str, set[Grant]] = {}
    for _ in range(2):
        item = trial.prepare(allocate())
        for result in item.claim.results:
            grants = _grants(trial, item, result.main_request)
            usual.setdefault(result.main_request, grants).intersection_update(grants)
        trial.end(item.claim)
    return usual


def _grants(trial: Trial, item: Prepared, request: str) -> set[Grant]:
    edits = trial.edits(item.answer, request)
    container = containers.container(edits)
    requests = {result.request for result in item.claim.results}
    grants = {Grant("a mount of", str(source)) for source in container.mounts.values()}
    for name, value in container.env.items():
        for word in set(re.split(r"[,;\s]+", value)) - requests:
            grants.add(Grant(f"the variable {name} with", repr(word)))
    for node in container.devices.values():
        number = traces.device_number(node)
        grants.add(Grant(_DEVICE_NODE, node["hostPath"] if traces.is_fake(number) else number))
    for part in edits:
        for interface in part.get("netDevices") or ():
            grants.add(Grant("the interface", interface["hostInterfaceName"]))
    return grants


def _check_has_device(whom: str, grants: set[Grant], usual: set[Grant]) -> None:
    """Names of variables may depend on the claim's form, and a device node may be made for it."""
    if usual and not grants:
        raise Failed(f"{whom} gets nothing; it lacks {_shown(usual)}")
    if len(_nodes(grants)) < len(_nodes(usual)):
        raise Failed(f"{whom} lacks {_shown(_nodes(usual - grants))}")


def _nodes(grants: set[Grant]) -> set[Grant]:
    return {grant for grant in grants if grant.kind == _DEVICE_NODE}


def _shown(grants: Iterable[Grant]) -> str:
    return listed(f"{grant.kind} {grant.value}" for grant in sorted(grants))
