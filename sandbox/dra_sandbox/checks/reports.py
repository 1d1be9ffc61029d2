"""Checks of what a driver tells about its devices: their slices, and their health."""

from __future__ import annotations

import queue
import time
from typing import Final

from dra_core.errors import DraError, listed
from dra_sandbox.checks import slices
from dra_sandbox.checks.claims import Claim
from dra_sandbox.checks.outcomes import Failed, NotApplicable
from dra_sandbox.checks.trial import Trial
from dra_sandbox.kubelet import direct

#: Seconds for which all devices may be Unknown after the first report.
_UNKNOWN_TIMEOUT: Final = 5.0
#: Seconds for which reports may be empty.
_EMPTY_TIMEOUT: Final = 10.0
#: Seconds after which the kubelet calls a device without a report Unknown.
_REPORT_TIMEOUT: Final = 30.0
#: How dragoman's framework reports an exception in the vendor's ``health``.
_EXCEPTION: Final = "health check failed: "


def valid_slices(trial: Trial) -> None:
    for problem in slices.problems(trial.sandbox):
        advice = ""
        if problem.startswith("feature gate"):
            advice = (
                "; turn the gate on with feature_gates of the marker dra_sandbox, FEATURE_GATES of "
                "the class, or --feature-gates of dra conformance"
            )
        raise Failed(f"the driver does not publish all that it has found: {problem}{advice}")
    for pool in slices.pools(trial.sandbox, trial.plugin.name):
        for problem in pool.problems:
            raise Failed(f"the driver publishes the unusable pool {pool.name}: {problem}")


def stable_slices(trial: Trial) -> None:
    """While a claim is prepared, a driver may withdraw devices, such as overlapping partitions."""
    known = set(slices.problems(trial.sandbox))
    claim = trial.prepare(trial.allocate()).claim
    trial.end(claim)
    trial.wait_for_devices()
    if not trial.wait(lambda: not _loss(trial, claim)):
        raise Failed(f"after prepare and unprepare of {claim}, {_loss(trial, claim)}")
    for problem in set(slices.problems(trial.sandbox)) - known:
        raise Failed(f"after prepare, the driver cannot publish its devices: {problem}")


def _loss(trial: Trial, claim: Claim) -> str:
    """Returns what the scheduler could allocate at the start, but now cannot."""
    before = trial.published_at_start
    now = trial.devices()
    if missing := sorted(name.device for name in before.keys() - now.keys()):
        return f"the driver no longer publishes {listed(missing)}"
    for name in before.keys() & claim.devices:
        if loss := slices.loss(before[name], now[name]):
            return loss
    return ""


def health(trial: Trial) -> None:
    published = {(device.pool, device.device) for device in trial.devices()}
    states: dict[tuple[str, str], tuple[str, str]] = {}
    end = time.monotonic() + min(trial.settings.timeout, _REPORT_TIMEOUT)
    try:
        with trial.plugin.health() as reports:
            while all(states[key][0] == "Unknown" for key in published & states.keys()):
                report = reports.get(timeout=max(end - time.monotonic(), 0))
                if isinstance(report, DraError):
                    raise report
                patience = _UNKNOWN_TIMEOUT if report else _EMPTY_TIMEOUT
                end = min(end, time.monotonic() + patience)
                states |= report
    except direct.NoHealthService:
        raise NotApplicable("the driver does not offer DRAResourceHealth") from None
    except DraError as error:
        raise Failed(f"the health stream ends before it reports a device: {error}") from error
    except queue.Empty:
        _check_events(trial)
        raise _without_verdict(states, published) from None
    _check_events(trial)


def _check_events(trial: Trial) -> None:
    for mistake in slices.warnings(trial.sandbox, "InvalidHealth"):
        raise Failed(mistake)


def _without_verdict(states: direct.Report, published: set[tuple[str, str]]) -> DraError:
    """The kubelet accepts Unknown and empty reports, and simulated devices often have no other."""
    if not states:
        return NotApplicable("health reports no device")
    if published.isdisjoint(states):
        names = listed(map("/".join, states))
        return Failed(f"health reports only devices that are not published: {names}")
    why = next((message for _, message in states.values() if message), "no message says why")
    text = f"health is Unknown for all devices: {why}"
    return Failed(text) if why.startswith(_EXCEPTION) else NotApplicable(text)
