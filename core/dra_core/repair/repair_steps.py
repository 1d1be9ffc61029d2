"""Decides what follows for a repair from a pod's end, a wait, a verdict or a reboot.

Only the card's own result uses up an attempt (:func:`fail_attempt`) or ends the repair
(:func:`give_up`). All else is trouble of the cluster, and leads to :func:`postpone`.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.repair.repair_policy import Spec
from dra_core.repair.repair_progress import Attempt, Repair
from dra_core.repair.repair_states import (
    PERMANENT,
    STATES,
    Mode,
    Phase,
    Reason,
    Remedy,
    Trigger,
)
from dra_core.repair.repair_waits import CRASHES_MAX, is_broken, next_step

#: A driver may need some time to notice a repair. So a test that passes on an Unhealthy device is
#: repeated this often, each time after so many seconds, before the attempt has failed.
RETESTS: Final = 2
RETEST_PAUSE: Final = 30
#: How often the pods of one attempt are repeated without a backoff.
_RUNS_MAX: Final = 8
#: Seconds until the first retry. They double up to the maximum.
_BACKOFF: Final = 60
_BACKOFF_MAX: Final = 3600
#: A node can be ready before its cards work. So a test that fails after a boot is repeated this
#: often, which with the backoff takes a quarter of an hour.
RETESTS_AFTER_BOOT: Final = 4
_ADVICE: Final = "; next: "
#: With these, earlier releases have begun the advice in a stored message.
_EARLIER_ADVICE: Final = (
    "; to bring the card back, ",
    "; to test and return the card, ",
    "; to repair the card again, ",
)


class Wait(NamedTuple):
    """Why a repair cannot go on."""

    text: str
    #: Whether it waits for pods or for people, so that ``waitTimeout`` does not run.
    pauses_timeout: bool = False
    #: Whether reaching the limit is the card's own result, and then, whether a reset can help.
    blames_card: bool = False
    reset_may_help: bool = False
    #: The reason of the failure at that limit, if it is not that of the phase.
    reason: Reason | None = None


class PodEnd(NamedTuple):
    time: datetime
    #: Empty if the pod has succeeded.
    failure: str = ""
    #: Only if a container of the template has ended by itself.
    exit_code: int = 0
    #: Whether a container has run, and then failed or overrun its time.
    blames_card: bool = False


def after_wait(repair: Repair, spec: Spec, wait: Wait, now: datetime) -> Repair:
    if not STATES[repair.phase].limits:
        return repair
    if wait.pauses_timeout or repair.node_deleted:
        return replace(repair, message=wait.text, waiting_since=None)
    since = repair.waiting_since or now
    if now < times.add_seconds(since, spec.wait_timeout):
        return replace(repair, message=wait.text, waiting_since=since)
    why = f"after {spec.wait_timeout} s: {wait.text}"
    if not wait.blames_card:
        return postpone(repair, why, now, wait.reason)
    lacks_reset = repair.mode is Mode.TEST_FIRST and repair.phase is Phase.RECOVERING
    if wait.reset_may_help or lacks_reset:
        return fail_attempt(repair, spec, why, now, wait.reason)
    return give_up(repair, why, now, wait.reason)


def after_drain(repair: Repair, spec: Spec, now: datetime, *, has_fault_taint: bool) -> Repair:
    if repair.give_up_message:
        return give_up(repair, repair.give_up_message, now)
    if repair.mode is Mode.TEST_FIRST and (has_fault_taint or not spec.test):
        repair = replace(repair, mode=Mode.RESET, attempt=_without_results(repair.attempt))
    if repair.mode is not Mode.RESET:
        repair = repair.with_attempt(repaired_at=now)
    if repair.attempt.repaired_at:  # a reset that has succeeded is not repeated
        if stops_driver_next(repair, spec, has_fault_taint=has_fault_taint):
            return repair.enter(Phase.RESTARTING, now)
        return after_restart(repair, spec, now)
    if spec.repair:
        return repair.enter(Phase.REPAIRING, now)
    # Nothing could show that such a fault has gone.
    is_silent = repair.fault.from_pods or repair.fault.is_latched
    if is_silent and not (spec.restart_driver or spec.test):
        return give_up(repair, "the policy has no repair and no test", now, Reason.NO_REMEDY)
    return _after_reset(repair, spec, now, now)


def _without_results(attempt: Attempt) -> Attempt:
    return Attempt(attempt.number, run=attempt.run)


def stops_driver_next(repair: Repair, spec: Spec, *, has_fault_taint: bool) -> bool:
    """Returns whether a pause or a restart lies between the drained card and its test."""
    attempt = repair.attempt
    if not spec.replaces_driver_pod or attempt.new_fault_at:
        return False
    if has_fault_taint or repair.mode is not Mode.RESET:
        return has_fault_taint
    return not attempt.repaired_at or not (spec.pause_clients or attempt.is_restarted)


def after_pod(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair | Wait:
    if repair.pod.rerun_reason:
        return _after_void_pod(repair, spec, now)
    if repair.pod.is_probe:
        return _after_probe(repair, spec, end, now)
    remedy = spec.exit_codes.get(end.exit_code)
    if remedy and repair.phase is Phase.REPAIRING:
        return beyond_reset(repair, remedy, end.failure, now)
    if end.failure:
        return _after_failure(repair, spec, end, now)
    if repair.phase is Phase.TESTING:
        return _after_test(repair, spec, now)
    return _after_reset(repair, spec, end.time, now)


def _after_void_pod(repair: Repair, spec: Spec, now: datetime) -> Repair:
    if repair.attempt.run >= _RUNS_MAX:
        return postpone(repair, repair.pod.rerun_reason, now)
    again = repair.rerun(repair.phase, now, repair.pod.rerun_reason)
    return again.with_pod(is_probe=repair.pod.is_probe and not spec.test)


def _after_failure(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair:
    if not end.blames_card:
        return postpone(repair, end.failure, now)
    retests = repair.attempt.retests
    if _is_test_after_boot(repair) and retests < RETESTS_AFTER_BOOT:
        return postpone(repair.with_attempt(retests=retests + 1), end.failure, now)
    return fail_attempt(repair, spec, end.failure, now)


def _is_test_after_boot(repair: Repair) -> bool:
    """A new card also comes with a boot. A person who asks for a test gets one."""
    is_asked_for = repair.fault.trigger is Trigger.MANUAL and repair.attempt.number == 1
    return repair.mode is Mode.TEST_ONLY and not is_asked_for


def with_reset_done(repair: Repair, ended_at: datetime) -> Repair:
    """For a reset whose success is reported only after its repair was postponed."""
    repair = repair.with_attempt(repaired_at=ended_at).with_reboot(pod_boot_id="")
    return replace(repair, mode=Mode.RESET)


def _after_reset(repair: Repair, spec: Spec, ended_at: datetime, now: datetime) -> Repair:
    repair = repair.with_attempt(repaired_at=ended_at)
    if repair.pause or spec.replaces_driver_pod:
        return repair.enter(Phase.RESTARTING, now)
    return after_restart(repair, spec, now)


def after_restart(repair: Repair, spec: Spec, now: datetime) -> Repair:
    if repair.attempt.new_fault_at:
        return after_new_fault(repair, spec, repair.attempt.new_fault_at, now)
    phase = Phase.TESTING if spec.test else Phase.RECOVERING
    repair = repair.with_attempt(repaired_at=repair.attempt.repaired_at or now)
    return repair.enter(phase, now).with_attempt(is_restarted=spec.replaces_driver_pod)


def after_new_fault(repair: Repair, spec: Spec, since: datetime, now: datetime) -> Repair:
    why = f"the card had another fault at {times.text(since)}"
    return fail_attempt(repair, spec, why, now, Reason.NOT_RECOVERED)


def _after_probe(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair | Wait:
    if repair.attempt.is_healthy:
        return repair.enter(Phase.RECOVERING, now)
    why = f"no pod's status has called the device Healthy: {repair.pod.unhealthy or end.failure}"
    if repair.pod.unhealthy:
        return fail_attempt(repair, spec, why, now)
    return postpone(repair, why, now)


def _after_test(repair: Repair, spec: Spec, now: datetime) -> Repair | Wait:
    unhealthy = f"the status of pod {repair.pod_name} calls the device {repair.pod.unhealthy}"
    if not repair.pod.unhealthy:
        return repair.enter(Phase.RECOVERING, now).with_attempt(is_tested=True)
    if repair.attempt.retests >= RETESTS:
        return fail_attempt(repair, spec, unhealthy, now)
    if now < times.add_seconds(repair.since, RETEST_PAUSE):
        return Wait(unhealthy, pauses_timeout=True)
    again = repair.rerun(Phase.TESTING, now, unhealthy)
    return again.with_attempt(retests=repair.attempt.retests + 1)


def fail_attempt(
    repair: Repair, spec: Spec, why: str, now: datetime, reason: Reason | None = None
) -> Repair:
    """A test before the reset uses up no attempt. A test alone is not tried until it passes."""
    if repair.mode is Mode.TEST_ONLY:
        return give_up(repair, why, now, reason)
    if repair.mode is Mode.TEST_FIRST:
        again = Attempt(repair.attempt.number, run=repair.attempt.run + 1)
        return repair.enter(Phase.DRAINING, now, why, mode=Mode.RESET, attempt=again)
    if repair.attempt.number >= spec.attempts:
        return give_up(repair, f"{why} (attempt {repair.attempt.number})", now, reason)
    return _next_attempt(repair, why, now)


def _next_attempt(repair: Repair, why: str, now: datetime) -> Repair:
    return repair.enter(Phase.DRAINING, now, why, attempt=Attempt(repair.attempt.number + 1))


def give_up(repair: Repair, why: str, now: datetime, reason: Reason | None = None) -> Repair:
    """A verdict on the card comes before the reason of the step that has failed."""
    reason = repair.reason or reason or STATES[repair.phase].failure
    failed = repair.enter(Phase.FAILED, now, reason=reason, has_verdict=True)
    text = f"{why}{_ADVICE}{next_step(failed)}"
    if not is_broken(failed):
        text += f"; to return it untested, run: dra uncordon --name {repair.name}"
    return replace(failed, message=text).with_retry(trouble_since=None)


def postpone(repair: Repair, why: str, now: datetime, reason: Reason | None = None) -> Repair:
    """The repair is Failed until its retry, so an earlier release keeps the card out, too."""
    if repair.reason:  # a verdict needs no further try
        return give_up(repair, why, now)
    retry = repair.retry
    due_at = times.add_seconds(now, min(_BACKOFF * 2**retry.count, _BACKOFF_MAX))
    text = f"{why}; it is retried by itself from {times.text(due_at)}"
    failed = repair.enter(Phase.FAILED, now, text, reason=reason or STATES[repair.phase].failure)
    # Under a new name, no late result of a reset that does not count is found.
    if repair.pod.rerun_reason and repair.phase is Phase.REPAIRING:
        failed = failed.with_attempt(run=repair.attempt.run + 1)
    since = retry.trouble_since or now
    return failed.with_retry(due_at=due_at, count=retry.count + 1, trouble_since=since)


def resume(repair: Repair, now: datetime) -> Repair:
    """The attempt goes on with new pods. Its test is repeated, since time has passed."""
    again = repair.rerun(Phase.DRAINING, now, f"retry {repair.retry.count} after trouble")
    again = again.with_attempt(is_tested=False, is_healthy=False)
    if not _is_test_after_boot(repair):
        again = again.with_attempt(retests=0)
    if again.restart.clients_ready_at:
        again = again.with_restart(clients_ready_at=now)
    return replace(again.with_reboot(pod_boot_id=""), reason=None)


def without_advice(message: str) -> str:
    for advice in (_ADVICE, *_EARLIER_ADVICE):
        message = message.partition(advice)[0]
    return message


def escalate(repair: Repair, remedy: Remedy, evidence: str, now: datetime) -> Repair:
    """Note that no reset can help. The repair fails once its card is drained and no pod runs."""
    if remedy is Remedy.REPLACEMENT:
        reason = Reason.NEEDS_REPLACEMENT
        message = f"the card needs replacement: {evidence}"
    elif (
        remedy is Remedy.REBOOT
        and not repair.reboot.has_happened
        and repair.reason not in PERMANENT
    ):
        reason = Reason.NEEDS_REBOOT
        message = f"the node needs a reboot: {evidence}"
    else:
        return repair
    if repair.reason is reason:
        return repair
    if _has_failed_its_test(repair):  # the new reason would hide that
        repair = repair.with_attempt(retests=RETESTS_AFTER_BOOT)
    repair = replace(repair, reason=reason, give_up_message=message, revocable=False)
    return give_up(repair, message, now) if repair.phase is Phase.FAILED else repair


def beyond_reset(repair: Repair, remedy: Remedy, evidence: str, now: datetime) -> Repair:
    """The reset itself has shown that it cannot help."""
    if remedy is Remedy.REBOOT:  # also if the card may not ask for one
        repair = repair.with_reboot(is_needed=True)
    repair = escalate(repair, remedy, evidence, now)
    return give_up(repair, repair.give_up_message or evidence, now)


def after_crash(repair: Repair, boot_id: str, now: datetime) -> Repair:
    """For a postponed repair: counts it if its last pod has ended with a boot of the node."""
    reboot = repair.reboot
    if not (boot_id and reboot.pod_boot_id) or boot_id == reboot.pod_boot_id:
        return repair
    repair = repair.with_reboot(pod_boot_id="", crashes=reboot.crashes + 1)
    if repair.reboot.crashes < CRASHES_MAX:
        return repair
    return give_up(repair, f"node {repair.node} went down twice under the reset or test", now)


def after_boot(repair: Repair, spec: Spec, boot_id: str, now: datetime) -> Repair:
    """``boot_id`` is that of the node now."""
    if boot_id in ("", repair.reboot.boot_id):
        return repair
    if not repair.reboot.boot_id:
        return repair.with_reboot(boot_id=boot_id)
    if repair.needs_reboot:
        repair = repair.with_reboot(has_happened=True).with_retry(awaits_reboot=False)
    repair = repair.with_reboot(boot_id=boot_id, is_needed=False)
    if repair.reason in PERMANENT or repair.reboot.crashes >= CRASHES_MAX:
        return repair
    if repair.is_postponed:
        return _test_first(repair).with_retry(due_at=now)
    if repair.phase is Phase.FAILED:
        return _failed_after_boot(repair, spec, now)
    if spec.retest_after_reboot and repair.phase is Phase.DRAINING:
        repair = _test_first(repair)
    return replace(repair, reason=None, give_up_message="")


def _test_first(repair: Repair) -> Repair:
    """The boot may have done what the reset was to do. A person gets the reset all the same."""
    awaits_reset = repair.mode is Mode.RESET and not repair.attempt.repaired_at
    if awaits_reset and repair.fault.trigger is not Trigger.MANUAL:
        return replace(repair, mode=Mode.TEST_FIRST)
    return repair


def _failed_after_boot(repair: Repair, spec: Spec, now: datetime) -> Repair:
    why = f"node {repair.node} has rebooted"
    cleared = replace(repair, reason=None, give_up_message="").with_retry(count=0)
    if spec.retest_after_reboot:
        # The repeats are for a node that starts slowly, not for a card that passes now and then.
        retests = RETESTS_AFTER_BOOT if _has_failed_its_test(repair) else 0
        again = replace(_next_attempt(cleared, why, now), mode=Mode.TEST_ONLY)
        return again.with_attempt(retests=retests)
    has_asked = repair.reason is Reason.NEEDS_REBOOT
    return give_up(cleared, why, now, Reason.REBOOTED) if has_asked else repair


def _has_failed_its_test(repair: Repair) -> bool:
    if repair.phase is not Phase.FAILED or repair.is_postponed:
        return False
    return repair.reason is Reason.TEST_FAILED or repair.attempt.retests >= RETESTS_AFTER_BOOT
