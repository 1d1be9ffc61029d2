"""``dra drain`` creates a DeviceMaintenance and prints its progress; ``dra undrain`` deletes it."""

from __future__ import annotations

import contextlib
import hashlib
import math
import re
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import click

from dra_cli.inputs import drained_pods
from dra_cli.inputs.connection import connect, connection_error, server_options
from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import (
    GROUP,
    KIND,
    PATH,
    TAINT_KEY,
    Maintenance,
    Phase,
    Selector,
    how_to_enable_rules,
)
from dra_core.errors import ApiConflict, ApiError, ApiNotFound, ApiUnavailable, InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.names import original_name
from dra_core.pools.taints import single_device
from dra_core.wire import JSON
from dra_core.wire.versions import VERSIONS
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests, and seconds without progress after which the command gives up.
_POLL, _NO_PROGRESS = 0.5, 90.0
_UNITS: Final = {"h": 3600, "m": 60, "s": 1}
#: Annotation with the seconds of ``--deadline``, which tells a repeated command from a changed one.
_DURATION: Final = f"{GROUP}/deadline-seconds"
#: Without one of these flags a command does more, or does it in another cluster or as another user.
_NOT_EMPTY: Final = ("node", "driver", "name")


def _seconds(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    if not re.fullmatch(r"([0-9]{1,9}[hms])+", text):
        raise click.BadParameter(f"{text!r} is not a duration such as 90s, 30m or 1h30m")
    return sum(int(number) * _UNITS[unit] for number, unit in re.findall(r"(\d+)(.)", text))


def _device_options(command: Callable[..., int]) -> Callable[..., int]:
    devices = click.argument("devices", nargs=-1, metavar="[DEVICE]...")
    node = click.option("--node", default="", help="Only devices of this node.")
    driver = click.option("--driver", default="", help="Only devices of this driver.")
    name = click.option("--name", help="Name of the DeviceMaintenance.")
    return devices(node(driver(name(server_options(command)))))


@click.command()
@_device_options
@click.option(
    "--deadline",
    callback=_seconds,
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
@click.option("--dry-run", is_flag=True, help="Only show what would happen.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--timeout", callback=_seconds, metavar="DURATION", help="How long to wait. Default: no limit."
)
def drain(
    *,
    devices: Sequence[str],
    node: str,
    driver: str,
    name: str | None,
    deadline: int | None,
    max_terminating: int | None,
    dry_run: bool,
    yes: bool,
    timeout: int | None,
    **connection: object,
) -> int:
    """Take devices out of service, and evict their pods within PodDisruptionBudgets.

    DEVICE is NAME, POOL/NAME or DRIVER/POOL/NAME, as dra devices lists them. Without DEVICE, all
    devices of --node or --driver are drained. Works with all DRA drivers, and needs dra-operator.

    On a terminal, asks first if the drain evicts most pods that use devices, or pods that no
    controller recreates.

    If you stop the command, the drain continues. Run the command again to follow the drain or to
    change its options, or end it with dra undrain.

    Exit status: 0 when the devices are drained, 1 if they are not, 2 for invalid options.
    """
    _refuse_empty_flags()
    if not (devices or node or driver):
        raise click.UsageError("specify a DEVICE, --node or --driver")
    client = _connect(connection)
    with _api_errors():
        _require_rules(client)
        existing = _maintenances(client)  # fails if the operator is not installed
        known = _known(_read_devices(client))
        selectors = _selectors(devices, node, driver, known)
        if not _within(known, node, driver):
            raise InvalidValue("no device matches --node and --driver; see dra devices")
        spec: JSON = {
            "devices": [{k: v for k, v in asdict(item).items() if v} for item in selectors],
            "dryRun": dry_run,
        }
        if max_terminating:
            spec["maxTerminating"] = max_terminating
        if dry_run:
            return _preview(client, spec | _deadline(deadline, None), timeout)
        name = name or _default_name(selectors)
        begun = any(item.name == name and not item.dry_run for item in existing)
        if not (yes or begun or _is_confirmed(client, _selected(known, node, driver, selectors))):
            _warn("nothing was changed")
            return 1
        _apply(client, name, spec, deadline)
        return _follow(client, name, timeout)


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
    """Put drained devices back into service.

    Name the devices as for dra drain, or the DeviceMaintenance with --name.

    Exit status: 0 on success, 1 if a device is still under maintenance, 2 for invalid options.
    """
    _refuse_empty_flags()
    if bool(devices or node or driver) == bool(name):
        raise click.UsageError("specify either devices (DEVICE, --node, --driver) or --name")
    client = _connect(connection)
    with _api_errors():
        existing, snapshot = _maintenances(client), _read_devices(client)
        tainted, known = _tainted(snapshot), _known(snapshot)
        selectors = set() if name else set(_selectors(devices, node, driver, known))
        ended = {m.name for m in existing if m.name == name or set(m.selectors) <= selectors}
        wanted = {device for device, owner in tainted if owner in ended}
        wanted |= _selected(known, node, driver, selectors)
        others = sorted({owner for device, owner in tainted if device in wanted} - ended)
        if not ended and not others:
            names = ", ".join(item.name for item in existing) or "none"
            raise InvalidValue(f"no DeviceMaintenance matches; existing ones: {names}")
        for one in sorted(ended):
            client.request("DELETE", f"{PATH}/{one}")
            click.echo(f"devicemaintenance/{one} deleted")
        for one in others:
            _warn(f"another DeviceMaintenance still drains devices; run: dra undrain --name {one}")
        return int(not _wait_untainted(client, ended) or bool(others))


def _refuse_empty_flags() -> None:
    context = click.get_current_context()
    for flag in context.command.params:
        name = str(flag.name)
        given = context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT
        if name in _NOT_EMPTY and given and not context.params[name].strip():
            raise click.UsageError(f"{flag.opts[0]} is empty; give it a value, or leave it out")


def _connect(options: Mapping[str, object]) -> ApiClient:
    client, _ = connect(options)
    click.echo(f"Using context {client.credentials.target.context or '(none)'} ({client.url})")
    return client


def _is_confirmed(client: ApiClient, devices: set[DeviceId]) -> bool:
    """Asks the user if the drain is risky. Scripts have no terminal, and are not asked."""
    on_terminal = sys.stdin is not None and sys.stdin.isatty()
    risks = drained_pods.risks(client, devices) if on_terminal else []
    for text in risks:
        _warn(text)
    return not risks or click.confirm("Drain the devices?", err=True)


@contextlib.contextmanager
def _api_errors() -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        _warn(connection_error(error))
        raise click.exceptions.Exit(1) from error


def _warn(text: str) -> None:
    click.echo(f"dra: {text}", err=True)


def _require_rules(client: ApiClient) -> None:
    """Without DeviceTaintRules the operator would refuse, and the object would stay."""
    for version in VERSIONS["DeviceTaintRule"]:
        with contextlib.suppress(ApiNotFound):
            served = client.request("GET", f"/apis/resource.k8s.io/{version}")
            if any(item["name"] == "devicetaintrules" for item in served.get("resources") or ()):
                return
    minor = client.minor_version()
    raise ApiNotFound(
        f"nothing was changed: this cluster has no DeviceTaintRules, so new pods would get the "
        f"same devices; {how_to_enable_rules(minor)}. Without them, empty the whole node with "
        "kubectl drain"
    )


def _maintenances(client: ApiClient) -> list[Maintenance]:
    try:
        return [Maintenance.read(item) for page in client.pages(PATH) for item in page["items"]]
    except ApiNotFound as error:
        raise ApiNotFound(
            "the DeviceMaintenance CRD is not installed; install the operator with: "
            "kubectl apply -k manifests/overlays/operator"
        ) from error


def _read_devices(client: ApiClient) -> ClusterSnapshot:
    snapshot = ClusterSnapshot(whole=True)
    snapshots.read_devices(client, snapshot, "", _warn)
    return snapshot


def _known(snapshot: ClusterSnapshot) -> dict[DeviceId, str]:
    """Returns the node name of each published, allocated or drained device.

    The name is "" if a device is not tied to one node. For a device that is no longer published,
    the pool name is assumed to be the node name.
    """
    others = [*snapshot.devices.allocated(), *(device for device, _ in _tainted(snapshot))]
    published = (item for pool in snapshot.devices.pools() for item in pool.devices)
    nodes = {item.id: item.node_selection[0] or "" for item in published}
    return {device: str(device.pool) for device in others} | nodes


def _tainted(snapshot: ClusterSnapshot) -> list[tuple[DeviceId, str]]:
    """Returns a pair (device, DeviceMaintenance name) for each device tainted for maintenance."""
    return [
        (device, rule.spec.taint.value)
        for rule in snapshot.devices.rules.by_key.values()
        if rule.spec.taint.key == TAINT_KEY and (device := single_device(rule.spec))
    ]


def _within(known: dict[DeviceId, str], node: str, driver: str) -> list[DeviceId]:
    return [d for d, on in known.items() if node in ("", on) and driver in ("", d.driver)]


def _selected(
    known: dict[DeviceId, str], node: str, driver: str, selectors: Collection[Selector]
) -> set[DeviceId]:
    return {d for d in _within(known, node, driver) for s in selectors if s.has_names_of(d)}


def _selectors(
    names: Sequence[str], node: str, driver: str, known: dict[DeviceId, str]
) -> list[Selector]:
    """Converts device names to selectors. Raises InvalidValue for an unknown or ambiguous name."""
    found: set[DeviceId] = set()
    for name in names:
        # The table of dra devices shows a device and its copies under one name.
        forms = {
            device: shown
            for device in _within(known, node, driver)
            for shown in (device, device._replace(device=original_name(device.device)))
            if f"/{shown}".endswith(f"/{name}")
        }
        matches = sorted(set(forms.values()))
        if not matches:
            where = f" on node {node}" * bool(node) + f" of driver {driver}" * bool(driver)
            raise InvalidValue(f"there is no device {name!r}{where}; see dra devices")
        if len(matches) > 1:
            raise InvalidValue(
                f"{len(matches)} devices are named {name!r}; add --node, or use a full name such "
                f"as {matches[0]}"
            )
        found.update(forms)
    return [Selector(*device) for device in sorted(found)] or [Selector(driver, node=node)]


def _default_name(selectors: Sequence[Selector]) -> str:
    """Derives a stable DeviceMaintenance name from the selectors, so that drain is idempotent."""
    first = selectors[0]
    words = f"{first.node or first.pool or first.driver}-{first.device}".lower()
    digest = hashlib.sha256(repr(selectors).encode()).hexdigest()[:6]
    return f"{re.sub('[^a-z0-9]+', '-', words)[:56].strip('-')}-{digest}"


def _apply(client: ApiClient, name: str, spec: JSON, seconds: int | None) -> None:
    """Create or change the DeviceMaintenance. ``seconds`` is the value of ``--deadline``."""
    metadata: JSON = {"name": name}
    deadline = _deadline(seconds, None)
    annotated = {"annotations": {_DURATION: str(seconds)}} if deadline else {}
    try:
        body = {**KIND, "metadata": metadata | annotated, "spec": spec | deadline}
        stored, verb = client.request("POST", PATH, None, body), "created"
    except ApiConflict:
        path, merge = f"{PATH}/{name}", "application/merge-patch+json"
        body = {
            "metadata": annotated,
            "spec": spec | _deadline(seconds, client.request("GET", path)),
        }
        stored, verb = client.request("PATCH", path, None, body, content=merge), "configured"
    click.echo(f"devicemaintenance/{name} {verb}")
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
        return _follow(client, name, timeout, dry_run=True)
    finally:
        client.request("DELETE", f"{PATH}/{name}")


def _follow(client: ApiClient, name: str, timeout: int | None, *, dry_run: bool = False) -> int:
    started = time.monotonic()
    printed: list[str] = []
    while not timeout or time.monotonic() < started + timeout:
        status = _current_status(client, name)
        if status:
            lines = [f"{status['phase']}: {status['message']}"]
            lines += [f"  {text}" for text in status["details"]]
            for line in lines:
                if line not in printed:
                    click.echo(line)
            printed = lines
            if (phase := Phase(status["phase"])) not in (Phase.PENDING, Phase.DRAINING):
                return int(phase is Phase.REFUSED)
        elif not printed and time.monotonic() > started + _NO_PROGRESS:
            break
        time.sleep(_POLL)
    if not printed:
        _warn(
            f"DeviceMaintenance {name} has no status; "
            "check that dra-operator is running and watches all namespaces"
        )
    if not dry_run:
        _warn(f"timed out; the drain stays in effect until you run: dra undrain --name {name}")
    return 1


def _current_status(client: ApiClient, name: str) -> JSON:
    """Returns the DeviceMaintenance's status, or {} if it is outdated or the API server is down."""
    try:
        found = Maintenance.read(client.request("GET", f"{PATH}/{name}"))
    except ApiNotFound as error:
        raise ApiNotFound(f"DeviceMaintenance {name} was deleted") from error
    except ApiUnavailable:
        return {}
    return dict(found.status) if found.status.get("observedGeneration") == found.generation else {}


def _wait_untainted(client: ApiClient, names: set[str]) -> bool:
    """Waits until the taints of the named DeviceMaintenances are gone. Returns False on timeout."""
    fewest, end = math.inf, math.inf
    while time.monotonic() < end:
        rules = ClusterSnapshot(whole=True)
        rules.add(snapshots.taint_rules(client, _warn))
        left = sum(owner in names for _, owner in _tainted(rules))
        if not left:
            return True
        if left < fewest:
            fewest, end = left, time.monotonic() + _NO_PROGRESS
        time.sleep(_POLL)
    _warn("the DeviceTaintRules were not deleted; check that kube-controller-manager is running")
    return False
