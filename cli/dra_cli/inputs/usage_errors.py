"""Adds the correct command to the errors for common mistakes, such as ``dra get``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import click

from dra_core import passwords

#: Words that users type in place of a subcommand, by command group and subcommand. click's own
#: suggestions only cover similar spellings.
_SYNONYMS: Final[dict[str, dict[str, tuple[str, ...]]]] = {
    "dra": {
        "devices": ("get", "list", "ls"),
        "explain": ("describe", "why"),
        "lint": ("validate",),
        "new-driver": ("new", "init"),
    },
    "dra host": {"list": ("get", "ls", "show", "devices")},
    "dra repair": {
        "list": ("get", "ls", "show", "status", "history"),
        "start CARD": ("run", "create"),
    },
    "dra sandbox": {
        "up": ("start", "create", "run", "new", "init"),
        "down": ("stop", "delete", "destroy", "remove", "rm", "kill"),
        "status": ("get", "list", "ls", "show", "info", "env"),
    },
    "dra state": {
        "inspect DIRECTORY": ("get", "list", "ls", "show"),
        "verify DIRECTORY": ("check",),
        "repair DIRECTORY": ("fix",),
    },
}
#: By command: the flag that an extra argument is usually meant for, and what it does.
_FLAG_FOR_ARGUMENT: Final = {
    "dra doctor": ("-f FILE", "read a file"),
    "dra simulate": ("-f FILE", "read a file"),
    "dra host list": ("-f FILE", "read a file"),
    "dra host classes": ("-f FILE", "read a file"),
    "dra sandbox up": ("--name NAME", "name the sandbox"),
    "dra sandbox down": ("--name NAME", "name the sandbox"),
    "dra sandbox status": ("--name NAME", "name the sandbox"),
}
_NODE_WITH_NAME: Final = (
    "--node takes no name here, because it checks the machine that dra runs on; log in to the "
    "node, and run as root: dra doctor --node"
)


def message(error: click.UsageError, words: Sequence[str]) -> str:
    """Returns the text for an error in the command line ``words``."""
    text = error.format_message().rstrip(".")
    # click has no exception class for this error.
    has_extra_argument = text.startswith("Got unexpected extra argument")
    if has_extra_argument or isinstance(error, click.NoSuchCommand):
        text = _without_passwords(text, words)
    if error.ctx is None:
        return text
    command = error.ctx.command_path
    if isinstance(error, click.NoSuchCommand):
        for meant, synonyms in _SYNONYMS.get(command, {}).items():
            if error.command_name in synonyms:
                return f"No such command {error.command_name!r}; use: {command} {meant}"
    if command == "dra doctor":
        has_value = isinstance(error, click.BadOptionUsage) and error.option_name == "--node"
        if has_value or (has_extra_argument and error.ctx.params.get("node")):
            return _NODE_WITH_NAME
    if has_extra_argument and command in _FLAG_FOR_ARGUMENT:
        flag, purpose = _FLAG_FOR_ARGUMENT[command]
        return f"{text}; to {purpose}, use: {command} {flag}"
    return text


def _without_passwords(text: str, words: Sequence[str]) -> str:
    """Hides the login in each misplaced word, which may be the address of a server."""
    for word in words:
        shown = passwords.hide_in_url(word)
        text = text.replace(repr(word), repr(shown)).replace(word, shown)
    return text
