"""Reasons why a claim gets no device. Their codes are stable: ``docs/explain.md`` lists them."""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from dra_core.errors import DraError
from dra_core.model.objects import empty_map
from dra_core.model.requests import ExactRequest


class Code(enum.StrEnum):
    """The values of the ``code`` field in the output of ``dra explain -o json``."""

    # Why a device cannot be allocated for a request.
    CLASS_SELECTOR = "class-selector"
    SELECTOR = "selector"
    SELECTOR_ERROR = "selector-error"
    CAPACITY_MISSING = "capacity-missing"
    CAPACITY_POLICY = "capacity-policy"
    CAPACITY_TOTAL = "capacity-total"
    CAPACITY_LEFT = "capacity-left"
    COUNTERS_LEFT = "counters-left"
    COMPATIBILITY_GROUPS = "compatibility-groups"
    FEATURE_GATE = "feature-gate"
    IN_USE = "in-use"
    TAINT = "taint"
    NODE = "node"
    POOL_INCOMPLETE = "pool-incomplete"
    POOL_INVALID = "pool-invalid"
    POOL_GENERATION = "pool-generation"
    # Results for a request, or for all requests of a pod.
    FITS = "fits"
    NO_DEVICE_FITS = "no-device-fits"
    NO_DEVICES = "no-devices"
    TOO_FEW = "too-few-devices"
    NOT_ALL = "not-all-devices"
    CLASS_MISSING = "class-missing"
    INVALID_REQUEST = "invalid-request"
    COMBINATION = "combination"
    CONSTRAINT = "constraint"
    NODE_RESOURCES = "node-resources"
    NOT_SEARCHED = "not-searched"
    CHANGE = "change"
    # How far a claim has come.
    CLAIM_MISSING = "claim-missing"
    TEMPLATE_MISSING = "template-missing"
    CLAIM_NOT_CREATED = "claim-not-created"
    CLAIM_DELETED = "claim-deleted"
    CLAIM_FULL = "claim-full"
    CLAIM_OF_ONE_POD = "claim-of-one-pod"
    CLAIM_UNUSED = "claim-unused"
    CLAIM_PENDING = "claim-pending"
    ALLOCATED = "allocated"
    NOT_ALLOCATED = "not-allocated"
    OTHER_NODES = "other-nodes"
    BINDING = "binding"
    BINDING_FAILED = "binding-failed"
    # How far a pod has come.
    POD_PENDING = "pod-pending"
    POD_GATED = "pod-gated"
    POD_DELETED = "pod-deleted"
    POD_EVICTED = "pod-evicted"
    POD_FINISHED = "pod-finished"
    POD_BLOCKED = "pod-blocked"
    POD_STARTING = "pod-starting"
    POD_RUNNING = "pod-running"
    ADVICE = "advice"
    DRIVER_MISSING = "driver-missing"
    PREPARE_FAILED = "prepare-failed"
    NO_NODE = "no-node"
    NO_CLAIMS = "no-claims"
    SCHEDULER = "scheduler"


@dataclass(frozen=True, slots=True)
class Reason:
    """A reason why a device cannot be allocated for a request.

    ``summary`` is a short text for scheduler messages. ``text`` and ``value`` together form a
    longer one, such as "in use by" and "team/train-7". If the device has too little capacity,
    ``distance`` is the requested amount divided by the available amount; otherwise it is 0.
    """

    code: Code
    summary: str
    text: str
    value: str = ""
    facts: Mapping[str, str] = empty_map()
    distance: float = 0.0


@dataclass(frozen=True, slots=True)
class Change:
    """A suggested change to a request. ``text`` describes it, e.g. "without this condition"."""

    text: str
    apply: Callable[[ExactRequest], ExactRequest]


@dataclass(frozen=True, slots=True)
class Finding:
    """One line of the output of ``dra explain``. ``details`` are the lines nested below it.

    ``facts`` has the same information for programs, in ``-o json``.
    """

    code: Code
    text: str
    facts: Mapping[str, Any] = empty_map()
    details: tuple[Finding, ...] = ()


class Unschedulable(DraError):
    """Raised if a pod cannot be scheduled to a node.

    ``devices`` counts the devices of the node by state, such as ``in use``.
    """

    def __init__(self, reason: str, devices: Counter[str] | None = None) -> None:
        super().__init__(reason)
        self.devices = devices


class SelectorFailed(Unschedulable):
    """Raised if a CEL expression fails to evaluate, which aborts scheduling on all nodes."""
