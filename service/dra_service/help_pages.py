"""Lays out help pages as kubectl does: description, examples, flags, and connection flags.

A command's help text ends with its examples, which are printed as they are written::

    Examples:
      # List the free devices
      dra devices --free
"""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Sequence
from typing import Any

import click


class ConnectionOption(click.Option):
    """A flag that says how to reach the cluster. Help pages list these flags last."""


class Command(click.Command):
    """A command whose help page has sections for its examples and its connection flags."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        description, _, examples = inspect.cleandoc(self.help or "").partition("\n\nExamples:\n")
        self.help = description
        self.examples = textwrap.dedent(examples)

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_help(ctx, formatter)
        flags = [flag for flag in self.params if isinstance(flag, ConnectionOption)]
        _write_flags("Connection options", flags, ctx, formatter)

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_help_text(ctx, formatter)
        with formatter.section("Examples"):
            # A wrapped command could not be pasted into a shell.
            formatter.write(textwrap.indent(self.examples, "  ") + "\n")

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        flags = [flag for flag in self.get_params(ctx) if isinstance(flag, click.Option)]
        own = [flag for flag in flags if not isinstance(flag, ConnectionOption)]
        _write_flags("Options", own, ctx, formatter)


class Group(click.Group, Command):
    """A group that has such a help page, as do its subcommands."""

    command_class = Command


def _write_flags(
    title: str, flags: Sequence[click.Option], ctx: click.Context, formatter: click.HelpFormatter
) -> None:
    rows = [row for flag in flags if (row := flag.get_help_record(ctx))]
    if rows:
        with formatter.section(title):
            formatter.write_dl(rows)
