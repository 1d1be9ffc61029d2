"""Taints devices that could not be attached, for a longer time after each failure.

Each taint is a DeviceTaintRule with effect NoSchedule for one device. The value of the taint is the
time at which it expires, so that any instance of the operator can delete the rule then. If the
scheduler allocates the device nevertheless, the next attempt to attach it is delayed.

A device that is attached elsewhere is tainted only to make the scheduler choose another one. That
counts as no failure and delays no attempt, and the taint ends when the device is detached.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Final

import structlog

from dra_core.control.binding import AttachTarget
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule, temporary_taint
from dra_core.errors import ApiError
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaintRule
from dra_core.pools.taints import tolerates
from dra_operator.attaching.interfaces import Limits, TaintRuleApi
from dra_operator.process.metrics import Metrics
from dra_service.process.backoff import Backoff

_log = structlog.get_logger(__name__)

#: Pauses between attempts to delete a rule: finalizers or missing RBAC permissions can prevent it.
_DELETION: Final = Backoff(10.0, 600.0)


class DeviceTaints:
    """Temporarily taints devices that failed to attach.

    Hold the controller's lock to call any method that reads or changes the tracked rules.
    """

    def __init__(
        self, api: TaintRuleApi, metrics: Metrics, now: Callable[[], datetime], limits: Limits
    ) -> None:
        self._api = api
        self._metrics = metrics
        self._now = now
        self._duration = limits.taint
        # After the delay there must be time left to attach the device before the deadline.
        self._max_delay = min(limits.max_delay, limits.deadline / 4)
        self._failures: dict[DeviceId, int] = {}
        self._delayed: dict[DeviceId, datetime] = {}
        #: By UID of a rule: its taint and its name.
        self._rules: dict[str, tuple[TemporaryTaint, str]] = {}
        #: By UID of a rule: the number of attempts to delete it, and when the next one is due.
        self._deletions: dict[str, tuple[int, datetime]] = {}
        self._attached_elsewhere_duration = timedelta(seconds=limits.attached_elsewhere_taint)
        #: For each device attached elsewhere, the UID of the claim that last caused its taint.
        self._tainted_for: dict[DeviceId, str] = {}
        #: The UIDs of rules whose device is no longer attached elsewhere.
        self._ended: set[str] = set()
        self._logged = False
        for result in ("tainted", "no rule"):
            metrics.temporary_taints_total.labels(result=result)

    def update(self, rule: DeviceTaintRule) -> None:
        """Track the rule if the operator created it after a failed attachment."""
        taint = temporary_taint(rule)
        if taint is None:
            self.remove(rule.metadata.uid)
        else:
            self._rules[rule.metadata.uid] = taint, rule.metadata.name

    def remove(self, uid: str) -> None:
        self._rules.pop(uid, None)
        self._deletions.pop(uid, None)
        self._ended.discard(uid)

    def reset(self, device: DeviceId) -> None:
        self._failures.pop(device, None)
        self._delayed.pop(device, None)

    def delayed_until(self, device: DeviceId) -> datetime | None:
        return self._delayed.get(device)

    def taint(self, device: DeviceId, *, retry: bool) -> str:
        """Taint the device and delay the next attempt to attach it; returns the text for an Event.

        If tainting fails, the next attempt is delayed anyway. But if ``retry`` is true and the
        error is temporary, the ApiError is raised so that the caller can try again.
        """
        failures = self._failures.get(device, 0) + 1
        seconds = self._duration.delay(failures)
        taint = TemporaryTaint(device, self._now() + timedelta(seconds=seconds))
        reason = (
            "the API server does not serve DeviceTaintRules, or the operator is not allowed to "
            "watch them"
        )
        try:
            created = self._api.create(taint)
        except ApiError as error:
            if retry and error.retryable:
                raise
            created = False
            reason = f"failed to create a DeviceTaintRule: {error}"
        self._failures[device] = failures
        result = "tainted" if created else "no rule"
        self._metrics.temporary_taints_total.labels(result=result).inc()
        # The taint alone is not enough: a claim can tolerate it, and old schedulers ignore rules.
        delay = min(seconds, self._max_delay)
        self._delayed[device] = self._now() + timedelta(seconds=delay)
        if created:
            _log.info("device tainted", device=str(device), for_seconds=seconds, rule=taint.name)
            return f"{device} is tainted for {seconds:g} s by DeviceTaintRule {taint.name}"
        if not self._logged:
            self._logged = True
            _log.warning(
                "failed to taint device; delaying the next attach attempt instead",
                device=str(device),
                reason=reason,
            )
        return f"the next attempt to attach {device} starts in {delay:g} s"

    def taint_attached_elsewhere(self, target: AttachTarget) -> str | None:
        """Taint a device that is attached to another node, so that the claim gets another one.

        Returns the text for an Event, or None if no taint keeps the claim from the device.
        """
        device = target.device
        taint = TemporaryTaint(
            device, self._now() + self._attached_elsewhere_duration, is_attached_elsewhere=True
        )
        if _is_tolerated(taint, target):
            return None
        try:
            created = self._api.create(taint)
        except ApiError as error:
            _log.warning("failed to taint held device", device=str(device), error=str(error))
            created = False
        self._metrics.temporary_taints_total.labels(
            result="tainted" if created else "no rule"
        ).inc()
        if not created:
            return None
        self._tainted_for[device] = target.claim.uid
        _log.info("held device tainted", device=str(device), rule=taint.name)
        return f"{device} is in use on another node, and tainted by DeviceTaintRule {taint.name}"

    def attached_elsewhere_rules(self, driver: str) -> dict[DeviceId, str]:
        """Returns the UID of the rule of each device that is attached elsewhere."""
        return {
            taint.device: uid
            for uid, (taint, _) in self._rules.items()
            if taint.is_attached_elsewhere and taint.device.driver == driver
        }

    def end_early(self, uid: str) -> None:
        if uid in self._rules:
            self._ended.add(uid)

    def _searching_claims(self, now: datetime) -> set[str]:
        """Returns the UIDs of the claims that have lately met a device attached elsewhere."""
        claim_uids = set()
        for taint, _ in self._rules.values():
            if (
                taint.is_attached_elsewhere
                and now < taint.until
                and taint.device in self._tainted_for
            ):
                claim_uids.add(self._tainted_for[taint.device])
        return claim_uids

    def expired_rules(self) -> list[tuple[str, str]]:
        """Returns the name and UID of each rule that should be deleted now.

        A rule is returned again, with exponential backoff, until it has been deleted.
        """
        now = self._now()
        searching = self._searching_claims(now)
        expired = []
        for uid, (taint, name) in self._rules.items():
            # Keep an expired taint while its claim is still looking for a device. The scheduler
            # tries one device after another, and must not return to the first.
            is_needed = (
                taint.is_attached_elsewhere and self._tainted_for.get(taint.device) in searching
            )
            if (now < taint.until or is_needed) and uid not in self._ended:
                continue
            attempts, next_at = self._deletions.get(uid, (0, now))
            if now >= next_at:
                pause = timedelta(seconds=_DELETION.delay(attempts + 1))
                self._deletions[uid] = attempts + 1, now + pause
                expired.append((name, uid))
        devices = {taint.device for taint, _ in self._rules.values()}
        self._metrics.temporary_taints.set(float(len(devices)))
        return expired

    def delete_rule(self, name: str, uid: str) -> None:
        try:
            self._api.delete(name, uid)
        except ApiError as error:
            _log.warning("failed to delete expired taint", rule=name, error=str(error))
        else:
            _log.info("expired taint deleted", rule=name)


def _is_tolerated(taint: TemporaryTaint, target: AttachTarget) -> bool:
    device_taint = taint_rule(taint).spec.taint
    return all(
        any(tolerates(toleration, device_taint) for toleration in result.tolerations)
        for result in target.results
    )
