"""The list of checks, and how one of them is run."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from dra_core.errors import InvalidValue
from dra_sandbox.checks import lifecycle, refusals, reports, requests, sharing
from dra_sandbox.checks.claims import NODE
from dra_sandbox.checks.outcomes import CallFailed, Failed, NotApplicable, Result
from dra_sandbox.checks.trial import Trial
from dra_sandbox.sandbox import COMPONENTS

#: Arguments of ``Sandbox.start`` for a trial.
SANDBOX: Final[Mapping[str, Any]] = {"nodes": [NODE], "without": COMPONENTS}
CHECKS: Final[Mapping[str, Callable[[Trial], None]]] = {
    "slices": reports.valid_slices,
    "prepare": lifecycle.prepare,
    "stable-slices": reports.stable_slices,
    "answer": requests.answer,
    "paths": lifecycle.paths,
    "unprepare": lifecycle.unprepare,
    "prepare-twice": lifecycle.prepare_twice,
    "data": lifecycle.data,
    "unknown-claim": lifecycle.unknown_claim,
    "deleted-claim": lifecycle.deleted_claim,
    "device-in-use": refusals.device_in_use,
    "failed-prepare": refusals.failed_prepare,
    "exclusive-devices": sharing.exclusive_devices,
    "two-devices": sharing.two_devices,
    "two-shares": sharing.two_shares,
    "two-requests": requests.two_requests,
    "first-available": requests.first_available,
    "parameters": requests.parameters,
    "other-driver": requests.other_driver,
    "several-claims": requests.several_claims,
    "admin-access": sharing.admin_access,
    "side-by-side": sharing.side_by_side,
    "restart": lifecycle.restart,
    "reboot": lifecycle.reboot,
    "health": reports.health,
}
#: Their calls are part of other checks, too.
_BASIC: Final = ("prepare", "unprepare", "prepare-twice", "deleted-claim", "two-devices")
#: UIDs, names of claims, and numbers.
_VARYING: Final = re.compile(r"[0-9a-f-]{12,}|\d+")


def check_names(names: Iterable[str]) -> None:
    for name in names:
        if name not in CHECKS:
            raise InvalidValue(f"there is no check {name!r}; use one of {', '.join(CHECKS)}")


def check_waivers(waived: Mapping[str, object]) -> None:
    check_names(waived)
    for name, reason in waived.items():
        if not (isinstance(reason, str) and reason.strip()):
            raise InvalidValue(f"the waiver of {name!r} has no reason; say why it does not apply")


def run(trial: Trial, name: str, earlier: Iterable[Result] = ()) -> Result:
    """A check that only meets the failure of an ``earlier`` one again is skipped."""
    began = time.monotonic()
    result = Result(name, "passed")
    try:
        with trial.running():
            CHECKS[name](trial)
        warnings = filter(None, [trial.warning, trial.binding.take_warning()])
        if warning := "; ".join(warnings):
            result = Result(name, "passed", f"warning: {_message(warning)}")
    except Failed as error:
        fault = error.fault if isinstance(error, CallFailed) else ""
        result = Result(name, "failed", trial.binding.with_remedy(_message(error)), fault=fault)
        if first := next((other for other in earlier if _repeats(result, other)), None):
            result = Result(name, "skipped", f"it meets the failure of {first.check!r} again")
    except NotApplicable as error:
        result = Result(name, "skipped", _message(error))
    return replace(result, seconds=round(time.monotonic() - began, 3))


def _message(error: Exception | str) -> str:
    """Returns one line, with paths as the driver knows them."""
    return re.sub(r"/proc/\d+/root(?=/)", "", " ".join(str(error).split()))


def _repeats(result: Result, earlier: Result) -> bool:
    if earlier.outcome != "failed" or earlier.check == result.check:
        return False
    if earlier.check in _BASIC and earlier.fault:
        return _VARYING.sub("", earlier.fault) == _VARYING.sub("", result.fault)
    return _VARYING.sub("", earlier.message) == _VARYING.sub("", result.message)
