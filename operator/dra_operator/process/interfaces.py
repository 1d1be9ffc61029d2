"""Interfaces between the controllers and the API server, the clock and the threads.

Methods that send a request to the API server raise :class:`~dra_core.errors.ApiError`.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import ClassVar, Protocol

from dra_core.control.eviction import Cause
from dra_core.errors import ApiUnavailable
from dra_core.model.claims import ClaimReference
from dra_core.model.objects import Condition
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.pools.taints import TaintSource
from dra_operator.process.metrics import Metrics


class Mode(enum.Enum):
    """Whether the operator evicts pods or only logs them. With AUTO it decides at run time."""

    EVICT = "evict"
    OBSERVE = "observe"
    AUTO = "auto"


class Clock(Protocol):
    """The time: ``now`` is compared with times in API objects, ``monotonic`` is for durations."""

    def now(self) -> datetime: ...

    def monotonic(self) -> float: ...


class EvictionRefused(ApiUnavailable):
    """The Eviction API returned 429: a PodDisruptionBudget does not allow the eviction now."""


class PodApi(Protocol):
    """Evicts and deletes pods. Raises ApiNotFound or ApiConflict for a deleted or replaced pod."""

    def evict(self, pod: Pod, *, dry_run: bool = False) -> None:
        """Evict the pod. Raises EvictionRefused if a PodDisruptionBudget does not allow it now."""

    def set_disruption_target(self, pod: Pod, message: str) -> None:
        """Set the pod's DisruptionTarget condition, as an eviction would, before deleting it."""

    def delete(self, pod: Pod) -> None:
        """Delete the pod, ignoring PodDisruptionBudgets."""


class TaintApi(Protocol):
    """Reads taints from the API server, since the cache can be outdated."""

    def has_taint(self, cause: Cause) -> bool:
        """Returns whether the rule or slice in ``cause`` still taints the device."""


@dataclass(frozen=True, slots=True)
class OwnObject:
    """An object of one of the operator's CRDs."""

    kind: str
    name: str
    uid: str


#: What an Event is about. A TaintSource stands for a DeviceTaintRule here, never for a slice.
Subject = Pod | ClaimInUse | ClaimReference | TaintSource | OwnObject


class EventRecorder(Protocol):
    """Writes Events. Errors are logged, not raised."""

    def record(self, subject: Subject, kind: str, reason: str, note: str) -> bool:
        """Create an Event about an object. ``kind`` is ``Normal`` or ``Warning``.

        Returns False if that has failed.
        """


class ProbeApi(Protocol):
    """Manages test DeviceTaintRules, used to detect whether kube-controller-manager evicts pods."""

    def create(self) -> str:
        """Create a DeviceTaintRule that taints nothing; returns its name."""

    def has_condition(self, name: str) -> bool: ...

    def delete(self, name: str) -> None: ...

    def list_names(self) -> list[str]: ...


@dataclass(frozen=True, slots=True)
class RuleCondition:
    """A rule's condition EvictionInProgress. ``manager`` is the field manager that owns it."""

    uid: str
    generation: int
    condition: Condition | None = None
    manager: str = ""


class RuleStatusApi(Protocol):
    FIELD_MANAGER: ClassVar[str]

    def read(self, name: str) -> RuleCondition: ...

    def apply(self, name: str, uid: str, condition: Condition, *, force: bool) -> None:
        """Set a rule's condition. Raises ApiConflict if another client owns it, unless forced."""


#: Runs a function in another thread; tests run it immediately.
Submit = Callable[[Callable[[], object]], None]


def run_now(work: Callable[[], object]) -> None:
    work()


@dataclass(frozen=True, slots=True)
class Dependencies:
    """What the eviction controller needs from the rest of the operator."""

    pods: PodApi
    taints: TaintApi
    events: EventRecorder
    metrics: Metrics
    clock: Clock
    submit: Submit
    #: Returns EVICT or OBSERVE, or None while the mode is undecided.
    mode: Callable[[], Mode | None] = lambda: Mode.EVICT
    #: Returns whether this instance is the leader and is not stopping.
    may_write: Callable[[], bool] = lambda: True
    #: Makes the manager call ``run_due`` soon.
    wake: Callable[[], None] = lambda: None
    #: Requests a comparison of the cache with the API server.
    request_resync: Callable[[], None] = lambda: None
    #: Starts an attempt, without waiting for a free thread. ``submit`` is for Events.
    submit_attempt: Submit = run_now
