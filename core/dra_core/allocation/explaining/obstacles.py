"""Finds what keeps devices from a pod whose requests fit one by one, but not together.

An *obstacle* is a reason against a device that is of the requested kind: a taint, another claim,
its node or its pool. It is reported only if the allocator finds devices for the whole pod once the
obstacles are taken away, so busy devices that would not help are left out.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from dra_core.allocation.allocator.devices import PoolId, PublishedDevice
from dra_core.allocation.allocator.freed_devices import FreedDevices
from dra_core.allocation.allocator.offers import items
from dra_core.allocation.allocator.requests import Option
from dra_core.allocation.explaining import pod_changes, shortages
from dra_core.allocation.explaining.groups import Group
from dra_core.allocation.explaining.idle_nodes import may_select
from dra_core.allocation.explaining.trials import with_devices
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.reasons import AllocatorFailed, Code, Finding, Reason, SearchStopped
from dra_core.cel import CelError
from dra_core.errors import listed
from dra_core.model.claims import Claim
from dra_core.model.devices import AttributeValue, DeviceId
from dra_core.wire import JSON

_GROUPS_SHOWN: Final = 5
#: The search ends once it has found obstacles on this many nodes.
_NODES_MAX: Final = 5
#: It also ends after this much work. A unit is one look at a device for a request or a constraint.
_WORK_MAX: Final = 200_000
#: The limit on device checks in one run of the allocator. A long run counts as so much work.
_CHECKS_MAX: Final = 5_000

#: For each request or subrequest, the result of ``groups.grouped``.
Examined = Mapping[Option, tuple[Sequence[PublishedDevice], Sequence[Group]]]


@dataclass(slots=True, eq=False)
class _Candidate:
    """A device that is of the right kind for ``options``, and is kept from those in ``refused``."""

    device: PublishedDevice
    options: list[Option] = field(default_factory=list)
    refused: list[Option] = field(default_factory=list)
    #: The obstacles, except its node.
    reasons: dict[tuple[Code, str], Reason] = field(default_factory=dict)

    @property
    def codes(self) -> set[Code]:
        return {code for code, _ in self.reasons}


class _Obstacle(NamedTuple):
    device: PublishedDevice
    reasons: tuple[Reason, ...]


#: Unavailable devices of one node, any of which would serve the pod as well as the others.
_Equivalents = list[_Candidate]


def find(claims: Sequence[Claim], examined: Examined, context: SchedulingContext) -> list[Finding]:
    """Returns a finding for each reason that keeps devices from the pod, with those devices."""
    groups: dict[object, Group] = {}
    seen = set()
    for device, reasons in _Search(claims, examined, context).obstacles():
        key = tuple((reason.code, reason.text) for reason in reasons)
        if (device.id, key) not in seen:  # several nodes can reach one device
            seen.add((device.id, key))
            groups.setdefault(key, Group(reasons)).add(device, reasons)
    # A taint comes before other single reasons, since it does not end by itself.
    ordered = sorted(groups.values(), key=lambda g: (len(g.reasons), Code.TAINT not in g.codes))
    return [_finding(group, context) for group in ordered[:_GROUPS_SHOWN]]


def _finding(group: Group, context: SchedulingContext) -> Finding:
    facts = group.facts()
    details: tuple[Finding, ...] = ()
    if group.codes & shortages.TAKEN:
        users = (user for item in group.devices for user in context.devices.users(item.id))
        facts["users"] = list(dict.fromkeys(users))
        details = shortages.lingering_holders(group.devices, context)
    elif group.codes == {Code.NODE}:
        details = tuple(pod_changes.largest_users(context, group.reasons[0].value))
    names = listed(str(item.id) for item in group.devices)
    return Finding(group.reasons[0].code, f"{names}: {group}", facts, details)


def attribute_value(name: str, option: Option, device: PublishedDevice) -> AttributeValue | None:
    """Returns the attribute as a constraint on the request sees it, or None if there is none."""
    try:
        return option.derived.find(name, device.candidate)
    except CelError:
        return None


class _Search:
    """Runs the allocator node by node, with some of the obstacles taken away."""

    def __init__(
        self, claims: Sequence[Claim], examined: Examined, context: SchedulingContext
    ) -> None:
        self._claims = claims
        self._unconstrained = [
            with_devices(claim, replace(claim.spec.devices, constraints=())) for claim in claims
        ]
        self._context = context
        self._attributes = {option: _constrained_attributes(option) for option in examined}
        self._work_per_device = sum(1 + len(names) for names in self._attributes.values())
        self._work_left = _WORK_MAX
        #: The alternatives of each request.
        self._requests: dict[object, list[Option]] = defaultdict(list)
        for option in examined:
            self._requests[id(option.claim), option.name.partition("/")[0]].append(option)
        #: By ``nodeName``, or "" for devices without one.
        self._candidates: dict[str, list[_Candidate]] = defaultdict(list)
        for candidate in _candidates(examined):
            self._candidates[candidate.device.node_selection[0] or ""].append(candidate)

    def obstacles(self) -> Iterator[_Obstacle]:
        """Yields the obstacles on the nodes that come closest to fitting the pod."""
        explained = 0
        for node in self._promising_nodes():
            if explained == _NODES_MAX or self._work_left <= 0:
                return
            on_node = self._on_node(node)
            explained += bool(on_node)
            yield from on_node

    def _promising_nodes(self) -> Iterator[JSON]:
        """Yields the nodes with the most free devices first, taking turns among the reasons.

        Thus one drained node is not lost among a hundred full ones.
        """
        context = self._context
        by_reasons: dict[object, list[tuple[int, str]]] = defaultdict(list)
        for name in (*context.nodes, *context.refused):
            local = self._candidates.get(name, [])
            codes = frozenset(code for candidate in local for code in candidate.codes)
            free = sum(not candidate.refused for candidate in local)
            by_reasons[name in context.refused, codes].append((-free, name))
        for turn in itertools.zip_longest(*map(sorted, by_reasons.values())):
            for _, name in filter(None, turn):
                yield context.nodes.get(name) or context.fleet.nodes[name]

    def _on_node(self, node: JSON) -> list[_Obstacle]:
        """Returns the obstacles without which the pod would get its devices on the node."""
        name = node["metadata"]["name"]
        nearby = [*self._candidates.get(name, ()), *self._candidates.get("", ())]
        self._work_left -= len(nearby) * self._work_per_device
        if self._work_left <= 0:
            return []
        candidates = [item for item in nearby if item.device.is_available_on(node)]
        counts = Counter(option for candidate in candidates for option in candidate.options)
        if not all(any(map(counts.get, options)) for options in self._requests.values()):
            return []
        of_node: tuple[Reason, ...] = ()
        if name in self._context.refused:
            of_node = (self._context.reason_against_node(name),)
            if chosen := self._allocate(node, candidates, []):
                return [_Obstacle(c.device, of_node) for c in candidates if c.device.id in chosen]
        needed = self._needed(node, candidates) or self._in_needed_pools(node, candidates)
        return [_Obstacle(item.device, (*item.reasons.values(), *of_node)) for item in needed]

    def _needed(self, node: JSON, candidates: Sequence[_Candidate]) -> list[_Candidate]:
        """Returns the unavailable devices of each set that would complete the pod's devices."""
        needed: list[_Candidate] = []
        remaining = self._unavailable(candidates)
        while remaining and self._work_left > 0:
            smallest = self._smallest_set(node, candidates, remaining)
            if not smallest:
                break
            needed += itertools.chain.from_iterable(smallest)
            remaining = [item for item in remaining if item not in smallest]
        return needed

    def _in_needed_pools(self, node: JSON, candidates: Sequence[_Candidate]) -> list[_Candidate]:
        """Returns the devices of unusable pools, if the node has too few devices without these.

        The allocator cannot confirm it, since what the pod needs may be in a missing slice.
        """
        unusable = [item for item in candidates if item.codes & shortages.OF_POOL]
        if not unusable or self._work_left <= 0:
            return []
        others = [item for item in candidates if not item.codes & shortages.OF_POOL]
        if self._allocate(node, candidates, [others], self._unconstrained):
            return []
        return unusable

    def _smallest_set(
        self, node: JSON, candidates: Sequence[_Candidate], unavailable: Sequence[_Equivalents]
    ) -> list[_Equivalents]:
        """Returns devices with which the pod would fit, and none that it could do without."""
        chosen = self._allocate(node, candidates, unavailable)
        if not chosen:
            return []
        needed = [same for same in unavailable if any(c.device.id in chosen for c in same)]
        for same in list(needed):
            if self._work_left <= 0:
                return []  # rather than blame a device that the pod may not need
            others = [item for item in needed if item is not same]
            if others and self._allocate(node, candidates, others):
                needed = others
        return needed

    def _unavailable(self, candidates: Iterable[_Candidate]) -> list[_Equivalents]:
        """Groups the devices that have obstacles by what requests and constraints see of them."""
        equivalents: dict[object, _Equivalents] = defaultdict(list)
        for candidate in candidates:
            if not candidate.reasons:
                reason = _partly_used(candidate.device, self._context)
                if reason is None:
                    continue
                candidate.reasons[reason.code, reason.text] = reason
            values = tuple(self._constrained_values(candidate))
            equivalents[tuple(candidate.options), tuple(candidate.refused), values].append(
                candidate
            )
        return list(equivalents.values())

    def _constrained_values(self, candidate: _Candidate) -> Iterator[object]:
        for option in candidate.options:
            for name in self._attributes[option]:
                yield items(attribute_value(name, option, candidate.device), option.features.minor)

    def _allocate(
        self,
        node: JSON,
        candidates: Sequence[_Candidate],
        freed: Iterable[Iterable[_Candidate]],
        claims: Sequence[Claim] = (),
    ) -> set[DeviceId]:
        """Returns the devices that the pod would get if ``freed`` were available, or none.

        ``claims`` replaces the pod's claims.
        """
        self._work_left -= len(candidates) * self._work_per_device
        devices = self._freed(itertools.chain.from_iterable(freed))
        context = replace(self._context, devices=devices)
        try:
            attempt = context.attempt(claims or self._claims, node, limit=_CHECKS_MAX)
        except SearchStopped:
            self._work_left -= _CHECKS_MAX
            return set()
        except AllocatorFailed:
            return set()
        if attempt.answer.hard:
            self._work_left -= _CHECKS_MAX
        return {device.id for _, device in attempt.answer.choices} if attempt.fits else set()

    def _freed(self, candidates: Iterable[_Candidate]) -> FreedDevices:
        """Returns the cluster's devices without the obstacles of these ones."""
        devices = self._context.devices
        freed = set()
        completed = set()
        counter_sets: set[tuple[PoolId, str]] = set()
        for candidate in candidates:
            pool = candidate.device.id.pool_id
            freed.add(candidate.device.id)
            if candidate.codes & shortages.OF_POOL:
                completed.add(pool)
            if candidate.codes & shortages.TAKEN:
                counter_sets.update((pool, name) for name, _ in candidate.device.counters)
        # A partition is free only without the other partitions of its hardware.
        overlapping = {
            DeviceId(*pool, consumer.name)
            for pool, name in counter_sets
            for consumer in devices.counters(devices.pool(pool)).consumers_of(name)
        }
        return FreedDevices(
            devices, released=freed | overlapping, untainted=freed, completed=completed
        )


def _candidates(examined: Examined) -> Iterable[_Candidate]:
    """Returns the devices that are of the right kind for any request, with their obstacles."""
    candidates: dict[PublishedDevice, _Candidate] = {}
    for option, (fitting, groups) in examined.items():
        for device, reasons in _of_right_kind(option, fitting, groups):
            if device not in candidates:
                candidates[device] = _Candidate(device)
            candidate = candidates[device]
            candidate.options.append(option)
            if reasons:
                candidate.refused.append(option)
                candidate.reasons.update(((item.code, item.text), item) for item in reasons)
    return candidates.values()


def _of_right_kind(
    option: Option, fitting: Iterable[PublishedDevice], groups: Iterable[Group]
) -> Iterator[tuple[PublishedDevice, Sequence[Reason]]]:
    """Yields each device that the request could use, with its obstacles other than the node."""
    for device in fitting:
        yield device, ()
    for group in groups:
        if not group.codes <= shortages.UNAVAILABLE:
            continue
        # A pool's problem is the only reason given for its devices, whether selected or not.
        is_unselective = bool(group.codes & shortages.OF_POOL)
        for device, reasons in zip(group.devices, group.device_reasons, strict=True):
            if not is_unselective or may_select(option.request.selectors, device):
                yield device, [reason for reason in reasons if reason.code is not Code.NODE]


def _partly_used(device: PublishedDevice, context: SchedulingContext) -> Reason | None:
    """Names the claims that leave enough of a device for each request, but maybe not for all."""
    if users := context.devices.users(device.id):
        text = "too little capacity left for all requests; used by"
        return Reason(Code.CAPACITY_LEFT, text, text, ", ".join(users))
    for name in dict.fromkeys(name for name, _ in device.counters):
        if users := context.devices.counter_users(device.id.pool_id, name):
            text = "too little of the shared counters left for all requests; used by"
            return Reason(Code.COUNTERS_LEFT, text, text, ", ".join(users), {"counterSet": name})
    return None


def _constrained_attributes(option: Option) -> list[str]:
    """Returns the attributes of the constraints that apply to a request."""
    constraints = (c for c in option.claim.spec.devices.constraints if option.is_in(c.requests))
    return list(dict.fromkeys(c.match_attribute or c.distinct_attribute or "" for c in constraints))
