"""Ways to write a flag that kubectl accepts and click does not."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

_SWITCH_WITH_VALUE: Final = re.compile(
    r"(--insecure-skip-tls-verify|--disable-compression"
    r"|--all-namespaces|-A|--recursive|-R|--no-headers|--watch|-w)=(true|false)"
)
#: click would take the ``=`` of ``-n=ml`` for a part of the value.
_SHORT_WITH_VALUE: Final = re.compile(r"(-[flLnos])=(.*)", re.DOTALL)


def for_click(arguments: Sequence[str]) -> list[str]:
    """What follows ``--`` stays as it is: it can be the command line of another program."""
    converted: list[str] = []
    for index, argument in enumerate(arguments):
        if argument == "--":
            return [*converted, *arguments[index:]]
        if switch := _SWITCH_WITH_VALUE.fullmatch(argument):
            if switch[2] == "true":
                converted.append(switch[1])
        elif short := _SHORT_WITH_VALUE.fullmatch(argument):
            converted.extend(short.groups())
        else:
            converted.append(argument)
    return converted
