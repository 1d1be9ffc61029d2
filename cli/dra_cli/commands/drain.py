"""``dra drain`` and ``cordon`` create a DeviceMaintenance; ``undrain`` and ``uncordon`` end it."""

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

from dra_cli import terminal
from dra_cli.commands.drain_forecast import forecast
from dra_cli.inputs import drained_pods
from dra_cli.inputs.connection import connect, connection_error, server_options
from dra_cli.inputs.named_devices import NamedDevices, tainted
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
    how_to_enable_rules,
)
from dra_core.errors import ApiConflict, ApiError, ApiNotFound, ApiUnavailable, InvalidValue
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_core.wire.versions import VERSIONS
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests, and seconds without progress after which the command gives up.
_POLL, _NO_PROGRESS = 0.5, 90.0
#: Seconds without a status after which the command says so, and after which it gives up.
_SILENT, _NO_OPERATOR = 5.0, 30.0
#: Annotation with the seconds of ``--deadline``, which tells a repeated command from a changed one.
_DURATION: Final = f"{GROUP}/deadline-seconds"
#: Without one of these flags a command does more, or does it in another cluster or as another user.
_NOT_EMPTY: Final = ("node", "driver", "name")


def _seconds(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    try:
        return None if text is None else math.ceil(times.duration(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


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
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show what would happen, and which pods would find no device.",
)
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
    or a PCI address, which includes the partitions of that device. Without DEVICE, all devices of
    --node or --driver are drained. Works with all DRA drivers, and needs dra-operator.

    On a terminal, asks first if the drain evicts most pods that use devices, or pods that no
    controller recreates.

    If you stop the command, the drain continues. Run the command again to follow the drain or to
    change its options, or end it with dra undrain.

    Exit status: 0 when the devices are drained, 1 if they are not, 2 for invalid options.
    """
    client = _begin(devices, node, driver, connection)
    with _api_errors():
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
        return _follow(client, name, timeout)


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
    with _api_errors():
        existing, selectors, _ = _select(client, devices, node, driver)
        name = name or _default_name(selectors)
        drains = any(item.name == name and item.evict and not item.dry_run for item in existing)
        if drains:
            _warn(f"DeviceMaintenance {name} drains these devices already, and goes on")
        _apply(client, name, _spec(selectors) | reason | ({} if drains else {"evict": False}), None)
        return _follow(client, name, None, going_on=(Phase.PENDING,))


def _begin(
    devices: Sequence[str], node: str, driver: str, connection: Mapping[str, object]
) -> ApiClient:
    _refuse_empty_flags()
    if not (devices or node or driver):
        raise click.UsageError("specify a DEVICE, --node or --driver")
    return _connect(connection)


def _select(
    client: ApiClient, names: Sequence[str], node: str, driver: str
) -> tuple[list[Maintenance], list[Selector], set[DeviceId]]:
    """Returns the existing maintenances, and the selectors and devices of the new one."""
    _require_rules(client)
    existing = _maintenances(client)  # fails if the operator is not installed
    known = NamedDevices(_read_devices(client), node, driver)
    selectors = known.selectors(names)
    if not known.all:
        raise InvalidValue("no device matches --node and --driver; see dra devices")
    return existing, selectors, known.selected(selectors)


def _spec(selectors: Sequence[Selector]) -> JSON:
    devices = [{k: v for k, v in asdict(item).items() if v} for item in selectors]
    return {"devices": devices, "dryRun": False}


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

    Name the devices as for dra drain, or the DeviceMaintenance with --name.

    Exit status: 0 on success, 1 if a device is still under maintenance, 2 for invalid options.
    """
    _refuse_empty_flags()
    if bool(devices or node or driver) == bool(name):
        raise click.UsageError("specify either devices (DEVICE, --node, --driver) or --name")
    client = _connect(connection)
    with _api_errors():
        existing, snapshot = _maintenances(client), _read_devices(client)
        taints, known = tainted(snapshot), NamedDevices(snapshot, node, driver)
        selectors = set() if name else set(known.selectors(devices))
        ended = {m.name for m in existing if m.name == name or set(m.selectors) <= selectors}
        wanted = {device for device, owner in taints if owner in ended}
        wanted |= known.selected(selectors)
        others = sorted({owner for device, owner in taints if device in wanted} - ended)
        if not ended and not others:
            names = ", ".join(item.name for item in existing) or "none"
            raise InvalidValue(f"no DeviceMaintenance matches; existing ones: {names}")
        for one in sorted(ended):
            client.request("DELETE", f"{PATH}/{one}")
            terminal.line(f"devicemaintenance/{one} deleted")
        for one in others:
            _warn(f"another DeviceMaintenance still drains devices; run: dra undrain --name {one}")
        return int(not _wait_untainted(client, ended) or bool(others))


uncordon = click.Command(
    "uncordon",
    params=undrain.params,
    callback=undrain.callback,
    help="Put cordoned or drained devices back into service. The same as dra undrain.",
)


def _refuse_empty_flags() -> None:
    context = click.get_current_context()
    for flag in context.command.params:
        name = str(flag.name)
        given = context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT
        if name in _NOT_EMPTY and given and not context.params[name].strip():
            raise click.UsageError(f"{flag.opts[0]} is empty; give it a value, or leave it out")


def _connect(options: Mapping[str, object]) -> ApiClient:
    client, _ = connect(options)
    terminal.line(f"Using context {client.credentials.target.context or '(none)'} ({client.url})")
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
    terminal.notice(text)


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
        return _follow(client, name, timeout, dry_run=True)
    finally:
        client.request("DELETE", f"{PATH}/{name}")


def _follow(
    client: ApiClient,
    name: str,
    timeout: int | None,
    *,
    dry_run: bool = False,
    going_on: Collection[Phase] = (Phase.PENDING, Phase.DRAINING, Phase.CORDONED),
) -> int:
    """Print the progress for as long as the phase is one of ``going_on``."""
    stays = "" if dry_run else f"stays in effect until you run: dra undrain --name {name}"
    try:
        phase = _print_progress(client, name, timeout, going_on)
    except KeyboardInterrupt:
        if stays:
            _warn(f"interrupted; the drain goes on, and {stays}")
        raise
    if phase is None and stays:
        _warn(f"timed out; the drain {stays}")
    return int(phase in (None, Phase.REFUSED))


def _print_progress(
    client: ApiClient, name: str, timeout: int | None, going_on: Collection[Phase]
) -> Phase | None:
    """Returns the last phase, or None after a timeout."""
    started, warned = time.monotonic(), False
    printed: list[str] = []
    while True:
        if status := _current_status(client, name):
            lines = [f"{status['phase']}: {status['message']}"]
            lines += [f"  {text}" for text in status["details"]]
            for line in lines:
                if line not in printed:
                    terminal.line(line)
            printed = lines
            if (phase := Phase(status["phase"])) not in going_on:
                return phase
        waited = time.monotonic() - started
        late = waited >= (timeout or math.inf) or (not printed and waited >= _NO_OPERATOR)
        if not (printed or warned) and (late or waited >= _SILENT):
            warned = True
            _warn(
                f"DeviceMaintenance {name} has no status, so no device is tainted yet; "
                "check that dra-operator is running and watches all namespaces"
            )
        if late:
            return None
        time.sleep(_POLL)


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
        left = sum(owner in names for _, owner in tainted(rules))
        if not left:
            return True
        if left < fewest:
            fewest, end = left, time.monotonic() + _NO_PROGRESS
        time.sleep(_POLL)
    _warn("the DeviceTaintRules were not deleted; check that kube-controller-manager is running")
    return False
