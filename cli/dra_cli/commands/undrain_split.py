"""Hands the other devices of a DeviceMaintenance to a new one, so that the old one can go.

``spec.devices`` is immutable, and Kubernetes deletes the rules of a maintenance with it. So the new
one must have its own rule for each of these devices first.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
import re
import time
from collections.abc import Collection, Sequence
from dataclasses import astuple
from typing import TYPE_CHECKING, Final

from dra_cli import terminal
from dra_cli.commands.drain_setup import default_name, read_taints, require_rules
from dra_cli.inputs.holdings import Holdings
from dra_cli.inputs.pod_templates import LAST_APPLIED
from dra_core.control.maintenance import KIND, PATH, Maintenance, Selector
from dra_core.errors import ApiConflict, ApiError, ApiForbidden, ApiUnavailable, listed
from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_core.wire import JSON
from dra_core.wire.pods import is_deleting
from dra_core.workloads.workloads import only

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests.
_POLL: Final = 0.25
#: Seconds without a further rule after which the operator is taken to be down.
_NO_PROGRESS: Final = 30.0


def hand_over(
    client: ApiClient, old: Maintenance, returned: Collection[Selector], holdings: Holdings
) -> None:
    """Makes a copy of ``old`` without these selectors, and waits until it holds its devices.

    Raises ApiError, and then leaves no copy.
    """
    stored = client.request("GET", f"{PATH}/{old.name}")
    if is_deleting(stored):
        return  # somebody has returned all of its devices
    rest = [item for item in old.selectors if item not in returned]
    new, is_created = _create(client, stored, rest)
    try:
        selected = holdings.devices.selected(rest)
        possible = set().union(*map(holdings.devices.candidates, rest))
        kept = (holdings.held[old.name] & possible) - holdings.devices.selected(returned)
        found = set(filter(holdings.devices.is_published, selected))
        _taint(client, new, kept - found)
        _wait_tainted(client, new.name, kept | (holdings.held[old.name] & selected))
    except (ApiError, KeyboardInterrupt):
        if is_created:
            with contextlib.suppress(ApiError):
                client.request("DELETE", f"{PATH}/{new.name}")
        terminal.notice(f"DeviceMaintenance {old.name} stays as it is")
        raise
    verb = "created" if is_created else "unchanged"
    terminal.line(f"devicemaintenance/{new.name} {verb}, for the other devices of {old.name}")


def _create(client: ApiClient, stored: JSON, rest: Sequence[Selector]) -> tuple[Maintenance, bool]:
    """An equal maintenance with the name will do. Returns it, and whether it is new."""
    metadata = only(stored["metadata"], ("labels", "annotations", "ownerReferences"))
    annotations = metadata.get("annotations") or {}
    metadata["annotations"] = {k: v for k, v in annotations.items() if k != LAST_APPLIED}
    items = [item for item in stored["spec"]["devices"] if Selector.read(item) in rest]
    spec = stored["spec"] | {"devices": items}
    names = _names(Maintenance.read(stored), rest)
    for name in names:
        body = {**KIND, "metadata": metadata | {"name": name}, "spec": spec}
        try:
            return Maintenance.read(client.request("POST", PATH, None, body)), True
        except ApiConflict:
            other = client.request("GET", f"{PATH}/{name}")
        if other["spec"] == spec and not is_deleting(other):
            return Maintenance.read(other), False
    raise ApiConflict(
        f"DeviceMaintenance {names[-1]} exists with other settings; delete it, and try again"
    )


def _names(old: Maintenance, rest: Sequence[Selector]) -> list[str]:
    """The best comes first. With the default name, ``dra drain`` of the rest finds it again."""
    is_default = old.name == default_name(sorted(old.selectors, key=astuple))
    like = default_name(sorted(rest, key=astuple)) if is_default else old.name
    stem = re.sub("-[0-9a-f]{6}$", "", like)[:56].rstrip("-.")
    selectors = [astuple(item) for item in rest]
    own = f"{stem}-{hashlib.sha256(f'{old.uid}{selectors}'.encode()).hexdigest()[:6]}"
    return [like, own] if is_default else [own]


def _taint(client: ApiClient, new: Maintenance, devices: Collection[DeviceId]) -> None:
    """The operator keeps the rule of a device that it does not find now, but creates none."""
    if not devices:
        return
    version = require_rules(client)
    for device in sorted(devices):
        rule = {"apiVersion": version, **new.rule(device, Effect.NO_SCHEDULE)}
        try:
            with contextlib.suppress(ApiConflict):
                client.request("POST", f"/apis/{version}/devicetaintrules", None, rule)
        except ApiForbidden as error:
            raise ApiError(
                f"{device} is not published, or matches no longer, so keeping it out needs the "
                "right to create devicetaintrules; ask an administrator to run this command"
            ) from error


def _wait_tainted(client: ApiClient, name: str, devices: set[DeviceId]) -> None:
    fewest, end = math.inf, math.inf
    while True:
        missing = devices - {device for device, owner in read_taints(client) if owner == name}
        if not missing:
            return
        if len(missing) < fewest:
            fewest, end = len(missing), time.monotonic() + _NO_PROGRESS
        if time.monotonic() >= end:
            raise ApiUnavailable(
                f"{listed(map(str, sorted(missing)))} must stay out, but got no new "
                "DeviceTaintRule; check that dra-operator is running"
            )
        time.sleep(_POLL)
