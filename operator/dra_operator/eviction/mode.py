"""Decides whether the operator evicts pods or leaves that to kube-controller-manager.

From Kubernetes 1.36 on, the device taint eviction controller of kube-controller-manager evicts pods
from tainted devices, unless it is disabled. If the operator evicted pods too, both together would
exceed all limits.

The API does not say whether this controller runs. But it sets a condition on every DeviceTaintRule,
even on a rule with effect None that selects no device. The operator therefore creates such a test
rule and waits for the condition. If two test rules get no condition, the controller is not running.
In Kubernetes 1.36 this proves nothing, since the controller can be configured to ignore rules.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import structlog

from dra_core.errors import ApiError, ApiForbidden, ApiInvalid, ApiNotFound
from dra_operator.process.interfaces import Mode, ProbeApi
from dra_operator.process.metrics import Metrics

_log = structlog.get_logger(__name__)

#: If this many test rules get no condition, the device taint eviction controller is not running.
PROBES: Final = 2
#: Seconds to wait for the condition.
_TIMEOUT: Final = 30.0
#: Seconds between checks of the condition.
_INTERVAL: Final = 1.0
#: Seconds to wait after an error.
_AFTER_ERROR: Final = 10.0
#: The first minor version in which the device taint eviction controller never ignores rules.
DETECTABLE: Final = 37
_HINT: Final = (
    "set --mode=observe, or disable the device taint eviction controller and set --mode=evict; to "
    "disable it, append ,-device-taint-eviction-controller to the value that --controllers of "
    "kube-controller-manager has (* if it has none); with kubeadm, see "
    "docs/operate/operator.md#install-the-operator"
)


@dataclass(frozen=True, slots=True)
class Decision:
    """The mode that ``--mode=auto`` has selected, evict or observe, and the reason.

    ``probed`` is false if the operator could not check whether kube-controller-manager evicts pods.
    """

    mode: Mode
    reason: str
    probed: bool = True


@dataclass(frozen=True, slots=True)
class _Detection:
    """A decision, with the leader's term and the obstacle at the time when it was made."""

    term: int
    obstacle: str
    decision: Decision


#: Waits for the given seconds. Returns False if the operator stops or is no longer the leader.
Pause = Callable[[float], bool]


class InTreeEvictorProbe:
    """Detects the device taint eviction controller by creating test rules for it."""

    def __init__(self, probes: ProbeApi, monotonic: Callable[[], float], metrics: Metrics) -> None:
        self._probes = probes
        self.monotonic = monotonic
        self.metrics = metrics
        for result in _RESULTS.values():
            metrics.probes_total.labels(result=result)

    def decide(self, obstacle: str, pause: Pause) -> Decision | None:
        """Detect whether kube-controller-manager evicts pods. Blocks for up to a minute.

        ``obstacle`` is the reason why detection is impossible, if any. Returns None after an error,
        or if the operator stops or loses the leadership while it waits in ``pause``.
        """
        if obstacle:
            reason = (
                "the device taint eviction controller of kube-controller-manager cannot be "
                f"detected: {obstacle}"
            )
            return Decision(Mode.OBSERVE, reason, probed=False)
        try:
            return self._probe_all(pause)
        except (ApiForbidden, ApiInvalid) as error:  # an admission policy answers with either
            reason = f"the operator is not allowed to create a DeviceTaintRule as a test: {error}"
            return Decision(Mode.OBSERVE, reason, probed=False)
        except ApiError as error:
            _log.warning(
                "failed to detect the device taint eviction controller of kube-controller-manager",
                error=str(error),
                hint=f"no pod is evicted meanwhile; if this lasts, {_HINT}",
            )
            return None

    def _probe_all(self, pause: Pause) -> Decision | None:
        for name in self._probes.list_names():
            self._delete(name)  # left by an instance that was killed
        for number in range(1, PROBES + 1):
            running = self._probe(pause)
            self.metrics.probes_total.labels(result=_RESULTS[running]).inc()
            if running is None:
                return None
            if running:
                reason = (
                    "the device taint eviction controller of kube-controller-manager is running: "
                    "it set a condition on a DeviceTaintRule that was created as a test"
                )
                return Decision(Mode.OBSERVE, reason)
            _log.info(
                "device taint eviction controller of kube-controller-manager not detected",
                attempt=number,
            )
        reason = (
            "the device taint eviction controller of kube-controller-manager is not running: "
            f"within {PROBES * _TIMEOUT:g} s it set no condition on {PROBES} DeviceTaintRules that "
            "were created as a test"
        )
        return Decision(Mode.EVICT, reason)

    def _probe(self, pause: Pause) -> bool | None:
        """Returns whether one test rule gets a condition in time, or None if the wait is ended."""
        name = self._probes.create()
        try:
            deadline = self.monotonic() + _TIMEOUT
            while True:
                if self._probes.has_condition(name):
                    return True
                seconds_left = deadline - self.monotonic()
                if seconds_left <= 0:
                    return False
                if not pause(min(_INTERVAL, seconds_left)):
                    return None
        finally:
            self._delete(name)

    def _delete(self, name: str) -> None:
        try:
            self._probes.delete(name)
        except ApiNotFound:
            pass
        except ApiError as error:
            # The rule has no effect, and the next detection deletes it.
            _log.warning(
                "failed to delete the temporary DeviceTaintRule of --mode=auto",
                rule=name,
                error=str(error),
            )


_RESULTS: Final = {True: "running", False: "not running", None: "interrupted"}


def find_obstacle(minor: int, unwatched: str) -> str:
    """Returns why the operator cannot test whether kube-controller-manager evicts pods, or "".

    ``minor`` is the minor version of Kubernetes. If the operator does not watch DeviceTaintRules,
    ``unwatched`` is the reason; otherwise it is empty.
    """
    if unwatched or minor >= DETECTABLE:
        return unwatched
    return f"before Kubernetes 1.{DETECTABLE} the controller may run but ignore DeviceTaintRules"


class ModeSelector:
    """With ``--mode=auto``, decides whether the operator evicts pods or only observes.

    Thread-safe, except :meth:`update`. ``term`` returns a number that grows each time this instance
    becomes the leader, or None while it is not the leader.
    """

    #: Seconds until the next detection, depending on whether a test rule could be created. In the
    #: meantime, somebody may enable the device taint eviction controller, or permit the operator to
    #: create rules.
    PROBED_FOR: Final = 3600.0
    UNPROBED_FOR: Final = 60.0
    #: The interval while an eviction is overdue: somebody may have disabled that controller.
    OVERDUE_FOR: Final = 180.0

    def __init__(
        self,
        configured: Mode,
        probe: InTreeEvictorProbe,
        term: Callable[[], int | None],
        on_change: Callable[[], None],
    ) -> None:
        self._configured = configured
        self._probe = probe
        self._term = term
        self._on_change = on_change
        self._decided: _Detection | None = None
        self._decided_at = float("-inf")
        self._invalidated = False
        self._reported: Mode | None = None
        self._export(self.mode)

    @property
    def mode(self) -> Mode | None:
        """The mode in effect, EVICT or OBSERVE; None until ``--mode=auto`` has selected one."""
        if self._configured is not Mode.AUTO:
            return self._configured
        decided = self._decided
        if decided is None or decided.term != self._term() or self._invalidated:
            return None
        return decided.decision.mode

    @property
    def in_tree_evictor_is_off(self) -> bool:
        """Whether the operator has detected that kube-controller-manager evicts no pods."""
        return self._configured is Mode.AUTO and self.mode is Mode.EVICT

    def __str__(self) -> str:
        decided = self._decided
        mode = self.mode
        if self._configured is not Mode.AUTO:
            return str(self._configured.value)
        if decided is None or mode is None:
            return "auto: undecided" + ("" if self._term() is not None else ", not leading")
        return f"auto: {mode.value}, because {decided.decision.reason}"

    def invalidate(self) -> None:
        """Pause evictions until a new check shows that kube-controller-manager evicts no pods."""
        self._invalidated = True

    def update(self, obstacle: str, pause: Pause, *, is_overdue: bool = False) -> None:
        """With ``--mode=auto``, choose the mode again if it is time. Call this once per second.

        ``is_overdue``: a pod is still there whose eviction was left to kube-controller-manager.
        """
        term = self._term()
        is_auto = self._configured is Mode.AUTO
        if is_auto and term is not None and self._is_due(term, obstacle, is_overdue=is_overdue):
            self._detect(term, obstacle, pause)
        mode = self.mode
        if mode is not self._reported:
            self._reported = mode
            self._export(mode)
            self._on_change()

    def _export(self, mode: Mode | None) -> None:
        for candidate in (Mode.EVICT, Mode.OBSERVE):
            self._probe.metrics.mode.labels(mode=candidate.value).set(mode is candidate)

    def _is_due(self, term: int, obstacle: str, *, is_overdue: bool) -> bool:
        if self._decided is None:
            return True
        if self._decided.term != term or self._decided.obstacle != obstacle:
            return True
        if not self._decided.decision.probed:
            valid_for = self.UNPROBED_FOR
        elif is_overdue:
            valid_for = self.OVERDUE_FOR
        else:
            valid_for = self.PROBED_FOR
        return self._invalidated or self._probe.monotonic() >= self._decided_at + valid_for

    def _detect(self, term: int, obstacle: str, pause: Pause) -> None:
        def pause_while_leading(seconds: float) -> bool:
            return pause(seconds) and self._term() == term

        decision = self._probe.decide(obstacle, pause_while_leading)
        if decision is None:
            pause_while_leading(_AFTER_ERROR)
            return
        changed = self._decided is None or self._decided.decision != decision
        self._decided = _Detection(term, obstacle, decision)
        self._invalidated = False
        self._decided_at = self._probe.monotonic()
        if changed:
            log = _log.info if decision.probed else _log.warning
            hint = {} if decision.probed else {"hint": _HINT}
            log("mode selected", mode=decision.mode.value, reason=decision.reason, **hint)
