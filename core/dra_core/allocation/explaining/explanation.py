"""Explains for each request which devices can be allocated, and why the others cannot.

Whether the pod fits, with or without a suggested change, is decided by the allocator alone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core.allocation.allocator.devices import Devices, PublishedDevice
from dra_core.allocation.allocator.requests import Option, options
from dra_core.allocation.allocator.search import TIMED_OUT
from dra_core.allocation.explaining import host_sets, pod_changes, scheduler_timeout, shortages
from dra_core.allocation.explaining.combinations import explain_together, remedies
from dra_core.allocation.explaining.groups import Group, grouped
from dra_core.allocation.explaining.idle_nodes import may_select
from dra_core.allocation.explaining.request_trials import RequestTrials, similar_classes
from dra_core.allocation.explaining.selector_reasons import names_driver, not_of_class
from dra_core.allocation.explaining.trials import Trials, with_devices
from dra_core.allocation.placement.extended_resources import CLAIM_NAME
from dra_core.allocation.placement.feasible_nodes import COMPARED, Result, SchedulingContext
from dra_core.allocation.reasons import Code, Finding, InvalidRequest, SelectorFailed, Unschedulable
from dra_core.errors import InvalidValue, listed
from dra_core.model.claims import DEVICES_MAX, Claim
from dra_core.model.requests import DeviceClaim, DeviceRequest, ExactRequest
from dra_core.schema import behaviours
from dra_core.wire import claim_from_json

#: How many groups of devices are shown.
_GROUPS_SHOWN: Final = 5
#: If a DeviceClass selects nothing, this many devices of each driver are examined to say why.
_DEVICES_COMPARED: Final = 1000
#: Creating a class comes second: one that selects a whole driver may also get its partitions.
RESTORE_CLASS: Final = "reinstall the driver's classes or, if it ships no such class, create one"


def explain_claims(
    claims: Sequence[Claim],
    context: SchedulingContext,
    *,
    blocked: bool = False,
    knows_slices: bool = True,
) -> list[Finding]:
    """Explains whether devices can be allocated for a pod with these unallocated claims.

    Returns one finding if all requests fit together, and otherwise one for each request. If the
    requests fit only separately, an additional finding explains why. If the pod is ``blocked`` by
    something else, no change is suggested.
    """
    result = context.place(claims)
    if result.node:
        return [_fits_finding(result, context), *slow_search(result)]
    if not result.failure:
        anti_affinity = shortages.one_per_node(claims, context)
        if anti_affinity:
            return [anti_affinity]
    trials = Trials(claims, context, blocked=blocked, knows_slices=knows_slices)
    all_claims = [*claims, *_extended_resource_claim(context)]
    findings = [
        explain_request(claim, request, trials)
        for claim in all_claims
        for request in claim.spec.devices.requests
    ]
    failing = [number for number, finding in enumerate(findings) if finding.code is not Code.FITS]
    if len(findings) > 1 or _has_alternatives(claims):
        findings = list(map(_obstacles_first, findings))
    if not failing:
        findings.append(explain_together(result, all_claims, trials))
    elif not trials.succeeded and (trials.partial or context.backed):
        # No change has helped by itself, so combine the changes that make each request fit.
        changes = remedies([edit for edits in trials.partial.values() for edit in edits], trials)
        if len(failing) == 1:
            failed = findings[failing[0]]
            findings[failing[0]] = replace(failed, details=(*failed.details, *changes))
        else:
            findings += changes
    return [*findings, *slow_search(result)]


def _has_alternatives(claims: Sequence[Claim]) -> bool:
    return any(r.first_available for claim in claims for r in claim.spec.devices.requests)


def _obstacles_first(finding: Finding) -> Finding:
    """Moves what keeps devices from a request, or from its subrequests, before suggested changes.

    A request that no node could ever satisfy keeps its order, since only a change helps it.
    """
    if "mostOnOneNode" in finding.facts or finding.code is Code.SELECTOR_ERROR:
        return finding
    details = sorted(map(_obstacles_first, finding.details), key=lambda d: not _is_obstacle(d))
    return replace(finding, details=tuple(details))


def _is_obstacle(finding: Finding) -> bool:
    """Returns whether the finding is about devices that are of the right kind, but unavailable."""
    if finding.code is Code.IN_USE_UNPUBLISHED:
        return True
    codes = {Code(reason["code"]) for reason in finding.facts.get("reasons", ())}
    return bool(codes) and codes <= shortages.UNAVAILABLE


def _fits_finding(result: Result, context: SchedulingContext) -> Finding:
    text = f"node {result.node} has devices for all requests"
    mappings = (
        result.attempt.extended.mappings if result.attempt and result.attempt.extended else []
    )
    if plugins := sorted(context.backed.keys() - {item["resourceName"] for item in mappings}):
        text += f"; its device plugin offers {listed(plugins)}"
    return Finding(Code.FITS, text, {"node": result.node})


def slow_search(result: Result) -> Iterator[Finding]:
    """Warns if kube-scheduler is likely to give up before it has this result."""
    for attempt in result.hard:
        if scheduler_timeout.is_slow(attempt.answer):
            minor = attempt.answer.problem.features.minor
            fatal = behaviours.TIMEOUT_FAILS_ALL_NODES.applies_to(minor)
            text = (
                f"kube-scheduler has so many combinations to try on node {attempt.node} that it is "
                f'likely to report "{TIMED_OUT}" and give up '
                f"{'on all nodes' if fatal else 'on this node'}; narrow the requests with selectors"
            )
            yield Finding(Code.SLOW_SEARCH, text, {"node": attempt.node})
            return


def _extended_resource_claim(context: SchedulingContext) -> Iterator[Claim]:
    """Yields the claim that most nodes need for extended resources, one request per resource."""
    node_claims = list(filter(None, map(context.extended_on, context.nodes.values())))
    if not node_claims:
        return
    # Nodes that need the same claim get the same object from `extended_on`.
    commonest = Counter(map(id, node_claims)).most_common(1)[0][0]
    claim = next(item for item in node_claims if id(item) == commonest)
    resources = {item["requestName"]: item["resourceName"] for item in claim.mappings}
    wanted: dict[str, dict[str, object]] = {}
    counts: Counter[str] = Counter()
    for request in claim.spec["devices"]["requests"]:
        name = resources[request["name"]]
        counts[name] += request["exactly"]["count"]
        wanted[name] = {"name": name, "exactly": request["exactly"] | {"count": counts[name]}}
    spec = {"devices": {"requests": list(wanted.values())}}
    yield claim_from_json({"metadata": {"name": CLAIM_NAME}, "spec": spec})


def explain_request(claim: Claim, request: DeviceRequest, trials: Trials) -> Finding:
    """Explains which devices match one request, ignoring the claim's other requests."""
    name = f"request {request.name} of claim {claim.metadata.name}"
    context = trials.context
    for exact in [*filter(None, [request.exactly]), *request.first_available]:
        if exact.device_class_name not in context.classes:
            return _missing_class(claim, request, exact, trials)
    try:
        alternatives = options(claim, request, context.classes, context.devices.features)
        parts = [_explain_option(option, trials) for option in alternatives]
    except (Unschedulable, InvalidValue) as error:
        text = str(error)
        if isinstance(error, InvalidRequest) and error.request == request.name:
            text = error.detail
        return Finding(Code.INVALID_REQUEST, f"{name}: {text}")
    if len(parts) == 1:
        return parts[0]
    fits = any(part.code is Code.FITS for part in parts)
    verb = "matches" if fits and not context.devices.has_all_claims else "fits"
    text = f"{name}: {'one' if fits else 'none'} of {len(parts)} alternatives {verb}"
    code = Code.FITS if fits else Code.NO_DEVICE_FITS
    if fits:
        alone = with_devices(claim, DeviceClaim((request,)))
        result = context.find_node([alone], context.nodes.values(), enough=COMPARED)
        if isinstance(result.failure, SelectorFailed):
            code = Code.SELECTOR_ERROR
            text += ", but a selector error aborts the allocation"
        elif result.failure:
            code = Code.ALLOCATOR_ERROR
            text = f"{name}: {_aborted(result, alone, request.name)}"
        else:
            # One alternative fits, so forget the edits that were found for the others.
            trials.partial.pop((claim.metadata.name, request.name), None)
    return Finding(code, text, {"request": request.name}, tuple(parts))


def _aborted(result: Result, claim: Claim, request: str) -> str:
    """Describes an allocator error, without repeating the names of the claim and the request."""
    error = result.error.replace(f"claim {claim.metadata.name}: request {request}: ", "")
    return f"an error ends the scheduler's attempt for all nodes: {error}"


def _missing_class(
    claim: Claim, request: DeviceRequest, exact: ExactRequest, trials: Trials
) -> Finding:
    """Explains a DeviceClass that does not exist, and suggests a similar one."""
    missing = exact.device_class_name
    classes = trials.context.classes
    similar = similar_classes(missing, classes)
    existing = ", ".join(sorted(classes)[:_GROUPS_SHOWN]) or "none"
    hint = f"is its driver installed? existing classes: {existing}"
    if similar:
        hint = f"did you mean {' or '.join(similar)}?"
    drivers = _drivers_without_class(missing, trials.context)
    lacking = f"driver {listed(drivers)} publishes devices, but has no DeviceClass"
    if len(drivers) > 1:
        lacking = f"drivers {listed(drivers)} publish devices, but have no DeviceClass"
    if drivers == [missing]:
        hint = f'{lacking}; {RESTORE_CLASS} with the selector device.driver == "{missing}"'
    elif any(pool.id[0] == missing for pool in trials.context.devices.pools()):
        others = hint if similar else f"existing classes: {existing}"
        hint = f"that is the name of a driver; {RESTORE_CLASS}; {others}"
    elif drivers and not similar:
        hint = f"{lacking}; existing classes: {existing}"
    facts = {"class": missing} | ({"similar": similar[0]} if similar else {})
    name = f"{request.name}/{exact.name}" if exact.name else request.name
    change = RequestTrials(claim, name, exact, trials).other_class(similar)
    text = f"request {request.name} of claim {claim.metadata.name}: DeviceClass {missing}"
    return Finding(Code.CLASS_MISSING, f"{text} does not exist; {hint}", facts, change)


def _drivers_without_class(missing: str, context: SchedulingContext) -> list[str]:
    """Returns the drivers of which no class selects a device; just ``missing`` if it is one."""
    devices: dict[str, list[PublishedDevice]] = {}
    for pool in context.devices.pools():
        if pool.devices:
            devices.setdefault(pool.id[0], []).extend(pool.devices)
    classes = [item.spec.selectors for item in context.classes.values()]
    drivers = []
    for driver, published in sorted(devices.items()):
        if not any(may_select(selectors, device) for device in published for selectors in classes):
            drivers.append(driver)
    return [missing] if missing in drivers else drivers


def _explain_option(option: Option, trials: Trials) -> Finding:
    """Explains which devices fit one request or subrequest, and why the others do not."""
    context = trials.context
    fitting, groups = grouped(option, context)
    trials.note(fitting)
    total = len(fitting) + sum(len(group.devices) for group in groups)
    title = _request_title(option)
    facts = {
        "request": option.name,
        "class": option.request.device_class_name,
        "devices": total,
        "fitting": len(fitting),
    }
    unpublished = tuple(_unpublished(option, [*fitting, *(g.devices[0] for g in groups)], context))
    if not total:
        summary = shortages.none_of_class(option, context, is_known=trials.knows_slices)
        text = f"{title}: {summary if context.pinned else _no_devices(option, trials)}"
        return Finding(Code.NO_DEVICES, text, facts, unpublished, summary)
    trial = RequestTrials(option.claim, option.name, option.request, trials)
    text = f"{title}: {_how_many_fit(len(fitting), total, context.devices)}"
    # In these cases, nodes without a fitting device can change the result, so they are tried too.
    if option.needs_all or any(
        g.codes & {Code.SELECTOR_ERROR, Code.POOL_GENERATION} for g in groups
    ):
        result = trial.alone(context.nodes.values(), enough=COMPARED)
    else:
        result = trial.alone(trials.nodes(fitting))
    if result.node:
        return Finding(Code.FITS, text, facts)
    if result.short:
        return Finding(Code.NODE_RESOURCES, f"{text}; {result.short}", facts)
    # `most` is 0 unless the request is too large for every node, even with all devices free.
    most = 0 if unpublished else shortages.most_ever(option, fitting, groups, context)
    # If no node has enough devices, it does not matter who uses them.
    shown = [
        group
        for group in groups
        if not (most and group.codes <= shortages.TAKEN - {Code.CAPACITY_LEFT})
    ]
    details = (*unpublished, *_group_findings(option, shown, fitting, trial, total))
    finding = Finding(Code.NO_DEVICE_FITS, text, facts, details)
    if not fitting:
        finding = replace(finding, summary=shortages.none_fits(option, groups, context))
    elif isinstance(result.failure, SelectorFailed):
        text += ", but selector errors on other devices abort the allocation"
        finding = Finding(
            Code.SELECTOR_ERROR, text, facts, details, shortages.selector_fails(option)
        )
    else:
        if option.needs_all:
            # "All" means the devices that the request selects, not all of the class.
            total -= sum(len(g.devices) for g in groups if Code.SELECTOR in g.codes)
        too_few = _too_few(option, fitting, total, trial, result)
        finding = Finding(
            too_few.code,
            f"{title}: {too_few.text}",
            facts,
            too_few.details + details,
            too_few.summary,
        )
    if most:
        summary = (
            f"request {option.name} can never fit: it needs {option.request.device_count} devices "
            f"on one node, and no node has more than {most} that match"
        )
        return replace(finding, facts=facts | {"mostOnOneNode": most}, summary=summary)
    return finding


def _request_title(option: Option) -> str:
    """Names the request and what it asks for, at the start of its line."""
    devices = f"class {option.request.device_class_name}"
    if option.needs_all:
        devices = f"all devices of {devices}"
    elif option.request.device_count > 1:
        devices = f"{option.request.device_count} devices of {devices}"
    return f"request {option.name} of claim {option.claim.metadata.name} ({devices})"


def _how_many_fit(count: int, total: int, devices: Devices) -> str:
    if count and not devices.has_all_claims:
        if total == 1:
            return "the only device matches"
        return f"at most {count} of {total} devices can be allocated"
    if total == 1:
        return "the only device fits" if count else "the only device does not fit"
    return f"{count or 'none'} of {total} devices {'fit' if count > 1 else 'fits'}"


def _unpublished(
    option: Option, of_class: Sequence[PublishedDevice], context: SchedulingContext
) -> Iterator[Finding]:
    """Names the devices in use that the class's driver has taken out of its slices."""
    devices = context.devices
    drivers = {item.id.driver for item in of_class}
    gone = [
        d for d in devices.unpublished() if d.driver in drivers or names_driver(option, d.driver)
    ]
    if gone:
        names = listed(f"{item.device} of pool {item.pool}" for item in gone)
        users = dict.fromkeys(user for item in gone for user in devices.users(item))
        text = (
            f"{names}: in use by {listed(users)}, and not in a ResourceSlice; some drivers remove "
            "a device from there while a pod has it"
        )
        yield Finding(Code.IN_USE_UNPUBLISHED, text, {"examples": [str(item) for item in gone[:3]]})


def _no_devices(option: Option, trials: Trials) -> str:
    """Explains why the request's DeviceClass has no devices."""
    if not trials.knows_slices:
        return "the files contain no ResourceSlices: no node has devices, or they were left out"
    drivers: dict[str, list[PublishedDevice]] = {}
    for pool in trials.context.devices.pools():
        drivers.setdefault(pool.id[0], []).extend(pool.devices)
    if device_set := host_sets.absent_set(option.device_class, trials.context.devices):
        advice = host_sets.advice(option.device_class, trials.context.devices)
        return f"no node has a device of the set {device_set}; {advice}"
    if not drivers:
        return "there are no ResourceSlices; is a DRA driver running on the nodes?"
    compared = [device for devices in drivers.values() for device in devices[:_DEVICES_COMPARED]]
    named = [driver for driver in drivers if names_driver(option, driver)]
    if not compared or (named and not any(map(drivers.get, named))):
        return f"the ResourceSlices of {', '.join(named or drivers)} have no devices"
    condition, why = not_of_class(option, compared)
    if condition.lstrip().startswith("device.driver"):
        verb = "publish" if len(drivers) > 1 else "publishes"
        why += f"; is that driver running? Only {', '.join(drivers)} {verb} devices"
    return f"no device belongs to the class: its selector {why}"


def _group_findings(
    option: Option,
    ordered: Sequence[Group],
    fitting: Sequence[PublishedDevice],
    trial: RequestTrials,
    total: int,
) -> Iterator[Finding]:
    """Yields a finding for each group of rejected devices, with a change that would help."""
    # Groups with the same codes get only one change between them.
    solved: set[frozenset[Code]] = set()
    for group in ordered[:_GROUPS_SHOWN]:
        change = () if group.codes in solved else trial.change(option, group, fitting)
        if change:
            solved.add(group.codes)
        if group.codes == {Code.IN_USE}:
            change = _holders(option, group, trial, advise=not fitting and group is ordered[0])
        if group.codes == {Code.NODE}:
            node = group.devices[0].node_selection[0] or ""
            change = (*pod_changes.largest_users(trial.context, node), *change)
        text = f"{len(group.devices)} of {total}: {group}"
        yield Finding(group.reasons[0].code, text, group.facts(), change)
    if others := sum(len(group.devices) for group in ordered[_GROUPS_SHOWN:]):
        reasons = dict.fromkeys(group.reasons[0].summary for group in ordered[_GROUPS_SHOWN:])
        yield Finding(Code.NO_DEVICE_FITS, f"{others} of {total}: {listed(reasons)}")


def _holders(
    option: Option, in_use: Group, trial: RequestTrials, *, advise: bool
) -> tuple[Finding, ...]:
    """Names unused or terminating claims that hold the devices, or else advises to wait.

    It gives the advice only with ``advise``, and only if one node has enough of these devices.
    """
    holders = shortages.lingering_holders(in_use.devices, trial.context)
    if holders or not advise:
        return holders
    if trial.most_on_one_node(in_use.devices) < option.request.device_count:
        return ()
    text = "wait, or scale down or delete a workload that uses such a device"
    return (Finding(Code.ADVICE, text, is_sacrifice=True),)


def _too_few(
    option: Option,
    fitting: Sequence[PublishedDevice],
    total: int,
    trial: RequestTrials,
    result: Result,
) -> Finding:
    """Explains why the matching devices are not enough for the request, and suggests a change.

    ``total`` counts the devices of the class or, for ``allocationMode: All``, those that the
    request selects. ``result`` is from the failed search for this request alone.
    """
    best = trial.most_on_one_node(fitting)
    wanted = option.request.device_count
    devices = trial.context.devices
    how_many = _how_many_fit(len(fitting), total, devices)
    if option.needs_all:
        not_all = _not_all(option, len(fitting), total, result, devices)
        return replace(not_all, details=trial.fewer_devices(min(best, DEVICES_MAX)))
    finding = Finding(Code.TOO_FEW, f"{how_many}, at most {best} on one node")
    if wanted > DEVICES_MAX:
        finding = replace(finding, text=f"a claim can have at most {DEVICES_MAX} devices")
    elif best < wanted <= len(fitting):
        count = devices.amount_left(len(fitting))
        text = f"{finding.text}: {count} are {devices.free_word}, but no node has {wanted}"
        finding = replace(finding, text=text)
    elif not result.complete:
        text = f"{how_many} alone; the search for {wanted} together reached its limit"
        finding = Finding(
            Code.NOT_SEARCHED, f'{text}; kube-scheduler is likely to report "{TIMED_OUT}"'
        )
    elif result.error:
        finding = Finding(Code.ALLOCATOR_ERROR, result.error)
    elif wanted <= best:
        finding = replace(finding, text=f"{how_many} alone, but not {wanted} together")
    if best < wanted <= DEVICES_MAX and finding.code is Code.TOO_FEW:
        summary = f"request {option.name} needs {wanted} devices on one node, and no node has"
        finding = replace(finding, summary=f"{summary} more than {best} available")
    most = min(best, wanted - 1, DEVICES_MAX)
    return replace(finding, details=trial.fewer_devices(most) if most else ())


def _not_all(option: Option, count: int, total: int, result: Result, devices: Devices) -> Finding:
    """Explains a request for all of ``total`` devices, of which ``count`` fit."""
    if result.failure:
        return Finding(Code.ALLOCATOR_ERROR, _aborted(result, option.claim, option.name))
    some_fit = f"only {count} of {total} fit"
    not_together = "they fit one by one, but not together"
    if not devices.has_all_claims:
        some_fit = _how_many_fit(count, total, devices)
        not_together = "they cannot be allocated together"
    if count == total:
        return Finding(Code.NOT_ALL, result.error or not_together)
    return Finding(Code.NOT_ALL, f"all devices are requested, but {some_fit}")
