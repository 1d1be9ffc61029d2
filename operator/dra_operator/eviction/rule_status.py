"""Keeps the condition EvictionInProgress of every rule up to date.

Only the leader writes, and only in mode ``evict``. It writes when a rule is new or has changed,
then at most every 10 s and only if the condition differs. For effect None the condition says what
NoExecute would do. This preview is updated once a minute, since it takes all claims into account.

Users wait for the status False. So a False that depends on the cached pods is written only while
the store is current.

A condition that another field manager has set is not overwritten. The only exception is a condition
of the device taint eviction controller of kube-controller-manager, after the operator has detected
that this controller is not running.

A rule with unsupported fields selects no device. Every instance logs such a rule. The leader also
records an Event, because rules have no conditions before Kubernetes 1.35.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

import structlog

from dra_core.control import temporary_taints
from dra_core.control.binding import transition_time
from dra_core.errors import ApiConflict, ApiForbidden, ApiNotFound, DraError
from dra_core.model.objects import Condition
from dra_core.model.taints import DeviceTaintRule, Effect
from dra_core.pools.taints import TaintSource, unsupported_fields
from dra_operator.cache.cluster import RulePreview
from dra_operator.eviction import rule_conditions
from dra_operator.eviction.rule_conditions import EvictionProgress
from dra_operator.process.interfaces import (
    Clock,
    EventRecorder,
    RuleCondition,
    RuleStatusApi,
)
from dra_operator.process.metrics import Metrics
from dra_service.process.retries import Retry

_log = structlog.get_logger(__name__)

#: Seconds between writes of a condition, and between updates of a preview.
PERIOD: Final = 10.0
PREVIEW: Final = 60.0
#: Field manager of kube-controller-manager's device taint eviction controller.
IN_TREE: Final = "device-taint-eviction-controller"
#: Name prefixes of the rules that the operator creates; they get no condition.
_OWN_RULE_PREFIXES: Final = (
    "dragoman-probe-",
    "dragoman-maintenance-",
    *temporary_taints.NAME_PREFIXES,
)
UNSUPPORTED: Final = "DeviceTaintRuleNotSupported"


class Evictions(Protocol):
    """What the writer of conditions reads from the eviction controller."""

    def rules(self) -> list[DeviceTaintRule]: ...

    def progress(self, rule: str) -> EvictionProgress: ...

    def preview(self, rule: DeviceTaintRule) -> RulePreview: ...


class InTreeEvictor(Protocol):
    """Tells whether kube-controller-manager's eviction controller is known to be off."""

    @property
    def in_tree_evictor_is_off(self) -> bool: ...

    def invalidate(self) -> None: ...


class _StoreOutdated(Exception):
    """Raised if a condition cannot be written yet, because the store may lack a pod."""


@dataclass(slots=True)
class _LastWrite:
    """Remembers a DeviceTaintRule and its eviction progress as of the last status update.

    ``next_at`` is the monotonic time at which to check whether another update is needed.
    """

    rule: DeviceTaintRule
    progress: EvictionProgress | None
    next_at: float
    #: The backoff while a write waits for the store to become current.
    retry: Retry = field(default_factory=Retry)


class RuleStatusWriter:
    """Writes the conditions of rules. Not thread-safe. Call :meth:`write_due` every second."""

    def __init__(
        self,
        evictions: Evictions,
        status: RuleStatusApi,
        clock: Clock,
        metrics: Metrics,
        in_tree: InTreeEvictor,
        *,
        events: EventRecorder,
        is_current: Callable[[DeviceTaintRule], bool] = lambda _: True,
    ) -> None:
        self._evictions = evictions
        self._status = status
        self._events = events
        self._is_current = is_current
        self._clock = clock
        self._metrics = metrics
        self._in_tree = in_tree
        self._writing_since = clock.now()
        self._last: dict[str, _LastWrite] = {}
        self._skipped: set[str] = set()
        #: By UID of a rule: whether its evictions began before this instance became the writer.
        self._taken_over: dict[str, bool] = {}
        #: By UID of a rule: its unsupported fields that were logged, and whether an Event has them.
        self._unsupported: dict[str, tuple[list[str], bool]] = {}

    def write_due(self, may_write: bool) -> None:
        rules = [
            rule
            for rule in self._evictions.rules()
            if not rule.metadata.name.startswith(_OWN_RULE_PREFIXES)
        ]
        self._report_unsupported(rules, may_write)
        if not may_write:
            self._last.clear()
            self._taken_over.clear()
            self._writing_since = self._clock.now()
            return
        for uid in self._last.keys() - {rule.metadata.uid for rule in rules}:
            del self._last[uid]
            self._taken_over.pop(uid, None)
            self._skipped.discard(uid)
        for rule in rules:
            self._write_if_due(rule)

    def _report_unsupported(self, rules: Iterable[DeviceTaintRule], may_write: bool) -> None:
        previous = self._unsupported
        self._unsupported = {}
        for rule in rules:
            metadata = rule.metadata
            fields = unsupported_fields(rule.spec)
            if not fields:
                continue
            logged_fields, has_event = previous.get(metadata.uid, ([], False))
            has_event = has_event and logged_fields == fields
            self._unsupported[metadata.uid] = fields, has_event or may_write
            if logged_fields == fields and (has_event or not may_write):
                continue
            note = rule_conditions.explain_unsupported(fields)
            _log.warning("rule not supported", rule=metadata.name, reason=note)
            if may_write:
                source = TaintSource("DeviceTaintRule", metadata.name, metadata.uid)
                self._events.record(source, "Warning", UNSUPPORTED, note)

    def _write_if_due(self, rule: DeviceTaintRule) -> None:
        uid = rule.metadata.uid
        now = self._clock.monotonic()
        last = self._last.get(uid)
        changed = last is None or last.rule != rule
        if last is not None and not changed and now < last.next_at:
            return
        evicting = rule.spec.taint.known_effect is Effect.NO_EXECUTE
        progress = self._evictions.progress(uid) if evicting else None
        if last is not None and not changed and evicting and last.progress == progress:
            return
        try:
            self._write(rule, progress)
        except _StoreOutdated:
            retry = last.retry if last else Retry()
            self._last[uid] = _LastWrite(rule, None, now + retry.fail(now).seconds, retry)
            return
        except ApiNotFound:
            pass
        except (ApiConflict, ApiForbidden) as error:
            self._skip(rule, str(error))
        except DraError as error:
            _log.warning("failed to update rule status", rule=rule.metadata.name, error=str(error))
            if not error.retryable:
                source = TaintSource("DeviceTaintRule", rule.metadata.name, uid)
                self._events.record(source, "Warning", "DeviceTaintRuleStatusRefused", str(error))
            progress = None
        except Exception:  # noqa: BLE001 - rules can contain anything
            _log.exception("failed to update rule status", rule=rule.metadata.name)
            progress = None
        self._last[uid] = _LastWrite(rule, progress, now + (PERIOD if evicting else PREVIEW))

    def _write(self, rule: DeviceTaintRule, progress: EvictionProgress | None) -> None:
        name = rule.metadata.name
        uid = rule.metadata.uid
        stored = self._status.read(name)
        if (stored.uid, stored.generation) != (uid, rule.metadata.generation or 0):
            return  # the cache will be updated soon
        has_other_manager = (
            stored.condition is not None and stored.manager != self._status.FIELD_MANAGER
        )
        if has_other_manager and not self._may_overwrite(rule, stored):
            return
        self._skipped.discard(uid)
        self._taken_over.setdefault(uid, rule_conditions.may_have_evicted(stored.condition))
        wanted = self._condition(rule, stored, progress)
        if rule_conditions.is_same(stored.condition, wanted):
            return
        needs_complete_cache = rule_conditions.needs_complete_cache(wanted)
        if needs_complete_cache and not self._is_progress_current(rule, progress):
            raise _StoreOutdated
        transitioned_at = transition_time(stored.condition, wanted.status, self._clock.now())
        wanted = replace(wanted, last_transition_time=transitioned_at)
        self._status.apply(name, uid, wanted, force=has_other_manager)
        self._metrics.rule_condition_writes_total.inc()

    def _is_progress_current(
        self, rule: DeviceTaintRule, progress: EvictionProgress | None
    ) -> bool:
        """Returns whether the store is current, and still shows this progress for the rule."""
        if not self._is_current(rule):
            return False
        return progress is None or progress == self._evictions.progress(rule.metadata.uid)

    def _condition(
        self, rule: DeviceTaintRule, stored: RuleCondition, progress: EvictionProgress | None
    ) -> Condition:
        if fields := unsupported_fields(rule.spec):
            return rule_conditions.unsupported(fields, stored.generation)
        if progress is not None:
            progress = replace(progress, taken_over=self._taken_over[stored.uid])
            return rule_conditions.in_progress(progress, stored.generation, stored.condition)
        if rule.spec.taint.effect == Effect.NONE.value:
            return rule_conditions.no_effect(self._evictions.preview(rule), stored.generation)
        return rule_conditions.other_effect(stored.generation)

    def _may_overwrite(self, rule: DeviceTaintRule, stored: RuleCondition) -> bool:
        if stored.manager != IN_TREE:
            owner = stored.manager or "an unknown field manager"
            self._skip(rule, f"the condition belongs to {owner}")
            return False
        transitioned_at = stored.condition.last_transition_time if stored.condition else None
        if transitioned_at is not None and transitioned_at > self._writing_since:
            self._skip(
                rule,
                "the device taint eviction controller of kube-controller-manager is running: it "
                "has just written the condition",
            )
            self._in_tree.invalidate()
            return False
        if not self._in_tree.in_tree_evictor_is_off:
            self._skip(
                rule,
                "the condition belongs to the device taint eviction controller of "
                "kube-controller-manager; the operator overwrites it only in mode auto, after "
                "detecting that this controller is not running",
            )
            return False
        return True

    def _skip(self, rule: DeviceTaintRule, reason: str) -> None:
        if rule.metadata.uid not in self._skipped:
            self._skipped.add(rule.metadata.uid)
            _log.warning("rule status not updated", rule=rule.metadata.name, reason=reason)
