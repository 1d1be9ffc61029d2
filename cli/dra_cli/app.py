"""The command line ``dra``, also ``kubectl dra``.

Exit status: 0 after success, 1 if the checked objects have errors, 2 for invalid options or inputs.
"""

from __future__ import annotations

import contextlib
import errno
import importlib
import sys
from collections.abc import Sequence

import click

from dra_cli.inputs.connection import connection_error, without_booleans
from dra_core import __version__
from dra_core.errors import DraError

PROGRAM = "dra"
_USAGE = 2
_INTERRUPTED = 130
#: The module in ``commands`` that has each command.
_MODULES = {
    "cel": "cel",
    "cordon": "drain",
    "demo": "sandbox",
    "devices": "devices",
    "doctor": "doctor",
    "drain": "drain",
    "explain": "explain",
    "host": "host",
    "lint": "lint",
    "new-driver": "new_driver",
    "sandbox": "sandbox",
    "simulate": "simulate",
    "snapshot": "snapshot",
    "state": "state",
    "uncordon": "drain",
    "undrain": "drain",
}
#: Commands that run drivers, or lock their files.
_NOT_ON = {"darwin": ("demo", "sandbox"), "win32": ("demo", "sandbox", "state")}


def main(arguments: Sequence[str] | None = None) -> int:
    try:
        result = cli.main(
            without_booleans(sys.argv[1:] if arguments is None else arguments),
            prog_name=PROGRAM,
            standalone_mode=False,
        )
    except click.UsageError as error:
        return _print_error(f"{error.format_message().rstrip('.')} (see {PROGRAM} --help)")
    except click.ClickException as error:
        return _print_error(error.format_message())
    except DraError as error:
        return _print_error(connection_error(error))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        with contextlib.suppress(OSError):
            sys.stdout.close()  # or Python would try again when it exits
        return _print_error(f"cannot write {error.filename or 'the output'}: {error.strerror}")
    except click.Abort:
        return _INTERRUPTED
    return int(result or 0)


def _print_error(text: str) -> int:
    try:
        click.echo(f"{PROGRAM}: {' '.join(text.split())}", err=True)
    except OSError:
        with contextlib.suppress(OSError):
            sys.stderr.close()  # or Python would try again when it exits
    return _USAGE


class _Commands(click.Group):
    """A command group that imports a command only when it is used, to reduce startup time."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({*super().list_commands(ctx), *_MODULES})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        # For an unknown name click needs all commands, to suggest one.
        for name in [cmd_name] if cmd_name in _MODULES else _MODULES:
            module = importlib.import_module(f"dra_cli.commands.{_MODULES[name]}")
            self.add_command(getattr(module, name.replace("-", "_")))
        return super().get_command(ctx, cmd_name)


@click.group(
    cls=_Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(package_name="dragoman", prog_name=PROGRAM)
@click.pass_context
def cli(context: click.Context) -> None:
    """Check and try Dynamic Resource Allocation (DRA) for Kubernetes.

    Shell completion: eval "$(_DRA_COMPLETE=bash_source dra)", or zsh_source, fish_source.
    """
    if (name := context.invoked_subcommand) in _NOT_ON.get(sys.platform, ()):
        raise click.ClickException(f"dra {name} needs Linux; run it in a container or in WSL")


@cli.command()
def version() -> None:
    """Show the version."""
    click.echo(f"{PROGRAM}, version {__version__}")
