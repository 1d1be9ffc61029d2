"""What the commands that take devices out of service share."""

from __future__ import annotations

import contextlib
import math
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

import click

from dra_cli import terminal
from dra_cli.inputs.connection import connect, connection_error
from dra_core import times
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import (
    how_to_enable_rules,
)
from dra_core.errors import ApiError, ApiNotFound
from dra_core.wire.versions import VERSIONS
from dra_service.kube import snapshots

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Without one of these flags a command does more, or does it in another cluster or as another user.
_NOT_EMPTY: Final = ("node", "driver", "name", "policy")


def parse_duration(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> int | None:
    try:
        return None if text is None else math.ceil(times.duration(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def refuse_empty_flags() -> None:
    context = click.get_current_context()
    for flag in context.command.params:
        name = str(flag.name)
        given = context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT
        if name in _NOT_EMPTY and given and not context.params[name].strip():
            raise click.UsageError(f"{flag.opts[0]} is empty; give it a value, or leave it out")


def connect_and_tell(options: Mapping[str, object]) -> ApiClient:
    client, _ = connect(options)
    terminal.line(f"Using context {client.credentials.target.context or '(none)'} ({client.url})")
    return client


@contextlib.contextmanager
def api_errors() -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        terminal.notice(connection_error(error))
        raise click.exceptions.Exit(1) from error


def require_rules(client: ApiClient) -> None:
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


def read_devices(client: ApiClient) -> ClusterSnapshot:
    snapshot = ClusterSnapshot(whole=True)
    snapshots.read_devices(client, snapshot, "", terminal.notice)
    return snapshot


def is_interactive() -> bool:
    """Scripts have no terminal, and are not asked."""
    return sys.stdin is not None and sys.stdin.isatty()
