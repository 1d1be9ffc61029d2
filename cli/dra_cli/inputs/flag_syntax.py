"""Ways to write a flag that kubectl accepts and click does not."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import click

_SWITCH_WITH_VALUE: Final = re.compile(
    r"(--insecure-skip-tls-verify|--disable-compression"
    r"|--all-namespaces|-A|--recursive|-R|--no-headers|--watch|-w)=(true|false)"
)
#: click would take the ``=`` of ``-n=ml`` for a part of the value.
_SHORT_WITH_VALUE: Final = re.compile(r"(-[flLnos])=(.*)", re.DOTALL)


def for_click(command: click.Command, arguments: Sequence[str]) -> list[str]:
    """What follows the flags stays as it is: it can be the command line of another program."""
    end = _end_of_flags(command, arguments)
    converted: list[str] = []
    for argument in arguments[:end]:
        if switch := _SWITCH_WITH_VALUE.fullmatch(argument):
            if switch[2] == "true":
                converted.append(switch[1])
        elif short := _SHORT_WITH_VALUE.fullmatch(argument):
            converted.extend(short.groups())
        else:
            converted.append(argument)
    return [*converted, *arguments[end:]]


def _end_of_flags(command: click.Command, arguments: Sequence[str]) -> int:
    flags_come_first = command.context_settings.get("allow_interspersed_args") is False
    options = [item for item in command.params if isinstance(item, click.Option)]
    with_value = {name for option in options if not option.is_flag for name in option.opts}
    remaining = enumerate(arguments)
    for index, argument in remaining:
        if argument == "--":
            return index
        if flags_come_first and not argument.startswith("-"):
            return index
        if argument in with_value:
            next(remaining, None)
    return len(arguments)
