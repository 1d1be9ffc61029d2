"""Holds a claim back until its binding conditions are True, as the scheduler does."""

from __future__ import annotations

import subprocess
from collections.abc import Collection, Sequence
from typing import Final

from dra_core.errors import listed
from dra_core.model.claims import AllocationResult, ClaimReference
from dra_sandbox import processes
from dra_sandbox.checks.outcomes import Failed, NotBound, ParametersRefused
from dra_sandbox.client import now
from dra_sandbox.cluster import JSON
from dra_sandbox.sandbox import Sandbox, SandboxFailed

#: The name of the program of ``--controller`` in the sandbox.
CONTROLLER: Final = "controller"
#: Seconds to wait for a driver that sets the conditions itself.
_TIMEOUT: Final = 10.0
_FLAG: Final = "--controller (CONTROLLER in pytest)"
_API: Final = "resource.k8s.io/v1"
#: The reason of a condition while dra-operator's attacher refuses the claim's parameters.
_INVALID_PARAMETERS: Final = "InvalidParameters"


class BindingConditions:
    """Waits for the driver or the controller. Without a controller, sets what remains unmet."""

    def __init__(
        self, sandbox: Sandbox, controller: subprocess.Popen[bytes] | None, timeout: float
    ) -> None:
        self._sandbox = sandbox
        self._controller = controller
        self._controller_timeout = max(timeout, _TIMEOUT)
        #: The conditions that the driver or the controller has been seen to set.
        self._handled: set[str] = set()
        self._has_timed_out = False
        #: The error for each condition that the controller has never set.
        self._errors: dict[str, str] = {}
        self._set_in_check: set[str] = set()
        self._announced: set[str] = set()

    def begin_check(self) -> None:
        self._set_in_check.clear()

    def take_warning(self) -> str:
        """Returns a warning about conditions that the checks have set, once for each condition."""
        names = self._set_in_check - self._announced
        if not names:
            return ""
        self._announced |= names
        return (
            f"the driver did not set {_named(names)}, so the checks do that without attaching "
            f"anything; to include your attacher, use {_FLAG}"
        )

    def with_remedy(self, failure: str) -> str:
        """Returns the message of a failure, with a remedy if the check has set conditions."""
        if not self._set_in_check:
            return failure
        return (
            f"{failure}; the checks set {_named(self._set_in_check)} themselves, so if the driver "
            f"needs a real attachment, run your attacher with {_FLAG}"
        )

    def ensure_met(self, reference: ClaimReference, results: Sequence[AllocationResult]) -> None:
        """Return when the claim's pod could be bound. Raises Failed if it cannot."""
        claim = _ClaimConditions(self._sandbox, reference, results)
        if not claim.required:
            return
        if self._controller is None:
            self._wait_or_set(claim)
        else:
            self._wait_for_controller(claim)

    def _wait_or_set(self, claim: _ClaimConditions) -> None:
        awaited = claim.required
        if self._has_timed_out:
            awaited = claim.required & self._handled
            self._set(claim, claim.required - awaited)
        unmet = self._wait(claim, awaited, _TIMEOUT)
        self._handled |= awaited
        if unmet:
            self._has_timed_out = True
            self._handled -= unmet
            self._set(claim, unmet)

    def _set(self, claim: _ClaimConditions, names: set[str]) -> None:
        if names:
            claim.set_true(names)
            self._set_in_check |= names

    def _wait_for_controller(self, claim: _ClaimConditions) -> None:
        for name, message in self._errors.items():
            if name in claim.required:
                raise NotBound(message)
        timeout = self._controller_timeout
        unmet = self._wait(claim, claim.required, timeout)
        self._handled |= claim.required - unmet
        if not unmet:
            return
        if refusal := claim.parameter_error():
            raise ParametersRefused(
                f"the attacher refuses the claim ({refusal}); pass valid parameters with "
                "--parameters (PARAMETERS in pytest)"
            )
        self._controller_timeout = _TIMEOUT  # the run has failed, so let it end soon
        cause = self._controller_error() or claim.message_of(unmet)
        message = f"the controller did not set {_named(unmet)}"
        if cause:
            message += f" ({cause})"
        message += (
            f"; let {_FLAG} run an attacher, such as 'dra-operator --attacher "
            f"{claim.driver}=delay', or raise --timeout if attaching takes over {timeout:g} s"
        )
        for name in unmet - self._handled:
            self._errors[name] = message
        raise NotBound(message)

    def _controller_error(self) -> str:
        """Describes the controller's exit. After status 0, it may still run in the background."""
        if self._controller is None or not self._controller.poll():
            return ""
        last_line = processes.last_lines(self._sandbox.folder, CONTROLLER).rpartition("\n")[2]
        return f"it exited with status {self._controller.returncode}: {last_line or 'no output'}"

    def _wait(self, claim: _ClaimConditions, names: set[str], timeout: float) -> set[str]:
        """Wait for these conditions, and return those that are still not True."""

        def is_settled() -> bool:
            if names.isdisjoint(claim.unmet()):
                return True
            return bool(self._controller_error() or claim.parameter_error())

        try:
            self._sandbox.wait("the binding conditions are True", is_settled, timeout)
        except SandboxFailed as error:
            if self._sandbox._problem():  # noqa: SLF001 - the driver has exited
                raise Failed(str(error)) from error
        return names & claim.unmet()


class _ClaimConditions:
    """Reads and writes the conditions in the status of one claim."""

    def __init__(
        self, sandbox: Sandbox, reference: ClaimReference, results: Sequence[AllocationResult]
    ) -> None:
        self._sandbox = sandbox
        self._reference = reference
        self._results = results
        self._applied: set[str] = set()
        self.required = {name for result in results for name in result.binding_conditions}

    @property
    def driver(self) -> str:
        return self._results[0].driver

    def unmet(self) -> set[str]:
        """Returns the conditions that some device lacks. Raises NotBound if a device has failed."""
        statuses = self._statuses()
        unmet: set[str] = set()
        for result in self._results:
            true = _true_conditions(result, statuses)
            for name in result.binding_failure_conditions:
                if name in true:
                    cause = true[name].get("message") or true[name].get("reason")
                    raise NotBound(
                        f"{result.device} has the binding failure condition {name} ({cause}); "
                        f"fix the driver or the attacher of {_FLAG}, or select other devices "
                        "with --request"
                    )
            unmet |= set(result.binding_conditions) - true.keys()
        return unmet

    def message_of(self, names: Collection[str]) -> str:
        """Returns the first message that says why one of these conditions is not True."""
        for status in self._statuses():
            for condition in status.get("conditions") or ():
                if condition["type"] in names and condition["status"] != "True":
                    return str(condition.get("message") or "")
        return ""

    def parameter_error(self) -> str:
        """Returns why the attacher refuses the claim's parameters, or "" if it does not."""
        for status in self._statuses():
            for condition in status.get("conditions") or ():
                if condition.get("reason") == _INVALID_PARAMETERS:
                    return str(condition.get("message") or _INVALID_PARAMETERS)
        return ""

    def set_true(self, names: set[str]) -> None:
        self._applied |= names  # an apply removes what an earlier one had, unless it is repeated
        entries = {}
        for result in self._results:
            conditions = [_met(name) for name in result.binding_conditions if name in self._applied]
            if not conditions:
                continue
            entry: JSON = {"driver": result.driver, "pool": result.pool, "device": result.device}
            if result.share_id:
                entry["shareID"] = result.share_id
            entries[result.device_id, result.share_id] = entry | {"conditions": conditions}
        claim = self._reference
        patch = {
            "apiVersion": _API,
            "kind": "ResourceClaim",
            "metadata": {"name": claim.name},
            "status": {"devices": list(entries.values())},
        }
        path = f"/apis/{_API}/namespaces/{claim.namespace}/resourceclaims/{claim.name}/status"
        query = {"fieldManager": "conformance", "force": "true"}
        api = self._sandbox._api  # noqa: SLF001
        api.request("PATCH", path, query, patch, content="application/apply-patch+yaml")

    def _statuses(self) -> list[JSON]:
        claim = self._sandbox.get("ResourceClaim", self._reference.name, self._reference.namespace)
        return list(claim["status"].get("devices") or ())


def _true_conditions(result: AllocationResult, statuses: Sequence[JSON]) -> dict[str, JSON]:
    conditions = {}
    for status in statuses:
        if (status["driver"], status["pool"], status["device"]) != result.device_id:
            continue
        for condition in status.get("conditions") or ():
            if condition["status"] == "True":
                conditions[condition["type"]] = condition
    return conditions


def _met(name: str) -> JSON:
    return {
        "type": name,
        "status": "True",
        "reason": "Conformance",
        "message": "set by the conformance checks, which have attached nothing",
        "lastTransitionTime": now(),
    }


def _named(names: Collection[str]) -> str:
    noun = "condition" if len(names) == 1 else "conditions"
    return f"the binding {noun} {listed(sorted(names), 4)}"
