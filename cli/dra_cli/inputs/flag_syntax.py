"""Translates kubectl's flag syntax for click, and rejects repeats that click would ignore."""

from __future__ import annotations

import copy
import re
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

import click

from dra_core.errors import listed

_SWITCH_WITH_VALUE: Final = re.compile(
    r"(--insecure-skip-tls-verify|--disable-compression"
    r"|--all-namespaces|-A|--recursive|-R|--no-headers|--watch|-w)=(true|false)"
)
#: click would take the ``=`` of ``-n=ml`` for a part of the value.
_SHORT_WITH_VALUE: Final = re.compile(r"(-[flLnos])=(.*)", re.DOTALL)
#: Flags that select what a command works on, so that no value may be ignored. If any other
#: single-valued flag is repeated, its last value wins, as in kubectl.
_SELECTING: Final = frozenset({
    "--node", "--driver", "--driver-name", "--pool", "--class", "--device", "--name", "--policy",
    "--filename", "--batch", "--request",
})  # fmt: skip


class OptionalValue(click.Option):
    """A flag that takes its value only after ``=``. Alone, it has the value ``implied``.

    With click's own ``flag_value``, it would take the next word.
    """

    def __init__(self, *arguments: Any, implied: str, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.implied = implied

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        record = super().get_help_record(ctx)
        if not record:
            return None
        usage, help_text = record
        return usage.replace(" [", "[=", 1), help_text


def for_click(command: click.Command, arguments: Sequence[str]) -> list[str]:
    """Rewrites flags from kubectl's syntax to click's.

    What follows the flags stays as it is: it can be the command line of another program.
    """
    flags_come_first = command.context_settings.get("allow_interspersed_args") is False
    options = [item for item in command.params if isinstance(item, click.Option)]
    implied = {o.opts[0]: o.implied for o in options if isinstance(o, OptionalValue)}
    with_value = {name for option in options if not option.is_flag for name in option.opts}
    converted: list[str] = []
    remaining = iter(arguments)
    for argument in remaining:
        if argument == "--" or (flags_come_first and not argument.startswith("-")):
            return [*converted, argument, *remaining]
        if argument in implied:
            converted.append(f"{argument}={implied[argument]}")
        elif argument in with_value:
            converted += [argument, *islice(remaining, 1)]
        elif switch := _SWITCH_WITH_VALUE.fullmatch(argument):
            flag, value = switch.groups()
            if value == "true":
                converted.append(flag)
        elif short := _SHORT_WITH_VALUE.fullmatch(argument):
            converted.extend(short.groups())
        else:
            converted.append(argument)
    return converted


def refuse_repeated(context: click.Context, arguments: Sequence[str]) -> None:
    """Raises UsageError if a flag that selects one thing has several values.

    click keeps only the last, so the arguments are first parsed as if each could be repeated.
    """
    command = copy.copy(context.command)
    if isinstance(command, click.Group):
        subcommand = command.get_command(context, arguments[0]) if arguments else None
        if subcommand:
            refuse_repeated(context_of(subcommand, context, arguments[0]), arguments[1:])
        return
    command.params = list(map(copy.copy, command.params))
    options = [o for o in command.params if isinstance(o, click.Option) and not o.is_flag]
    single = [o for o in options if not o.multiple and _SELECTING.intersection(o.opts)]
    for option in single:
        option.multiple = True
    try:
        parsed, _, _ = command.make_parser(context).parse_args(list(arguments))
    except click.UsageError:
        return  # the command reports it
    for option in single:
        values = dict.fromkeys(parsed.get(str(option.name), ()))
        if len(values) > 1:
            raise click.UsageError(
                f"{option.opts[-1]} takes one value, but got {listed(map(repr, values))}; run the "
                "command once for each",
                context,
            )


def context_of(command: click.Command, parent: click.Context, name: str | None) -> click.Context:
    return click.Context(command, parent, name, **command.context_settings)
