"""Follows a DeviceMaintenance for ``dra drain``, and notices when no operator answers.

A status goes stale when the operator dies, so even ``Done`` may no longer be true. The command
therefore writes a random value to an annotation (the *question*), which a running operator copies
to the status (the *answer*).

The *parts* of a drain are its DeviceMaintenances. There is usually one; see ``names``.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import time
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from dra_cli import terminal
from dra_cli.commands.drain import added_devices
from dra_cli.commands.drain.names import Parts
from dra_core import times
from dra_core.control import drain_deadlines
from dra_core.control.maintenance import (
    ASKED,
    DEVICES_MAX,
    PARTITIONS_LEFT,
    PATH,
    SELECTION_INCOMPLETE,
    Maintenance,
    Phase,
    Selector,
)
from dra_core.errors import ApiForbidden, ApiNotFound, ApiUnavailable, counted, listed
from dra_core.wire import JSON

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests.
_POLL = 0.5
#: Seconds from an answer to the next question.
_ASK = 2.0
#: Seconds without an answer after which the command warns.
_SILENT = 5.0
#: Seconds without an answer after which the command gives up.
_NO_OPERATOR = 30.0


def question() -> dict[str, str]:
    """Returns the annotation that asks the operator for a new status."""
    return {ASKED: secrets.token_hex(4)}


def is_draining(status: JSON) -> bool:
    return Phase(status["phase"]) in (Phase.PENDING, Phase.DRAINING, Phase.CORDONED)


def is_tainting(status: JSON) -> bool:
    """A cordon does not wait for an unpublished device, which no new pod can get."""
    is_pending = Phase(status["phase"]) is Phase.PENDING
    return is_pending and not status["message"].endswith(SELECTION_INCOMPLETE)


def follow(
    client: ApiClient,
    parts: Parts,
    timeout: int | None,
    *,
    dry_run: bool = False,
    goes_on: Callable[[JSON], bool] = is_draining,
) -> int:
    """Prints the progress while ``goes_on`` holds for a status. Returns the exit status.

    Raises ApiNotFound once a device has left its maintenance.
    """
    # List the drain's first maintenance last, because "dra undrain --name" for it exits with status
    # 1 while another maintenance of the drain remains.
    commands = "; ".join(f"dra undrain --name {name}" for name in reversed(list(parts)))
    reminder = "" if dry_run else f"stays in effect until you run: {commands}"
    try:
        phases = _print_progress(client, parts, timeout, goes_on)
    except KeyboardInterrupt:
        if reminder:
            terminal.notice(f"interrupted; the drain goes on, and {reminder}")
        raise
    if not phases and reminder:
        if _is_untouched(client, parts):
            terminal.notice(
                "timed out: no operator responded. The devices are still in service, and will be "
                f"taken out when one starts. To cancel that, run: {commands}"
            )
        else:
            terminal.notice(f"timed out; the drain {reminder}")
    if Phase.REFUSED in phases and reminder:
        terminal.notice(f"the drain begins once the cause is gone. To cancel it, run: {commands}")
    return int(not phases or Phase.REFUSED in phases)


def _is_untouched(client: ApiClient, parts: Parts) -> bool:
    """Returns whether no operator has written a status to any of the maintenances."""
    maintenances = _read_parts(client, parts)
    return bool(maintenances) and not any(item.status for item in maintenances)


def _print_progress(
    client: ApiClient, parts: Parts, timeout: int | None, goes_on: Callable[[JSON], bool]
) -> set[Phase]:
    """Polls and prints the status. Returns the final phases, or an empty set after a timeout."""
    started = silent_since = asked_at = time.monotonic()
    verb = "cordoned" if goes_on is is_tainting else "drained"
    printed: list[str] = []
    warned = False
    while True:
        maintenances = _read_parts(client, parts)
        now = time.monotonic()
        statuses = [_current_status(item) for item in maintenances]
        if not maintenances and printed:
            # The API server is down, which says nothing about the operator.
            silent_since = now
        elif maintenances and all(statuses):
            lines = [*_describe(maintenances, parts, verb), *_deletions(maintenances)]
            terminal.lines(line for line in lines if line not in printed)
            printed = lines
            silent_since = now
            warned = False
            if not any(map(goes_on, statuses)):
                return {Phase(status["phase"]) for status in statuses}
            if now >= asked_at + _ASK:
                asked_at = now
                for name in parts:
                    _ask(client, name)
        timed_out = now - started >= (timeout or math.inf) or now - silent_since >= _NO_OPERATOR
        if not warned and (now - silent_since >= _SILENT or (timed_out and not printed)):
            warned = True
            _warn_of_silence(parts, maintenances)
        if timed_out:
            return set()
        time.sleep(_POLL)


def _describe(maintenances: Sequence[Maintenance], parts: Parts, verb: str) -> list[str]:
    """Returns the lines for the statuses. ``Done`` appears only once all parts are done."""
    statuses = [item.status for item in maintenances]
    # Until names shift, a supplement of followers has the same devices and pods as its drain.
    distinct = [item for item in maintenances if not added_devices.has_only_followers(item)]
    lines = _unfinished(distinct) or _unfinished(maintenances)
    if not lines:
        devices = counted(sum(item.status["devices"] for item in distinct), "device")
        lines = [f"{Phase.DONE.value}: {devices} {verb}"]
    # The status of one part does not know the partitions that another part drains.
    named = (item for items in parts.values() for item in items)
    untrue = {f"{PARTITIONS_LEFT} {item.driver}/{item.pool}/{item.device}" for item in named}
    details = dict.fromkeys(text for status in statuses for text in status["details"])
    return lines + [f"  {text}" for text in details if text not in untrue]


def _unfinished(maintenances: Sequence[Maintenance]) -> list[str]:
    statuses = (item.status for item in maintenances)
    return [f"{s['phase']}: {s['message']}" for s in statuses if s["phase"] != Phase.DONE.value]


def _deletions(maintenances: Sequence[Maintenance]) -> list[str]:
    """Warns of each deadline that overrides budgets. Only the operator knows whether one does."""
    lines: dict[str, None] = {}
    for item in maintenances:
        if item.deadline is None or item.status["phase"] == Phase.REFUSED.value:
            continue
        if not any(drain_deadlines.KEEPS_BUDGETS in text for text in item.status["details"]):
            moment = times.text(item.deadline)
            lines[f"  from {moment} on, pods may be deleted despite PodDisruptionBudgets"] = None
    return list(lines)


def _warn_of_silence(parts: Parts, maintenances: Sequence[Maintenance]) -> None:
    with_status = {item.name for item in maintenances if item.status}
    for name in parts:
        state = "has no status, so no device is tainted yet"
        if name in with_status:
            state = "gets no answer, so its status may be outdated"
        terminal.notice(
            f"DeviceMaintenance {name} {state}; check that dra-operator is running and "
            "watches all namespaces"
        )


def _read_parts(client: ApiClient, parts: Parts) -> list[Maintenance]:
    """Reads the drain's maintenances. Returns an empty list while the API server is down."""
    maintenances = []
    for name, items in parts.items():
        try:
            maintenance = _read(client, name)
        except ApiNotFound as error:
            rest = "; that of the other devices goes on" if len(parts) > 1 else ""
            raise ApiNotFound(
                f"{error}, which ends the drain of {_device_names(items)}{rest}"
            ) from error
        if maintenance is None:
            return []
        remaining = set(maintenance.selectors)
        if returned := [item for item in items if item not in remaining]:
            raise ApiNotFound(
                f"somebody has returned {_device_names(returned)} to service; the drain of the "
                f"other devices goes on, as DeviceMaintenance {name}"
            )
        maintenances.append(maintenance)
    return maintenances


def _device_names(selectors: Iterable[Selector]) -> str:
    names = []
    for selector in selectors:
        place = selector.node or selector.pool or selector.driver
        device = selector.device or selector.uuid or selector.address or selector.device_uuid
        names.append("/".join(filter(None, (place, device))))
    return listed(names, DEVICES_MAX)


class Liveness:
    """Detects a stopped operator during a repair, by asking through the repair's maintenance."""

    def __init__(self, client: ApiClient, name: str) -> None:
        self._client = client
        self._name = name
        self._answered_at = time.monotonic()
        self._has_warned = False

    def is_lost(self, *, has_status: bool) -> bool:
        """Returns whether the operator has stopped responding.

        ``has_status`` says whether the DeviceRepair has a status yet. If the maintenance cannot be
        read, any such status counts as a response.
        """
        silence = time.monotonic() - self._answered_at
        if silence >= _ASK and has_status and self._has_answered():
            self._answered_at = time.monotonic()
            self._has_warned = False
            return False
        if silence >= _ASK + _SILENT and not self._has_warned:
            self._has_warned = True
            terminal.notice(
                f"DeviceRepair {self._name} gets no answer; check that dra-operator is running, "
                "and that repair is turned on"
            )
        return silence >= _NO_OPERATOR

    def _has_answered(self) -> bool:
        """Returns whether no question is known to be open. After an answer, asks the next one."""
        try:
            maintenance = _read(self._client, self._name)
        except (ApiForbidden, ApiNotFound):
            return True
        if maintenance and not _current_status(maintenance):
            return False
        _ask(self._client, self._name)
        return True


def _read(client: ApiClient, name: str) -> Maintenance | None:
    """Returns the maintenance, or None while the API server is down. Raises ApiNotFound."""
    try:
        return Maintenance.read(client.request("GET", f"{PATH}/{name}"))
    except ApiNotFound as error:
        raise ApiNotFound(f"DeviceMaintenance {name} was deleted") from error
    except ApiUnavailable:
        return None


def _current_status(maintenance: Maintenance) -> JSON:
    """Returns the status if it is for the current spec and answers the last question, else {}."""
    status = maintenance.status
    is_current = status.get("observedGeneration") == maintenance.generation
    if is_current and status.get("answered", "") == maintenance.asked:
        return dict(status)
    return {}


def _ask(client: ApiClient, name: str) -> None:
    body = {"metadata": {"annotations": question()}}
    merge = "application/merge-patch+json"
    with contextlib.suppress(ApiForbidden, ApiNotFound, ApiUnavailable):
        client.request("PATCH", f"{PATH}/{name}", None, body, content=merge)
