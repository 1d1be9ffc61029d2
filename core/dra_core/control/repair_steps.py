"""Decides what follows for a repair from a pod's end, a wait, a verdict or a reboot."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.control.repair import Spec
from dra_core.control.repair_progress import Attempt, Repair
from dra_core.control.repair_states import NOT_RESET, PERMANENT, STATES, Mode, Phase, Reason, Remedy

#: A driver may need some time to notice a repair. So a test that passes on an Unhealthy device is
#: repeated this often, each time after so many seconds, before the attempt has failed.
RETESTS: Final = 2
RETEST_PAUSE: Final = 30
#: How often the pods of one attempt are repeated at most, for any reason.
_RUNS_MAX: Final = 8
_TEST_ADVICE: Final = "; to test and return the card, run: "
_RESET_ADVICE: Final = "; to repair the card again, run: "


class Wait(NamedTuple):
    """Why a repair cannot go on."""

    text: str
    #: Whether it waits for pods or for people, so that ``waitTimeout`` does not run.
    pauses_timeout: bool = False
    #: Whether another attempt can help, once the limit is reached.
    retry: bool = False
    #: The reason of the failure at that limit, if it is not that of the phase.
    reason: Reason | None = None


class PodEnd(NamedTuple):
    time: datetime
    #: Empty if the pod has succeeded.
    failure: str = ""
    #: Only if a container of the template has ended by itself.
    exit_code: int = 0


def after_wait(repair: Repair, spec: Spec, wait: Wait, now: datetime) -> Repair:
    if not STATES[repair.phase].limits:
        return repair
    if wait.pauses_timeout or repair.node_deleted:
        return replace(repair, message=wait.text, waiting_since=None)
    since = repair.waiting_since or now
    if now < times.add_seconds(since, spec.wait_timeout):
        return replace(repair, message=wait.text, waiting_since=since)
    why = f"after {spec.wait_timeout} s: {wait.text}"
    lacks_reset = repair.mode is Mode.TEST_FIRST and repair.phase is Phase.RECOVERING
    if wait.retry or lacks_reset:
        return retry(repair, spec, why, now, wait.reason)
    return give_up(repair, why, now, wait.reason)


def after_drain(repair: Repair, spec: Spec, now: datetime, *, has_fault_taint: bool) -> Repair:
    if repair.give_up_message:
        return give_up(repair, repair.give_up_message, now)
    if repair.mode is Mode.TEST_FIRST and (has_fault_taint or not spec.test):
        repair = replace(repair, mode=Mode.RESET)
    if repair.mode is not Mode.RESET:
        repair = repair.with_attempt(repaired_at=now)
        if has_fault_taint and spec.replaces_driver_pod:
            return repair.enter(Phase.RESTARTING, now)
        return after_restart(repair, spec, now)
    if spec.repair:
        return repair.enter(Phase.REPAIRING, now)
    # Nothing could show that such a fault has gone.
    if (repair.fault.from_pods or repair.fault.is_latched) and not (
        spec.restart_driver or spec.test
    ):
        return give_up(repair, "the policy has no repair and no test", now, Reason.NO_REMEDY)
    return _after_reset(repair, spec, now, now)


def after_pod(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair | Wait:
    if repair.pod.rerun_reason:
        if repair.attempt.run >= _RUNS_MAX:
            return retry(repair, spec, repair.pod.rerun_reason, now)
        again = repair.rerun(repair.phase, now, repair.pod.rerun_reason)
        return again.with_pod(is_probe=repair.pod.is_probe and not spec.test)
    if repair.phase is Phase.TESTING:
        decide = _after_probe if repair.pod.is_probe else _after_test
        return decide(repair, spec, end, now)
    if not end.failure:
        return _after_reset(repair, spec, end.time, now)
    if remedy := spec.exit_codes.get(end.exit_code):
        repair = escalate(repair, remedy, end.failure, now)
        return give_up(repair, repair.give_up_message or end.failure, now)
    return retry(repair, spec, end.failure, now)


def _after_reset(repair: Repair, spec: Spec, ended_at: datetime, now: datetime) -> Repair:
    repair = repair.with_attempt(repaired_at=ended_at)
    if repair.pause or spec.replaces_driver_pod:
        return repair.enter(Phase.RESTARTING, now)
    return after_restart(repair, spec, now)


def after_restart(repair: Repair, spec: Spec, now: datetime) -> Repair:
    if repair.attempt.new_fault_at:
        return after_new_fault(repair, spec, repair.attempt.new_fault_at, now)
    phase = Phase.TESTING if spec.test else Phase.RECOVERING
    return repair.enter(phase, now).with_attempt(repaired_at=repair.attempt.repaired_at or now)


def after_new_fault(repair: Repair, spec: Spec, since: datetime, now: datetime) -> Repair:
    why = f"the card had another fault at {times.text(since)}"
    return retry(repair, spec, why, now, Reason.NOT_RECOVERED)


def _after_probe(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair | Wait:
    if repair.attempt.is_healthy:
        return repair.enter(Phase.RECOVERING, now)
    why = f"no pod's status has called the device Healthy: {repair.pod.unhealthy or end.failure}"
    return retry(repair, spec, why, now)


def _after_test(repair: Repair, spec: Spec, end: PodEnd, now: datetime) -> Repair | Wait:
    unhealthy = f"the status of pod {repair.pod_name} calls the device {repair.pod.unhealthy}"
    if end.failure:
        return retry(repair, spec, end.failure, now)
    if not repair.pod.unhealthy:
        return repair.enter(Phase.RECOVERING, now).with_attempt(is_tested=True)
    if repair.attempt.retests >= RETESTS:
        return retry(repair, spec, unhealthy, now)
    if now < times.add_seconds(repair.since, RETEST_PAUSE):
        return Wait(unhealthy, pauses_timeout=True)
    again = repair.rerun(Phase.TESTING, now, unhealthy)
    return again.with_attempt(retests=repair.attempt.retests + 1)


def retry(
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
    advice = _TEST_ADVICE + retest_command(repair)
    if reason in NOT_RESET:
        advice = _RESET_ADVICE + start_command(repair)
    text = f"{why}{advice}; to return it untested, run: dra uncordon --name {repair.name}"
    return repair.enter(Phase.FAILED, now, text, reason=reason)


def without_advice(message: str) -> str:
    for advice in (_TEST_ADVICE, _RESET_ADVICE):
        message = message.partition(advice)[0]
    return message


def retest_command(repair: Repair) -> str:
    return f"{start_command(repair)} --test-only"


def start_command(repair: Repair) -> str:
    """A name is safe in a shell, which a driver's UUID need not be."""
    is_plain = repair.uuid.replace("-", "").isalnum()
    return f"dra repair start {repair.uuid if is_plain else repair.device}"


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
    repair = replace(repair, reason=reason, give_up_message=message, revocable=False)
    return give_up(repair, message, now) if repair.phase is Phase.FAILED else repair


def after_boot(repair: Repair, spec: Spec, boot_id: str, now: datetime) -> Repair:
    """``boot_id`` is that of the node now."""
    if boot_id in ("", repair.reboot.boot_id):
        return repair
    if not repair.reboot.boot_id:
        return repair.with_reboot(boot_id=boot_id)
    repair = repair.with_reboot(boot_id=boot_id, has_happened=True)
    if repair.reason in PERMANENT:
        return repair
    why = f"node {repair.node} has rebooted"
    cleared = replace(repair, reason=None, give_up_message="")
    if repair.phase is not Phase.FAILED:
        is_before_reset = repair.phase is Phase.DRAINING and repair.mode is Mode.RESET
        tests_first = spec.retest_after_reboot and is_before_reset
        return replace(cleared, mode=Mode.TEST_FIRST if tests_first else repair.mode)
    if spec.retest_after_reboot:
        return replace(_next_attempt(cleared, why, now), mode=Mode.TEST_ONLY)
    has_asked = repair.reason is Reason.NEEDS_REBOOT
    return give_up(cleared, why, now, Reason.REBOOTED) if has_asked else repair
