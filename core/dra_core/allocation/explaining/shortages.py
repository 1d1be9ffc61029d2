"""Says in one sentence why the devices of a cluster do not suffice for a request.

``fitting`` and ``groups`` are the results of :func:`grouped`: the devices that the request could
get, and the other devices of its class, grouped by the reasons against them.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.allocator.requests import Option, options
from dra_core.allocation.explaining.groups import Group, grouped
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.placement.inter_pod_rules import REPELLED, labels_of, own_topologies
from dra_core.allocation.placement.nodes import check_node
from dra_core.allocation.reasons import Code, Finding, Unschedulable
from dra_core.errors import InvalidValue, counted, listed
from dra_core.model.claims import Claim

#: The reasons against a device that go away when other pods end.
TAKEN: Final = frozenset(
    {Code.IN_USE, Code.CAPACITY_LEFT, Code.COUNTERS_LEFT, Code.COMPATIBILITY_GROUPS}
)
#: The reasons that apply to all devices of a pool.
OF_POOL: Final = frozenset({Code.POOL_INCOMPLETE, Code.POOL_INVALID})
#: The reasons that keep a device from a request although it is of the right kind.
UNAVAILABLE: Final = TAKEN | OF_POOL | {Code.TAINT, Code.NODE}
#: With these reasons, it is not known which devices would match.
_UNSURE: Final = OF_POOL | {Code.SELECTOR_ERROR}
_HOSTNAME: Final = "kubernetes.io/hostname"
#: A condition that asks for a boolean attribute.
_FLAG: Final = re.compile(r"\s*device\.attributes\[[^]]+\]\.(\w+)\s*(?:==\s*(true|false)\s*)?")
#: Completes "each device is …".
_STATES: Final = {
    Code.IN_USE: "in use",
    Code.CAPACITY_LEFT: "too full",
    Code.COUNTERS_LEFT: "blocked by other partitions in use",
    Code.COMPATIBILITY_GROUPS: "blocked by other partitions in use",
    Code.CAPACITY_TOTAL: "too small",
    Code.CAPACITY_POLICY: "restricted by its driver to less than the requested amount",
    Code.CAPACITY_MISSING: "missing a requested capacity",
    Code.FEATURE_GATE: "behind a feature gate that is off",
    Code.TAINT: "tainted",
    Code.NODE: "on a node where the pod cannot run",
    Code.POOL_INCOMPLETE: "in an incomplete pool",
    Code.POOL_INVALID: "in an invalid pool",
    Code.POOL_GENERATION: "no longer published",
}


def none_of_class(option: Option, context: SchedulingContext, *, is_known: bool) -> str:
    """Says that the class has no device. ``is_known`` is False if the files have no slices."""
    subject = "the node has" if context.pinned else "there is"
    where = "" if is_known else " in the files"
    return f"{subject} no device of class {option.request.device_class_name}{where}"


def selector_fails(option: Option) -> str:
    return f"a selector for request {option.name} fails with an error"


def none_fits(option: Option, groups: Sequence[Group], context: SchedulingContext) -> str:
    """Summarizes why every device of the class is rejected."""
    if any(Code.SELECTOR_ERROR in group.codes for group in groups):
        return selector_fails(option)
    selected = [group for group in groups if Code.SELECTOR not in group.codes]
    if not selected:
        return _none_selected(option, groups)
    codes = {group.reasons[0].code for group in selected}
    if Code.COUNTERS_LEFT in codes and codes <= {Code.COUNTERS_LEFT, Code.IN_USE}:
        return _none_free(option, selected, context)
    capacities = {group.reasons[0].facts.get("capacity", "") for group in selected}
    if len(capacities) == 1 and codes == {Code.CAPACITY_MISSING}:
        return _capacity_missing(option, capacities.pop(), groups)
    if len(capacities) == 1 and codes == {Code.CAPACITY_POLICY}:
        return _above_policy(option, selected)
    codes_in_order = (group.reasons[0].code for group in selected)
    return f"each device for request {option.name} is {states(codes_in_order)}"


def states(codes: Iterable[Code]) -> str:
    """Describes devices by the reasons against them, such as "in use or tainted"."""
    return " or ".join(dict.fromkeys(_STATES[code] for code in codes))


def lingering_holders(
    in_use: Iterable[PublishedDevice], context: SchedulingContext
) -> tuple[Finding, ...]:
    """Names up to three claims that hold these devices for no pod, or for terminating pods."""
    devices = context.devices
    claims = dict.fromkeys(claim for item in in_use for claim in devices.claims(item.id))
    left_over = []
    terminating = []
    for claim in claims:
        if text := devices.left_over(claim):
            left_over.append(Finding(Code.CLAIM_LEFT_OVER, text, {"claim": claim}))
        elif text := devices.terminating(claim):
            terminating.append(Finding(Code.HOLDER_TERMINATING, text, {"claim": claim}))
    return (*left_over, *terminating)[:3]


def _capacity_missing(option: Option, name: str, groups: Sequence[Group]) -> str:
    if any(name in item.device.capacity for group in groups for item in group.devices):
        return f'no device that request {option.name} selects has the capacity "{name}"'
    return f'no device has the capacity "{name}" that request {option.name} asks for'


def _above_policy(option: Option, groups: Sequence[Group]) -> str:
    """Says that the request exceeds what the devices' requestPolicy allows."""
    nearest = min((group.reasons[0] for group in groups), key=lambda reason: reason.distance)
    amount = nearest.facts["requested"]
    name = nearest.facts["capacity"].rpartition("/")[2]
    asked = f"{amount} {name}" if amount.isdigit() else f"{amount} of {name}"
    limit = nearest.facts["available"]
    return f"request {option.name} asks for {asked}, but the driver allows at most {limit}"


def _none_selected(option: Option, groups: Sequence[Group]) -> str:
    """Says that the selectors match nothing, and names a boolean attribute that rules out all."""
    unmet = [{reason.facts.get("operand", "") for reason in group.reasons} for group in groups]
    for operand in sorted(set.intersection(*unmet)):
        if flag := _FLAG.fullmatch(operand):
            return f"no device for request {option.name} has {flag[1]}: {flag[2] or 'true'}"
    return f"no device matches the selectors of request {option.name}"


def _none_free(option: Option, groups: Sequence[Group], context: SchedulingContext) -> str:
    """Says who uses the devices, or other partitions of the same hardware."""
    uses = []
    for group in groups:
        device = group.devices[0]
        reason = group.reasons[0]
        if reason.code is Code.IN_USE:
            uses.append(f"{listed(context.devices.users(device.id))} has {device.id.device}")
        else:
            what = "a partition of" if _is_whole(device, context) else "a device that overlaps"
            uses.append(f"{reason.value or 'another claim'} has {what} {device.id.device}")
    are_whole = all(_is_whole(group.devices[0], context) for group in groups)
    noun = "whole device" if are_whole else "device"
    return f"no {noun} is {context.devices.free_word} for request {option.name}: {listed(uses)}"


def _is_whole(device: PublishedDevice, context: SchedulingContext) -> bool:
    """Returns whether the device is a whole card: no device that overlaps it is larger."""
    pool = context.devices.pool(device.id.pool_id)
    overlapping = (
        other for other in pool.devices if other.counters.keys() & device.counters.keys()
    )
    return all(other.size <= device.size for other in overlapping)


def _matching(
    fitting: Sequence[PublishedDevice], groups: Sequence[Group]
) -> Iterator[PublishedDevice]:
    """Yields the devices that are of the requested kind, whatever their state and node."""
    yield from fitting
    for group in groups:
        if group.codes <= TAKEN | {Code.TAINT, Code.NODE}:
            yield from group.devices


def most_ever(
    option: Option,
    fitting: Sequence[PublishedDevice],
    groups: Sequence[Group],
    context: SchedulingContext,
) -> int:
    """Detects a request for more devices than any node has, even if all were free.

    Returns the highest number of matching devices on one node. Returns 0 if that number is enough
    or unknown, for ``allocationMode: All``, and for a pod that is pinned to its node.
    """
    if option.needs_all or context.pinned or any(group.codes & _UNSURE for group in groups):
        return 0
    by_node = Counter(device.node_selection[0] for device in _matching(fitting, groups))
    shared = by_node.pop(None, 0)  # devices without a nodeName count for every node
    most = max(by_node.values(), default=0) + shared
    return most if most < option.request.device_count else 0


def one_per_node(claims: Sequence[Claim], context: SchedulingContext) -> Finding | None:
    """Detects a pod whose anti-affinity to its replicas rules out all nodes with its devices."""
    keys = own_topologies(context.pod, "podAntiAffinity") if context.pod else []
    if not keys or not claims or REPELLED not in context.refused.values():
        return None
    try:
        options_by_request = [
            options(claim, request, context.classes, context.devices.features)
            for claim in claims
            for request in claim.spec.devices.requests
        ]
    except (Unschedulable, InvalidValue):
        return None
    nodes = set(_selected_nodes(context))
    for alternatives in options_by_request:
        nodes &= {name for option in alternatives for name in _nodes_with_enough(option, context)}
    if not nodes or any(context.refused.get(name) != REPELLED for name in nodes):
        return None
    # Any other topology, such as a zone, is at least as wide as a host, and so the tighter limit.
    key = next((key for key in keys if key != _HOSTNAME), _HOSTNAME)
    count = len({labels_of(context.fleet.nodes[name]).get(key) for name in nodes})
    if key == _HOSTNAME:
        verb = "has" if count == 1 else "have"
        limit = f"on a node, and only {counted(count, 'node')} {verb} such devices"
    else:
        limit = f"for each value of {key}, and the nodes with such devices have only {count}"
    text = f"its anti-affinity allows one replica {limit}"
    return Finding(Code.ONE_PER_NODE, text, {"topologyKey": key, "places": count})


def _selected_nodes(context: SchedulingContext) -> Iterator[str]:
    """Yields the nodes on which the pod could run if they were empty."""
    if not context.pod:
        return
    for name, node in context.fleet.nodes.items():
        with contextlib.suppress(Unschedulable):
            check_node(context.pod, node, Counter(), context.backed)
            yield name


def _nodes_with_enough(option: Option, context: SchedulingContext) -> Iterator[str]:
    """Returns the nodes that have enough matching devices, whether or not these are free."""
    by_node = Counter(device.node_selection[0] for device in _matching(*grouped(option, context)))
    shared = by_node.pop(None, 0)  # devices without a nodeName count for every node
    needed_count = 1 if option.needs_all else option.request.device_count
    return (name for name in context.fleet.nodes if by_node[name] + shared >= needed_count)
