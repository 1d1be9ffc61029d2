"""``dra drain`` and ``cordon`` create a DeviceMaintenance; ``undrain`` and ``uncordon`` end it."""

from __future__ import annotations

import contextlib
import hashlib
import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import astuple
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.commands.drain_forecast import forecast
from dra_cli.commands.drain_progress import follow, question
from dra_cli.commands.drain_setup import (
    api_errors,
    connect_and_tell,
    is_interactive,
    parse_duration,
    read_devices,
    refuse_empty_flags,
    require_rules,
)
from dra_cli.inputs import drained_pods
from dra_cli.inputs.connection import server_options
from dra_cli.inputs.named_devices import NamedDevices, is_card_of, tainted
from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import (
    GROUP,
    KIND,
    PATH,
    REASON_MAX,
    Maintenance,
    Phase,
    Selector,
)
from dra_core.control.repair_progress import repair_name
from dra_core.errors import ApiConflict, ApiNotFound, InvalidValue, listed
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests, and seconds without progress after which the command gives up.
_POLL, _NO_PROGRESS = 0.5, 90.0
#: Annotation with the seconds of ``--deadline``, which tells a repeated command from a changed one.
_DURATION: Final = f"{GROUP}/deadline-seconds"
_ANOTHER: Final = "another DeviceMaintenance still drains devices"


def _device_options(command: Callable[..., int]) -> Callable[..., int]:
    devices = click.argument("devices", nargs=-1, metavar="[DEVICE]...")
    node = click.option("--node", default="", help="Only devices of this node.")
    driver = click.option("--driver", default="", help="Only devices of this driver.")
    name = click.option("--name", help="Name of the DeviceMaintenance.")
    return devices(node(driver(name(server_options(command)))))


def _reason(_context: click.Context, _option: click.Parameter, text: str | None) -> JSON:
    if text and len(text) > REASON_MAX:
        raise click.BadParameter(f"it has {len(text)} characters; shorten it to {REASON_MAX}")
    return {"reason": text} if text else {}


_REASON: Final = click.option(
    "--reason",
    callback=_reason,
    metavar="TEXT",
    help="Why; shown by kubectl get devicemaintenances -o wide, and in the Events of evicted pods.",
)


@click.command()
@_device_options
@_REASON
@click.option(
    "--wait",
    "--no-evict",
    "wait",
    is_flag=True,
    help="Do not evict pods, but wait until they finish. From --deadline on they are evicted.",
)
@click.option(
    "--deadline",
    callback=parse_duration,
    metavar="DURATION",
    help="After this time, such as 30m, taint with NoExecute: Kubernetes then deletes the "
    "remaining pods, ignoring PodDisruptionBudgets. The same value again keeps the deadline.",
)
@click.option(
    "--max-terminating",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="How many pods may be terminating at a time. Default: 5.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show what would happen, and which pods would find no device.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--timeout",
    callback=parse_duration,
    metavar="DURATION",
    help="How long to wait. Default: no limit.",
)
def drain(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    reason: JSON,
    wait: bool,
    deadline: int | None,
    max_terminating: int | None,
    dry_run: bool,
    yes: bool,
    timeout: int | None,
    **connection: object,
) -> int:
    """Take devices out of service, and evict their pods within PodDisruptionBudgets.

    DEVICE is NAME, POOL/NAME or DRIVER/POOL/NAME, as dra devices lists them. It can also be a UUID
    or a PCI address, which stands for a whole card under any name that it has or gets. Without
    DEVICE, all devices of --node or --driver are drained. Works with all DRA drivers, and needs
    dra-operator.

    On a terminal, asks first if the drain evicts most pods that use devices, or pods that no
    controller recreates.

    If you stop the command, the drain continues. Run the command again to follow the drain or to
    change its options, or end it with dra undrain.

    Exit status: 0 when the devices are drained, 1 if they are not, 2 for invalid options.
    """
    client = _begin(devices, node, driver, connection)
    with api_errors():
        existing, selectors, selected = _select(client, devices, node, driver)
        spec = _spec(selectors) | reason | {"dryRun": dry_run} | ({"evict": False} if wait else {})
        if max_terminating:
            spec["maxTerminating"] = max_terminating
        if dry_run:
            status = _preview(client, spec | _deadline(deadline, None), timeout)
            terminal.lines(() if status or wait else forecast(client, selected, _warn))
            return status
        name = name or _default_name(selectors)
        begun = any(item.name == name and item.evict and not item.dry_run for item in existing)
        harmless = wait and deadline is None
        if not (yes or begun or harmless or _is_confirmed(client, selected)):
            _warn("nothing was changed")
            return 1
        _apply(client, name, spec, deadline)
        return follow(client, name, timeout) or _tell_of_cards(client, selectors)


@click.command()
@_device_options
@_REASON
def cordon(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    reason: JSON,
    **connection: object,
) -> int:
    """Keep new pods away from devices, and leave the pods that use them alone.

    Name the devices as for dra drain, which can evict the pods later. Needs dra-operator.

    Exit status: 0 when the devices are tainted, 1 if they are not, 2 for invalid options.
    """
    client = _begin(devices, node, driver, connection)
    with api_errors():
        existing, selectors, _ = _select(client, devices, node, driver)
        name = name or _default_name(selectors)
        drains = any(item.name == name and item.evict and not item.dry_run for item in existing)
        if drains:
            _warn(f"DeviceMaintenance {name} drains these devices already, and goes on")
        _apply(client, name, _spec(selectors) | reason | ({} if drains else {"evict": False}), None)
        return follow(client, name, None, going_on=(Phase.PENDING,))


def _begin(
    devices: Sequence[str], node: str, driver: str, connection: Mapping[str, object]
) -> ApiClient:
    refuse_empty_flags()
    if not (devices or node or driver):
        raise click.UsageError("specify a DEVICE, --node or --driver")
    return connect_and_tell(connection)


def _select(
    client: ApiClient, names: Sequence[str], node: str, driver: str
) -> tuple[list[Maintenance], list[Selector], set[DeviceId]]:
    """Returns the existing maintenances, and the selectors and devices of the new one."""
    require_rules(client)
    existing = _maintenances(client)  # fails if the operator is not installed
    known = NamedDevices(read_devices(client), node, driver)
    # A card that is drained already may be in another slot now, or not be published.
    stored = [s for m in existing if not m.policy for s in m.selectors if driver in ("", s.driver)]
    by_uuid = [name for name in names for s in stored if is_card_of(Selector(uuid=s.uuid), name)]
    held, others = _stored_cards(by_uuid, node, stored)
    others += [name for name in names if name not in by_uuid]
    selectors = sorted(
        held.union(known.selectors(others) if others or not held else ()), key=astuple
    )
    if not (known.all or held):
        raise InvalidValue("no device matches --node and --driver; see dra devices")
    return existing, selectors, known.selected(selectors)


def _spec(selectors: Sequence[Selector]) -> JSON:
    return {"devices": [item.to_json() for item in selectors], "dryRun": False}


def _tell_of_cards(client: ApiClient, selectors: Sequence[Selector]) -> int:
    """A drain by name leaves the other partitions of a card in use. Returns exit status 0."""
    if named := [item for item in selectors if item.device]:
        snapshot = read_devices(client)
        known, used = NamedDevices(snapshot, "", ""), set(snapshot.devices.allocated())
        card_of, drained = known.cards(known.selected(named)), known.selected(selectors)
        for card in dict.fromkeys(card_of[d] for d in sorted(drained) if d in card_of):
            if others := sorted(card.devices & used - drained):
                names = card.uuid or card.address or " ".join(map(str, sorted(card.devices)))
                where = f" --node {card.node}" if card.node else ""
                terminal.line(
                    f"The card is still in use, as {listed(d.device for d in others)}; to drain "
                    f"all of it, run: dra drain {names}{where}"
                )
    return 0


@click.command()
@_device_options
def undrain(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    **connection: object,
) -> int:
    """Put drained or cordoned devices back into service.

    Name the devices as for dra drain, or the DeviceMaintenance with --name. Only --name ends a
    repair.

    Exit status: 0 on success, 1 if a device is still under maintenance, 2 for invalid options.
    """
    refuse_empty_flags()
    if bool(devices or node or driver) == bool(name):
        raise click.UsageError("specify either devices (DEVICE, --node, --driver) or --name")
    client = connect_and_tell(connection)
    with api_errors():
        existing, snapshot = _maintenances(client), read_devices(client)
        taints, known = tainted(snapshot), NamedDevices(snapshot, node, driver)
        stored = [s for m in existing for s in m.selectors if driver in ("", s.driver)]
        selectors = set() if name else _named(known, devices, node, stored)
        ended = {
            m.name
            for m in existing
            if m.name == name or (not m.policy and selectors.issuperset(m.selectors))
        }
        ended |= {m.name for m in existing if m.policy and repair_name(m.name) == name}
        wanted = {device for device, owner in taints if owner in ended}
        wanted |= known.selected(selectors)
        holders = {owner for device, owner in taints if device in wanted}
        holders |= {m.name for m in existing if m.policy and selectors & set(m.selectors)}
        others = sorted(holders - ended)
        if not ended and not others:
            names = ", ".join(item.name for item in existing) or "none"
            raise InvalidValue(f"no DeviceMaintenance matches; existing ones: {names}")
        for one in sorted(ended):
            with contextlib.suppress(ApiNotFound):  # that of a repair can own another
                client.request("DELETE", f"{PATH}/{one}")
            terminal.line(f"devicemaintenance/{one} deleted")
        for one in others:
            found = next((m for m in existing if m.name == one and m.policy), None)
            what = f"a repair keeps the card out ({found.reason})" if found else _ANOTHER
            _warn(f"{what}; run: dra undrain --name {one}")
        _name_finalizers(client, ended)
        return int(not _wait_untainted(client, ended) or bool(others))


def _stored_cards(
    names: Sequence[str], node: str, stored: Sequence[Selector]
) -> tuple[set[Selector], list[str]]:
    """Returns the stored selectors with one of these UUIDs or addresses, and the other names."""
    on_node = [item for item in stored if node in ("", item.node or item.pool)]
    held = {name: {item for item in on_node if is_card_of(item, name)} for name in names}
    for name, items in held.items():
        if len(places := {item.node or item.pool for item in items}) > 1:
            raise InvalidValue(f"{len(places)} nodes have a card {name!r}; add --node")
    return set().union(*held.values()), [name for name in held if not held[name]]


def _named(
    known: NamedDevices, names: Sequence[str], node: str, stored: Sequence[Selector]
) -> set[Selector]:
    """Returns the selectors that the names stand for, also those of an earlier drain.

    That drain may have a card that is not published now, or name its devices in another way.
    """
    held, others = _stored_cards(names, node, stored)
    found = held.union(known.selectors(others) if others or not names else ())
    devices = known.selected(found) if names else set()
    found |= {Selector(*device) for device in devices}
    cards = (item for item in stored if item.is_card and item.pool in {d.pool for d in devices})
    return found | {item for item in cards if set() < known.selected([item]) <= devices}


uncordon = click.Command(
    "uncordon",
    params=undrain.params,
    callback=undrain.callback,
    help="Put cordoned or drained devices back into service. The same as dra undrain.",
)


def _is_confirmed(client: ApiClient, devices: set[DeviceId]) -> bool:
    """Asks the user if the drain is risky."""
    risks = drained_pods.risks(client, devices) if is_interactive() else []
    for text in risks:
        _warn(text)
    return not risks or click.confirm("Drain the devices?", err=True)


def _warn(text: str) -> None:
    terminal.notice(text)


def _maintenances(client: ApiClient) -> list[Maintenance]:
    try:
        return [Maintenance.read(item) for page in client.pages(PATH) for item in page["items"]]
    except ApiNotFound as error:
        raise ApiNotFound(
            "the DeviceMaintenance CRD is not installed; install the operator: with Helm, set "
            "operator.enabled=true; with kustomize, add components/operator"
        ) from error


def _default_name(selectors: Sequence[Selector]) -> str:
    """Derives a stable DeviceMaintenance name from the selectors, so that drain is idempotent."""
    first = selectors[0]
    own = first.device or first.uuid[:12] or first.address
    words = f"{first.node or first.pool or first.driver}-{own}".lower()
    cards = "".join(item.uuid or item.address for item in selectors)
    digest = hashlib.sha256(f"{selectors!r}{cards}".encode()).hexdigest()[:6]
    return f"{re.sub('[^a-z0-9]+', '-', words)[:56].strip('-')}-{digest}"


def _apply(client: ApiClient, name: str, spec: JSON, seconds: int | None) -> None:
    """Create or change the DeviceMaintenance. ``seconds`` is the value of ``--deadline``."""
    metadata: JSON = {"name": name}
    deadline = _deadline(seconds, None)
    annotated = {"annotations": question() | ({_DURATION: str(seconds)} if deadline else {})}
    try:
        body = {**KIND, "metadata": metadata | annotated, "spec": spec | deadline}
        stored, verb = client.request("POST", PATH, None, body), "created"
    except ApiConflict:
        path, merge = f"{PATH}/{name}", "application/merge-patch+json"
        body = {
            "metadata": annotated,
            "spec": {"evict": None} | spec | _deadline(seconds, client.request("GET", path)),
        }
        stored, verb = client.request("PATCH", path, None, body, content=merge), "configured"
    terminal.line(f"devicemaintenance/{name} {verb}")
    if moment := stored["spec"].get("deadline"):
        _warn(f"from {moment} on, pods may be deleted despite PodDisruptionBudgets")


def _deadline(seconds: int | None, stored: JSON | None) -> JSON:
    """Returns the field ``deadline`` to set, or nothing if a ``stored`` deadline is to stay.

    It stays if it was set with the same duration. If that is not known, it is never put off.
    """
    if seconds is None:
        return {}
    moment = times.add_seconds(datetime.now(UTC), seconds)
    if stored and (before := Maintenance.read(stored).deadline):
        duration = (stored["metadata"].get("annotations") or {}).get(_DURATION)
        if duration == str(seconds) or (duration is None and before <= moment):
            return {}
    return {"deadline": moment.strftime("%Y-%m-%dT%H:%M:%SZ")}


def _preview(client: ApiClient, spec: JSON, timeout: int | None) -> int:
    body = {**KIND, "metadata": {"generateName": "dry-run-"}, "spec": spec}
    name = client.request("POST", PATH, None, body)["metadata"]["name"]
    try:
        return follow(client, name, timeout, dry_run=True)
    finally:
        client.request("DELETE", f"{PATH}/{name}")


def _wait_untainted(client: ApiClient, names: set[str]) -> bool:
    """Waits until the taints of the named DeviceMaintenances are gone. Returns False on timeout."""
    fewest, end = math.inf, math.inf
    while time.monotonic() < end:
        rules = ClusterSnapshot(whole=True)
        rules.add(snapshots.taint_rules(client, _warn))
        left = sum(owner in names for _, owner in tainted(rules))
        if not left:
            return True
        if left < fewest:
            fewest, end = left, time.monotonic() + _NO_PROGRESS
        time.sleep(_POLL)
    if not _name_finalizers(client, names):
        _warn(
            "the DeviceTaintRules were not deleted; check that kube-controller-manager is running"
        )
    return False


def _name_finalizers(client: ApiClient, names: set[str]) -> bool:
    """Warns of the finalizers that keep deleted DeviceMaintenances. Returns whether any does."""
    every = (item["metadata"] for page in client.pages(PATH) for item in page["items"] or ())
    kept = [item for item in every if item["name"] in names and item.get("finalizers")]
    for metadata in kept:
        _warn(
            f"devicemaintenance/{metadata['name']} keeps its devices out until the finalizer "
            f"{', '.join(metadata['finalizers'])} is removed; check that its controller is running"
        )
    return bool(kept)
