"""The flags that several commands share with kubectl."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import click
from click.shell_completion import CompletionItem

_Command = TypeVar("_Command", bound=Callable[..., Any])

#: Where container runtimes look for CDI files by default.
CDI_FOLDERS: Final = ("/etc/cdi", "/var/run/cdi")

no_headers = click.option("--no-headers", is_flag=True, help="Do not print the table's header.")


def files(text: str) -> Callable[[_Command], _Command]:
    """Adds ``-f`` with this help, and ``-R``. The command gets ``files``."""
    names = click.option(
        "-f",
        "--filename",
        "files",
        multiple=True,
        metavar="FILE|DIR|-",
        callback=_file_names,
        shell_complete=lambda _context, _, incomplete: [CompletionItem(incomplete, type="file")],
        help=f"{text} Repeat the flag or use commas to give several paths.",
    )
    recursive = click.option(
        "-R",
        "--recursive",
        is_flag=True,
        expose_value=False,
        help="This flag has no effect, because directories are always read recursively.",
    )
    return lambda command: names(recursive(command))


def output(*formats: str, text: str = "") -> Callable[[_Command], _Command]:
    """Adds ``-o`` with ``text``, ``json``, ``yaml`` and these formats."""
    choice = click.Choice(["text", "json", "yaml", *formats])
    return click.option(
        "-o",
        "--output",
        type=choice,
        default="text",
        show_default=True,
        help=f"Print the result in this format. {text}".strip(),
    )


def with_commas(_: click.Context, __: click.Parameter, values: Sequence[str]) -> tuple[str, ...]:
    """A callback for a flag that can be repeated, or have several values with commas."""
    return tuple(part for value in values for part in _split_at_commas(value))


def _file_names(_: click.Context, __: click.Parameter, values: Sequence[str]) -> tuple[str, ...]:
    """Splits the values of ``-f`` at commas, unless a file has the whole value as its name."""
    names = []
    for value in values:
        if os.path.lexists(value):
            names.append(value)
        else:
            names += _split_at_commas(value)
    return tuple(names)


def _split_at_commas(value: str) -> list[str]:
    if parts := [part.strip() for part in value.split(",") if part.strip()]:
        return parts
    raise click.BadParameter("it is empty; give it a value, or leave it out")
