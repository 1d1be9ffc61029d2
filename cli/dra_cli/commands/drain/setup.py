"""The flags and API requests that ``dra drain``, ``undrain`` and ``repair`` share."""

from __future__ import annotations

import contextlib
import math
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.inputs import completions
from dra_cli.inputs.connection import connect, connection_error, server_options
from dra_cli.inputs.flag_syntax import OptionalValue
from dra_cli.inputs.named_devices import tainted
from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import PATH, Maintenance, how_to_enable_rules
from dra_core.errors import ApiError, ApiNotFound
from dra_core.model.devices import DeviceId
from dra_core.passwords import hide_in_url
from dra_core.wire import JSON
from dra_core.wire.versions import VERSIONS
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Flags that must not be empty, because a command selects more without them.
_NOT_EMPTY: Final = ("node", "driver", "name", "policy")
_DRY_RUNS: Final = ("client", "server", "none")

_Decorator = Callable[[Callable[..., int]], Callable[..., int]]
_Completion = Callable[[click.Context, click.Parameter, str], list[str]]


def device_options(complete: _Completion) -> _Decorator:
    """Adds DEVICE, ``--node``, ``--driver``, ``--name`` and the connection flags."""
    devices = click.argument("devices", nargs=-1, metavar="[DEVICE]...", shell_complete=complete)
    node = click.option(
        "--node",
        default="",
        shell_complete=completions.nodes,
        help="Select only devices on this node.",
    )
    driver = click.option(
        "--driver",
        default="",
        shell_complete=completions.drivers,
        help="Select only devices of this driver.",
    )
    name = click.option("--name", help="Use the DeviceMaintenance with this name.")
    return lambda command: devices(node(driver(name(server_options(command)))))


def dry_run_option(text: str) -> _Decorator:
    """Adds ``--dry-run`` with this help. The command gets "client", "server" or ""."""
    return click.option(
        "--dry-run",
        cls=OptionalValue,
        implied="server",
        type=click.Choice(_DRY_RUNS),
        default="none",
        callback=lambda _context, _option, value: "" if value == "none" else value,
        shell_complete=_complete_dry_run,
        help=text,
    )


def _complete_dry_run(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Completes the value of ``--dry-run`` or the device after it, since click asks for both."""
    if not context.params.get("dry_run"):
        return [value for value in _DRY_RUNS if value.startswith(incomplete)]
    devices = next(item for item in context.command.params if item.name == "devices")
    return [item.value for item in devices.shell_complete(context, incomplete)]


def parse_duration(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> int | None:
    try:
        return None if text is None else math.ceil(times.duration(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def parse_timeout(context: click.Context, option: click.Parameter, text: str | None) -> int | None:
    """Converts ``--timeout`` to seconds, or None for no limit. As in kubectl, 0 means no limit."""
    return None if text == "0" else parse_duration(context, option, text) or None


def refuse_empty_flags() -> None:
    """Raises UsageError for a flag such as ``--node=""``, which would widen the selection."""
    context = click.get_current_context()
    for flag in context.command.params:
        name = str(flag.name)
        is_set = context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT
        if name in _NOT_EMPTY and is_set and not context.params[name].strip():
            raise click.UsageError(f"{flag.opts[0]} is empty; give it a value, or leave it out")


def connect_and_tell(options: Mapping[str, object]) -> ApiClient:
    """Connects to the cluster, and prints which context is used."""
    client, _ = connect(options)
    server = hide_in_url(client.url)
    terminal.line(f"Using context {client.credentials.target.context or '(none)'} ({server})")
    return client


@contextlib.contextmanager
def api_errors() -> Iterator[None]:
    """Prints an ApiError with advice, and exits with status 1."""
    try:
        yield
    except ApiError as error:
        terminal.notice(connection_error(error))
        raise click.exceptions.Exit(1) from error


def require_rules(client: ApiClient) -> str:
    """Returns the API version of DeviceTaintRules. Raises ApiNotFound if none is served.

    Without this check, the operator would refuse the request and leave its object behind.
    """
    for version in VERSIONS["DeviceTaintRule"]:
        with contextlib.suppress(ApiNotFound):
            served = client.request("GET", f"/apis/resource.k8s.io/{version}")
            if any(item["name"] == "devicetaintrules" for item in served.get("resources") or ()):
                return f"resource.k8s.io/{version}"
    minor = client.minor_version(emulated=True)
    raise ApiNotFound(
        f"nothing was changed: this cluster has no DeviceTaintRules, so new pods would get the "
        f"same devices; {how_to_enable_rules(minor)}. Without them, empty the whole node with "
        "kubectl drain"
    )


def read_devices(client: ApiClient) -> ClusterSnapshot:
    snapshot = ClusterSnapshot(whole=True)
    snapshots.read_devices(client, snapshot, "", terminal.notice)
    return snapshot


def read_taints(client: ApiClient) -> list[tuple[DeviceId, str]]:
    """Returns each device that is tainted for maintenance, with its DeviceMaintenance's name."""
    rules = ClusterSnapshot(whole=True)
    rules.add(snapshots.taint_rules(client, terminal.notice))
    return tainted(rules)


def is_interactive() -> bool:
    """Returns whether the user can be asked for confirmation. Scripts have no terminal."""
    return sys.stdin is not None and sys.stdin.isatty()


def read_maintenances(client: ApiClient) -> list[Maintenance]:
    return [Maintenance.read(item) for item in list_maintenances(client)]


def list_maintenances(client: ApiClient) -> list[JSON]:
    try:
        return [item for page in client.pages(PATH) for item in page["items"]]
    except ApiNotFound as error:
        raise ApiNotFound(
            "the DeviceMaintenance CRD is not installed; install the operator: with Helm, set "
            "operator.enabled=true; with kustomize, add components/operator"
        ) from error
