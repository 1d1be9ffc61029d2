"""Settings of a program, from flags, environment variables and a YAML file.

An invalid setting raises InvalidValue with a message of one line.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, Final

import click
import yaml

from dra_core.errors import InvalidValue

_MAX_FILE: Final = 2**20


class Number(click.FloatRange):
    """Rejects ``nan`` and ``inf``, which click accepts."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        number: float = super().convert(value, param, ctx)
        if not math.isfinite(number):
            self.fail(f"{value!r} is not a finite number.", param, ctx)
        return number


def kubeconfig() -> click.Option:
    return click.Option(
        ["--kubeconfig"],
        type=click.Path(path_type=Path),
        help="Credentials.  [default: $KUBECONFIG, the pod's service account, ~/.kube/config]",
    )


def context_settings(environment: str) -> dict[str, Any]:
    """Returns the settings of a ``click`` command.

    ``environment`` is the prefix of the environment variables that the command reads.
    """
    return {
        "auto_envvar_prefix": environment,
        "help_option_names": ["-h", "--help"],
        "max_content_width": 100,
    }


def with_version(command: click.Command, program: str) -> click.Command:
    """Add ``--version``, and make sure that no environment variable can set it."""
    command = click.version_option(package_name="dragoman", prog_name=program)(command)
    for parameter in command.params:
        if parameter.name == "version":
            parameter.allow_from_autoenv = False  # type: ignore[attr-defined]
    return command


def parsed(command: click.Command, arguments: Sequence[str], program: str) -> Any:
    """Run the command; returns its result, or the exit status after ``--help`` or ``--version``."""
    try:
        return command.main(list(arguments), prog_name=program, standalone_mode=False)
    except click.UsageError as error:
        hint = f"(see {program} --help)"
        raise InvalidValue(f"{error.format_message().rstrip('.')} {hint}") from error
    except click.ClickException as error:
        raise InvalidValue(error.format_message()) from error


def address(
    ctx: click.Context,  # noqa: ARG001 - click's shape
    parameter: click.Parameter,  # noqa: ARG001 - click's shape
    value: str | None,
) -> tuple[str, int] | None:
    if not value:
        return None
    host, colon, port = value.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not colon or not port.isdecimal() or int(port) > 65535:
        raise InvalidValue(
            f"--http-address {value!r} is not valid; use HOST:PORT, e.g. 127.0.0.1:8080, "
            "or :PORT for all addresses"
        )
    return host, int(port)


def read_file(path: Path) -> Any:
    """Raises InvalidValue if the file cannot be read, is too large, or is not valid YAML."""
    try:
        with path.open("rb") as file:
            content = file.read(_MAX_FILE + 1)
        if len(content) > _MAX_FILE:
            raise InvalidValue(f"settings file {path} is larger than {_MAX_FILE} bytes")
        return yaml.safe_load(content) or {}
    except OSError as error:
        raise InvalidValue(f"cannot read the settings file {path}: {error.strerror}") from error
    except (yaml.YAMLError, RecursionError) as error:
        reason = " ".join(str(error).split())[:200]
        raise InvalidValue(f"settings file {path} is not valid YAML: {reason}") from error


def check_known(path: Path, given: Collection[Any], known: Collection[str]) -> None:
    unknown = sorted(str(key) for key in given if key not in known)
    if unknown:
        raise InvalidValue(
            f"settings file {path}: unknown setting {unknown[0]!r}; "
            f"use one of: {', '.join(sorted(known))}"
        )
