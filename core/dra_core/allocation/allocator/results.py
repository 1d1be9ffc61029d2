"""Builds ``status.allocation`` of a claim from the chosen devices, as kube-scheduler does."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from dra_core.allocation.allocator.search import Choice, pins_to_node
from dra_core.model.claims import Allocation, AllocationResult, Claim, DeviceAllocation
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.requests import DeviceConfiguration


def allocation_of(
    claim: Claim,
    chosen: Sequence[Choice],
    node: str,
    share_id: Callable[[], object],
    now: datetime | None = None,
) -> Allocation:
    """Returns the allocation of one claim on ``node``.

    ``chosen`` may have the devices of other claims, too. ``share_id`` returns a new UUID.
    """
    choices = [(option, device) for option, device in chosen if option.claim is claim]
    results = tuple(_result(choice, share_id) for choice in choices)
    config = tuple(_configuration(claim, choices))
    return Allocation(DeviceAllocation(results, config), _node_selector(choices, node), now)


def _result(choice: Choice, share_id: Callable[[], object]) -> AllocationResult:
    option, published = choice
    device = published.device
    features = option.features
    shared = features.capacity and device.allow_multiple_allocations and option.consumes
    return AllocationResult(
        option.name,
        *published.id,
        admin_access=option.request.admin_access or None,
        tolerations=option.request.tolerations,
        binding_conditions=tuple(device.binding_conditions),
        binding_failure_conditions=tuple(device.binding_failure_conditions)
        if features.binding
        else (),
        skip_node_operations=published.slice.skip_node_operations if features.experimental else (),
        share_id=str(share_id()) if shared else None,
        consumed_capacity=option.consumption(published) if shared else {},
    )


def _configuration(claim: Claim, choices: Sequence[Choice]) -> Iterator[DeviceConfiguration]:
    """Yields the configuration for the chosen requests: that of the classes, then the claim's.

    An entry that applies to all requests lists none.
    """
    chosen = {option.name: option for option, _ in choices}
    classes = {o.device_class.metadata.name: o.device_class for o in chosen.values()}
    for name, device_class in classes.items():
        class_requests = tuple(
            o.name for o in chosen.values() if o.request.device_class_name == name
        )
        requests = () if len(class_requests) == len(chosen) else class_requests
        for config in device_class.spec.config:
            yield replace(config, source="FromClass", requests=requests)
    for config in claim.spec.devices.config:
        applies = [option.is_in(config.requests) for option in chosen.values()]
        if any(applies) or not config.requests:
            requests = () if all(applies) else config.requests
            yield replace(config, source="FromClaim", requests=requests)


def _node_selector(choices: Sequence[Choice], node: str) -> NodeSelector | None:
    """Returns a selector for the nodes that can reach all devices, or None if every node can."""
    expressions: dict[object, NodeSelectorRequirement] = {}
    fields: dict[object, NodeSelectorRequirement] = {}
    for option, published in choices:
        _, selector, _ = published.node_selection
        if pins_to_node(option, published):
            this_node = NodeSelectorRequirement("metadata.name", "In", (node,))
            return NodeSelector((NodeSelectorTerm(match_fields=(this_node,)),))
        if not selector:
            continue
        for term in selector.terms:
            for requirement in term.match_expressions:
                expressions.setdefault(_identity(requirement), requirement)
            for requirement in term.match_fields:
                fields.setdefault(_identity(requirement), requirement)
    if not expressions and not fields:
        return None
    return NodeSelector((NodeSelectorTerm(tuple(expressions.values()), tuple(fields.values())),))


def _identity(requirement: NodeSelectorRequirement) -> object:
    """Returns a key that is equal for equal requirements, whatever the order of their values."""
    return requirement.key, requirement.operator, frozenset(requirement.values)
