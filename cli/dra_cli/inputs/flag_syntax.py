"""Ways to write a flag that kubectl accepts and click does not."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

import click

_SWITCH_WITH_VALUE: Final = re.compile(
    r"(--insecure-skip-tls-verify|--disable-compression"
    r"|--all-namespaces|-A|--recursive|-R|--no-headers|--watch|-w)=(true|false)"
)
#: click would take the ``=`` of ``-n=ml`` for a part of the value.
_SHORT_WITH_VALUE: Final = re.compile(r"(-[flLnos])=(.*)", re.DOTALL)


class OptionalValue(click.Option):
    """A flag that takes its value only after ``=``. Alone, it has the value ``implied``.

    With click's own ``flag_value``, it would take the next word.
    """

    def __init__(self, *arguments: Any, implied: str, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.implied = implied

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        record = super().get_help_record(ctx)
        return record and (record[0].replace(" [", "[=", 1), record[1])


def for_click(command: click.Command, arguments: Sequence[str]) -> list[str]:
    """What follows the flags stays as it is: it can be the command line of another program."""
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
            if switch[2] == "true":
                converted.append(switch[1])
        elif short := _SHORT_WITH_VALUE.fullmatch(argument):
            converted.extend(short.groups())
        else:
            converted.append(argument)
    return converted
