"""Decides which sound devices have a *hold*: a taint that keeps new pods off an attached device.

A hold is a DeviceTaintRule with effect NoSchedule. It counts as no failure, and has three causes:

* The device is attached to one node, and a claim has got it on another. Such a hold expires.
* The device is slow to detach.
* The device is drained and still attached. The hold tells the drain, which may run in another
  process, that it has to wait.

The last two last as long as their cause, whatever time the taint's value has. The rule does not
store its cause, so an instance keeps the holds of others until it has listed the attachments. An
operator without the driver's attacher never does, and deletes them a day after their time.

Hold the controller's lock, except to call :meth:`Holds.hold_attached_elsewhere`.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from datetime import timedelta
from functools import partial
from typing import Final

import structlog

from dra_core.control.binding import AttachTarget
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule, temporary_taint
from dra_core.errors import ApiError
from dra_core.model.devices import DeviceId
from dra_core.model.taints import MAINTENANCE_KEY, DeviceTaintRule
from dra_core.pools.taints import single_device, tolerates
from dra_operator.attaching.interfaces import Dependencies, Limits
from dra_operator.attaching.records import LONG_AGO, NEVER, AttachmentRecord
from dra_operator.cache.cluster import discard
from dra_service.process.backoff import Backoff

_log = structlog.get_logger(__name__)

#: How long an expired hold is left to its attacher by an instance that cannot see the fabric.
_ABANDONED_AFTER: Final = timedelta(days=1)
#: Pauses between attempts to create a hold that the watch has not shown.
_CREATION: Final = Backoff(2.0, 30.0)


class Holds:
    """Creates holds, and says which of them are still needed."""

    def __init__(self, dependencies: Dependencies, limits: Limits) -> None:
        self._dependencies = dependencies
        self._clock = dependencies.clock
        self._limits = limits
        #: The holds, by the UID of their rule.
        self._rules: dict[str, TemporaryTaint] = {}
        self._rules_by_device: dict[DeviceId, set[str]] = {}
        #: By UID of a drain's rule: its device.
        self._drained: dict[str, DeviceId] = {}
        #: The drivers whose attachments this instance has listed since it became the leader.
        self._listed: set[str] = set()
        #: The devices that have to be detached, for however long.
        self._detaching: set[DeviceId] = set()
        #: The devices that are slow to detach, or drained and still attached.
        self._wanted: set[DeviceId] = set()
        #: The devices whose hold was wanted in that sense, and so ends with its cause.
        self._once_wanted: set[DeviceId] = set()
        #: For each missing hold: the number of attempts to create it, and when the next is due.
        self._creations: dict[DeviceId, tuple[int, float]] = {}
        #: For each device attached elsewhere, the UID of the claim that last caused its hold.
        self._held_for: dict[DeviceId, str] = {}
        #: The UIDs of the holds whose device is known to be detached.
        self._ended: set[str] = set()

    # -- rules

    def update(self, rule: DeviceTaintRule) -> bool:
        """Track the rule if it is a hold or belongs to a drain. Returns whether it is tracked."""
        uid = rule.metadata.uid
        taint = temporary_taint(rule)
        if uid in self._rules and self._rules[uid] == taint:
            return True
        self.remove(uid)
        device = single_device(rule.spec)
        if device is None:
            return False
        if taint is not None and taint.is_hold:
            self._rules[uid] = taint
            self._rules_by_device.setdefault(device, set()).add(uid)
        elif rule.spec.taint.key == MAINTENANCE_KEY:
            self._drained[uid] = device
        return uid in self._rules or uid in self._drained

    def remove(self, uid: str) -> None:
        self._drained.pop(uid, None)
        self._ended.discard(uid)
        taint = self._rules.pop(uid, None)
        if taint is None:
            return
        discard(self._rules_by_device, taint.device, uid)
        if taint.device not in self._wanted:
            self._once_wanted.discard(taint.device)

    def has_rule(self, device: DeviceId) -> bool:
        return device in self._rules_by_device

    def turns_away(self, target: AttachTarget) -> bool:
        """Returns whether a hold would keep the claim from getting the device again."""
        return self.has_rule(target.device) and not self._is_tolerated(target)

    def rules_of(self, driver: str) -> dict[str, DeviceId]:
        """Returns the device of each of a driver's holds, by the UID of the rule."""
        rules = self._rules.items()
        return {uid: taint.device for uid, taint in rules if taint.device.driver == driver}

    # -- causes

    def stand_by(self) -> None:
        """Forget the causes, which the leader may change."""
        self._listed.clear()
        self._once_wanted.clear()
        self._held_for.clear()

    def note_list(
        self, driver: str, rules: Mapping[str, DeviceId], attached: Container[DeviceId]
    ) -> None:
        """Note a list of the fabric. ``rules`` are the holds from before the list began."""
        self._listed.add(driver)
        for uid, device in rules.items():
            if uid in self._rules and device not in attached:
                self._ended.add(uid)

    def has_listed(self, driver: str) -> bool:
        return driver in self._listed

    def note_detached(self, device: DeviceId) -> None:
        self._ended.update(self._rules_by_device.get(device, ()))

    def follow(self, records: Iterable[AttachmentRecord]) -> float:
        """Create the holds that these records need. Returns the monotonic time of the next."""
        now = self._clock.monotonic()
        drained = set(self._drained.values())
        next_at = NEVER
        self._detaching = set()
        self._wanted = set()
        for record in records:
            if record.device in drained and record.delays_drain:
                self._wanted.add(record.device)
            elif self.has_rule(record.device) and _is_about_to_detach(record):
                self._detaching.add(record.device)
            if not record.is_detaching:
                continue
            self._detaching.add(record.device)
            slow_at = record.detaching_since + self._limits.slow_detach
            if slow_at <= now:
                self._wanted.add(record.device)
            else:
                next_at = min(next_at, slow_at)
        self._once_wanted |= self._wanted
        return min(next_at, self._create_missing(now))

    def _create_missing(self, now: float) -> float:
        """Create each wanted hold that has no rule, also if somebody has deleted it."""
        creations = {}
        for device in self._wanted.difference(self._rules_by_device):
            attempts, due_at = self._creations.get(device, (0, LONG_AGO))
            if due_at <= now:
                attempts += 1
                due_at = now + _CREATION.delay(attempts)
                self._dependencies.submit(partial(self._create_if_missing, device))
            creations[device] = attempts, due_at
        self._creations = creations
        return min((due_at for _, due_at in creations.values()), default=NEVER)

    def _create_if_missing(self, device: DeviceId) -> None:
        """Runs in a worker, perhaps after many other requests."""
        if device in self._creations and self._dependencies.may_write():
            self._create(self._new_hold(device))

    def hold_attached_elsewhere(self, target: AttachTarget) -> str | None:
        """Taint a device that is attached to another node, so that the claim gets another one.

        Returns the text for an Event, or None if no taint keeps the claim from the device.
        """
        device = target.device
        if self._is_tolerated(target):
            return None
        self._once_wanted.discard(device)
        taint = self._new_hold(device)
        if not self._create(taint):
            return None
        self._held_for[device] = target.claim.uid
        return f"{device} is in use on another node, and tainted by DeviceTaintRule {taint.name}"

    def needed_rules(self) -> set[str]:
        """Returns the UIDs of the holds that must stay. Call :meth:`follow` first."""
        now = self._clock.now()
        # Keep an expired taint while its claim is still looking for a device. The scheduler tries
        # one device after another, and must not return to the first.
        current = (taint.device for taint in self._rules.values() if now < taint.until)
        searching = {self._held_for.get(device) for device in current}
        needed = set()
        for uid, taint in self._rules.items():
            device = taint.device
            if device in self._wanted or device in self._detaching:
                is_needed = True
            elif uid in self._ended or device in self._once_wanted:
                is_needed = False
            elif device in self._held_for:
                is_needed = self._held_for[device] in searching
            elif device.driver in self._listed:
                is_needed = now < taint.until
            else:
                is_needed = now - taint.until < _ABANDONED_AFTER
            if is_needed:
                needed.add(uid)
        return needed

    def _new_hold(self, device: DeviceId) -> TemporaryTaint:
        until = self._clock.now() + timedelta(seconds=self._limits.attached_elsewhere_taint)
        return TemporaryTaint(device, until, is_hold=True)

    def _create(self, taint: TemporaryTaint) -> bool:
        try:
            is_created = self._dependencies.rules.create(taint)
        except ApiError as error:
            _log.warning("failed to taint held device", device=str(taint.device), error=str(error))
            is_created = False
        result = "tainted" if is_created else "no rule"
        self._dependencies.metrics.temporary_taints_total.labels(result=result).inc()
        if is_created:
            _log.info("held device tainted", device=str(taint.device), rule=taint.name)
        return is_created

    def _is_tolerated(self, target: AttachTarget) -> bool:
        taint = taint_rule(self._new_hold(target.device)).spec.taint
        return all(
            any(tolerates(toleration, taint) for toleration in result.tolerations)
            for result in target.results
        )


def _is_about_to_detach(record: AttachmentRecord) -> bool:
    """Returns whether a new leader has yet to continue the detach of an allocated device."""
    return record.listed and (record.has_failed or record.has_leftover)
