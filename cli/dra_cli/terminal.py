"""Writes all output of ``dra``, so that text from a cluster or a file stays text.

Control characters are written as escapes such as ``\\x1b``, so they can neither control a terminal
nor start a new line in a CI log.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
import threading
import time
import unicodedata
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, Self, TextIO

import click

#: Control characters, line separators, marks that reorder text, and halves of UTF-16 pairs.
_CONTROL: Final = re.compile(
    r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
)
#: The start of a CI logging command, such as ``##[`` or ``##vso[``. GitHub Actions and Azure
#: Pipelines obey these anywhere in a line.
_COMMAND: Final = re.compile(r"#(?=#(?:vso|teamcity)?\[)")
#: GitHub Actions also takes a line that starts with ``::`` for a command.
_LEADING_COMMAND: Final = re.compile(r"^(\s*):(?=:)")
#: The start of a CSV cell that a spreadsheet would evaluate.
_FORMULA: Final = re.compile(r"\s*[-+=@]")
_NUMBER: Final = re.compile(r"[-+]?[0-9]+(\.[0-9]+)?")
#: Strings that every YAML parser reads as strings, or that PyYAML quotes by itself.
_BARE: Final = re.compile(r"[A-Za-z/][A-Za-z0-9_./ -]+")
#: Seconds after which progress is shown.
_PATIENCE = 1.0
#: The progress timer runs on from one step to the next if at most this many seconds lie between.
_GAP = 0.25


class Colored(str):
    """Text that has a color on a terminal."""

    __slots__ = ("color",)
    color: str | None

    def __new__(cls, text: str, color: str | None) -> Self:
        self = super().__new__(cls, text)
        self.color = color
        return self


class Annotation(str):
    """A line that is meant as a command for GitHub Actions."""

    __slots__ = ()


#: A line, or its parts.
Line = str | Sequence[str]


def plain(text: str) -> str:
    """Replaces control characters by their escapes."""
    return text if text.isprintable() else _CONTROL.sub(lambda m: ascii(m[0])[1:-1], text)


def line(text: Line, *, err: bool = False) -> None:
    """Prints exactly one line."""
    lines([text], err=err)


def lines(texts: Iterable[Line], *, err: bool = False) -> None:
    colors = is_terminal(sys.stderr if err else sys.stdout) and not os.environ.get("NO_COLOR")
    _write("".join(f"{_rendered(item, colors=colors)}\n" for item in texts), err=err)


def text(block: str, *, err: bool = False) -> None:
    """Prints text whose line breaks are trusted and kept, such as help or a generated file."""
    lines(block.removesuffix("\n").split("\n") if block else [], err=err)


def notice(message: str) -> None:
    line(f"dra: {message}", err=True)


def data(value: Any, output: str) -> None:
    """Prints a value as YAML if ``output`` is "yaml", and otherwise as JSON."""
    _write(serialized(value, output))


def serialized(value: Any, output: str, indent: int | None = 2) -> str:
    """Returns JSON or YAML in printable ASCII, from which a parser gets each string unchanged."""
    written = _yaml(value) if output == "yaml" else _json(value, indent)
    # Escape the # that starts a CI logging command. A parser turns the escape back into #.
    return _COMMAND.sub(r"\\u0023", written)


def csv_line(cells: Iterable[str]) -> str:
    """Returns a CSV row. A cell that looks like a spreadsheet formula gets the prefix ``'``."""

    def cell(value: str) -> str:
        if _FORMULA.match(value) and not _is_number(value):
            value = f"'{value}"
        value = plain(value)
        if "," in value or '"' in value:
            return '"' + value.replace('"', '""') + '"'
        return value

    return ",".join(map(cell, cells))


def table(rows: Sequence[Sequence[str]]) -> Iterator[Line]:
    """Returns the rows as lines with aligned columns."""
    # Fast path: without colors, escapes or wide characters, one format string aligns all rows.
    if not is_terminal(sys.stdout) and all(map(_is_simple, map("".join, rows))):
        row_format = "  ".join(f"%-{max(map(len, column))}s" for column in zip(*rows, strict=True))
        return ((row_format % tuple(row)).rstrip(" ") for row in rows)
    columns = widths(rows)
    return (aligned(row, columns) for row in rows)


def widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(_width, column)) for column in zip(*rows, strict=True)]


def aligned(cells: Sequence[str], columns: Sequence[int]) -> Line:
    """Pads the cells of one row to the widths in ``columns``."""
    parts: list[str] = []
    for cell, column in zip(cells, columns, strict=False):
        parts += [cell, " " * (max(0, column - _width(cell)) + 2)]
    while parts and not parts[-1].strip(" "):
        parts.pop()
    return parts


def _is_number(value: str) -> bool:
    return _NUMBER.fullmatch(value) is not None


def _is_simple(cell: str) -> bool:
    return cell.isascii() and cell.isprintable()


def _width(cell: str) -> int:
    """Returns how many terminal columns the text takes."""
    cell = plain(cell)
    if cell.isascii():
        return len(cell)
    visible = (c for c in cell if not unicodedata.combining(c))
    return sum(2 if unicodedata.east_asian_width(c) in "WF" else 1 for c in visible)


def _rendered(item: Line, *, colors: bool) -> str:
    """Escapes a line's control characters. Then colors it, or else escapes CI commands in it."""
    parts = [item] if isinstance(item, str) else item
    if colors:
        return "".join(
            click.style(plain(p), fg=p.color) if isinstance(p, Colored) and p.color else plain(p)
            for p in parts
        )
    escaped = plain("".join(parts))
    if "##" not in escaped and "::" not in escaped:
        return escaped
    escaped = _COMMAND.sub(r"\\x23", escaped)
    return escaped if isinstance(item, Annotation) else _LEADING_COMMAND.sub(r"\1\\x3a", escaped)


def _json(value: Any, indent: int | None) -> str:
    if indent is None:
        return json.dumps(value) + "\n"
    # json.dumps() would keep all small parts until the end, in far more memory than the text.
    parts = json.JSONEncoder(indent=indent).iterencode(value)
    chunks = []
    while chunk := "".join(islice(parts, 10_000)):
        chunks.append(chunk)
    return "".join([*chunks, "\n"])


def _yaml(value: Any) -> str:
    import yaml  # noqa: PLC0415 - slow, and rarely needed

    class Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
        def ignore_aliases(self, _: object) -> bool:
            return True

        def represent_str(self, item: str) -> Any:
            style = None if _BARE.fullmatch(item) else '"'
            return self.represent_scalar("tag:yaml.org,2002:str", str(item), style)

    Dumper.add_representer(str, Dumper.represent_str)
    as_json = json.dumps(value)
    if "\\ud" in as_json:  # YAML cannot hold half of a UTF-16 pair
        as_json = json.dumps(value, ensure_ascii=False).encode(errors="replace").decode()
    return str(yaml.dump(json.loads(as_json), Dumper=Dumper, sort_keys=False, width=2**30))


def is_terminal(stream: TextIO | None) -> bool:
    if stream is None or stream.closed or os.environ.get("TERM") == "dumb":
        return False
    return stream.isatty()


def _write(written: str, *, err: bool = False) -> None:
    with _PROGRESS.lock:
        _PROGRESS.erase()
        try:
            click.echo(written, nl=False, err=err)  # noqa: TID251
        except UnicodeEncodeError as error:
            written = written.encode(error.encoding, "backslashreplace").decode(error.encoding)
            click.echo(written, nl=False, err=err)  # noqa: TID251


class _Progress:
    """A line on standard error that says what takes long. It is gone before any other output."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        #: When the current run of steps began, and when the last step ended, in monotonic time.
        self.began = self.ended = 0.0
        self._shown = 0  # the length of the line that is on the screen

    def show(self, what: str, done: threading.Event) -> None:
        """Redraws the line until ``done`` is set, once the run of steps has lasted long enough."""
        pause = max(0.05, self.began + _PATIENCE - time.monotonic())
        while not done.wait(pause):
            pause = 0.5
            with self.lock, contextlib.suppress(OSError):
                if not done.is_set():
                    self._draw(f"dra: {plain(what)[:60]}... {time.monotonic() - self.began:.0f}s")

    def erase(self) -> None:
        if self._shown:
            with contextlib.suppress(OSError):
                self._draw("")

    def _draw(self, status: str) -> None:
        sys.stderr.write(f"\r{status:{self._shown}}\r")
        sys.stderr.flush()
        self._shown = len(status)


_PROGRESS: Final = _Progress()


@contextlib.contextmanager
def progress(what: str) -> Iterator[None]:
    """On a terminal, shows ``what`` once this step and those just before it have taken a second."""
    if threading.current_thread() is not threading.main_thread() or not is_terminal(sys.stderr):
        yield
        return
    if time.monotonic() - _PROGRESS.ended > _GAP:
        _PROGRESS.began = time.monotonic()
    done = threading.Event()
    threading.Thread(target=_PROGRESS.show, args=(what, done), daemon=True).start()
    try:
        yield
    finally:
        with _PROGRESS.lock:
            done.set()
            _PROGRESS.erase()
            _PROGRESS.ended = time.monotonic()
