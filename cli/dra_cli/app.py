"""The command line ``dra``, also ``kubectl dra``.

Exit status: 0 after success, 1 if the checked objects have errors, 2 for invalid options or inputs.
"""

from __future__ import annotations

import contextlib
import errno
import importlib
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from dra_cli import terminal
from dra_cli.inputs import usage_errors
from dra_cli.inputs.flag_syntax import context_of, for_click, refuse_repeated
from dra_core import __version__, passwords
from dra_core.errors import DraError
from dra_service import help_pages

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

PROGRAM = "dra"
_USAGE = 2
_INTERRUPTED = 130
#: The commands, grouped under the headings of ``dra --help``. Each has the name of its module in
#: ``commands``, and a summary that fits on a line of 80 columns.
_TASKS = {
    "Look at a cluster": {
        "devices": ("devices", "List devices and the pods that use them"),
        "explain": ("explain", "Explain why pods or a ResourceClaim get no devices"),
        "doctor": ("doctor", "Diagnose device problems and suggest fixes"),
        "snapshot": ("snapshot", "Save the cluster's DRA state to a file"),
    },
    "Check before you apply": {
        "lint": ("lint", "Validate manifests without a cluster"),
        "simulate": ("simulate", "Predict whether workloads would run, and on which devices"),
        "cel": ("cel", "Evaluate a CEL expression as the scheduler does"),
    },
    "Take devices out of service": {
        "cordon": ("drain.drain", "Mark devices as unschedulable"),
        "drain": ("drain.drain", "Cordon devices and evict their pods"),
        "undrain": ("drain.undrain", "Return drained or cordoned devices to service"),
        "uncordon": ("drain.undrain", "Return devices to service (an alias of undrain)"),
        "repair": ("repair.repair", "Repair a card, or list past repairs"),
    },
    "Run a driver": {
        "manifests": ("manifests", "Copy the chart, examples and Dockerfile to a directory"),
        "host": ("host", "Offer host devices to pods: /dev/fuse, GPUs, USB sticks"),
        "state": ("state", "Inspect and repair a driver's checkpoints of claims"),
    },
    "Try DRA and build a driver": {
        "demo": ("sandbox", "Run a half-minute demo with simulated devices"),
        "sandbox": ("sandbox", "Run an embedded Kubernetes, without root or containers"),
        "new-driver": ("new_driver", "Create a new driver project"),
        "conformance": ("conformance", "Check that a driver in any language behaves correctly"),
    },
}
_COMMANDS = {name: entry for commands in _TASKS.values() for name, entry in commands.items()}
#: The unsupported commands, by ``sys.platform``. They run drivers, or lock drivers' files.
_NOT_ON = {"win32": ("conformance", "demo", "sandbox", "state")}
#: The flags without a value that can stand before a command.
_SWITCHES = (
    "-A", "--all-namespaces", "-R", "--recursive", "-w", "--watch", "--no-headers",
    "--insecure-skip-tls-verify", "--dry-run",
)  # fmt: skip


def main(arguments: Sequence[str] | None = None) -> int:
    words = sys.argv[1:] if arguments is None else arguments
    status = None
    try:
        status = _run(words)
    finally:
        # This is handled here because a mistyped flag fails before the command is called.
        if status != 0 and _starts_sandbox(words):
            from dra_cli.commands import sandbox  # noqa: PLC0415 - commands are imported on use

            sandbox.print_settings_after_failure(words)
    return status


def _starts_sandbox(words: Sequence[str]) -> bool:
    command = next((word for word in words if word in _COMMANDS), None)
    action = next((word for word in words if word in ("up", "down", "status")), None)
    return command == "sandbox" and action == "up"


def _run(words: Sequence[str]) -> int:  # noqa: PLR0911 - one return for each error
    """Runs a command line, prints any expected error, and returns the exit status."""
    try:
        result = cli.main(words, prog_name=PROGRAM, standalone_mode=False)
    except click.UsageError as error:
        return _print_usage(error, words)
    except click.ClickException as error:
        return _print_error(error.format_message())
    except DraError as error:
        from dra_cli.inputs.connection import connection_error  # noqa: PLC0415 - keeps --help quick

        return _print_error(connection_error(error))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        with contextlib.suppress(OSError):
            sys.stdout.close()  # or Python would try to flush it again at exit
        return _print_error(f"cannot write {error.filename or 'the output'}: {error.strerror}")
    except MemoryError as error:
        error.__traceback__ = None  # Its frames hold the memory.
        return _print_error("out of memory; split the input, or give dra more memory")
    except click.Abort:
        return _INTERRUPTED
    return int(result or 0)


def _print_usage(error: click.UsageError, words: Sequence[str]) -> int:
    if isinstance(error, click.exceptions.NoArgsIsHelpError):
        terminal.text(error.format_message())
        return 0
    command = error.ctx.command_path if error.ctx else PROGRAM
    return _print_error(f"{usage_errors.message(error, words)} (see {command} --help)")


def _print_error(text: str) -> int:
    try:
        terminal.notice(" ".join(passwords.hide_in_text(text).split()))
    except OSError:
        with contextlib.suppress(OSError):
            sys.stderr.close()  # or Python would try to flush it again at exit
    return _USAGE


class _Commands(help_pages.Group):
    """A command group that imports a command only when it is used, to reduce startup time."""

    def __init__(self, *args: Any, **named: Any) -> None:
        super().__init__(*args, **named)
        # Placeholders are enough to list the commands and to suggest one after a typo.
        # get_command() replaces a placeholder with the real command.
        for name, (_, summary) in _COMMANDS.items():
            self.add_command(click.Command(name, help=summary))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in _COMMANDS:
            module_name, _ = _COMMANDS[cmd_name]
            module = importlib.import_module(f"dra_cli.commands.{module_name}")
            self.add_command(getattr(module, cmd_name.replace("-", "_")))
        return super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name, command, arguments = super().resolve_command(ctx, args)
        if command is not None:
            arguments = for_click(command, arguments)
            if not ctx.resilient_parsing:  # click sets this during shell completion
                refuse_repeated(context_of(command, ctx, name), arguments)
        return name, command, arguments

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        others = sorted(self.commands.keys() - _COMMANDS.keys())
        width = max(map(len, self.commands))
        for task, names in {**_TASKS, "Other commands": others}.items():
            with formatter.section(task):
                formatter.write_dl([(name.ljust(width), self._summary(name)) for name in names])

    def _summary(self, name: str) -> str:
        if name in _COMMANDS:
            _, summary = _COMMANDS[name]
            return summary
        return self.commands[name].get_short_help_str(limit=60).rstrip(".")

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Completes from the placeholders. A plain click.Group does not import its commands."""
        listing = click.Group(commands=self.commands, params=self.params)
        return listing.shell_complete(click.Context(listing, ctx), incomplete)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Moves flags from before the command behind it: ``-n ml explain`` is ``explain -n ml``."""
        at = 0
        while at < len(args) and args[at].startswith("-"):
            flag = args[at]
            if flag in ("-h", "--help", "--version", "--"):
                return super().parse_args(ctx, args)
            # The value is part of the same word in --namespace=ml and in -nml.
            has_value = "=" in flag or (len(flag) > 2 and not flag.startswith("--"))
            only_command_follows = (
                at + 1 < len(args) and args[at + 1] in _COMMANDS and args[at + 2 :] == []
            )
            if has_value or only_command_follows or flag in _SWITCHES:
                at += 1
            else:
                at += 2  # the next word is the flag's value
        moved = [args[at], *args[:at], *args[at + 1 :]] if at < len(args) else args
        return super().parse_args(ctx, moved)

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            name = ctx.invoked_subcommand
            if error.ctx is None and name:  # the error for a missing value has no context
                error.ctx = click.Context(self.commands[name], ctx, name)
            raise
        except (AttributeError, LookupError, TypeError, ValueError, ArithmeticError) as error:
            from dra_cli.inputs import guard  # noqa: PLC0415 - keeps --help quick

            if mistake := guard.after_failure(error):
                raise mistake from error
            raise


@click.group(
    cls=_Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(__version__, prog_name=PROGRAM)
@click.pass_context
def cli(context: click.Context) -> None:
    """Inspect and manage the devices of a Kubernetes cluster.

    dra works with any driver for Dynamic Resource Allocation (DRA). Run "dra COMMAND --help" to
    learn more about a command, and "dra completion --help" to set up shell completion.

    Examples:
      # Find a free GPU or another device
      dra devices --free

      # Find out why the pod trainer is pending
      dra explain pod trainer

      # Take a device out of service, and return it later
      dra drain gpu-0 --node node-1
      dra undrain gpu-0 --node node-1

      # Try DRA without a cluster
      dra demo
    """
    name = context.invoked_subcommand
    if name in _NOT_ON.get(sys.platform, ()):
        raise click.ClickException(f"dra {name} needs Linux; run it in a container or in WSL")


@cli.command()
def version() -> None:
    """Print the version of dra.

    Examples:
      # Print the version, for example for a bug report
      dra version
    """
    terminal.line(f"{PROGRAM}, version {__version__}")


@cli.command("help")
@click.argument("words", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def show_help(context: click.Context, words: Sequence[str]) -> None:
    """Show the help of a command.

    Examples:
      # Show the help of dra drain
      dra help drain

      # Show the help of a subcommand
      dra help host list
    """
    context = context.find_root()
    for word in words:
        group = context.command
        command = group.get_command(context, word) if isinstance(group, click.Group) else None
        if command is None:
            raise click.UsageError(f"No such command {word!r}", context)
        context = click.Context(command, context, word)
    terminal.text(context.get_help())


@cli.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the completion script for a shell.

    To enable completion in every new shell, add one of the lines below to the shell's startup file.
    "kubectl dra" needs no script, because kubectl's own completion covers it.

    Examples:
      # Enable completion in bash
      source <(dra completion bash)

      # Enable completion in zsh
      source <(dra completion zsh)

      # Enable completion in fish
      dra completion fish | source
    """
    from click.shell_completion import get_completion_class  # noqa: PLC0415 - rarely needed

    if script := get_completion_class(shell):
        terminal.text(script(cli, {}, PROGRAM, "_DRA_COMPLETE").source().expandtabs())
