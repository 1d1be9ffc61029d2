"""Follows a DeviceRepair, and prints its phases."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from dra_cli import terminal
from dra_cli.commands.drain.progress import Liveness
from dra_cli.inputs import repair_targets
from dra_core.errors import ApiError, ApiNotFound, ApiUnavailable
from dra_core.repair.device_repair import PATH, PENDING, DeviceRepair, Outcome
from dra_core.repair.repair_pods import Role
from dra_core.wire.pods import condition_of

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests.
_POLL: Final = 0.5


def follow(client: ApiClient, name: str, timeout: int | None) -> int:
    """Prints the repair's progress, and returns the exit status."""
    phase = PENDING
    try:
        for record in _print_progress(client, name, timeout):
            phase = record.phase
            if record.is_reboot_approval:
                return 0
            if phase == Outcome.FAILED:
                _say_if_reboot_waits(client, record)
            # An Outcome is a phase in which the repair has ended.
            if phase in tuple(Outcome):
                return int(phase != Outcome.RETURNED)
    except KeyboardInterrupt:
        terminal.notice(f"interrupted; {_what_stays(name, phase)}")
        raise
    terminal.notice(f"timed out; {_what_stays(name, phase)}")
    return 1


def _say_if_reboot_waits(client: ApiClient, record: DeviceRepair) -> None:
    with contextlib.suppress(ApiError):
        for policy in repair_targets.policies(client):
            for card in policy.still_awaiting_approval:
                if card.repair == record.name:
                    terminal.line(f"The reboot waits for approval; to approve it: {card.command}")


def _what_stays(name: str, phase: str) -> str:
    """Says what becomes of the repair once the command stops waiting."""
    if phase == PENDING:
        return f"the repair starts when it can, unless you run: kubectl delete devicerepair {name}"
    return f"the repair goes on; see kubectl describe devicerepair {name}"


def _print_progress(client: ApiClient, name: str, timeout: int | None) -> Iterator[DeviceRepair]:
    """Yields each state that it prints, until the time is over or no operator answers."""
    end = time.monotonic() + (timeout or math.inf)
    liveness = Liveness(client, name)
    printed = ""
    while time.monotonic() < end and not liveness.is_lost(has_status=bool(printed)):
        record = _read(client, name)
        if record and record.status:
            paused = condition_of(record.data, "Paused").get("message")
            phase = "Approved" if record.is_reboot_approval else record.phase
            line = f"{phase}: {paused or record.status.get('message', '')}".rstrip(": ")
            if line != printed:
                printed = line
                if record.phase in tuple(Outcome):
                    terminal.lines(_pod_results(record))
                terminal.line(line)
                yield record
        time.sleep(_POLL)


def _pod_results(record: DeviceRepair) -> Iterator[str]:
    """Yields the result of each repair pod and test pod.

    A quick test can begin and end between two reads, so its phase may not have been printed.
    """
    for attempt in record.status.get("attempts", ()):
        for pod in attempt["pods"]:
            if pod["role"] in (Role.REPAIR, Role.TEST):
                yield f"Attempt {attempt['number']}: {pod['role']} pod {pod['result']}"


def _read(client: ApiClient, name: str) -> DeviceRepair | None:
    """Returns the DeviceRepair, or None while the API server is down."""
    try:
        return DeviceRepair(client.request("GET", f"{PATH}/{name}"))
    except ApiNotFound as error:
        raise ApiNotFound(
            f"DeviceRepair {name} was deleted; if it had begun, it goes on"
        ) from error
    except ApiUnavailable:
        return None
