"""Writes Markdown that GitHub and the site show alike."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Sequence
from typing import Final

_CODE_SPAN: Final = re.compile(r"(`[^`]*`)")
#: In help texts: flags, variables, and words with characters that Markdown would interpret.
_LITERAL: Final = re.compile(
    r"(?<![\w-])--[a-z][a-z-]*[a-z]|\$[A-Z_]+|'[^' ]*[*<][^' ]*'|~/[\w./]+"
)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Returns a table without the columns that are empty in all rows."""
    cells = [[" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows]
    used = [i for i in range(len(header)) if any(row[i] for row in cells)]
    lines = [f"| {' | '.join(row[i] for i in used)} |" for row in (header, *cells)]
    return "\n".join([lines[0], "|" + "---|" * len(used), *lines[1:]]) if cells else ""


def code(*texts: object) -> str:
    return ", ".join(f"`{text}`" for text in texts if text != "")


def fence(text: str, language: str = "text") -> str:
    return f"```{language}\n{text}\n```"


def plain(text: str) -> str:
    """Converts a line of a help text."""
    parts = _CODE_SPAN.split(text)
    parts[::2] = [_LITERAL.sub(lambda m: code(m[0].strip("'")), part) for part in parts[::2]]
    return "".join(parts)


def help_text(text: str | None) -> str:
    """Converts the help of a click command, in which ``\\b`` marks a preformatted paragraph."""
    return "\n\n".join(
        fence(paragraph[2:]) if paragraph.startswith("\b\n") else plain(paragraph)
        for paragraph in inspect.cleandoc(text or "").split("\n\n")
    )


def docstring(text: str | None) -> str:
    """Converts the reStructuredText that our docstrings use: literals, roles and ``::`` blocks."""
    text = re.sub(r":\w+:`(?:~[\w.]+\.)?([^`]+)`", r"`\1`", text or "").replace("``", "`")
    return re.sub(
        r"::\n\n((?:    .*\n|\n)+)",
        lambda m: f":\n\n{fence(inspect.cleandoc(chr(10) + m[1]), 'python')}\n\n",
        text + "\n",
    ).strip()


def blocks(*parts: str) -> str:
    return "\n\n".join(part.strip("\n") for part in parts if part)
