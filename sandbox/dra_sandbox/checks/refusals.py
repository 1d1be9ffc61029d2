"""Checks of claims that a driver cannot or must not prepare."""

from __future__ import annotations

import contextlib
import re
from functools import partial

from dra_core.names import DeviceName
from dra_sandbox.checks import counts, harm, requests, traces
from dra_sandbox.checks.claims import Claim, Request
from dra_sandbox.checks.outcomes import CallFailed, Failed, NotApplicable, ParametersRefused
from dra_sandbox.checks.trial import Trial


def device_in_use(trial: Trial) -> None:
    """A pod is deleted by force. Its claim goes at once, while its containers still run."""
    devices = trial.claimable_devices()
    exclusive = [name for name in devices if not devices[name].allow_multiple_allocations]
    if not exclusive:
        raise NotApplicable("all devices allow multiple allocations")
    owner = trial.prepare(trial.allocate(only=exclusive))
    trial.claims.delete(owner.claim)
    successor = trial.allocate(only=owner.claim.devices)
    with harm.unharmed(trial, "a refused prepare", owner):
        if not trial.refuses(successor):
            raise Failed(
                f"prepare gives {successor} to a new claim, while it is still prepared for a "
                "deleted one"
            )
    call = "unprepare of a refused claim"
    with harm.unharmed(trial, call, owner):
        trial.unprepare(successor.reference, call=call)
    trial.unprepare(owner.claim.reference, call="unprepare of a deleted claim")
    trial.prepare(successor, "prepare of a device that has become free")


def failed_prepare(trial: Trial) -> None:
    """The second request of a claim has a device that is gone, or invalid parameters."""
    counts.need(trial, 1)
    sound = trial.prepare(trial.allocate({"count": 1}))
    trial.need_own_cdi_files(sound)
    trial.end(sound.claim)
    device = sound.claim.devices[0]
    # Drivers parse their names, so this one has the same form.
    name = DeviceName(re.sub(r"\d*$", "9999", device.device[:59], count=1))
    removed = Request("r1", device._replace(device=name), is_published=False)
    attempts = {"a removed device": partial(trial.allocate, Request("r0", device), removed)}
    with contextlib.suppress(NotApplicable):
        first, second = requests.two_free_devices(trial)
        invalid = {"driver": trial.plugin.name, "parameters": {"kind": ["invalid"]}}
        config = trial.claims.usual_config(trial.plugin.name)
        config.append({"requests": ["r1"], "opaque": invalid})
        attempts["invalid parameters"] = partial(
            trial.allocate, Request("r0", first), Request("r1", second), config=config
        )
    has_failed = False
    accepted = []
    for reason, allocate in attempts.items():
        event = f"a prepare that has failed for {reason}"
        try:
            faulty = allocate()
        except ParametersRefused:  # by the attacher, so no pod is bound and no prepare follows
            trial.claims.delete_all()
            continue
        if not _fail_and_clean_up(trial, faulty, event):
            accepted.append(reason)
            continue
        has_failed = True
        claim = trial.allocate(Request("r0", device))
        trial.prepare(claim, f"the next claim's prepare after {event}")
        trial.end(claim)
    if not has_failed:
        raise NotApplicable(f"no prepare fails: the driver accepts {' and '.join(accepted)}")


def _fail_and_clean_up(trial: Trial, claim: Claim, event: str) -> bool:
    """Returns False if the driver accepts the claim. The kubelet retries, and then unprepares."""
    if not trial.refuses(claim):
        trial.end(claim)
        return False
    if not trial.refuses(claim):
        raise Failed(f"{event} reports success when the kubelet repeats it")
    call = f"unprepare after {event}"
    trial.end(claim, call)
    harm.check_no_file_is_left(trial, claim, call)
    for path in traces.mentioning(traces.files(trial.node.cdi), claim.reference.uid):
        raise CallFailed(call, f"leaves the claim's entry in cdi/{path.name}")
    return True
