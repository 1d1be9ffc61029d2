"""Builds the condition EvictionInProgress of a DeviceTaintRule.

Type, statuses and reasons are those of the device taint eviction controller of
kube-controller-manager (API constant DeviceTaintConditionEvictionInProgress), plus the reason
``Held`` for a rule that evicts no pods until a user annotates it (:mod:`.held_rules`).
``kubectl wait --for=condition=EvictionInProgress=false`` returns once all evicted pods have
terminated. A held rule keeps the reason ``Held`` even if there is no pod to evict: after a restart
the operator knows only from this reason that the rule is held.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.errors import counted
from dra_core.model.objects import Condition
from dra_core.model.taints import Effect
from dra_core.wire.reduced import CONFIRMED, HELD
from dra_operator.cache.cluster import RulePreview

TYPE: Final = "EvictionInProgress"
COMPLETED: Final = "Completed"
_PENDING: Final = "PodsPendingEviction"
_NOT_SUPPORTED: Final = "NotSupported"
_OTHER_EFFECT: Final = "OtherEffect"
_NONE_PENDING: Final = "No pods pending eviction"


@dataclass(frozen=True, slots=True)
class EvictionProgress:
    """How many pods a DeviceTaintRule still has to evict, is evicting, and has evicted."""

    pending: int = 0
    terminating: int = 0
    namespaces: int = 0
    #: Only the pods that this instance has evicted.
    terminated: int = 0
    #: An earlier leader may have evicted pods, too. The total is then unknown, and is not shown.
    taken_over: bool = False
    held: bool = False
    #: The annotation value that confirms the rule's current spec. ``confirmed`` says whether the
    #: rule has that annotation.
    confirmation: str = "true"
    confirmed: bool = False
    #: Why some pods are not evicted, and what to do.
    advice: str = ""


def in_progress(progress: EvictionProgress, generation: int, before: Condition | None) -> Condition:
    """Returns the condition of a NoExecute rule. ``before`` is the condition that it has now."""
    pods_left = progress.pending + progress.terminating
    if pods_left or progress.held:
        reason = HELD if progress.held else _PENDING
        return _condition("True" if pods_left else "False", reason, _describe(progress), generation)
    if progress.terminated and progress.taken_over:
        return _condition("False", COMPLETED, _NONE_PENDING, generation)
    if progress.terminated:
        text = f"{counted(progress.terminated, 'pod')} evicted, none pending"
        return _condition("False", COMPLETED, text, generation)
    if before is not None and before.observed_generation == generation:
        if before.reason == COMPLETED:
            return before
        if before.status == "True":
            return _condition("False", COMPLETED, _NONE_PENDING, generation)
    return _condition("False", "NotStarted", "No pods to evict", generation)


def needs_complete_cache(condition: Condition) -> bool:
    """Returns whether a pod that the store lacks would make the condition wrong."""
    return condition.status == "False" and condition.reason not in (_NOT_SUPPORTED, _OTHER_EFFECT)


def may_have_evicted(condition: Condition | None) -> bool:
    return condition is not None and condition.reason in (_PENDING, HELD, COMPLETED)


def _describe(progress: EvictionProgress) -> str:
    pods_left = progress.pending + progress.terminating
    where = f" in {counted(progress.namespaces, 'namespace')}" if pods_left else ""
    annotation = f'the annotation {CONFIRMED}: "{progress.confirmation}"'
    parts = [f"{counted(pods_left, 'pod')}{where} pending eviction"]
    if progress.terminating:
        parts.append(f"terminating: {progress.terminating}")
    if progress.held:
        parts.append(f"the rule evicts no pod until it has {annotation} or its spec is changed")
    if progress.confirmed:
        parts.append(f"confirmed by {annotation}")  # the next leader relies on this text
    if progress.terminated and not progress.taken_over:
        parts.append(f"terminated: {progress.terminated}")
    return "; ".join(filter(None, [*parts, progress.advice]))


def no_effect(preview: RulePreview, generation: int) -> Condition:
    """Returns the condition of a rule with effect None: a preview of what NoExecute would do."""
    text = (
        f"{counted(preview.published, 'published device')} and "
        f"{counted(preview.allocated, 'allocated device')} selected; effect NoExecute would evict "
        f"{counted(preview.pods, 'pod')} in {counted(preview.namespaces, 'namespace')}"
    )
    return _condition("False", "NoEffect", text, generation)


def unsupported(fields: Sequence[str], generation: int) -> Condition:
    return _condition("False", _NOT_SUPPORTED, explain_unsupported(fields), generation)


def explain_unsupported(fields: Sequence[str]) -> str:
    return (
        f"the rule selects no device and evicts no pod, because this operator does not support "
        f"{', '.join(fields)}: select devices by driver, pool and device"
    )


def other_effect(generation: int) -> Condition:
    """Returns the condition of a rule that evicts no pods: its effect is NoSchedule or unknown."""
    text = f"Only effect {Effect.NO_EXECUTE.value} evicts pods"
    return _condition("False", _OTHER_EFFECT, text, generation)


def is_same(one: Condition | None, other: Condition) -> bool:
    return one is not None and _content(one) == _content(other)


def _content(condition: Condition) -> tuple[str, str, str, int | None]:
    return condition.status, condition.reason, condition.message, condition.observed_generation


def _condition(status: str, reason: str, message: str, generation: int) -> Condition:
    return Condition(TYPE, status, reason, f"{message}.", observed_generation=generation)
